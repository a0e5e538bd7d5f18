"""``snapshot_index`` is the index of the newest usable snapshot, or 0."""

import pytest

import wal
from support.every_log import kind, place  # noqa: F401  # fixtures
from support.positions import rows, snapshot
from wal import CommitState

# ruff: noqa: F811


@pytest.mark.one_quick_case
def test_it_follows_the_snapshots_across_truncations_and_restarts(place):
    log = place.open(replace=True)
    steps = [
        (0, lambda: log.save(CommitState(5), rows(1, 5))),
        (2, lambda: log.save_snap(snapshot(2))),
        (4, lambda: log.save_snap(wal.SnapshotMarker(4))),
        (4, lambda: log.truncate_before(6)),
        (9, lambda: log.save_snap(snapshot(9), CommitState(9))),
        (9, lambda: log.reset(20, erase=True)),
    ]
    for expected, step in steps:
        step()
        assert log.snapshot_index == expected
        log = place.open(replace=True)
        assert log.snapshot_index == expected


@pytest.mark.parametrize("kind", ["directory", "store"])
def test_a_snapshot_counts_only_once_it_is_complete(place):
    (log := place.open()).save(None, rows(1, 3))
    with pytest.raises(ZeroDivisionError), log.write_snapshot(3):
        raise ZeroDivisionError
    with log.write_snapshot(2):
        assert log.snapshot_index == 0
    assert log.snapshot_index == 2


@pytest.mark.parametrize("kind", ["directory", "store"])
def test_the_advised_check_skips_a_second_snapshot_of_the_same_entries(place):
    (log := place.open()).save(None, rows(1, 3))
    log.save_snap(snapshot(3))
    with place.refuses(r"if index > storage\.snapshot_index"):
        log.save_snap(wal.SnapshotData(3, b"other"))
    for index in 3, 4:
        if index > log.snapshot_index:
            log.save_snap(wal.SnapshotData(index, b"other"))
        log.save(None, rows(index + 1, index + 1))
    assert log.snapshot_index == 4


@pytest.mark.parametrize("kind", ["wal"])
def test_an_uncommitted_or_an_older_marker_does_not_count(place):
    (log := place.open()).save(CommitState(2), rows(1, 4))
    for index in 2, 1, 4:
        log.save_snap(wal.SnapshotMarker(index))
    assert log.snapshot_index == 2
    log = place.open()
    assert log.snapshot_index == 2
    log.save_state(CommitState(4))
    assert log.snapshot_index == 4


def test_a_damaged_snapshot_does_not_count_and_can_be_taken_again(location):
    with location()[0] as storage:
        storage.save(None, rows(1, 3))
        storage.save_snap(snapshot(1))
        storage.save_snap(snapshot(3))
    location.damage_newest_snapshot()
    with location()[0] as storage:
        assert storage.snapshot_index == 1
        storage.save_snap(snapshot(3))
        assert storage.snapshot_index == 3


def test_a_storage_does_not_count_a_marker_without_a_file(path):
    with wal.WAL.create(path) as log:
        log.save(None, rows(1, 3))
        log.save_snap(wal.SnapshotMarker(2))
    with wal.open_storage(path)[0] as storage:
        assert storage.snapshot_index == 0


def test_memory_has_it():
    memory = wal.MemoryStorage()
    memory.append(rows(1, 3))
    assert memory.snapshot_index == 0
    memory.create_snapshot(2, b"own")
    assert memory.snapshot_index == 2
    memory.apply_snapshot(snapshot(9))
    assert memory.snapshot_index == 9


def test_an_own_storage_needs_none():
    methods = "save", "save_state", "save_entry", "save_snap", "release", "sync", "close"
    assert isinstance(type("Own", (), dict.fromkeys(methods, print))(), wal.Storage)
