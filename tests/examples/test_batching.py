"""``examples/batching.py``, for threads and for asyncio."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import batching
import pytest

import wal
from support.faults import FaultyFileSystem
from support.logs import HANG
from support.waiting import wait_until
from wal._remote.stores.memory import MemorySeries


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    key: str
    index: int = wal.NEXT


REGISTRY = wal.RecordRegistry(entry=Put)


class HeldLog:
    """Holds up the first save, so that the next ones form one batch, and records the size of each."""

    def __init__(self, log):
        self.log, self.sizes = log, []
        self.entered, self.released = threading.Event(), threading.Event()

    def save(self, state, entries):
        self.sizes.append(len(entries))
        self.entered.set()
        assert self.released.wait(HANG)
        return self.log.save(state, entries)


@contextmanager
def in_threads(log):
    """Yield a batcher, and a function that starts one of its calls and returns a future."""
    with ThreadPoolExecutor(20) as pool:
        yield batching.Batcher(log), pool.submit


@contextmanager
def in_tasks(log):
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        try:
            yield batching.AsyncBatcher(log), lambda call, *args: asyncio.run_coroutine_threadsafe(call(*args), loop)
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()


both = pytest.mark.parametrize("callers", [in_threads, in_tasks])


@contextmanager
def one_batch(callers, held, entries):
    """Yield the futures of entries that wait behind a first one. They are saved when the block ends."""
    with callers(held) as (batcher, start):
        try:
            futures = [start(batcher.save, Put("first"))]
            assert held.entered.wait(HANG)
            for entry in entries:
                futures.append(start(batcher.save, entry))
                wait_until(lambda: waiting(batcher) == len(futures) - 1)
            yield batcher, start, futures
        finally:
            held.released.set()
            start(batcher.close).result(HANG)
            wait_until(lambda: all(future.done() for future in futures))


def waiting(batcher):
    return batcher._waiting.qsize() if isinstance(batcher, batching.Batcher) else len(batcher._waiting)


def keys(log):
    return [put.key for put in log.entries()]


@pytest.fixture
def log(memory):
    with wal.WAL.create(memory, registry=REGISTRY, packed=True, max_record_bytes=1000) as log:
        yield log


@both
def test_waiting_entries_share_a_save_and_each_caller_gets_its_index(callers, log):
    with one_batch(callers, held := HeldLog(log), map(Put, "abc")) as (_, _, futures):
        assert not any(future.done() for future in futures)
    assert [future.result() for future in futures] == [1, 2, 3, 4]
    assert (held.sizes, keys(log)) == ([1, 3], ["first", "a", "b", "c"])


@both
def test_an_invalid_entry_fails_only_its_own_caller(callers, log):
    entries = [Put("a"), Put(7), Put("b"), wal.Entry(wal.NEXT), Put("x" * 1000), Put("c")]
    with one_batch(callers, HeldLog(log), entries) as (_, _, futures):
        pass
    outcomes = [type(future.exception()) if future.exception() else future.result() for future in futures]
    assert outcomes == [1, 2, wal.RecordTypeError, 3, wal.RecordTypeError, wal.EntryTooLargeError, 4]
    assert keys(log) == ["first", "a", "b", "c"]


@both
def test_an_explicit_index_replaces_no_entry(callers, log):
    with one_batch(callers, HeldLog(log), []) as (batcher, start, _):
        assert isinstance(start(batcher.save, Put("mine", index=1)).exception(HANG), ValueError)
    assert keys(log) == ["first"]


@both
def test_a_stopped_log_fails_every_waiting_caller_and_is_not_retried(callers, memory):
    fs = FaultyFileSystem()
    with wal.WAL.create(memory, registry=REGISTRY, fs=fs) as log:
        with one_batch(callers, held := HeldLog(log), map(Put, "abc")) as (_, _, futures):
            fs.fail(["fsync", "fdatasync"])
        assert [type(future.exception()) for future in futures] == [wal.WALFailedError] * 4
        assert held.sizes == [1, 3]
        assert not {"fsync", "fdatasync"} & {*fs.trace[fs.failed[0] + 1 :]}


@both
def test_a_fenced_log_is_not_retried_either(callers):
    store = wal.stores.MemoryStore()
    with wal.open_storage(store, registry=REGISTRY)[0] as log:
        with one_batch(callers, held := HeldLog(log), map(Put, "abc")) as (_, _, futures):
            wal.open_storage(store, registry=REGISTRY)[0].close()
    assert ([type(future.exception()) for future in futures], held.sizes) == ([wal.FencedError] * 4, [1, 3])


def test_a_cancelled_task_disturbs_no_other(log):
    with one_batch(in_tasks, HeldLog(log), map(Put, "abc")) as (_, start, futures):
        assert futures[0].cancel() and futures[2].cancel()  # one is being saved, and one waits
        start(asyncio.sleep, 0).result(HANG)
    assert (futures[1].result(), futures[3].result()) == (2, 4)
    assert keys(log) == ["first", "a", "b", "c"]


def test_a_shutdown_that_cancels_every_task_leaves_close_to_complete_the_saves(log):
    async def main():
        batcher = batching.AsyncBatcher(log)
        callers = [asyncio.create_task(batcher.save(Put(key))) for key in "ab"]
        await asyncio.sleep(0)
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        await batcher.close()
        assert all(caller.cancelled() for caller in callers)
        assert keys(log) == ["a", "b"]

    asyncio.run(main())


def test_a_cancelled_close_disturbs_no_save(log):
    with one_batch(in_tasks, HeldLog(log), [Put("a")]) as (batcher, start, futures):
        closing = start(batcher.close)
        wait_until(lambda: batcher._is_closed)
        assert closing.cancel()
        start(asyncio.sleep, 0).result(HANG)
    assert [future.result() for future in futures] == [1, 2]


@both
def test_a_batch_stays_within_the_limits_of_a_save(callers, monkeypatch):
    store, large = wal.stores.MemoryStore(), [letter * 20_000 for letter in "abcdef"]
    monkeypatch.setattr(MemorySeries, "max_bytes", 50_000)
    with wal.open_storage(store, registry=REGISTRY)[0] as log:
        with one_batch(callers, held := HeldLog(log), map(Put, large)) as (_, _, futures):
            pass
        assert [future.result() for future in futures] == [1, 2, 3, 4, 5, 6, 7]
        assert keys(log) == ["first", *large]
    assert held.sizes[1] == 6 and held.sizes[-1] <= 2  # refused whole, and saved in parts


@both
def test_closing_completes_what_waits_and_refuses_the_rest(callers, log):
    with one_batch(callers, held := HeldLog(log), map(Put, "ab")) as (batcher, start, futures):
        closing = start(batcher.close)
        wait_until(lambda: batcher._is_closed)
        assert isinstance(start(batcher.save, Put("late")).exception(HANG), wal.WALClosedError)
        assert not closing.done()
        held.released.set()
        closing.result(HANG)
        assert keys(log) == ["first", "a", "b"]
    assert [future.result() for future in futures] == [1, 2, 3]


def test_a_save_that_close_overtakes_is_refused(log, monkeypatch):
    batcher = batching.Batcher(log)
    monkeypatch.setattr(batching, "check", lambda *_: batcher.close())
    with pytest.raises(wal.WALClosedError):
        batcher.save(Put("late"))
    assert keys(log) == []


def test_threads_of_the_event_loop_can_all_wait_for_a_save(log):
    async def main():
        loop, batcher = asyncio.get_running_loop(), batching.AsyncBatcher(log)
        loop.set_default_executor(ThreadPoolExecutor(1))
        saving = asyncio.run_coroutine_threadsafe(batcher.save(Put("a")), loop)
        assert await asyncio.to_thread(saving.result, HANG) == 1
        await batcher.close()

    asyncio.run(main())


PROGRAM = """
import asyncio, itertools, os, sys, threading
import batching, wal

