"""Snapshot markers: where a log can be opened, what can be purged, and snapshots that came from another node."""

from __future__ import annotations

import os
from itertools import count
from pathlib import Path

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.frames import TRUNCATE, types
from support.logs import SMALL, Disk, read, segments, tree
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, SnapshotMarker

pytestmark = BOTH_FORMATS


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


def create(path: Path, last: int, committed: int) -> wal.WAL:
    """Create a log with a segment, and a snapshot, for each entry."""
    log = wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED)
    for index in range(1, last + 1):
        log.save(CommitState(min(index, committed)), [Entry(index, bytes(SMALL))])
        log.save_snap(SnapshotMarker(index))
    return log


def check_each_snapshot(path: Path) -> list[int]:
    """Whatever ``valid_snapshots`` lists opens, and returns the entries after the snapshot."""
    found = wal.valid_snapshots(path)
    for marker in found:
        entries = [entry.index for entry in read(path, marker).entries]
        assert entries == list(range(marker.index + 1, marker.index + 1 + len(entries)))
        wal.WAL.open(path, marker, fs=UNSYNCED).close()
    return [marker.index for marker in found]


def test_every_listed_snapshot_opens(path: Path) -> None:
    """They cover only committed entries. Purged ones are gone."""
    with create(path, last=8, committed=5) as log:
        assert [marker.index for marker in wal.valid_snapshots(path)] == [0, 1, 2, 3, 4, 5]
        log.release(SnapshotMarker(3))
        assert len(wal.purge(path, SnapshotMarker(3))) == 2
    assert check_each_snapshot(path) == [3, 4, 5]
    log = wal.WAL.open(path, fs=UNSYNCED)  # at the oldest one
    assert log.first_index == 3
    log.close()


# Reported in https://github.com/etcd-io/etcd/issues/11308: Live segments were purged.
def test_what_is_needed_is_never_purged(path: Path) -> None:
    """Before the snapshot, entries were replaced, so the indexes in the names of segments go up and down."""
    with wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED, replace=True) as log:
        for index in (1, 2, 3, 4, 2, 3, 1, 2, 3, 4, 5):
            log.save_entry([Entry(index, bytes([len(segments(path))]) * SMALL)])
        log.save(CommitState(2), None)
        log.save_snap(SnapshotMarker(2))
        expected = read(path, SnapshotMarker(2))
        log.release(SnapshotMarker(2))
        assert wal.purge(path, SnapshotMarker(2))
        assert not wal.purge(path, SnapshotMarker(2))
        assert read(path, SnapshotMarker(2)) == expected


def test_a_purge_at_a_snapshot_that_cannot_be_opened_removes_nothing(path: Path) -> None:
    create(path, last=8, committed=5).close()
    before = tree(path)
    for index in (6, 8, 9, 2**64 - 1):
        with pytest.raises(wal.SnapshotNotFoundError):
            wal.purge(path, SnapshotMarker(index))
    segments(path)[-1].write_bytes(b"damaged")
    with pytest.raises(wal.CorruptionError):
        wal.purge(path, SnapshotMarker(3))
    segments(path)[-1].write_bytes(before[segments(path)[-1].name] or b"")
    assert tree(path) == before


def test_a_purge_stops_at_a_segment_in_use(path: Path) -> None:
    """The writer has released less than the purge wants to remove."""
    with create(path, last=8, committed=8) as log:
        assert wal.purge(path, SnapshotMarker(7)) == []
        log.release(SnapshotMarker(4))
        assert len(wal.purge(path, SnapshotMarker(7))) == 3
        log.save_entry([Entry(9)])
    assert len(wal.purge(path, SnapshotMarker(7))) == 3


# ------------------------------------------------------------------------------- a snapshot from another node


@pytest.mark.parametrize("save_marks", [True, False], ids=["marks", "no marks"])
@pytest.mark.parametrize("last", [3, 9, 20], ids=["fewer entries", "as many entries", "more entries"])
def test_a_snapshot_from_another_node_replaces_all_entries(path: Path, last: int, save_marks: bool) -> None:
    log = wal.WAL.create(path, save_marks=save_marks, fs=UNSYNCED, replace=True)
    log.save(CommitState(3), [Entry(index, b"old") for index in range(1, last + 1)])
    log.save_snap(SnapshotMarker(2))
    state = CommitState(12)
    if last > 9:
        with pytest.raises(wal.IndexOrderError, match="would drop entries 10 to 20"):
            log.save_snap(SnapshotMarker(9), state)
        state = CommitState(9)
    log.save_snap(SnapshotMarker(9), state)
    for entries in ([], [Entry(10, b"new"), Entry(11, b"new")]):
        assert (log.first_index, log.last_index, log.state) == (10, 9, state)
        with pytest.raises(wal.CompactedError):
            log.entry(3)
        with pytest.raises(wal.IndexOrderError):
            log.save_entry([Entry(11)])
        log.save_entry(entries)
        log.close()
        assert check_each_snapshot(path) == [9]
        with pytest.raises(wal.SnapshotNotFoundError):
            read(path, SnapshotMarker(2))
        log, _, recovered, found = wal.read_wal(path, save_marks=save_marks, fs=UNSYNCED)
        assert (recovered, found) == (state, entries)
    log.close()
    assert wal.purge(path, SnapshotMarker(9))
    assert read(path, SnapshotMarker(9)) == (b"", state, entries, None)


