"""A wait neither swallows the cancellation of its task, nor leaves an error behind for asyncio to log."""

import asyncio
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import pytest

import wal.aio
from support.interrupts import Interrupt
from support.logs import HANG
from support.tasks import run
from wal._aio.follower import AsyncFollower
from wal._aio.waiting import Waiting


async def take(queue, timeout_s):
    async with queue.take(timeout_s=timeout_s) as job:
        return job


@pytest.mark.parametrize("timeout_s", [0, 1e-9, 0.0001])
def test_a_take_with_a_short_timeout_does_not_swallow_a_pending_cancellation(path, timeout_s):
    async def cancel_and_take(queue):
        asyncio.current_task().cancel()  # as ``asyncio.run`` does for Ctrl-C during a blocking step
        await take(queue, timeout_s)

    async def main():
        async with wal.aio.Queue(path) as queue:
            with pytest.raises(asyncio.CancelledError):
                await asyncio.create_task(cancel_and_take(queue))
            await queue.put(b"job")
            assert await take(queue, 0) == b"job"

    run(main)


@pytest.mark.slow(everywhere=True)
def test_a_take_without_waiting_swallows_no_cancellation_wherever_that_arrives(path):
    async def take_until_cancelled(queue, number):
        with Interrupt(number, asyncio.current_task().cancel) as signal, suppress(TimeoutError):
            await take(queue, 0)
        await asyncio.sleep(0)
        assert signal.missed, signal.places[-1]

    async def main():
        async with wal.aio.Queue(path) as queue:
            with suppress(TimeoutError):
                await take(queue, 0)
            for number in count(1):
                await asyncio.wait([task := asyncio.create_task(take_until_cancelled(queue, number))])
                if not task.cancelled():
                    task.result()
                    break
            assert number > 20

    run(main)


def test_a_take_with_a_timeout_keeps_its_place_in_line(path):
    async def main():
        async with wal.aio.Queue(path) as queue:
            await queue.put(b"first")
            await queue.put(b"second")
            assert await asyncio.gather(take(queue, HANG), take(queue, None)) == [b"first", b"second"]

    run(main)


def test_a_take_times_out_in_a_task_that_was_cancelled_earlier(path):
    async def go_on_after_a_cancellation(queue):
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0)
        await take(queue, 0)

    async def main():
        async with wal.aio.Queue(path) as queue:
            with pytest.raises(TimeoutError):
                await asyncio.create_task(go_on_after_a_cancellation(queue))

    run(main)


@pytest.mark.parametrize("then", ["close", "drop", "continue"])
def test_only_the_next_step_of_a_follower_gets_the_error_of_a_cancelled_one(then):
    has_begun, may_fail = threading.Event(), threading.Event()

    def poll():
        has_begun.set()
        assert may_fail.wait(HANG)
        raise wal.CompactedError(1, "the value was trimmed")

    async def main():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        follower = AsyncFollower(poll, Waiting("log", int, None))
        step = asyncio.ensure_future(anext(follower))
        while not has_begun.is_set():
            await asyncio.sleep(0)
        step.cancel()
        await asyncio.wait([step])
        if then == "close":
            await follower.close()
        may_fail.set()
        await asyncio.to_thread(int)  # this follows the poll
        if then == "continue":
            with pytest.raises(wal.CompactedError):
                await anext(follower)
        del follower, step
        gc.collect()

    run(main)
