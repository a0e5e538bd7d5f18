"""``wal.aio.Queue``: putting and taking jobs."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

import wal.aio
from support.logs import HANG
from support.tasks import run
from support.waiting import until
from wal._queue.attempts import AttemptsFile


async def take(queue: wal.aio.Queue[bytes], timeout_s: float = HANG) -> bytes:
    async with queue.take(timeout_s) as job:
        return job


@pytest.mark.slow(everywhere=True)
def test_each_job_is_done_once_by_many_tasks(backend) -> None:
    async def main() -> None:
        done: Counter[bytes] = Counter()
        async with wal.aio.Queue(backend()) as queue:

            async def put(first: int) -> None:
                for number in range(first, first + 20):
                    await queue.put(b"%d" % number)

            async def work() -> None:
                while done.total() < 1000:
                    with suppress(TimeoutError):
                        done[await take(queue, 0.05)] += 1

            await asyncio.gather(*(put(first) for first in range(0, 1000, 20)), *(work() for _ in range(30)))
        assert done == Counter(b"%d" % number for number in range(1000))
        with wal.Queue(backend()) as left, pytest.raises(TimeoutError), left.take(timeout_s=0):
            pass

    run(main)


def test_a_task_that_holds_a_job_gets_another_one_after_a_crash(path: Path) -> None:
    script = """
import os, sys, wal
with wal.Queue(sys.argv[1], attempts=1) as queue:
    queue.put(b"a", b"b", b"c")
    with queue.take(), queue.take(), queue.take():
        os._exit(1)
"""
    subprocess.run([sys.executable, "-c", script, path])

    async def main() -> None:
        async with wal.aio.Queue(path, attempts=1) as queue:
            async with queue.take() as job:
                with pytest.raises(TimeoutError, match="Job 1 must finish first"):
                    await take(queue, 0.1)
                assert job == b"a"
            async with asyncio.timeout(HANG), queue.take() as second, queue.take() as third:
                assert (second, third) == (b"b", b"c")
            assert await queue.failed() == []

    run(main)


def test_a_job_that_no_task_has_got_loses_no_attempt(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            jobs = [b"%d" % number for number in range(100)]
            await queue.put(*jobs)
            got = [await take(queue, timeout_s=0) for _ in jobs]
            assert sorted(got) == sorted(jobs)
            await queue.put(*jobs)
            for _ in range(20):
                taking = asyncio.create_task(take(queue))
                await asyncio.sleep(0)
                taking.cancel()
                await asyncio.wait([taking])
            await asyncio.sleep(0.1)
            await until(lambda: not any(job.was_running for job in AttemptsFile.look(path / "attempts").values()))

    run(main)


def test_len_counts_the_jobs_in_a_thread(backend) -> None:
    async def main() -> None:
        async with wal.aio.Queue(backend()) as queue:
            await queue.put(b"one", b"two")
            assert await asyncio.to_thread(len, queue) == 2
            with pytest.raises(RuntimeError, match=r"asyncio\.to_thread"):
                len(queue)

    run(main)


def test_tasks_that_look_once_empty_the_queue_together(backend) -> None:
    """A look without waiting must not fail because another task is looking."""

    async def main() -> None:
        async with wal.aio.Queue(backend()) as queue:
            await queue.put(*(b"%d" % number for number in range(50)))
            outcomes = await asyncio.gather(*(take(queue, 0) for _ in range(60)), return_exceptions=True)
            assert Counter(map(type, outcomes)) == {bytes: 50, TimeoutError: 10}

    run(main)


def test_take_waits_for_a_job(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            with pytest.raises(TimeoutError, match=r"no job became available within 0\.01 seconds"):
                await take(queue, 0.01)
            taking = [asyncio.create_task(take(queue)) for _ in range(3)]
            await asyncio.sleep(0.01)
            with wal.Queue(path) as other:
                other.put(b"1")
                other.put(b"2", b"3")
            assert sorted(await asyncio.gather(*taking)) == [b"1", b"2", b"3"]

    run(main)


def test_a_failed_job_is_delivered_again_and_then_dead_lettered(backend) -> None:
    async def main() -> None:
        async with wal.aio.Queue(backend(), attempts=3, retry_delay_s=0.02) as queue:
            assert await queue.put(b"bad") == range(1, 2)
            for _ in range(3):
                with pytest.raises(ValueError, match="no"):
                    async with queue.take(timeout_s=HANG):
                        raise ValueError("no")
            with pytest.raises(TimeoutError):
                await take(queue, 0)
            (failed,) = await queue.failed()
            assert (failed.index, failed.job, failed.error) == (1, b"bad", "ValueError: no")
            await queue.retry(failed.index)
            assert await take(queue) == b"bad"

    run(main)


@pytest.mark.slow
def test_a_job_whose_task_is_cancelled_is_delivered_again_without_counting(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path, attempts=1) as queue:
            await queue.put(b"job")

            async def work() -> None:
                async with queue.take():
                    started.set()
                    await asyncio.sleep(HANG)

            for _ in range(3):
                started = asyncio.Event()
                working = asyncio.create_task(work())
                await started.wait()
                working.cancel()
                await asyncio.wait([working])
            assert await take(queue) == b"job"

    run(main)


@pytest.mark.slow(everywhere=True)
def test_cancelled_takes_lose_no_job(backend) -> None:
    found: list[bytes] = []

    async def work(queue: wal.aio.Queue[bytes], timeout_s: float) -> None:
        async with queue.take(timeout_s) as job:
            found.append(job)

    async def main() -> None:
        for round in range(10):
            async with wal.aio.Queue(backend(), attempts=1) as queue:
                await queue.put(b"%d" % round)
                for steps in range(12):
                    working = asyncio.create_task(work(queue, HANG))
                    for _ in range(steps + round):
                        await asyncio.sleep(0)
                    working.cancel()
                    await asyncio.wait([working])
        async with wal.aio.Queue(backend(), attempts=1) as queue:
            assert await queue.failed() == []
            with pytest.raises(TimeoutError):
                while True:
                    await work(queue, 0)

    run(main)
    assert sorted(found) == [b"%d" % round for round in range(10)]


def test_only_one_process_takes_jobs(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            with wal.Queue(path) as other:
                other.put(b"1", b"2")
                with other.take(timeout_s=HANG):
                    pass
                with pytest.raises(wal.WALLockedError):
                    await take(queue)
                await queue.put(b"3")
            assert await take(queue) == b"2"

    run(main)


def test_a_queue_must_be_opened_first(path: Path) -> None:
    async def main() -> None:
        with pytest.raises(RuntimeError, match="async with"):
            await wal.aio.Queue(path).put(b"")

    run(main)


def test_jobs_can_be_taken_as_soon_as_the_other_process_has_closed_the_queue(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            with wal.Queue(path) as other:
                other.put(b"one", b"two")
                with other.take():
                    pass
                for _ in range(5):
                    with pytest.raises(wal.WALLockedError):
                        await take(queue, timeout_s=0)
            assert await take(queue) == b"two"

    asyncio.run(main())
