"""The snapshot files of a state machine."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

import wal
from support.logs import logged
from support.machines import count, nothing


def snapshots(path: Path) -> list[Path]:
    return sorted(path.glob("*.snap"))


def damage(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[-3] ^= 1
    file.write_bytes(data)


@dataclass
class Order:
    paid: bool = False


@dataclass(frozen=True)
class Plan:
    """It cannot change, so it may be in many places."""

    price: int = 1


@dataclass
class Orders:
    plans: list[Plan] = field(default_factory=lambda: [Plan()] * 2)
    all: dict[int, Order] = field(default_factory=dict)
    unpaid: list[Order] = field(default_factory=list)


def test_a_state_with_an_object_in_two_places_gets_no_snapshot(path: Path) -> None:
    """It would be read back as two objects, and the next event would change only one of them."""

    def add(orders: Orders, event: bytes) -> None:
        order = Order()
        orders.all[len(orders.all)] = order
        orders.unpaid.append(order if event == b"shared" else Order())

    with wal.StateMachine(path, add, Orders(), snapshot_every=2) as orders:
        with logged() as messages:
            orders.update(b"")
            orders.update(b"")
        assert not messages
        with logged() as messages:
            for _ in range(2):
                orders.update(b"shared")
    assert "Order is referenced twice" in messages[0]
    assert wal.Snapshotter(path).indexes() == [2]


def test_a_bytearray_in_two_places_gets_no_snapshot(path: Path) -> None:
    @dataclass
    class Buffers:
        first: bytearray = field(default_factory=bytearray)
        second: bytearray = field(default_factory=bytearray)

    def share(buffers: Buffers, event: bytes) -> None:
        buffers.first = buffers.second

    with wal.StateMachine(path, share, Buffers(), snapshot_every=1) as buffers, logged() as messages:
        buffers.update(b"")
    assert "bytearray is referenced twice" in messages[0]


def fill(path: Path, number: int) -> None:
    """Add events of about 1 KB, with a snapshot after every tenth, and remove those that are not needed."""
    with wal.StateMachine(path, count, 0, snapshot_every=10, keep_events=False) as counter:
        for _ in range(number):
            counter.update(b"%01000d" % 1)


def test_snapshots_bound_the_log_and_its_recovery(path: Path, small_segments: None) -> None:
    fill(path, 105)
    assert [int(file.stem, 16) for file in snapshots(path)] == [90, 100]
    assert 80 < wal.open(path, "r").first_index <= 91
    applied = []

    def apply(state: int, event: bytes) -> int:
        applied.append(event)
        return count(state, event)

    with wal.StateMachine(path, apply, 0) as counter:
        assert (counter.state, len(applied)) == (105, 5)


def test_a_damaged_snapshot_costs_nothing_but_time(path: Path, small_segments: None) -> None:
    fill(path, 45)
    damage(snapshots(path)[1])
    with wal.StateMachine(path, count, 0) as counter:
        assert counter.state == 45


def test_if_all_snapshots_are_damaged_or_missing_the_state_is_not_guessed(path: Path, small_segments: None) -> None:
    fill(path, 45)
    newest = snapshots(path)[1]
    for file in snapshots(path):
        damage(file)
    with pytest.raises(wal.CorruptionError, match=r"events before \d+ were removed") as caught:
        wal.StateMachine(path, count, 0)
    assert caught.value.path == newest
    for file in snapshots(path):
        file.unlink()
    with pytest.raises(wal.SnapshotNotFoundError, match="there is no intact snapshot"):
        wal.StateMachine(path, count, 0)


def test_damaged_snapshots_do_not_matter_while_the_log_is_complete(path: Path) -> None:
    fill(path, 25)
    for file in snapshots(path):
        damage(file)
    with wal.StateMachine(path, count, 0) as counter:
        assert counter.state == 25


def test_a_snapshot_of_another_log_is_refused(path: Path) -> None:
    fill(path, 25)
    for file in [*path.glob("*.wal"), path / "tail"]:
        file.unlink()
    with pytest.raises(wal.CorruptionError, match="after event 20, but the log ends at event 0"):
        wal.StateMachine(path, count, 0)


def test_a_state_that_a_snapshot_cannot_hold_is_refused_or_logged(path: Path) -> None:
    for initial in defaultdict(int), {"a": (1, 2)}, {"a": {1}}, object():
        with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
            wal.StateMachine(path, nothing, initial)
    assert not path.exists()

    def remember(state: dict[str, Any], event: bytes) -> None:
        state["last"] = (event,)

    empty: dict[str, Any] = {}
    with wal.StateMachine(path, remember, empty, snapshot_every=2) as machine, logged() as messages:
        for _ in range(5):
            machine.update(b"a")
        assert machine.state == {"last": (b"a",)}
    assert len(messages) == 3  # after events 2 and 4, and already after the first one, long before most snapshots
    assert "cannot save a snapshot" in messages[0] and "would be read back as" in messages[0]
    assert not snapshots(path)


def test_a_state_that_would_come_back_changed_keeps_its_events(path: Path, small_segments: None) -> None:
    def change(state: dict[str, Any], event: bytes) -> None:
        state["events"] = state.get("events", 0) + 1
        if event == b"grow":
            state["text"] = "x" * 2_000_000  # longer than what is compared while updates wait
        else:
            state.setdefault("stock", Counter())[event.decode()] += 1
            state["place"] = (52.5, 13.4)

    for first in b"lamp", b"grow":
        empty: dict[str, Any] = {}
        log = path / first.decode()
        with logged() as messages, wal.StateMachine(log, change, empty, snapshot_every=1) as machine:
            machine.update(first)
            for _ in range(4):
                machine.update(b"lamp")
            expected = machine.state
        assert messages and all("cannot save a snapshot" in message for message in messages), messages
        with wal.StateMachine(log, change, empty) as machine:
            assert repr(machine.state) == repr(expected)


def test_a_state_with_nan_can_be_saved(path: Path) -> None:
    def measure(state: dict[str, float], event: bytes) -> None:
        state["temperature"] = float(event)

    with wal.StateMachine(path, measure, {"humidity": math.nan}, snapshot_every=1) as machine, logged() as messages:
        machine.update(b"nan")
    assert not messages and len(snapshots(path)) == 1


def test_snapshots_of_a_large_state_are_saved(path: Path, small_segments: None) -> None:
    def change(state: dict[str, Any], event: bytes) -> None:
        state["events"] = state.get("events", 0) + 1
        state["text"] = "x" * 2_000_000

    empty: dict[str, Any] = {}
    with wal.StateMachine(path, change, empty, snapshot_every=2) as machine, logged() as messages:
        for _ in range(9):
            machine.update(b"a" * 1000)
        assert machine.state["events"] == 9
    assert not messages and len(snapshots(path)) == 2
    with wal.StateMachine(path, change, empty) as machine:
        assert machine.state["events"] == 9
