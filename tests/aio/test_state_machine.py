"""``wal.aio.StateMachine`` applies events in the loop, and does everything else in threads."""

import asyncio
import errno
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps
from unittest.mock import patch

import pytest

import wal
from support.logs import HANG
from support.machines import REGISTRY, Books, Payment, books_after, count, pay, payment
from wal._disk.files import OperatingSystem
from wal._machine.snapshots import Snapshots


def in_a_loop(test):
    return wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def open_books(path, apply=pay, **options):
    return wal.aio.StateMachine(path, apply, Books(), registry=REGISTRY, **options)


def stored(path):
    with wal.StateMachine(path, pay, Books(), registry=REGISTRY) as books:
        return books.state


class Disk(OperatingSystem):
    """Notes the threads that use it. Its syncs can be held up, and can fail."""

    def __init__(self):
        self.threads, self.may_sync, self.error = set(), threading.Event(), None
        self.may_sync.set()

    def pread(self, *arguments):
        self.threads.add(threading.current_thread())
        return super().pread(*arguments)

    def fdatasync(self, fd):
        self.threads.add(threading.current_thread())
        assert self.may_sync.wait(60)
        if self.error is not None:
            raise self.error
        super().fdatasync(fd)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("keep_events", [True, False])
@in_a_loop
async def test_snapshots_during_concurrent_updates_apply_no_entry_twice(backend, keep_events):
    async def work():
        return [await books.update(payment()) for _ in range(10)]

    threads = threading.active_count()
    async with open_books(backend(), snapshot_every=7, keep_events=keep_events) as books:
        results = await asyncio.gather(*(work() for _ in range(32)))
    assert sorted(index for indexes in results for index in indexes) == [*range(1, 321)]
    assert books.state == stored(backend()) == books_after(320)
    assert threading.active_count() <= threads
    storage, recovered = wal.open_storage(backend(), registry=REGISTRY)
    storage.close()
    assert recovered.snapshot


@in_a_loop
async def test_values_are_events_too(backend):
    for expected in 3, 6:
        total = await wal.aio.StateMachine(backend(), count, 0, version=2)
        await asyncio.gather(total.update(b"1"), total.update(b"2"))
        await asyncio.gather(total.snapshot(), total.snapshot())
        with pytest.raises(TypeError):
            await total.update("3")
        await total.close()
        assert total.state == expected


@in_a_loop
async def test_updates_are_applied_in_the_loop_and_the_disk_is_used_elsewhere(memory):
    disk, threads = Disk(), []

    def apply(books, entry):
        threads.append(threading.current_thread())
        pay(books, entry)

    for _ in range(2):
        async with open_books(memory, apply, fs=disk, snapshot_every=2, keep_events=False) as books:
            with pytest.raises(ValueError, match="no money"):
                await books.update(payment(-100))  # so the next snapshot is made from the log
            for _ in range(5):
                await books.update(payment())
            await books.snapshot()
    assert threads.count(threading.current_thread()) == 12
    assert disk.threads
    assert threading.current_thread() not in disk.threads


@in_a_loop
async def test_the_state_is_ahead_of_the_disk_until_sync_returns(memory):
    async with open_books(memory, fs=(disk := Disk())) as books:
        await books.sync()
        disk.may_sync.clear()
        update, sync = asyncio.create_task(books.update(payment())), asyncio.create_task(books.sync())
        assert books.state == books_after(1)
        for _ in range(20):
            await asyncio.sleep(0)
        assert not sync.done()
        disk.may_sync.set()
        await sync
        assert await update == 1


@in_a_loop
async def test_cancelling_ends_the_wait_and_not_the_update(backend):
    async with open_books(backend()) as books:
        tasks = [asyncio.create_task(books.update(payment())) for _ in range(3)]
        tasks[0].cancel()
        await asyncio.sleep(0)
        tasks[1].cancel()
        assert await tasks[2] == 3
    assert stored(backend()) == books_after(3)


@in_a_loop
async def test_closing_completes_updates_and_snapshots(memory):
    async with open_books(memory, snapshot_every=2) as books:
        updates = [books.update(payment()) for _ in range(2)]
    assert await asyncio.gather(*updates) == [1, 2]
    assert wal.Snapshotter(memory).indexes() == [2]
    for call in partial(books.update, payment()), books.snapshot, books.sync:
        with pytest.raises(wal.WALClosedError):
            await call()
    async with books:
        assert await books.update(payment()) == 3


@pytest.mark.parametrize("event", [Payment(5, "ada", 1), Payment(wal.NEXT, "ada", "1"), payment(-9), b"bytes"])
@in_a_loop
async def test_an_invalid_update_fails_alone(backend, event):
    async with open_books(backend()) as books:
        results = await asyncio.gather(*map(books.update, [payment(), event, payment()]), return_exceptions=True)
    assert results[::2] == [1, 2]
    assert isinstance(results[1], (TypeError, ValueError))
    assert books.state == stored(backend()) == books_after(2)


