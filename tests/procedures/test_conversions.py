"""The steps of switching.md, for a program that keeps its state in the marker and has deleted old entries."""

from dataclasses import dataclass

import pytest

import wal

pytestmark = pytest.mark.posix("opening a directory, and deleting an open file")


@dataclass
class Add(wal.JSONRecord, wal.LogEntry):
    amount: int
    padding: str = ""
    index: int = wal.NEXT


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


@wal.stored_as("Checkpoint.2", upgrades={"Checkpoint": dict})
@dataclass
class Renamed(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


@dataclass
class State:
    total: int = 0


OLD, NEW = wal.RecordRegistry(entry=Add, snapshot=Checkpoint), wal.RecordRegistry(entry=Add, snapshot=Renamed)
CODEC = wal.JSON(State)
TOTAL = 10


def fill(log, purge=lambda marker: None):
    with log:
        for total in range(1, TOTAL + 1):
            [index] = log.save(None, [Add(1, "x" * 1500)])
            if total % 3 == 0:
                log.save_snap(marker := Checkpoint(index, total))
                log.release(marker)
                purge(marker)


def convert(log, marker, entries, passes_marker):
    with log:
        total = marker.total + sum(entry.amount for entry in entries)
        [index] = log.save(None, [Add(0)])
        snapshot = wal.SnapshotData(index, CODEC.encode(State(total)))
        log.save_snap(snapshot, marker=type(marker)(index, total) if passes_marker else None)


def totals_in_a_storage(place, *, passes_marker):
    """Stop the conversion and run it again. Return the totals that the storage then has."""
    path = place.path

    def prepare():
        fill(wal.WAL.create(path, registry=OLD, segment_bytes=4096), lambda at: wal.purge(path, at, registry=OLD))
        with pytest.raises(wal.SnapshotNotFoundError):
            wal.open_storage(path, registry=OLD)

    def steps():
        marker = wal.valid_snapshots(path, registry=OLD)[-1]
        log, _, _, entries = wal.read_wal(path, marker, registry=OLD)
        convert(log, marker, entries, passes_marker)

    totals = set()
    for _ in place.stops(prepare, steps):
        steps()
        storage, recovered = wal.open_storage(path, registry=OLD)
        storage.close()
        totals.add(CODEC.decode(recovered.snapshot.data).total + sum(entry.amount for entry in recovered.entries))
    return totals


def totals_in_a_machine(place, *, passes_marker):
    def steps():
        storage, recovered = wal.open_storage(place.path, registry=NEW)
        convert(storage, recovered.marker, recovered.entries, passes_marker)

    def apply(state, add):
        state.total += add.amount

    totals, options = set(), {} if place.is_url else {"segment_bytes": 4096}
    for _ in place.stops(lambda: fill(wal.open_storage(place.path, registry=OLD, **options)[0]), steps):
        steps()
        with wal.StateMachine(place.path, apply, State(), registry=NEW, state_codec=CODEC) as machine:
            totals.add(machine.state.total)
    return totals


def test_a_repeated_conversion_to_a_storage_keeps_the_state(directory):
    assert totals_in_a_storage(directory, passes_marker=True) == {TOTAL}


def test_a_repeated_conversion_to_a_storage_without_the_marker_saves_an_empty_state(directory):
    assert totals_in_a_storage(directory, passes_marker=False) == {0, TOTAL}


def test_a_repeated_conversion_to_a_machine_keeps_the_state(place):
    assert totals_in_a_machine(place, passes_marker=True) == {TOTAL}


def test_a_repeated_conversion_to_a_machine_without_the_marker_saves_an_empty_state(place):
    assert totals_in_a_machine(place, passes_marker=False) == {0, TOTAL}


@pytest.mark.parametrize(("converts", "commits", "total"), [(False, False, 1), (True, False, 1), (True, True, 101)])
def test_data_that_is_only_in_the_marker_reaches_a_storage_in_a_committed_snapshot(tmp_path, converts, commits, total):
    with wal.WAL.create(tmp_path, registry=OLD) as log:
        log.save(wal.CommitState(wal.NEXT), [Add(1)])
        log.save_snap(Checkpoint(1, 101))
        if converts:
            log.save(wal.CommitState(wal.NEXT) if commits else None, [Add(0)])
            log.save_snap(wal.SnapshotData(2, CODEC.encode(State(101))), marker=Checkpoint(2, 101))
    storage, recovered = wal.open_storage(tmp_path, registry=OLD)
    storage.close()
    loaded = 0 if recovered.snapshot is None else CODEC.decode(recovered.snapshot.data).total
    assert loaded + sum(entry.amount for entry in recovered.entries) == total
