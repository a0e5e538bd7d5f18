"""A snapshot that does not belong to the log's entries is refused: one past the end, or one of a deleted log."""

import asyncio

import pytest

import wal
import wal.aio
from support.logs import tree
from support.storages import snapshot
from wal import CommitState, Entry, SnapshotMarker

PAST, ORPHANED = "snapshot 3 is past the last entry, 2", "the log that belongs to them is missing"


def two_entries():
    return [Entry(wal.NEXT), Entry(wal.NEXT)]


def stream_snapshot(storage):
    with storage.write_snapshot(3) as file:
        file.write(b"data")


SNAPSHOTS = {
    "marker": lambda storage: storage.save_snap(SnapshotMarker(3)),
    "data": lambda storage: storage.save_snap(snapshot(3)),
    "with a state": lambda storage: storage.save_snap(snapshot(3), CommitState(3)),
    "stream": stream_snapshot,
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("save", SNAPSHOTS.values(), ids=SNAPSHOTS)
@pytest.mark.parametrize("first", [1, 2])
def test_a_snapshot_past_the_entries_needs_replace(location, save, first):
    with location()[0] as storage:
        storage.save(None, two_entries())
        storage.truncate_before(first)
    with location()[0] as storage:
        before = location.stored()
        with pytest.raises(wal.IndexOrderError, match=PAST + ".*replace=True"):
            save(storage)
        assert location.stored() == before
    with location(replace=True)[0] as storage:
        save(storage)
    assert location.recover().snapshot.index == 3


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("method", "argument"), [("save_snap", snapshot(2)), ("truncate_before", 3), ("truncate_after", 0)]
)
@pytest.mark.parametrize("save", SNAPSHOTS.values(), ids=SNAPSHOTS)
@pytest.mark.parametrize("reopens", [False, True])
def test_a_snapshot_may_skip_entries_that_are_covered_or_dropped(location, method, argument, save, reopens):
    storage, _ = location()
    storage.save(None, two_entries())
    getattr(storage, method)(argument)
    if reopens:
        storage.close()
        storage, _ = location()
    with storage:
        save(storage)
    assert location.recover().snapshot.index == 3


def test_asyncio_refuses_a_snapshot_past_the_entries_of_a_batcher(location):
    async def main():
        storage, _ = await wal.aio.open_storage(location.path)
        async with storage, wal.aio.Batcher(storage) as batcher:
            await asyncio.gather(*map(batcher.save, two_entries()))
            with pytest.raises(wal.IndexOrderError, match=PAST):
                await storage.save_snap(snapshot(3))

    location.recover()  # creates the log in the location's format
    asyncio.run(main())
    assert location.recover().entries == [Entry(1), Entry(2)]


OPENINGS = {
    "read_wal": lambda path: wal.read_wal(path, create=True).wal.close(),
    "lazy": lambda path: wal.read_wal(path, create=True, lazy=True).wal.close(),
    "open_storage": lambda path: wal.open_storage(path)[0].close(),
    "read_wal in asyncio": lambda path: asyncio.run(open_and_close(wal.aio.read_wal, path)),
    "open_storage in asyncio": lambda path: asyncio.run(open_and_close(wal.aio.open_storage, path)),
}


async def open_and_close(open, path):
    await (await open(path, create=True))[0].close()


@pytest.mark.parametrize("open", OPENINGS.values(), ids=OPENINGS)
@pytest.mark.parametrize("advice", ["move the .snap files away", "use WAL.create"])
def test_no_log_is_created_beside_snapshot_files(path, packed, open, advice):
    file = wal.Snapshotter(path).save(snapshot(3))
    before = tree(path)
    with pytest.raises(wal.WALNotFoundError, match=f"{ORPHANED}.*{advice}"):
        open(path)
    assert tree(path) == before

    if advice == "use WAL.create":
        wal.WAL.create(path).close()
    else:
        file.rename(path.parent / file.name)
    open(path)
    assert wal.exists(path)


@pytest.mark.parametrize(("segments", "snapshots"), [(".", "."), ("wal", "snap")], ids=["one directory", "split"])
def test_create_and_a_marker_adopt_a_snapshot_file(path, segments, snapshots):
    wal.Snapshotter(path / snapshots).save(snapshot(3))
    (path / segments).mkdir(exist_ok=True)
    with pytest.raises(wal.WALNotFoundError, match=ORPHANED) as refused:
        wal.open_storage(path)
    with wal.WAL.create(refused.value.path) as log:
        log.save_snap(SnapshotMarker(3))
    storage, recovered = wal.open_storage(path)
    storage.close()
    assert recovered.snapshot == snapshot(3)
