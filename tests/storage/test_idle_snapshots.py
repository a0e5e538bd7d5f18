"""A service that has saved nothing since its last snapshot can repeat that snapshot, if its bytes are the same."""

import asyncio
from dataclasses import replace

import pytest

import wal
from support.storages import Held, entries, grow, snapshot
from wal import CommitState, SnapshotData, SnapshotMarker

LARGE = SnapshotData(3, bytes(range(256)) * 3000, b"members")


@pytest.mark.parametrize("saved", [snapshot(3), LARGE, SnapshotMarker(3)], ids=["small", "large", "marker"])
def test_saving_the_newest_snapshot_again_writes_nothing(location, saved):
    with location()[0] as storage:
        grow(storage, 5, 2)
        storage.save_snap(saved)
    for _ in range(2):
        with location()[0] as storage:
            before = location.stored()
            storage.save_snap(saved)
            storage.save_snap(saved, CommitState(5))
            assert location.stored() == before
            storage.release(saved)
    assert len(location.snapshots()) == 2


def test_a_changed_snapshot_with_the_same_index_is_refused(location):
    with location()[0] as storage:
        grow(storage, 5)
        storage.save_snap(LARGE)
        for data in LARGE.data[:-1], LARGE.data + b"!", LARGE.data[:-1] + b"!", b"":
            with pytest.raises(wal.IndexOrderError, match="has snapshot 3"):
                storage.save_snap(replace(LARGE, data=data))
        for other, state in (replace(LARGE, metadata=b""), None), (LARGE, CommitState(4)):
            with pytest.raises(wal.IndexOrderError, match="has snapshot 3"):
                storage.save_snap(other, state)
    assert Held.of(location.recover()) == Held(LARGE, 5, tuple(entries(4, 5)))


def test_a_changed_marker_with_the_same_index_is_refused(location):
    with location(registry=wal.etcd.registry())[0] as storage:
        for _ in range(2):
            storage.save_snap(snapshot(3), marker=wal.etcd.Snapshot(index=3, term=1))
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(snapshot(3), marker=wal.etcd.Snapshot(index=3, term=2))


def test_installing_a_snapshot_again_keeps_the_entries_after_it(location):
    with location()[0] as storage:
        storage.save_snap(snapshot(9), CommitState(9))
        storage.save(None, entries(10, 11))
        storage.save_snap(snapshot(9), CommitState(9))
    assert Held.of(location.recover()) == Held(snapshot(9), 9, tuple(entries(10, 11)))


def test_saving_a_damaged_snapshot_again_repairs_it(location):
    with location()[0] as storage:
        grow(storage, 3, 3)
        location.damage_newest_snapshot()
        storage.save_snap(snapshot(3))
    assert location.recover().snapshot == snapshot(3)


def test_a_snapshot_at_index_0_is_recovered_like_any_other(location):
    for _ in range(2):
        with location()[0] as storage:
            storage.save_snap(snapshot(0))
            storage.release(snapshot(0))
            with pytest.raises(wal.IndexOrderError, match="has snapshot 0"):
                storage.save_snap(SnapshotData(0, b"another state"))
        assert Held.of(location.recover()) == Held(snapshot(0))
    with location()[0] as storage:
        grow(storage, 7)
        storage.save_snap(snapshot(0))
    assert Held.of(location.recover()) == Held(snapshot(0), 7, tuple(entries(1, 7)))
    with location()[0] as storage:
        grow(storage, 9, 8, release=True)
    location.damage_newest_snapshot()
    assert Held.of(location.recover()) == Held(snapshot(0), 9, tuple(entries(1, 9)))
    with location()[0] as storage:
        grow(storage, 12, 10, 11, release=True)
    assert len(location.snapshots()) == 2


def test_a_damaged_snapshot_at_index_0_is_not_taken_for_an_empty_state(location):
    with location()[0] as storage:
        storage.save_snap(snapshot(0))
        grow(storage, 2)
    location.damage_newest_snapshot()
    with pytest.raises(wal.CorruptionError):
        location()


def test_a_snapshot_at_index_0_is_backed_up(tmp_path):
    with wal.open_storage(tmp_path / "storage")[0] as storage:
        storage.save_snap(snapshot(0))
        grow(storage, 2)
    wal.verify(tmp_path / "storage")
    with wal.Replicator(tmp_path / "storage", (tmp_path / "replica").as_uri()) as replicator:
        replicator.sync()
    wal.restore((tmp_path / "replica").as_uri(), tmp_path / "restored")
    storage, recovered = wal.open_storage(tmp_path / "restored")
    storage.close()
    assert (recovered.snapshot, recovered.entries) == (snapshot(0), entries(1, 2))


def test_an_idle_snapshot_in_asyncio(path):
    async def main():
        storage, _ = await wal.aio.open_storage(path)
        async with storage:
            for index in 0, 0, 1, 1:
                if index > storage.last_index:
                    await storage.save(None, entries(1, 1))
                await storage.save_snap(snapshot(index))
        return storage.log.snapshotter.indexes()

    assert asyncio.run(main()) == [1, 0]
