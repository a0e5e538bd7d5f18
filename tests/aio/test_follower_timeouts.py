"""
Each step of a follower waits for its whole timeout, and no longer, even if earlier steps were cancelled.

A step takes over the read of a cancelled one. If that read has found nothing, its result may be outdated, so the step
gets an empty batch and reads again. All times here are virtual.
"""

import asyncio
from contextlib import asynccontextmanager

import pytest

import wal.aio
from aio.virtual_time import run_virtually
from wal.stores import MemoryStore

TIMEOUT_S = 10


@asynccontextmanager
async def open_log():
    """Yield a blocking writer, and an asyncio reader."""
    store = MemoryStore()
    store.series("log").poll_s = 0.1
    with wal.open(store) as writer:
        async with wal.aio.open(store, "r") as log:
            yield writer, log


async def timed_step(follower):
    """Return the next item or "end", and the whole seconds that it took."""
    loop = asyncio.get_running_loop()
    start = loop.time()
    item = await anext(follower, "end")
    return item, round(loop.time() - start)


async def cancel_a_step(follower, *, after_s, read_s):
    """Cancel a step during a slow read. Later reads take no time."""
    loop = asyncio.get_running_loop()
    loop.answer_s = read_s
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(after_s):
            await anext(follower)
    loop.answer_s = 0


async def cancel_a_step_that_reads_again(follower):
    """Leave the repetition of an empty read under way. It has found nothing too, and answers in 3 seconds."""
    await cancel_a_step(follower, after_s=1, read_s=2)
    await cancel_a_step(follower, after_s=2, read_s=4)


def test_an_empty_batch_does_not_start_the_timeout_again():
    async def main(loop):
        async with open_log() as (_, log), log.follow(timeout_s=TIMEOUT_S) as follower:
            await cancel_a_step(follower, after_s=1, read_s=5)
            assert await timed_step(follower) == ("end", TIMEOUT_S)

    run_virtually(main)


def test_an_empty_batch_does_not_end_a_follower_before_a_value_that_arrives_in_time():
    async def main(loop):
        async with open_log() as (writer, log), log.follow(timeout_s=TIMEOUT_S) as follower:
            await cancel_a_step(follower, after_s=1, read_s=5)
            loop.call_later(TIMEOUT_S - 1, writer.append, b"one")
            assert await timed_step(follower) == ((1, b"one"), TIMEOUT_S - 1)

    run_virtually(main)


@pytest.mark.parametrize("has_empty_batch", [False, True])
def test_a_long_step_does_not_shorten_the_timeout_of_the_next(has_empty_batch):
    async def main(loop):
        async with open_log() as (writer, log), log.follow(timeout_s=TIMEOUT_S) as follower:
            if has_empty_batch:
                await cancel_a_step(follower, after_s=1, read_s=5)
            loop.call_later(6, writer.append, b"one")
            assert await anext(follower, "end") == (1, b"one")
            assert await timed_step(follower) == ("end", TIMEOUT_S)

    run_virtually(main)


def test_a_follower_without_waiting_does_not_end_on_a_repeated_read_that_finished_before_the_step():
    async def main(loop):
        async with open_log() as (writer, log), log.follow(timeout_s=0) as follower:
            await cancel_a_step_that_reads_again(follower)
            await asyncio.sleep(4)
            writer.append(b"one")
            assert [item async for item in follower] == [(1, b"one")]

    run_virtually(main)


@pytest.mark.parametrize("timeout_s", [None, TIMEOUT_S])
def test_a_follower_does_not_wait_for_a_value_that_a_repeated_read_has_missed(timeout_s):
    async def main(loop):
        async with open_log() as (writer, log), log.follow(timeout_s=timeout_s) as follower:
            await cancel_a_step_that_reads_again(follower)
            writer.append(b"one")
            # The followers of a log share its notifications, and this one uses them up in its 2 seconds.
            assert [item async for item in log.follow(timeout_s=2)] == [(1, b"one")]
            assert await timed_step(follower) == ((1, b"one"), 1)  # as soon as the read under way has answered

    run_virtually(main)
