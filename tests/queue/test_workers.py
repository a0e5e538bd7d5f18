"""``Queue.run``."""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import re
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

import wal
from support.faults import FaultyFileSystem
from support.locks import holder_pattern
from support.logs import HANG, logged
from support.processes import fork
from support.queues import take
from support.waiting import wait_until


def test_run_works_on_jobs_until_the_queue_is_closed(backend) -> None:
    """A job that fails ends neither its thread nor the others, also with an error that means something to the queue."""
    tried: Counter[bytes] = Counter()
    queue = wal.Queue(backend(), attempts=2, retry_delay_s=0)
    errors = {b"timeout": TimeoutError, b"closed": wal.WALClosedError, b"cancelled": asyncio.CancelledError}
    queue.put(*(b"%d" % number for number in range(20)), *errors, b"last")

    def work(job: bytes) -> None:
        tried[job] += 1
        if job in errors:
            raise errors[job]("from the job")

    def close() -> None:
        while len(queue):
            time.sleep(0.01)
        queue.close()

    closing = threading.Thread(target=close)
    closing.start()
    queue.run(work, workers=3)
    closing.join()
    assert tried.keys() == {*(b"%d" % number for number in range(20)), *errors, b"last"}
    assert [tried[job] for job in errors] == [2, 2, 2]
    queue.run(work)  # returns at once: a signal handler may have closed the queue just before


def test_run_refuses_what_would_do_nothing(queue: wal.Queue[bytes]) -> None:
    with pytest.raises(ValueError, match="workers must be at least 1, not 0"):
        queue.run(print, workers=0)
    with pytest.raises(TypeError, match=r"not None\. Write run\(work\), not run\(work\(\)\)"):
        queue.run(print())  # type: ignore[arg-type]


def test_run_refuses_an_async_function(queue: wal.Queue[bytes]) -> None:
    async def work(job: bytes) -> None:
        pass

    with pytest.raises(TypeError, match=r"wal\.aio"):
        queue.run(work)


