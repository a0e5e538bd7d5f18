"""
A plain ``WAL`` has a marker that was never committed, and its hard state has no ``committed`` now.

The class may have lost that field, or wal 1 may have written the log with a class that never had it.
"""

from dataclasses import dataclass

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import segments
from support.positions import Committing, Position, recover, registry, rows, snapshot

pytestmark = BOTH_FORMATS


@dataclass
class AsInVersion1(wal.HardState):
    """Writes what wal 1 wrote for a ``Position``. Its constant admits every marker, as that version did."""

    line: int = 0
    committed = 1000

    def marshal(self):
        return b'{"Position":{"line":%d}}' % self.line

    @classmethod
    def unmarshal(cls, data):
        return cls(Position.unmarshal(data).line)


@pytest.fixture(params=[Committing, AsInVersion1])
def old(request):
    return request.param


def create(path, state, **options):
    return wal.WAL.create(path, registry=registry(state), replace=True, **options)


def open_storage(path, **options):
    return wal.open_storage(path, registry=registry(Position), **options)[0]


def valid(path):
    return [marker.index for marker in wal.valid_snapshots(path, registry=registry(Position))]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("index", [4, 10])
@pytest.mark.parametrize("has_file", [False, True])
@pytest.mark.parametrize("size", [1, 5000], ids=["same segment", "new segment"])
def test_a_marker_past_the_last_entry_hides_nothing(path, old, index, has_file, size):
    entries = rows(1, 3, bytes(size))
    with create(path, old, segment_bytes=4096) as log:
        log.save(old(3), entries)
    with wal.WAL.open(path, registry=log.registry, segment_bytes=4096, replace=True) as log:
        log.save_snap(snapshot(index) if has_file else wal.SnapshotMarker(index))
    if old is AsInVersion1 and (index, size) == (4, 5000):
        assert len(segments(path)) == 2  # the marker follows a head that is named after it, as in a restart
    assert (recover(path, Position), valid(path)) == ((None, Position(3), entries), [0])

    with open_storage(path) as storage:
        assert (storage.last_index, storage.snapshot_index) == (3, 0)
        storage.save_snap(snapshot(2))
    assert (recover(path, Position), valid(path)) == ((snapshot(2), Position(3), entries[2:]), [0, 2])


def test_a_marker_that_a_later_state_of_version_1_has_voided_hides_nothing(path):
    with create(path, AsInVersion1) as log:
        log.save(None, rows(1, 3))
        log.save_snap(wal.SnapshotMarker(10))
        log.save_state(AsInVersion1(3))
    assert recover(path, Position) == (None, Position(3), rows(1, 3))


def test_entries_may_pass_such_a_marker_and_a_new_snapshot_may_have_its_index(path, old):
    with create(path, old) as log:
        log.save(old(3), rows(1, 3))
        log.save_snap(wal.SnapshotData(5, b"of other entries"))
    with open_storage(path) as storage:
        storage.save(Position(6), rows(4, 6))
    assert recover(path, Position) == (None, Position(6), rows(1, 6))
    with open_storage(path) as storage:
        storage.save_snap(snapshot(5))
    assert recover(path, Position) == (snapshot(5), Position(6), rows(6, 6))


def test_a_snapshot_of_saved_entries_counts(path, old):
    with create(path, old) as log:
        log.save(old(3), rows(1, 3))
        log.save_snap(snapshot(2))
    assert (recover(path, Position), valid(path)) == ((snapshot(2), Position(3), rows(3, 3)), [0, 2])


def test_a_release_of_old_hard_states_keeps_that_snapshot(path, old):
    with create(path, old, segment_bytes=4096, sync=False) as log:
        log.save(old(3), rows(1, 3))
        log.save_snap(snapshot(3))
        for line in range(1, 300):
            log.save_state(old(line))
    with open_storage(path) as storage:
        storage.release(snapshot(3))
    assert recover(path, Position) == (snapshot(3), Position(299), [])


def test_a_snapshot_of_replaced_entries_does_not_count(path):
    with create(path, Committing) as log:
        log.save(Committing(3), rows(1, 3))
        log.save_snap(snapshot(3))
        log.save(Committing(4), rows(2, 4, b"new"))
    entries = rows(1, 1) + rows(2, 4, b"new")
    assert recover(path, Position) == (None, Position(4), entries)
    with open_storage(path) as storage:
        storage.save_snap(snapshot(1))
    assert recover(path, Position) == (snapshot(1), Position(4), entries[1:])
    with pytest.raises(wal.SnapshotNotFoundError, match="not committed"):
        wal.purge(path, wal.SnapshotMarker(3), registry=registry(Position))


def test_a_marker_past_the_last_entry_counts_if_a_later_state_has_committed_it(path):
    with create(path, Committing) as log:
        log.save(Committing(3), rows(1, 3))
        log.save_snap(snapshot(10))
        log.save_state(Committing(10, committed=10))
    with open_storage(path) as storage:
        storage.save_state(Position(11))
    assert recover(path, Position) == (snapshot(10), Position(11), [])
    next(path.glob("*.snap")).unlink()
    with pytest.raises(wal.SnapshotNotFoundError):
        recover(path, Position)
