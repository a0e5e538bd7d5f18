"""``wal.aio.Queue``: jobs for tasks."""

from __future__ import annotations

import asyncio
import errno
import signal
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

import wal.aio
from support.logs import HANG, logged, stop_service
from support.tasks import run
from wal._queue.attempts import AttemptsFile


async def take(queue: wal.aio.Queue[bytes], timeout_s: float = HANG) -> bytes:
    async with queue.take(timeout_s) as job:
        return job


def test_each_job_is_done_once_by_many_tasks(path: Path) -> None:
    async def main() -> None:
        done: Counter[bytes] = Counter()
        async with wal.aio.Queue(path) as queue:

            async def put(first: int) -> None:
                for number in range(first, first + 20):
                    await queue.put(b"%d" % number)

            async def work() -> None:
                while done.total() < 1000:
                    with suppress(TimeoutError):
                        done[await take(queue, 0.05)] += 1

            await asyncio.gather(*(put(first) for first in range(0, 1000, 20)), *(work() for _ in range(30)))
        assert done == Counter(b"%d" % number for number in range(1000))
        with wal.Queue(path) as left, pytest.raises(TimeoutError), left.take(timeout_s=0):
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


def test_a_cancelled_run_takes_no_more_jobs(path: Path) -> None:
    """Also if a handler catches the cancellation."""

    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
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


def test_a_job_that_exits_has_failed(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path, attempts=2, retry_delay_s=0) as queue:
            await queue.put(b"bad", b"good")

            async def work(job: bytes) -> None:
                await asyncio.sleep(0)
                if job == b"bad":
                    sys.exit("wrong arguments")
                while not await queue.failed():
                    await asyncio.sleep(0.01)
                await queue.close()

            await queue.run(work, workers=2)
        with wal.Queue(path) as left:
            assert [failed.error for failed in left.failed()] == ["SystemExit: wrong arguments"]

    run(main)


def test_a_time_limit_for_close_ends_the_handlers(path: Path) -> None:
    """Another process gets their jobs."""

    async def main() -> None:
        queue = await wal.aio.Queue(path, attempts=1)
        await queue.put(b"long")
        ended = asyncio.Event()

        async def work(job: bytes) -> None:
            try:
                await asyncio.sleep(HANG)
            finally:
                ended.set()

        running = asyncio.create_task(queue.run(work))
        await asyncio.sleep(0.05)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(queue.close(), 0.05)
        await asyncio.wait_for(ended.wait(), 1)
        await running
        with wal.Queue(path) as left, left.take(timeout_s=0) as job:
            assert job == b"long"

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
            assert [
                recorded for recorded in AttemptsFile.look(path / "attempts").values() if recorded.in_progress
            ] == []

    run(main)


def test_run_works_on_jobs_until_it_is_cancelled(path: Path) -> None:
    """A job that fails ends neither its task nor the others, also with an error that means something to the queue."""

    async def main() -> None:
        tried: Counter[bytes] = Counter()
        async with wal.aio.Queue(path, attempts=2, retry_delay_s=0) as queue:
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
            while tried.total() < 27 and not running.done():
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


def test_len_counts_the_jobs_in_a_thread(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            await queue.put(b"one", b"two")
            assert await asyncio.to_thread(len, queue) == 2
            with pytest.raises(RuntimeError, match=r"asyncio\.to_thread"):
                len(queue)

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


def test_tasks_that_look_once_empty_the_queue_together(path: Path) -> None:
    """A look without waiting must not fail because another task is looking."""

    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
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


def test_a_failed_job_is_delivered_again_and_then_dead_lettered(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path, attempts=3, retry_delay_s=0.02) as queue:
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


def test_cancelled_takes_lose_no_job(path: Path) -> None:
    found: list[bytes] = []

    async def work(queue: wal.aio.Queue[bytes], timeout_s: float) -> None:
        async with queue.take(timeout_s) as job:
            found.append(job)

    async def main() -> None:
        for round in range(10):
            async with wal.aio.Queue(path, attempts=1) as queue:
                await queue.put(b"%d" % round)
                for steps in range(12):
                    working = asyncio.create_task(work(queue, HANG))
                    for _ in range(steps + round):
                        await asyncio.sleep(0)
                    working.cancel()
                    await asyncio.wait([working])
        async with wal.aio.Queue(path, attempts=1) as queue:
            assert await queue.failed() == []
            with pytest.raises(TimeoutError):
                while True:
                    await work(queue, 0)

    run(main)
    assert sorted(found) == [b"%d" % round for round in range(10)]


def test_closing_ends_all_waiting(path: Path) -> None:
    async def main() -> None:
        queue = await wal.aio.Queue(path)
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
