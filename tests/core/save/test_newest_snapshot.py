"""Calls whose default or whose end is the newest snapshot."""

import pytest

import wal
from support.logs import segments
from support.positions import rows, snapshot


def stored_snapshots(place):
    if place.kind == "store":
        return len([*place.location.series("snapshots").numbers()])
    return len(wal.Snapshotter(place.location).indexes())


@pytest.mark.parametrize("kind", ["directory", "store"])
def test_a_release_without_an_argument_keeps_the_two_newest_snapshots(place):
    log = place.open()
    for index in 1, 2, 3, 4:
        log.save(None, rows(index, index))
        log.release()
        assert stored_snapshots(place) == min(index - 1, 2)
        log.save_snap(snapshot(index))
    place.open().release()
    assert stored_snapshots(place) == 2
    assert (place.open().snapshot_index, place.entries) == (4, [])


def test_a_release_without_an_argument_keeps_what_an_uncommitted_marker_covers(path):
    with wal.WAL.create(path, segment_bytes=4096) as log:
        for index in range(1, 7):
            log.save(wal.CommitState(3), rows(index, index, bytes(5000)))
            if index in (3, 6):
                log.save_snap(wal.SnapshotMarker(index))
        before = segments(path)
        log.release()
        wal.purge(path, wal.SnapshotMarker(3))
        assert segments(path) == before[2:]


def test_the_range_after_a_snapshot_that_ends_the_log_is_empty(place):
    log = place.open()
    log.save_snap(snapshot(100))
    assert log.entries(101) == log.entries(101, 101) == log.entries() == []
    if place.kind != "wal":
        log = place.open()
        assert log.entries(101) == log.entries(101, 101) == log.entries() == []
    for bounds in (101, 102), (102, 102):
        with pytest.raises(wal.UnavailableError):
            log.entries(*bounds)
