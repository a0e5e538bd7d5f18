"""``read_wal`` and ``read_all`` never pass off a part of a log's history as the whole."""

import asyncio
from functools import partial

import pytest

import wal
import wal.aio
from support.formats import BOTH_FORMATS
from support.frames import frames
from support.logs import segments, tree
from wal import NEXT, Entry, SnapshotData, SnapshotMarker

pytestmark = BOTH_FORMATS


def blocking(path, snapshot=None, **options):
    log, _, _, entries = wal.read_wal(path, snapshot, **options)
    with log:
        return list(entries)


def in_asyncio(path, snapshot=None, **options):
    async def main():
        log, _, _, entries = await wal.aio.read_wal(path, snapshot, **options)
        async with log:
            return entries

    return asyncio.run(main())


def reader(path, snapshot=None):
    return wal.WALReader(path, snapshot).read_all().entries


every_read = pytest.mark.parametrize(
    "read",
    [blocking, partial(blocking, lazy=True), partial(blocking, create=True), in_asyncio, reader],
    ids=["read_wal", "lazy", "create", "asyncio", "read_all"],
)


def fill(log):
    for index in 1, 2:
        log.save(None, [Entry(index)])
        log.save_snap(SnapshotData(index, b"state"))
    log.save(None, [Entry(3)])


@pytest.fixture
def purged(path, packed):
    with wal.WAL.create(path) as log:
        fill(log)
    assert wal.purge(path, SnapshotMarker(2))
    return path


@every_read
def test_a_purged_log_is_refused_until_its_snapshot_is_given(purged, read):
    before = tree(purged)
    with pytest.raises(wal.SnapshotNotFoundError, match=r"snapshot 2 covers.*valid_snapshots\(.*\)\[-1\]") as caught:
        read(purged)
    assert (caught.value.index, tree(purged)) == (2, before)
    assert read(purged, wal.valid_snapshots(purged, registry=None)[-1]) == [Entry(3)]


@every_read
def test_the_advice_names_the_marker_if_no_snapshot_is_valid(path, read):
    with wal.WAL.create(path, segment_bytes=4096) as log:
        log.save(wal.CommitState(1), [Entry(1, bytes(5000))])
        log.save(None, [Entry(2)])
        log.reset(3, erase=True)
        log.save_snap(SnapshotMarker(5))  # no hard state commits it
        log.save(None, [Entry(6)])
    assert wal.valid_snapshots(path) == []
    with pytest.raises(wal.SnapshotNotFoundError, match=r"read_wal\(path, wal\.SnapshotMarker\(5\), "):
        read(path)
    assert read(path, SnapshotMarker(5)) == [Entry(6)]


@every_read
def test_a_released_storage_is_refused_and_opens_as_a_storage(path, read):
    with wal.open_storage(path, retention=wal.Retention(snapshots=1))[0] as storage:
        fill(storage)
        storage.release(SnapshotMarker(2))
    with pytest.raises(wal.SnapshotNotFoundError, match="use open_storage"):
        read(path)
    storage, recovered = wal.open_storage(path)
    with storage:
        assert (recovered.snapshot.index, recovered.entries) == (2, [Entry(3)])


def test_a_reader_of_a_store_returns_the_snapshot_with_the_entries():
    with wal.open_storage(store := wal.stores.MemoryStore())[0] as storage:
        fill(storage)
        storage.release(SnapshotMarker(2))
        with wal.open_reader(store) as remote:
            found = remote.read_all()
    assert (found.snapshot.index, found.entries) == (2, [Entry(3)])


def test_a_refusal_leaves_a_torn_write_in_place(purged):
    with wal.WAL.open(purged) as log:
        log.save(None, [Entry(NEXT, b"x" * 100)])
        crashed, end = tree(purged), frames(segments(purged)[-1])[-1].end
    for file in purged.iterdir():
        file.unlink()
    for name, data in crashed.items():
        if name.endswith(".wal"):
            (purged / name).write_bytes(data)
    segments(purged)[-1].write_bytes(segments(purged)[-1].read_bytes()[: end - 50])
    before = tree(purged)
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.read_wal(purged)
    assert tree(purged) == before
    with wal.read_wal(purged, SnapshotMarker(2)).wal as log:
        assert log.repaired


@every_read
def test_a_log_that_has_all_its_entries_or_was_truncated_needs_no_snapshot(path, read):
    with wal.WAL.create(path) as log:
        fill(log)
    assert read(path) == [Entry(1), Entry(2), Entry(3)]
    assert wal.purge(path, SnapshotMarker(2))
    with wal.WAL.open(path) as log:
        log.truncate_before(3)
    assert read(path) == [Entry(3)]


@every_read
def test_a_log_that_starts_at_a_snapshot_needs_none(path, read):
    with wal.WAL.create(path) as log:
        log.save_snap(SnapshotMarker(999))
        log.save(None, [Entry(NEXT)])
    assert read(path) == [Entry(1000)]


@pytest.mark.parametrize("remedy", ["restore", "move", "adopt"])
@pytest.mark.parametrize("read", [blocking, in_asyncio])
def test_no_log_is_created_beside_the_snapshots_of_a_lost_one(path, tmp_path, read, remedy):
    with wal.WAL.create(path) as log:
        fill(log)
    (backup := tmp_path / "backup").mkdir()
    for file in [file for file in path.iterdir() if file.suffix != ".snap"]:
        file.rename(backup / file.name)
    before, advice = tree(path), r"Restore the log, or move the \.snap files away.*WAL\.create"
    with pytest.raises(wal.WALNotFoundError, match=advice):
        read(path, create=True)
    assert tree(path) == before

    if remedy == "restore":
        for file in [*backup.iterdir()]:
            file.replace(path / file.name)
    elif remedy == "move":
        for file in [*path.glob("*.snap")]:
            file.rename(backup / file.name)
    else:
        wal.WAL.create(path).close()
    assert len(read(path, create=True)) == (3 if remedy == "restore" else 0)