@in_a_loop
async def test_updates_keep_their_order_while_the_state_is_reloaded(backend):
    def apply(books, entry):
        pay(books, entry)
        if entry.cents == 100:
            raise RecursionError

    async with open_books(backend(), apply) as books:
        updates = [books.update(payment(cents)) for cents in (1, 100, 1, 100, 1, 1)]
        results = await asyncio.gather(*updates, return_exceptions=True)
    assert [each if type(each) is int else type(each) for each in results] == [
        1,
        RecursionError,
        2,
        RecursionError,
        3,
        4,
    ]
    assert books.state == stored(backend()) == books_after(4)


@in_a_loop
async def test_the_state_is_whole_again_when_an_interrupted_update_raises(backend):
    def apply(books, entry):
        pay(books, entry)
        return "a wrong result"

    async with open_books(backend(), apply) as books:
        with pytest.raises(TypeError, match="apply returned"):
            await books.update(payment())
        assert books.state == Books()


@in_a_loop
async def test_a_state_that_cannot_be_reloaded_is_neither_shown_nor_saved(memory):
    def apply(books, entry):
        pay(books, entry)
        if threading.current_thread() is not threading.main_thread():
            raise MemoryError
        return "a wrong result" if entry.cents == 100 else None

    async with open_books(memory, apply) as books:
        await books.update(payment())
        with pytest.raises(TypeError, match="apply returned"):
            await books.update(payment(100))
        for call in partial(books.update, payment()), books.snapshot, lambda: books.state:
            with pytest.raises(wal.WALFailedError, match="could not be reloaded"):
                await call()
    assert stored(memory) == books_after(1)


@in_a_loop
async def test_a_thread_can_read_the_state_during_an_update(memory):
    """As a FastAPI endpoint does that is not ``async``."""
    seen = []

    def add(total, amount):
        seen.append(threads.submit(lambda: counter.state).result())
        return total + amount

    with ThreadPoolExecutor(1) as threads:
        async with wal.aio.StateMachine(memory, add, 0, codec=wal.JSON(int)) as counter:
            await asyncio.gather(counter.update(5), counter.update(2))
    assert seen == [0, 5] and counter.state == 7


@in_a_loop
async def test_a_change_before_a_rejection_is_undone_by_the_next_snapshot(backend):
    def careless(books, entry):
        books.indexes.append(0)
        books.balances["ada"] = 1 // entry.cents
        books.indexes[-1] = entry.index

    async with open_books(backend(), careless) as books:
        await books.update(payment())
        with pytest.raises(ZeroDivisionError):
            await books.update(payment(0))
        await books.snapshot()
        assert books.state == books_after(1)


@in_a_loop
async def test_after_a_failed_sync_nothing_shows_the_lost_update(memory):
    async with open_books(memory, fs=(disk := Disk())) as books:
        disk.error = OSError(errno.EIO, "the disk has failed")
        for _ in range(3):
            for call in partial(books.update, payment()), books.sync, books.snapshot:
                with pytest.raises(wal.WALFailedError):
                    await call()
        with pytest.raises(wal.WALFailedError):
            books.state  # noqa: B018


@in_a_loop
async def test_a_snapshot_that_fails_in_the_background_is_logged(memory, caplog):
    class Full(OperatingSystem):
        def rename(self, old, new):
            if new.suffix == ".snap":
                raise OSError(errno.ENOSPC, "the disk is full")
            super().rename(old, new)

    async with open_books(memory, fs=Full(), snapshot_every=2) as books:
        await asyncio.gather(*map(books.update, [payment()] * 2))
        with pytest.raises(OSError, match="full"):
            await books.snapshot()
    assert [record.wal_event for record in caplog.records] == ["snapshot_failed"]


@in_a_loop
async def test_waiting_for_the_previous_owner_leaves_the_loop_free(memory):
    threads = threading.active_count()
    async with open_books(memory) as first:
        with pytest.raises(wal.WALLockedError):
            await open_books(memory)
        second = asyncio.ensure_future(open_books(memory, lock_timeout_s=60))
        await first.update(payment())
    async with await second as books:
        assert books.state == books_after(1)
    assert threading.active_count() <= threads


def test_a_machine_that_is_not_open_says_so(path):
    with pytest.raises(RuntimeError, match="not open yet"):
        open_books(path).update(payment())


@pytest.mark.parametrize("is_stopped", [False, True])
def test_the_failure_of_a_cancelled_snapshot_is_logged_as_such_and_not_by_asyncio(path, caplog, is_stopped):
    error = wal.WALFailedError(path, "the log has stopped") if is_stopped else OSError(errno.ENOSPC, "No space left")
    is_saving, may_fail = threading.Event(), threading.Event()

    def fail(*_):
        is_saving.set()
        assert may_fail.wait(HANG)
        raise error

    async def main():
        async with await open_books(path) as books:
            await books.update(payment(1))
            with patch.object(Snapshots, "save", fail):
                snapshot = asyncio.create_task(books.snapshot())
                assert await asyncio.to_thread(is_saving.wait, HANG)
                snapshot.cancel()
                await asyncio.wait([snapshot])
                may_fail.set()
            assert snapshot.cancelled()

    asyncio.run(main())
    error = None  # its traceback keeps the future alive, which asyncio reports only when it is freed
    gc.collect()
    logged = [(record.name, "cannot save a snapshot" in record.message) for record in caplog.records]
    assert logged == ([] if is_stopped else [("wal", True)])
