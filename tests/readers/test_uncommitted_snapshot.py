"""``valid_snapshots`` explains an empty list if a hard state would bring a snapshot back, and is otherwise silent."""

from dataclasses import dataclass, replace

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import SMALL, segments

pytestmark = BOTH_FORMATS

ENTRIES = [wal.Entry(index, b"x" * SMALL) for index in range(1, 9)]


@dataclass
class Position(wal.JSONRecord, wal.HardState):
    offset: int = 0
    committed: int = 0


@dataclass
class Totals(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    rows: int = 0


REGISTRY = wal.RecordRegistry(state=Position, snapshot=Totals)


def write(path, state, snapshots=(3, 5), first=6):
    with wal.WAL.create(path, registry=REGISTRY, segment_bytes=SMALL) as log:
        for entry in ENTRIES:
            log.save(state, [entry])
        for index in snapshots:
            log.save_snap(Totals(index, rows=index))
        log.truncate_before(first)


def explanations(caplog):
    return [record for record in caplog.records if record.wal_event == "uncommitted_snapshot"]


@pytest.mark.parametrize(("first", "indexes"), [(4, [3, 5]), (6, [5]), (8, [5])])
@pytest.mark.parametrize("committed", [0, 2])
def test_the_advice_brings_the_snapshot_back_and_commits_no_later_entry(path, caplog, committed, first, indexes):
    write(path, Position(80, committed), first=first)
    assert not explanations(caplog)
    assert wal.valid_snapshots(path, registry=REGISTRY) == []
    [record] = explanations(caplog)
    assert (record.levelname, record.wal_path) == ("WARNING", str(path))
    assert record.getMessage() == (
        f"{path}: no snapshot is valid: the newest is at index 5, but the last hard state has committed={committed}."
        " If the entries that the snapshot covers are final,"
        " open the log with read_wal(path, wal.SnapshotMarker(5), registry=registry),"
        " and save the hard state again with committed=5. Later hard states must not lower that value"
    )

    log, _, state, _ = wal.read_wal(path, wal.SnapshotMarker(5), registry=REGISTRY)
    with log:
        log.save_state(replace(state, committed=5))

    markers = wal.valid_snapshots(path, registry=REGISTRY)
    assert markers == [Totals(index, rows=index) for index in indexes]
    log, _, state, entries = wal.read_wal(path, markers[-1], registry=REGISTRY)
    log.close()
    assert (state, entries) == (Position(80, 5), ENTRIES[max(5, first - 1) :])
    assert explanations(caplog) == [record]


def test_an_own_format_without_committed_is_told_to_add_it(path, caplog):
    @dataclass
    class Offset(wal.HardState):  # a writer with this class would refuse the snapshots
        offset: int = 0

        def marshal(self):
            return Position(self.offset).marshal()

        @classmethod
        def unmarshal(cls, data):
            return cls(Position.unmarshal(data).offset)

    write(path, Position(80))
    assert wal.valid_snapshots(path, registry=wal.RecordRegistry(state=Offset, snapshot=Totals)) == []
    [record] = explanations(caplog)
    assert record.getMessage().endswith("First, Offset needs a field or a property named committed")


def test_a_json_class_without_committed_has_nothing_to_commit(path, caplog):
    @wal.stored_as("Position", droppable=["committed"])
    @dataclass
    class Offset(wal.JSONRecord, wal.HardState):
        offset: int = 0

    write(path, Position(80))
    assert wal.valid_snapshots(path, registry=wal.RecordRegistry(state=Offset, snapshot=Totals)) == [Totals(5, rows=5)]
    assert not explanations(caplog)


@pytest.mark.parametrize(("committed", "first", "valid"), [(0, 1, 0), (3, 4, 3), (5, 6, 5)])
def test_nothing_is_logged_while_any_snapshot_is_valid(path, caplog, committed, first, valid):
    write(path, Position(80, committed), first=first)
    assert wal.valid_snapshots(path, registry=REGISTRY) == [Totals(valid, rows=valid)]
    assert not explanations(caplog)


@pytest.mark.parametrize("snapshots", [[], [1]])
def test_a_commit_is_not_advised_if_entries_are_missing(path, caplog, snapshots):
    write(path, Position(80), snapshots, first=1)
    for segment in segments(path)[:4]:
        segment.unlink()
    assert wal.valid_snapshots(path, registry=REGISTRY) == []
    assert not explanations(caplog)