def entries(caller):
    return (wal.Entry(wal.NEXT, b"%d.%d" % (caller, number)) for number in itertools.count())

def in_thread(batcher, caller):
    for entry in entries(caller):
        os.write(1, b"%d %b\\n" % (batcher.save(entry), entry.data))

async def in_task(batcher, caller):
    for entry in entries(caller):
        os.write(1, b"%d %b\\n" % (await batcher.save(entry), entry.data))

async def in_tasks(batcher):
    await asyncio.gather(*(in_task(batcher, caller) for caller in range(16)))

log = wal.WAL.create(sys.argv[1], packed=True)
if sys.argv[2] == "tasks":
    asyncio.run(in_tasks(batching.AsyncBatcher(log)))
batcher = batching.Batcher(log)
for caller in range(16):
    threading.Thread(target=in_thread, args=(batcher, caller)).start()
"""


@pytest.mark.posix("a killed process releases its locks at once")
@pytest.mark.parametrize("callers", ["threads", "tasks"])
def test_a_kill_loses_nothing_acknowledged(callers, memory):
    command = [sys.executable, "-c", PROGRAM, memory, callers]
    with subprocess.Popen(command, cwd=Path(batching.__file__).parent, stdout=subprocess.PIPE) as child:
        lines = [child.stdout.readline() for _ in range(500)]
        child.kill()
        lines += child.stdout
    log, _, _, entries = wal.read_wal(memory)
    log.close()
    assert len(set(lines)) == len(lines)
    assert set(lines) <= {b"%d %b\n" % (entry.index, entry.data) for entry in entries}
