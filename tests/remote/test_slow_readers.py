"""A reader yields everything that was acknowledged before its call, or raises, however slowly it reads."""

import asyncio

import pytest

import wal
from support.failing_store import FailingStore
from wal._backup.copy import copy_from_store
from wal._remote.urls import open_store
from wal._remote.values import StoredValues
from wal.stores import MemoryStore, ObjectStore


@pytest.fixture(params=["memory", "bucket", "directory"])
def store(request, tmp_path):
    if request.param == "bucket":
        pytest.importorskip("obstore")
        return ObjectStore("memory:///")
    return MemoryStore() if request.param == "memory" else (tmp_path / "store").as_uri()


def fill(log, count=30):
    for _ in range(count):
        log.append(b"value")


def fill_storage(storage, count=30):
    for _ in range(count):
        storage.save_entry([wal.Entry(wal.NEXT)])


@pytest.mark.parametrize("read", [lambda log: log.read(), lambda log: log.follow(timeout_s=0)], ids=["read", "follow"])
def test_a_trim_that_overtakes_a_reader_raises(store, read):
    with wal.open(store) as owner, wal.open(store, "r") as reader:
        fill(owner)
        values = read(reader)
        assert [next(values)[0], next(values)[0]] == [1, 2]
        owner.trim(owner.append(b"newer"))
        with pytest.raises(wal.CompactedError):
            list(values)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_local", [False, True])
def test_a_trim_past_the_end_of_a_read_does_not_make_the_log_look_empty(tmp_path, monkeypatch, is_local, is_async):
    location, end_before = tmp_path / "log" if is_local else MemoryStore(), wal.LogReader._end_before

    def trim_afterwards(log, stop):
        monkeypatch.undo()
        end = end_before(log, stop)
        for _ in range(6):
            owner.append(bytes(70_000))
        assert owner.trim(owner.last_index) > end
        return end

    async def read_async():
        async with wal.aio.open(location, "r") as log:
            return [index async for index, _ in log]

    with wal.open(location, keep=wal.Keep(bytes=1_000_000)) as owner, wal.open(location, "r") as reader:
        fill(owner, 3)
        monkeypatch.setattr(wal.LogReader, "_end_before", trim_afterwards)
        found = asyncio.run(read_async()) if is_async else [index for index, _ in reader]
        assert found == [*range(owner.first_index, 10)]


def test_a_trim_that_overtakes_a_consumer_raises(store):
    with wal.open(store) as owner, wal.consumer(store, "shipper") as consumer:
        fill(owner)
        with pytest.raises(wal.CompactedError):
            while consumer.poll(1, timeout_s=0):
                consumer.commit(consumer.position + 1)
                if consumer.position == 2:
                    owner.trim(owner.append(b"newer"))


def test_a_release_that_overtakes_a_follower_raises(store):
    with wal.open_storage(store, retention=wal.Retention(1))[0] as owner, wal.open_reader(store) as reader:
        fill_storage(owner, 1)
        owner.save_snap(wal.SnapshotData(1, b"state"))
        fill_storage(owner)
        with reader.follow() as follower, pytest.raises(wal.CompactedError):
            owner.save_snap(snapshot := wal.SnapshotData(31, b"state"))
            owner.release(snapshot)
            while follower.poll():
                pass


def test_an_async_follower_starts_although_truncations_of_earlier_entries_overtake_it(store, monkeypatch):
    def after_a_truncation(*arguments):
        if truncations:
            owner.truncate_before(truncations.pop())
        return cursor_at(*arguments)

    async def first_index():
        async with wal.aio.follow(reader, 28) as records:
            return await anext(record.value.index async for record in records if record.type is wal.RecordType.ENTRY)

    truncations, cursor_at = [25, 20, 15], StoredValues.cursor_at
    with wal.open_storage(store)[0] as owner, wal.open_reader(store) as reader:
        fill_storage(owner)
        owner.truncate_before(10)
        monkeypatch.setattr(StoredValues, "cursor_at", after_a_truncation)
        assert asyncio.run(first_index()) == 28 and not truncations


def test_a_copy_that_a_trim_overtakes_starts_again(store, tmp_path):
    def trim_once(done, total):
        if done == 2 and owner.first_index == 1:
            owner.trim(owner.append(b"newer"))

    with wal.open(store) as owner:
        fill(owner)
        copy_from_store(open_store(store), tmp_path / "copy", trim_once)
    with wal.open(tmp_path / "copy", "r") as copy:
        assert list(copy) == [(31, b"newer")]


def test_a_consumer_gets_what_was_appended_since_its_last_poll(store):
    with wal.open(store) as owner, wal.consumer(store, "shipper") as consumer:
        fill(owner, 3)
        for index in range(1, 11):
            assert consumer.poll(1, timeout_s=0) == [(index, b"value")]
            consumer.commit(index)
            fill(owner, 1)


def keep_up(owner, consumer, count):
    for _ in range(count):
        index = owner.append(b"value")
        assert consumer.poll(1, timeout_s=0) == [(index, b"value")]
        consumer.commit(index)


def test_a_consumer_that_keeps_up_lists_once_for_four_values():
    store, requests = FailingStore(), []
    with wal.open(store) as owner, wal.consumer(store, "shipper") as consumer:
        keep_up(owner, consumer, 2)
        store.before = lambda request, _: requests.append(request)
        keep_up(owner, consumer, 40)
        assert requests.count("objects") + requests.count("numbers") <= 10


@pytest.mark.one_quick_case
@pytest.mark.parametrize("consumed", range(1, 7))
def test_a_consumer_that_has_kept_up_raises_if_its_next_value_is_trimmed(store, consumed):
    with wal.open(store) as owner, wal.consumer(store, "shipper") as consumer:
        keep_up(owner, consumer, consumed)
        owner.append(b"missed")
        owner.trim(owner.append(b"newer"))
        with pytest.raises(wal.CompactedError):
            consumer.poll(1, timeout_s=0)


def test_a_follower_gets_what_was_saved_since_its_last_poll(store):
    with wal.open_storage(store)[0] as owner, wal.open_reader(store) as reader:
        fill_storage(owner, 3)
        with reader.follow() as follower:
            for index in range(1, 11):
                assert [record.value.index for record in follower.poll()] == [index]
                fill_storage(owner, 1)
