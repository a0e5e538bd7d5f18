"""``reset(erase=True)`` in a store deletes what an ordinary deletion leaves behind, or raises."""

import asyncio

import pytest

import wal
from support.erasing import SECRET, erase, fill, holders
from support.failing_store import FailingStore
from wal._remote.stores import directory
from wal.stores import DirectoryStore, MemoryStore


def revive(store, objects):
    """Let the requests that have created these objects arrive once more."""
    for number, data in objects:
        store.series("log").create(number, data)
    assert holders(store)


@pytest.mark.parametrize("reopens", [False, True])
@pytest.mark.parametrize("erases_first", [False, True])
@pytest.mark.parametrize("in_directory", [False, True])
def test_objects_that_late_requests_have_created_again_are_deleted(memory, in_directory, erases_first, reopens):
    store = DirectoryStore(memory) if in_directory else MemoryStore()
    storage, _ = wal.open_storage(store)
    fill(storage, 3)
    objects = list(store.series("log").objects(1))
    storage.reset(4, erase=erases_first)
    if reopens:
        storage.close()
        storage, _ = wal.open_storage(store)
    with storage:
        revive(store, objects)
        erase(storage)
        assert not holders(store)
        assert storage.save(None, [wal.Entry(wal.NEXT)]) == range(4, 5)


def test_asyncio_deletes_them_too():
    async def main():
        async with (await wal.aio.open_storage(store := MemoryStore()))[0] as storage:
            await storage.save(None, [wal.Entry(1, SECRET)])
            objects = list(store.series("log").objects(1))
            await storage.reset(2)
            revive(store, objects)
            await storage.reset(2, erase=True)
            assert not holders(store)

    asyncio.run(main())


@pytest.mark.parametrize("is_damaged", [False, True])
def test_erasing_leaves_the_fence_that_stops_an_earlier_owner(is_damaged):
    with wal.open_storage(store := MemoryStore())[0] as earlier:
        fill(earlier)
        with wal.open_storage(store)[0] as storage:
            fence = max((series := store.series("log")).numbers())
            erase(storage)
        if is_damaged:
            series.delete([fence])
            series.create(fence, b"damaged")
        data = series.read(fence)
        with wal.open_storage(store)[0] as storage:
            erase(storage)
        assert series.read(fence) == data
        with pytest.raises(wal.WALFailedError if is_damaged else wal.FencedError):
            fill(earlier)


def test_an_object_that_has_come_back_and_must_stay_fails_the_erasing():
    class Refusing(FailingStore):
        kept = frozenset()

        def before(self, request, numbers):
            if request == "delete" and self.kept.intersection(numbers):
                raise wal.StoreRefusedError("no permission")

    with wal.open_storage(store := Refusing())[0] as storage:
        fill(storage)
        objects = list(store.series("log").objects(1))
        erase(storage)
        revive(store, objects)
        store.kept = set(holders(store))
        with pytest.raises(wal.StoreRefusedError, match=r"no permission.*was reset"):
            erase(storage)


def test_a_deleted_file_that_windows_still_keeps_fails_the_erasing(memory, monkeypatch):
    with wal.open_storage(memory.as_uri())[0] as storage:
        fill(storage)
        with monkeypatch.context() as patch:
            patch.setattr(directory, "finish_deletions", lambda fs, path: [".deleted-5f2a"])
            with pytest.raises(wal.StoreRefusedError, match=r"deleted-5f2a.*still has it open.*was reset"):
                erase(storage)
        erase(storage)
        assert not holders(memory / "log")
