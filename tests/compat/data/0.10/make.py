"""
Write markers that are behind the last entry and end their segment, and machines whose old events are gone, so that only
their snapshots have the state. `format11/` in `logs.tar.xz` is the output of 0.10.

    python make.py DIRECTORY
"""

import os
import pickle
import sys
from collections import Counter, deque
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any

import pydantic

import wal

format10 = SimpleNamespace(**run_path(Path(__file__).absolute().parents[1] / "0.9" / "make.py"))
Tally, fill, in_child, open_with = format10.Tally, format10.fill, format10.in_child, format10.open_with


def make_lagging(ending: str) -> None:
    opened = open_with(Tally, f"lagging-{ending}")
    for last in 10, 20, 30:
        fill(opened, last - 9, last)
        opened.save_snap(marker := Tally(last - 4, last))
        opened.release(marker)
    if ending == "closed":
        opened.close()
    os._exit(0)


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


def apply(state: Any, event: Grow) -> None:
    if isinstance(state, Tables):
        state.rows |= {(event.index, n): Row("x" * 200, Decimal("1.50")) for n in range(event.count)}
        state.seen.add(event.index)
    elif isinstance(state, Models):
        state.items += [Item(note="x" * 200) for _ in range(event.count)]
    else:
        state["counts"][event.count] += 1
        state["recent"].append(event.index)


STATES = {"tables": Tables, "models": Models, "pickled": lambda: {"counts": Counter(), "recent": deque(maxlen=3)}}


def machine(kind: str) -> Any:
    options = {"state_codec": pickle} if kind == "pickled" else {}
    registry = wal.RecordRegistry(entry=Grow)
    return wal.StateMachine(
        kind, apply, STATES[kind](), registry=registry, snapshot_every=2, keep_events=False, **options
    )


def make_machine(kind: str) -> None:
    with machine(kind) as opened:
        for _ in range(7):
            opened.update(Grow(1000))


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for ending in "closed", "killed":
        in_child(lambda: make_lagging(ending))  # noqa: B023
    for kind in STATES:
        make_machine(kind)
