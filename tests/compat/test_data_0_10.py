"""Markers that end their segment, and machines without their old events, as 0.10 wrote them, open whole."""

import pickle
from collections import Counter, deque
from dataclasses import dataclass, field
from decimal import Decimal

import pydantic
import pytest

import wal
from compat.released import working_in, written_since
from compat.test_data_0_2 import entries, fill
from compat.test_data_0_9 import Tally, open_with


@pytest.fixture(autouse=True, scope="module", params=written_since("0.10"))
def _samples(request):
    """The samples are unpacked once. Each test has its own."""
    with working_in(f"{request.param}/logs.tar.xz", "format11"):
        yield


@pytest.mark.parametrize("ending", ["closed", "killed"])
def test_a_storage_continues_after_a_marker_behind_its_last_entry(ending):
    for last in 30, 40:
        opened, found = open_with(Tally, f"lagging-{ending}")
        with opened:
            assert (found.marker, found.entries) == (Tally(26, 30), entries(27, last))
            fill(opened, last + 1, last + 10)


@dataclass
class Grow(wal.JSONRecord, wal.LogEntry):
    count: int
    index: int = wal.NEXT


@dataclass
class Row:
    note: str
    price: Decimal


@dataclass
class Tables:
    rows: dict[tuple[int, int], Row] = field(default_factory=dict)
    seen: set[int] = field(default_factory=set)


class Item(pydantic.BaseModel):
    note: str
    label: str | None = None


class Models(pydantic.BaseModel):
    items: list[Item] = []


def apply(state, event):
    if isinstance(state, Tables):
        state.rows |= {(event.index, n): Row("x" * 200, Decimal("1.50")) for n in range(event.count)}
        state.seen.add(event.index)
    elif isinstance(state, Models):
        state.items += [Item(note="x" * 200) for _ in range(event.count)]
    else:
        state["counts"][event.count] += 1
        state["recent"].append(event.index)


STATES = {"tables": Tables, "models": Models, "pickled": lambda: {"counts": Counter(), "recent": deque(maxlen=3)}}


def machine(kind):
    options = {"state_codec": pickle} if kind == "pickled" else {}
    registry = wal.RecordRegistry(entry=Grow)
    return wal.StateMachine(
        kind, apply, STATES[kind](), registry=registry, snapshot_every=2, keep_events=False, **options
    )


@pytest.mark.parametrize("kind", ["tables", pytest.param("models", marks=pytest.mark.slow), "pickled"])
def test_a_machine_without_its_old_events_continues_from_its_snapshot(kind):
    for last in 7, 8:
        expected = STATES[kind]()
        for index in range(1, last + 1):
            apply(expected, Grow(1000, index))
        with machine(kind) as opened:
            assert opened.state == expected
            assert next(opened.events())[0] > 1
            opened.update(Grow(1000))