def test_run_goes_on_after_a_moment_without_file_descriptors(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._queue.workers.STANDBY_S", 0.01)
    disk = FaultyFileSystem()
    done: list[bytes] = []
    with wal.Queue(path, fs=disk) as queue, logged() as messages:
        queue.put(b"a")
        queue._session.open_dispatcher()
        disk.fail("open", error=errno.EMFILE)

        def work(job: bytes) -> None:
            done.append(job)
            queue.close()

        queue.run(work)
        assert any("too many files are open" in message for message in messages)
    assert done == [b"a"]


def test_run_survives_a_logging_handler_that_fails(queue: wal.Queue[bytes]) -> None:
    class Failing(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            raise ConnectionError("the log server is down")

    def work(job: bytes) -> None:
        if job == b"bad":
            raise ValueError
        queue.close()

    handler = Failing()
    logging.getLogger("wal").addHandler(handler)
    try:
        queue.put(b"bad", b"good")
        queue.run(work)
    finally:
        logging.getLogger("wal").removeHandler(handler)


def test_a_handler_that_returns_a_coroutine_does_no_job(backend) -> None:
    async def send(job: bytes) -> None:
        pass

    with ThreadPoolExecutor(1) as pool, wal.Queue(backend(), attempts=1) as queue:
        queue.put(b"job")
        running = pool.submit(queue.run, lambda job: send(job))
        wait_until(queue.failed)
    running.result()
    with wal.Queue(backend()) as queue:
        assert ["wal.aio.Queue" in failed.error for failed in queue.failed()] == [True]


@pytest.mark.posix("fork")
def test_a_child_that_a_handler_forks_can_exit(path: Path) -> None:
    script = """
import os, sys, wal

def work(job):
    child = os.fork()
    if not child:
        sys.exit()
    os.waitpid(child, 0)
    queue.close()

queue = wal.Queue(sys.argv[1])
queue.put(b"job")
queue.run(work)
"""
    command = [sys.executable, "-W", "ignore:This process:DeprecationWarning", "-c", script, path]  # fork in a thread
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG)
    assert (done.returncode, done.stderr) == (0, "")


def test_run_reports_at_once_that_it_has_failed(path: Path) -> None:
    with wal.Queue(path) as old:
        old.put(b"a job")
    (segment,) = path.glob("*.wal")
    segment.write_bytes(segment.read_bytes().replace(b"a job", b"a jab"))
    disk = FaultyFileSystem()
    with wal.Queue(path, fs=disk) as queue, logged() as messages, pytest.raises(wal.CorruptionError):
        queue.run(print)
    assert not disk.open_descriptors
    assert len(messages) == 1 and "run has failed" in messages[0] and "CorruptionError" in messages[0]


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("new", [0, 1, 50])
@pytest.mark.posix("renaming a directory that has open files")
def test_run_ends_if_the_queue_is_replaced(path: Path, new: int) -> None:
    """Otherwise, nobody would work on the new jobs."""
    done = threading.Semaphore(0)
    queue = wal.Queue(path)
    queue.put(*[b"old"] * 10)
    with ThreadPoolExecutor() as pool:
        run = pool.submit(queue.run, lambda job: done.release())
        for _ in range(10):
            assert done.acquire(timeout=30)
        path.rename(path.with_name("old"))
        if new:
            with wal.Queue(path) as other:
                other.put(*[b"new"] * new)
        error = run.exception(timeout=30)
        assert isinstance(error, wal.WALFailedError) and "replaced" in str(error)
    with suppress(wal.WALFailedError):
        queue.close()


@pytest.mark.slow(everywhere=True)
def test_run_in_a_daemon_thread_does_not_keep_the_process_alive(path: Path) -> None:
    program = """
import sys, threading, wal
queue, taken = wal.Queue(sys.argv[1]), threading.Event()
queue.put(b"job")
threading.Thread(target=queue.run, args=[lambda job: taken.set()], daemon=True).start()
taken.wait()
"""
    subprocess.run([sys.executable, "-c", program, path], check=True, timeout=60)


@pytest.mark.posix("fork")
def test_run_takes_over_when_another_process_ends(
    local_queue: wal.Queue[bytes], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("wal._queue.workers.STANDBY_S", 0.01)
    caplog.set_level("INFO", "wal")
    reading, writing = os.pipe()
    child = fork()
    if child == 0:
        with wal.Queue(local_queue.path) as other:
            other._session.open_dispatcher()
            os.write(writing, b"!")
            time.sleep(30)
        os._exit(0)
    os.read(reading, 1)
    [index] = local_queue.put(b"job")
    with pytest.raises(wal.WALLockedError):
        take(local_queue)
    done = []

    def kill_the_other() -> None:
        wait_until(lambda: messages)
        os.kill(child, 9)

    def work(job: bytes) -> None:
        done.append(job)
        raise KeyboardInterrupt if len(done) == 3 else ConnectionError("down")

    with pytest.raises(KeyboardInterrupt), logged() as messages:
        threading.Thread(target=kill_the_other).start()
        local_queue.run(work)
    os.waitpid(child, 0)
    assert done == [b"job"] * 3
    waits, *failures = [message.removeprefix(f"{local_queue.path}: ") for message in messages]
    assert re.match(f"{holder_pattern(child)} takes the jobs of this queue", waits)
    assert failures == [
        f"job {index} failed on attempt {attempt}, retrying in 0 seconds: ConnectionError('down')" for attempt in (1, 2)
    ]


def test_a_standby_ends_when_it_cannot_put_jobs_any_more(
    path: Path, local_queue: wal.Queue[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a service would go on for a long time, and refuse every job."""
    monkeypatch.setattr("wal._queue.workers.STANDBY_S", 0.01)
    local_queue.put(b"job")
    take(local_queue)  # from now on, only this queue takes jobs
    disk = FaultyFileSystem()
    standby = wal.Queue(path, fs=disk)
    with ThreadPoolExecutor() as pool:
        run = pool.submit(standby.run, print)
        disk.fail("fdatasync")
        with pytest.raises(wal.WALFailedError):
            standby.put(b"another job")
        assert isinstance(run.exception(timeout=30), wal.WALFailedError)
    standby.close()


def test_a_job_that_exits_has_failed(backend) -> None:
    """For example because it parses arguments."""
    with wal.Queue(backend(), attempts=1) as queue:
        queue.put(b"--wrong", b"last")
        queue.run(lambda job: sys.exit(2) if job == b"--wrong" else queue.close())
        assert [job.job for job in queue.failed()] == [b"--wrong"]
