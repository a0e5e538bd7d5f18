"""A ``WAL`` or a storage whose directory was deleted or moved leaves alone the new log at that path."""

from __future__ import annotations

import pickle

import pytest

import wal
from support.directories import saves_do_not_notice, take_away  # noqa: F401  # a fixture
from support.logs import SMALL, Disk, tree
from wal import CommitState, Entry, SnapshotData, SnapshotMarker

pytestmark = pytest.mark.posix("Windows cannot delete or move the directory of an open log")


def start(path, data, *, is_storage=True, fs=None):
    """Return a log with 8 entries, of which 7 are committed, and with snapshots at 2, 4 and 6."""
    options = {"segment_bytes": SMALL, "fs": fs or Disk()}
    log = wal.open_storage(path, **options)[0] if is_storage else wal.WAL.create(path, **options)
    for index in range(1, 9):
        log.save(CommitState(min(index, 7)), [Entry(index, data)])
        if index in (2, 4, 6):
            log.save_snap(SnapshotData(index, data))
    return log


def replace_log(path, how="deleted"):
    take_away(path, how)
    start(path, b"new").close()
    return tree(path)


def stream(storage):
    with storage.write_snapshot(7) as file:
        file.write(b"old")


CALLS = {
    "save_snap": lambda log: log.save_snap(SnapshotData(7, b"old")),
    "release": lambda log: log.release(SnapshotMarker(6)),
    "truncate_before": lambda log: log.truncate_before(7),
    "truncate_after": lambda log: log.truncate_after(7),
    "erase": lambda log: log.reset(20, erase=True),
}
STORAGE_CALLS = {
    "repeated snapshot": lambda storage: storage.save_snap(SnapshotData(6, b"old")),
    "marker": lambda storage: storage.save_snap(SnapshotMarker(7)),
    "write_snapshot": stream,
    "snapshotter.save": lambda storage: storage.snapshotter.save(SnapshotData(6, b"old")),
    "snapshotter.remove_before": lambda storage: storage.snapshotter.remove_before(7),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("how", ["deleted", pytest.param("moved", marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    ("is_storage", "name"), [*((True, name) for name in CALLS | STORAGE_CALLS), *((False, name) for name in CALLS)]
)
def test_no_call_changes_a_new_log(memory, how, is_storage, name):
    with start(path := memory / "log", b"old", is_storage=is_storage) as old:
        files = replace_log(path, how)
        with pytest.raises(wal.WALFailedError, match="moved, replaced, or deleted"):
            (CALLS | STORAGE_CALLS)[name](old)
        with pytest.raises(wal.WALFailedError, match="moved, replaced, or deleted"):
            old.save(None, [Entry(9, b"old")])
    assert tree(path) == files


def test_a_snapshot_that_is_being_streamed_does_not_land_in_a_new_log(memory):
    with start(path := memory / "log", b"old") as old, pytest.raises(wal.WALFailedError), old.write_snapshot(7):
        files = replace_log(path)
    assert tree(path) == files


def test_a_snapshot_does_not_land_in_a_log_that_appears_just_before_its_file(memory):
    class Replacing(Disk):
        files = None

        def unlink(self, file):
            if file.name == f"{7:016x}.snap.tmp" and self.files is None:
                self.files = replace_log(path)
            super().unlink(file)

    path, disk = memory / "log", Replacing()
    with start(path, b"old", fs=disk) as old, pytest.raises(wal.WALFailedError):
        old.save_snap(SnapshotData(7, b"old"))
    assert tree(path) == disk.files


def test_closing_changes_nothing_in_a_new_log(memory):
    with start(path := memory / "log", b"old"):
        files = replace_log(path)
    assert tree(path) == files


def test_the_snapshotter_of_a_storage_can_be_pickled_and_outlives_it(memory):
    with wal.open_storage(memory)[0] as storage:
        copy = pickle.loads(pickle.dumps(storage.snapshotter))
    storage.snapshotter.save(SnapshotData(1, b"one"))
    copy.save(SnapshotData(2, b"two"))
    assert copy.indexes() == [2, 1]
