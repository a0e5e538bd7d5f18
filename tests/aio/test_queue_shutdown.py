"""Closing a ``wal.aio.Queue``."""

from __future__ import annotations

import asyncio
import signal
import sys
from contextlib import suppress
from pathlib import Path

import pytest

import wal.aio
from support.logs import HANG
from support.processes import stop_service
from support.tasks import run


async def take(queue: wal.aio.Queue[bytes], timeout_s: float = HANG) -> bytes:
    async with queue.take(timeout_s) as job:
        return job


def test_a_time_limit_for_close_ends_the_handlers(path: Path) -> None:
    """Another process gets their jobs."""

    async def main() -> None:
        queue = await wal.aio.Queue(path, attempts=1)
        await queue.put(b"long")
        started, ended = asyncio.Event(), asyncio.Event()

        async def work(job: bytes) -> None:
            started.set()
            try:
                await asyncio.sleep(HANG)
            finally:
                ended.set()

        running = asyncio.create_task(queue.run(work))
        await started.wait()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(queue.close(), 0.05)
        await asyncio.wait_for(ended.wait(), 1)
        await running
        with wal.Queue(path) as left, left.take(timeout_s=0) as job:
            assert job == b"long"

    run(main)


def test_closing_ends_all_waiting(backend) -> None:
    async def main() -> None:
        queue = await wal.aio.Queue(backend())
        taking = [asyncio.create_task(take(queue)) for _ in range(5)]
        await asyncio.sleep(0.01)
        await queue.close()
        outcomes = await asyncio.gather(*taking, return_exceptions=True)
        assert {type(outcome) for outcome in outcomes} == {wal.WALClosedError}
        for call in take(queue), queue.put(b""):
            with pytest.raises(wal.WALClosedError):
                await call
        await queue.close()

    run(main)


def nothing_is_left(path: Path) -> bool:
    with wal.Queue(path, attempts=1) as queue:
        return len(queue) == 0 and queue.failed() == []


def test_closing_waits_for_the_jobs_in_progress(path: Path) -> None:
    """Also if other tasks are idle."""

    async def main() -> None:
        done: list[bytes] = []
        started = asyncio.Semaphore(0)

        async def work(job: bytes) -> None:
            started.release()
            await asyncio.sleep(0.05)
            done.append(job)

        async def work_once() -> None:
            async with queue.take() as job:
                await work(job)

        async with wal.aio.Queue(path, attempts=1) as queue:
            await queue.put(b"1", b"2", b"3")
            taking = asyncio.create_task(work_once())
            await started.acquire()
            running = asyncio.create_task(queue.run(work, workers=3))
            await started.acquire()
            await started.acquire()
        assert sorted(done) == [b"1", b"2", b"3"]
        await asyncio.gather(taking, running)

    run(main)
    assert nothing_is_left(path)


def test_a_task_can_close_the_queue_while_it_works_on_a_job(path: Path) -> None:
    async def main() -> None:
        for _ in range(2):
            queue = await wal.aio.Queue(path, attempts=1)
            await queue.put(b"job")

            async def work(job: bytes, queue: wal.aio.Queue[bytes] = queue) -> None:
                await queue.close()

            await queue.run(work)
            await queue.close()

    run(main)
    assert nothing_is_left(path)


def test_a_job_that_is_cancelled_loses_no_attempt(path: Path) -> None:
    """Whether ``run`` is cancelled just before the queue is closed, or the waiting for its end."""

    async def main() -> None:
        for cancels_run in True, False:
            started = asyncio.Event()

            async def work(job: bytes, started: asyncio.Event = started) -> None:
                started.set()
                await asyncio.sleep(HANG)

            queue = await wal.aio.Queue(path, attempts=1)
            running = asyncio.create_task(queue.run(work))
            await started.wait()
            if cancels_run:
                running.cancel()
                await queue.close()
            else:
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.05):
                        await queue.close()
                running.cancel()
            await asyncio.wait([running])
        async with wal.aio.Queue(path, attempts=1) as queue:
            assert await take(queue) == b"job"

    with wal.Queue(path) as queue:
        queue.put(b"job")
    run(main)


SERVICE = """
import asyncio, signal, sys, wal

async def work(job):
    print("started", flush=True)
    await asyncio.sleep(float(job))
    print("done", flush=True)

async def main():
    async with wal.aio.Queue(sys.argv[1], attempts=1) as queue:
        stop = lambda: asyncio.create_task(queue.close())
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop)
        await queue.run(work, workers=2)

asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("signals", "seconds", "output"),
    [
        ([signal.SIGTERM], b"0.3", "done\n"),
        ([signal.SIGINT], b"60", ""),
        ([signal.SIGTERM, signal.SIGINT], b"60", ""),
    ],
    ids=["SIGTERM", "Ctrl-C", "SIGTERM and Ctrl-C"],
)
@pytest.mark.posix("sending signals")
@pytest.mark.slow
def test_a_service_can_be_stopped(path: Path, signals: list[signal.Signals], seconds: bytes, output: str) -> None:
    """A job in progress is completed, or delivered again without losing its only attempt."""
    with wal.Queue(path) as queue:
        queue.put(seconds)
    assert stop_service([sys.executable, "-c", SERVICE, str(path)], signals).stdout == output
    with wal.Queue(path, attempts=1) as queue:
        assert len(queue) == (not output)
        with suppress(TimeoutError), queue.take(timeout_s=0):
            pass
        assert queue.failed() == []
