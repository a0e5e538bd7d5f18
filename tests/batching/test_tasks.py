"""``wal.aio.Batcher`` with cancelled tasks, other event loops and signal handlers."""

import asyncio
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

import wal
from support.batchers import REGISTRY, Gate, Put, open_async, outcome
from support.logs import HANG, Interrupt, in_child
from support.waiting import wait_until
from wal._aio import batcher as module


@pytest.fixture
def loop():
    """An event loop that runs in the test's own thread."""
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()


@pytest.fixture
def gate():
    return Gate()


@pytest.fixture
def log(loop, kind, location, gate):
    log = loop.run_until_complete(open_async(kind, location, registry=REGISTRY, observer=gate))
    yield log
    gate.is_open.set()
    loop.run_until_complete(log.close())


def keys(log):
    return [put.key for put in log.log.entries()]


def test_a_cancelled_task_disturbs_no_other(tasks):
    with tasks.one_batch(map(Put, "abc")) as futures:
        assert futures.pop(1).cancel()
        tasks.start(asyncio.sleep, 0).result(HANG)
    assert ([*map(outcome, futures)], tasks.keys()) == ([2, 4], ["first", "a", "b", "c"])


@pytest.mark.parametrize("steps", [1, 2, 3])
def test_after_all_tasks_were_cancelled_saves_continue_and_close_completes(loop, log, steps):
    async def cancel_all(keys):
        callers = [asyncio.create_task(batcher.save(Put(key))) for key in keys]
        for _ in range(steps):
            await asyncio.sleep(0)
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        await asyncio.wait(callers)

    async def main():
        async with asyncio.timeout(HANG), batcher:
            await cancel_all("ab")
            assert await batcher.save(Put("c")) == 3
            await cancel_all("de")

    batcher = wal.aio.Batcher(log)
    loop.run_until_complete(main())
    assert keys(log) == [*"abcde"]


def test_a_cancelled_close_disturbs_no_save(tasks):
    with tasks.one_batch([Put("a")]) as futures:
        closing = tasks.close()
        wait_until(tasks.is_closing, pause_s=0.001)
        assert closing.cancel()
        tasks.start(asyncio.sleep, 0).result(HANG)
    assert outcome(futures[0]) == 2


def test_another_event_loop_is_a_runtime_error_and_changes_nothing(tasks):
    for call in tasks.batcher.save(Put("other")), tasks.batcher.close():
        with pytest.raises(RuntimeError, match="another event loop"):
            asyncio.run(call)
    assert (outcome(tasks.save(Put("a"))), tasks.keys()) == (1, ["a"])


def test_close_returns_after_the_event_loop_has_ended_during_a_save(location):
    async def main():
        log, _ = await wal.aio.open_storage(location, registry=REGISTRY)
        batcher = wal.aio.Batcher(log)
        task = asyncio.create_task(batcher.save(Put("a")))
        await asyncio.sleep(0)
        return log, batcher, task

    log, batcher, _ = asyncio.run(main())
    asyncio.run(batcher.close())
    with pytest.raises(wal.WALClosedError):
        asyncio.run(batcher.save(Put("b")))
    asyncio.run(log.close())


def test_threads_of_the_event_loop_can_all_wait_for_a_save(tasks):
    async def main():
        tasks.loop.set_default_executor(pool)
        return await asyncio.to_thread(lambda: outcome(tasks.save(Put("a"))))

    with ThreadPoolExecutor(1) as pool:
        assert outcome(tasks.start(main)) == 1


@pytest.mark.parametrize(("index", "expected"), [(1, [2, 3]), (9, [3, 4])], ids=["succeeds", "fails"])
def test_a_batch_behind_a_truncation_gets_the_indexes_that_are_next_after_it(loop, log, gate, index, expected):
    async def main():
        await log.save(None, [Put("one")])
        gate.is_open.clear()
        earlier = log.save(None, [Put("two")]), log.truncate_after(index)
        async with wal.aio.Batcher(log) as batcher:
            saves = asyncio.gather(batcher.save(Put("a")), batcher.save(Put("b")))
            for _ in range(3):
                await asyncio.sleep(0)
            gate.is_open.set()
        await asyncio.gather(*earlier, return_exceptions=True)
        return await saves

    assert loop.run_until_complete(main()) == expected
    assert keys(log)[expected[0] - 1 :] == ["a", "b"]


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
def test_an_exception_from_a_signal_handler_anywhere_leaves_no_call_waiting(loop, log, monkeypatch, error):
    async def use():
        async with wal.aio.Batcher(log) as batcher:
            entries = [Put(f"{number}{letter}") for letter in "ab"]
            results = await asyncio.gather(*map(save, [batcher] * 2, entries))
        return {entry.key: result for entry, result in zip(entries, results, strict=True) if result}

    async def save(batcher, entry):
        try:
            return await batcher.save(entry)
        except (error, RuntimeError):
            return None

    def handler():
        raise error

    def run(task):
        while not task.done():
            try:
                loop.run_until_complete(asyncio.wait([task], timeout=HANG))
            except error:
                continue
            assert task.done()

    monkeypatch.setattr(module, "REPEAT_S", 0.001)
    loop.set_exception_handler(lambda *_: None)
    acknowledged = {}
    for number in itertools.count(1):
        with Interrupt(number, handler) as signal:
            run(task := loop.create_task(use()))
        if not isinstance(task.exception(), error):
            acknowledged |= task.result()
        if signal.missed:
            break
    loop.run_until_complete(log.sync())
    saved = keys(log)
    assert len(set(saved)) == len(saved) >= len(acknowledged) > 20
    assert all(saved[index - 1] == key for key, index in acknowledged.items())


@pytest.mark.posix("fork")
def test_a_forked_child_that_runs_the_event_loop_of_its_parent_is_refused(loop, log, gate, monkeypatch):
    monkeypatch.setattr(module, "REPEAT_S", 0.001)
    batcher = wal.aio.Batcher(log)
    gate.is_open.clear()
    saving = loop.create_task(batcher.save(Put("parent")))
    loop.run_until_complete(asyncio.sleep(0))
    assert gate.is_reached.wait(HANG)
    refusal = in_child(lambda: loop.run_until_complete(asyncio.wait_for(batcher.save(Put("child")), HANG)))
    assert refusal == "WALClosedError"
    gate.is_open.set()
    assert (loop.run_until_complete(saving), keys(log)) == (1, ["parent"])
