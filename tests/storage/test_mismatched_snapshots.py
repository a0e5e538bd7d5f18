"""A snapshot that does not belong to the log's entries gets a warning: one past the end, or one of a deleted log."""

import asyncio

import pytest

import wal
import wal.aio
from support.logs import tree
from support.storages import snapshot
from wal import CommitState, Entry, SnapshotMarker

PAST, ORPHANED = "snapshot 3 is past the last entry, 2,", "the log that belongs to them is missing"
TWO = [Entry(wal.NEXT)] * 2


def stream_snapshot(storage):
    with storage.write_snapshot(3) as file:
        file.write(b"data")


SNAPSHOTS = {
    "marker": lambda storage: storage.save_snap(SnapshotMarker(3)),
    "data": lambda storage: storage.save_snap(snapshot(3)),
    "with a state": lambda storage: storage.save_snap(snapshot(3), CommitState(3)),
    "stream": stream_snapshot,
}


@pytest.mark.parametrize("save", SNAPSHOTS.values(), ids=SNAPSHOTS)
def test_a_snapshot_past_appended_entries_is_saved_only_after_a_warning(location, save):
    with location(replace=False)[0] as storage:
        storage.save(None, TWO)
        storage.truncate_before(2)
        before = location.stored()
        with pytest.raises(RuntimeWarning, match=PAST):
            save(storage)
        assert location.stored() == before
        with pytest.warns(RuntimeWarning, match=PAST) as caught:
            save(storage)
        assert [warning.filename for warning in caught] == [__file__]
    assert location.recover().snapshot.index == 3


@pytest.mark.parametrize(
    ("method", "argument"), [("save_snap", snapshot(2)), ("truncate_before", 3), ("truncate_after", 0)]
)
def test_entries_that_are_covered_or_dropped_need_no_warning(location, method, argument):
    with location(replace=False)[0] as storage:
        storage.save(None, TWO)
        getattr(storage, method)(argument)
        storage.save_snap(snapshot(3))
    assert location.recover().snapshot == snapshot(3)


def test_asyncio_warns_of_a_snapshot_past_the_entries_of_a_batcher(location):
    async def main():
        storage, _ = await wal.aio.open_storage(location.path, replace=False)
        async with storage, wal.aio.Batcher(storage) as batcher:
            await asyncio.gather(*map(batcher.save, TWO))
            with pytest.raises(RuntimeWarning, match=PAST):
                await storage.save_snap(snapshot(3))

    location.recover()  # creates the log in the location's format
    asyncio.run(main())
    assert location.recover().entries == [Entry(1), Entry(2)]


@pytest.mark.parametrize("lazy", [False, True])
def test_a_log_is_created_beside_snapshot_files_only_after_a_warning(path, packed, lazy):
    wal.Snapshotter(path).save(snapshot(3))
    before = tree(path)
    with pytest.raises(wal.WALNotFoundError):
        wal.read_wal(path, lazy=lazy)
    with pytest.raises(RuntimeWarning, match=ORPHANED):
        asyncio.run(wal.aio.read_wal(path, create=True, lazy=lazy))
    assert tree(path) == before

    with pytest.warns(RuntimeWarning, match=ORPHANED) as caught:
        wal.read_wal(path, create=True, lazy=lazy).wal.close()
    assert [warning.filename for warning in caught] == [__file__]
    assert wal.Snapshotter(path).load() == snapshot(3)


def test_create_adopts_snapshot_files_without_a_warning(path):
    wal.Snapshotter(path).save(snapshot(3))
    wal.WAL.create(path).close()
    with wal.read_wal(path, create=True).wal as log:
        log.save_snap(SnapshotMarker(3))
    storage, recovered = wal.open_storage(path)
    storage.close()
    assert recovered.snapshot == snapshot(3)