def test_a_snapshot_of_committed_entries_keeps_the_others(path: Path) -> None:
    """Also if a state is saved with it."""
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        log.save(CommitState(4), [Entry(index) for index in range(1, 7)])
        log.save_snap(SnapshotMarker(3), CommitState(5))
        assert log.state == CommitState(5)
        assert log.last_index == 6
        with pytest.raises(wal.IndexOrderError, match="commits entries up to 5, but the snapshot covers 6"):
            log.save_snap(SnapshotMarker(6), CommitState(5))
    assert [entry.index for entry in read(path, SnapshotMarker(3)).entries] == [4, 5, 6]
    assert check_each_snapshot(path) == [0, 3]


def test_a_snapshot_from_another_node_is_saved_in_one_step(memory: Path) -> None:
    """A crash before any call leaves the log as it was, or as it should be."""
    for number in count(1):
        path, fs = memory / str(number), Disk()
        log = wal.WAL.create(path, fs=fs, replace=True)
        log.save(CommitState(3), [Entry(index) for index in range(1, 6)])
        before = read(path)
        fs.fail("any", number=number, error=5, persistent=True)
        pending = os.fspath(path)
        try:
            log.save_snap(SnapshotMarker(4), CommitState(4))
        except wal.WALFailedError:
            fs.faults.clear()
            log.close()
            assert read(Path(pending)) in (before, (b"", CommitState(4), [], None))
            wal.WAL.open(path, fs=UNSYNCED).close()
        else:
            has_succeeded = len(fs.trace) < number
            fs.faults.clear()
            log.close()
            if has_succeeded:
                assert read(path) == (b"", CommitState(4), [], None)
                assert number > 8
                return


def test_saves_submitted_around_a_snapshot_from_another_node_keep_their_order(path: Path) -> None:
    with wal.WAL.create(path, fs=UNSYNCED, replace=True) as log:
        log.submit(None, [Entry(1), Entry(2)])
        log.save_snap(SnapshotMarker(9), CommitState(9))
        log.submit(None, [Entry(10)])
        log.save_snap(SnapshotMarker(20), CommitState(20))
        log.submit(CommitState(21), [Entry(21, b"last")])
    assert read(path) == (b"", CommitState(21), [Entry(21, b"last")], None)


@pytest.mark.parametrize("has_entries", [False, True])
def test_a_marker_with_the_index_in_its_segments_name_is_not_always_a_restart(path: Path, has_entries: bool) -> None:
    """It is one only if it is committed, and precedes the entries of the segment."""
    entries = [Entry(1, bytes(SMALL)), *([Entry(2), Entry(3)] if has_entries else [])]
    with wal.WAL.create(path, segment_bytes=SMALL, save_marks=False, replace=not has_entries) as log:
        for entry in entries:
            log.save(CommitState(entry.index), [entry])
        log.save_snap(SnapshotMarker(2))
    assert read(path).entries == entries


def test_a_marker_at_0_does_not_undo_a_later_one(path: Path) -> None:
    with wal.WAL.create(path) as log:
        log.save_snap(SnapshotMarker(5))
        with pytest.raises(wal.IndexOrderError, match="would undo snapshot 5"):
            log.save_snap(SnapshotMarker(0))
    with wal.WAL.open(path) as log:
        assert log.last_index == 5


def test_a_restart_of_a_new_log_at_index_1_writes_only_records_that_go_reads(path: Path) -> None:
    with wal.WAL.create(path) as log:
        log.save_snap(SnapshotMarker(1), CommitState(1))
    assert TRUNCATE not in types(path / f"{1:016x}-{1:016x}.wal")


def test_a_restart_releases_the_earlier_segments_and_repeats_a_truncation(path: Path) -> None:
    with create(path, 3, 3) as log:
        log.truncate_before(2)
        log.save_snap(SnapshotMarker(9), CommitState(9))
        wal.purge(path, SnapshotMarker(9))
        assert [TRUNCATE in types(segment) for segment in segments(path)] == [True]
