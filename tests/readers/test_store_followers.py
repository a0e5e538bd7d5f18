"""A follower of a store starts at any entry that remains, and does not mistake a trim for the end of the log."""

from contextlib import suppress
from random import Random

import pytest

import wal
from support.failing_store import FailingStore
from support.tasks import run
from wal.stores import MemoryStore


def fill(storage, count):
    for _ in range(count):
        storage.save(None, [wal.Entry(wal.NEXT, b"%d" % (storage.last_index + 1))])


def snapshot(storage, index):
    storage.save_snap(wal.SnapshotData(index, b"state"))


def indexes(records):
    return [record.value.index for record in records if record.type is wal.RecordType.ENTRY]


def truncated_and_released(place):
    """Write a storage with the entries 11 to 19, whose released snapshots precede its truncation."""
    with wal.open_storage(place)[0] as storage:
        fill(storage, 10)
        storage.truncate_before(11)
        fill(storage, 3)
        for index in 5, 6:
            snapshot(storage, index)
            storage.release(wal.SnapshotMarker(index))
            fill(storage, 2)
        snapshot(storage, 17)
        fill(storage, 2)


@pytest.mark.parametrize("start", [11, 17, 18])
def test_a_follower_starts_at_an_entry_that_a_truncation_and_a_release_have_left(start):
    async def follow():
        async with wal.aio.follow(reader, start) as follower:
            while not (found := indexes([await anext(follower)])):
                pass
            assert found == [start]

    truncated_and_released(store := MemoryStore())
    with wal.open_reader(store) as reader:
        with reader.follow(start, timeout_s=0) as follower:
            assert indexes(follower) == [*range(start, 20)]
        run(follow)


@pytest.mark.parametrize("start", [10, 11, 17])
def test_a_follower_does_not_skip_entries_that_were_truncated_or_released(start):
    truncated_and_released(store := MemoryStore())
    with wal.open_storage(store)[0] as storage:
        storage.release(wal.SnapshotMarker(17))
    with wal.open_reader(store) as reader, pytest.raises(wal.CompactedError):
        next(reader.follow(start, timeout_s=0))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("seed", range(20))
def test_a_follower_yields_every_entry_from_its_start_after_random_truncations_and_releases(seed):
    random, store, snapshots = Random(seed), MemoryStore(), [0]
    with wal.open_storage(store)[0] as storage, wal.open_reader(store) as reader:
        for _ in range(25):
            fill(storage, random.randrange(3))
            first, last, choice = storage.first_index, storage.last_index, random.random()
            if choice < 0.3:
                storage.truncate_before(random.choice([last + 1, random.randint(first, last + 1)]))
            elif choice < 0.7 and snapshots[-1] < last:
                snapshots.append(random.choice([snapshots[-1] + 1, random.randint(snapshots[-1] + 1, last)]))
                snapshot(storage, snapshots[-1])
            elif snapshots[-1]:
                storage.release(wal.SnapshotMarker(random.choice(snapshots[1:][-2:])))
            for start in range(max(storage.first_index - 2, 1), last + 2):
                may_be_gone = [wal.CompactedError] if start < storage.first_index else []
                with suppress(*may_be_gone), reader.follow(start, timeout_s=0) as follower:
                    assert indexes(follower) == [*range(start, last + 1)]


def overtake(log):
    """Append values, and delete the first of them."""
    for _ in range(4):
        log.append(b"more")
    log.trim(before=log.last_index)


def test_a_follow_that_is_overtaken_while_it_waits_raises_at_its_timeout():
    class Overtaking(FailingStore):
        def before(self, request, number):
            if request == "read" and pending:
                overtake(pending.pop())

    pending = []
    with wal.open(store := Overtaking()) as log, wal.open(store, "r") as reader:
        log.append(b"first")
        follower = reader.follow(timeout_s=0.2)
        next(follower)
        pending.append(log)
        with pytest.raises(wal.CompactedError):
            next(follower)


@pytest.mark.parametrize("timeout_s", [0, 0.01])
@pytest.mark.parametrize("earlier_timeouts", [0, 1, 2])
def test_an_asyncio_follow_that_is_overtaken_raises_at_each_timeout(timeout_s, earlier_timeouts):
    async def follow():
        async with wal.aio.open(store, "r") as reader, reader.follow(timeout_s=timeout_s) as follower:
            await anext(follower)
            for _ in range(earlier_timeouts):
                assert await anext(follower, "end") == "end"
            overtake(log)
            with pytest.raises(wal.CompactedError):
                await anext(follower)

    with wal.open(store := MemoryStore()) as log:
        log.append(b"first")
        run(follow)


def test_an_asyncio_follow_yields_a_value_that_only_its_last_listing_finds():
    async def follow():
        async with wal.aio.open(store, "r") as reader, reader.follow(timeout_s=0) as follower:
            await anext(follower)
            with wal.open(store) as log:  # its fence takes the number that the follower asks for, and is trimmed
                log.trim(before=2)
                log.append(b"second")
                log.trim(before=2)
            assert [pair async for pair in follower] == [(2, b"second")]

    with wal.open(store := MemoryStore()) as log:
        log.append(b"first")
    run(follow)


def test_a_follow_that_has_just_listed_does_not_list_again():
    class Listed(FailingStore):
        def before(self, request, number):
            requests.append(request)

    async def follow():
        async with wal.aio.open(store, "r") as reader:
            requests.clear()
            assert not [pair async for pair in reader.follow(2, timeout_s=0)]
            assert requests.count("objects") == 1

    requests = []
    with wal.open(store := Listed()) as log:
        log.append(b"first")
    with wal.open(store, "r") as reader:
        requests.clear()
        assert not [*reader.follow(2, timeout_s=0)]
        assert requests.count("objects") == 1
    run(follow)
