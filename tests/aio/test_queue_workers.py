"""``wal.aio.Queue.run``."""

from __future__ import annotations

import asyncio
import errno
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

import wal.aio
from support.logs import HANG, logged
from support.tasks import run


async def take(queue: wal.aio.Queue[bytes], timeout_s: float = HANG) -> bytes:
    async with queue.take(timeout_s) as job:
        return job


def test_a_cancelled_run_takes_no_more_jobs(backend) -> None:
    """Also if a handler catches the cancellation."""

    async def main() -> None:
        async with wal.aio.Queue(backend()) as queue:
            jobs = [b"%d" % number for number in range(5)]
            await queue.put(*jobs)
            started: list[bytes] = []

            async def work(job: bytes) -> None:
                started.append(job)
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(HANG)

            running = asyncio.create_task(queue.run(work))
            while not started:
                await asyncio.sleep(0.01)
            running.cancel()
            await asyncio.wait([running])
            assert started == jobs[:1]
            assert [await take(queue) for _ in jobs[1:]] == jobs[1:]

    run(main)


@pytest.mark.parametrize("converts", [True, False])
def test_run_goes_on_after_a_time_limit_that_has_cancelled_its_task(path: Path, converts: bool) -> None:
    """Old versions of aiohttp and others leave the task cancelled."""

    async def main() -> None:
        async with wal.aio.Queue(path, retry_delay_s=0) as queue:
            tried: list[bytes] = []

            async def work(job: bytes) -> None:
                tried.append(job)
                if job == b"slow" and tried.count(job) < 3:
                    task = asyncio.current_task()
                    assert task
                    task.cancel()
                    try:
                        await asyncio.sleep(HANG)
                    except asyncio.CancelledError:
                        if converts:
                            raise TimeoutError from None
                        raise
                if job == b"last":
                    await queue.close()

            await queue.put(b"slow", b"last")
            await queue.run(work)
            assert tried.count(b"slow") > 1 and b"last" in tried

    run(main)


def test_run_goes_on_if_a_job_cancels_its_task_too_late(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            done: list[bytes] = []

            async def work(job: bytes) -> None:
                done.append(job)
                task = asyncio.current_task()
                assert task
                if job == b"late":
                    asyncio.get_running_loop().call_later(0.05, task.cancel)
                elif job == b"now":
                    task.cancel()

            await queue.put(b"late", b"now")
            running = asyncio.create_task(queue.run(work))
            await asyncio.sleep(0.2)
            await queue.put(b"last")
            while b"last" not in done:
                await asyncio.sleep(0.01)
            assert not running.done()

    run(main)


def test_run_starts_without_file_descriptors(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._queue.workers.STANDBY_S", 0.01)

    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            await queue.put(b"job")
            real, failures = type(queue)._get_dispatcher, [OSError(errno.EMFILE, "too many open files")]

            def get_dispatcher(self: wal.aio.Queue[bytes]) -> object:
                if failures:
                    raise failures.pop()
                return real(self)

            monkeypatch.setattr(type(queue), "_get_dispatcher", get_dispatcher)
            await queue.run(lambda job: queue.close())

    run(main)


def test_a_job_that_exits_has_failed(backend) -> None:
    async def main() -> None:
        async with wal.aio.Queue(backend(), attempts=2, retry_delay_s=0) as queue:
            await queue.put(b"bad", b"good")

            async def work(job: bytes) -> None:
                await asyncio.sleep(0)
                if job == b"bad":
                    sys.exit("wrong arguments")
                while not await queue.failed():
                    await asyncio.sleep(0.01)
                await queue.close()

            await queue.run(work, workers=2)
        with wal.Queue(backend()) as left:
            assert [failed.error for failed in left.failed()] == ["SystemExit: wrong arguments"]

    run(main)


def test_run_works_on_jobs_until_it_is_cancelled(backend) -> None:
    """A job that fails ends neither its task nor the others, also with an error that means something to the queue."""

    async def main() -> None:
        tried: Counter[bytes] = Counter()
        async with wal.aio.Queue(backend(), attempts=2, retry_delay_s=0) as queue:
            await queue.put(b"timeout", b"closed", b"part", *(b"%d" % number for number in range(20)), b"last")

            async def work(job: bytes) -> None:
                tried[job] += 1
                if job == b"timeout":
                    raise TimeoutError
                if job == b"closed":
                    raise wal.WALClosedError("another log")
                if job == b"part":
                    part = asyncio.create_task(asyncio.sleep(HANG))
                    part.cancel()
                    await part

            running = asyncio.create_task(queue.run(work, workers=3))
            while (tried.total() < 27 or len(await queue.failed()) < 3) and not running.done():
                await asyncio.sleep(0.01)
            running.cancel()
            with pytest.raises(asyncio.CancelledError):
                await running
            assert tried[b"timeout"] == tried[b"closed"] == tried[b"part"] == 2
            assert len(await queue.failed()) == 3

            running = asyncio.create_task(queue.run(work))
            await asyncio.sleep(0.01)
        await running  # closing the queue ends it

    run(main)


def test_run_reports_at_once_that_it_has_failed(path: Path) -> None:
    """If nobody awaits its task, the exception would stay hidden until the program ends."""
    with wal.Queue(path) as old:
        old.put(b"a job")
    (segment,) = path.glob("*.wal")
    segment.write_bytes(segment.read_bytes().replace(b"a job", b"a jab"))

    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            with logged() as messages:
                running = asyncio.create_task(queue.run(print))
                await asyncio.wait([running])
            assert len(messages) == 1 and "run has failed" in messages[0] and "CorruptionError" in messages[0]
            with pytest.raises(wal.CorruptionError):
                await running
            with pytest.raises(wal.WALFailedError, match="no jobs are accepted"):
                await queue.put(b"another job")

    run(main)


@pytest.mark.slow(everywhere=True)
def test_run_ends_if_the_queue_is_moved_while_it_waits(path: Path) -> None:
    async def main() -> None:
        queue, done = await wal.aio.Queue(path), asyncio.Event()

        async def work(job: bytes) -> None:
            done.set()

        await queue.put(b"job")
        running = asyncio.create_task(queue.run(work))
        await done.wait()
        await asyncio.sleep(0.1)  # until it waits
        path.rename(path.with_name("old"))
        with pytest.raises(wal.WALFailedError, match="moved"):
            await asyncio.wait_for(running, HANG)
        path.with_name("old").rename(path)
        await queue.close()

    run(main)


def test_run_accepts_a_plain_function(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            await queue.put(b"one", b"two")
            done: list[bytes] = []
            running = asyncio.create_task(queue.run(done.append))
            while len(done) < 2:
                await asyncio.sleep(0.01)
        await running
        assert done == [b"one", b"two"]

    run(main)
