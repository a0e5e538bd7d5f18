"""Closing a queue, signals and interrupts."""

from __future__ import annotations

import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

import wal
from support.faults import FaultyFileSystem
from support.interrupts import Interrupt
from support.logs import comes_to_its_end
from support.processes import stop_service
from support.queues import is_empty, take


def test_close_ends_the_waiting_of_other_threads(backend) -> None:
    queue = wal.Queue(backend())
    errors: list[BaseException] = []

    def wait() -> None:
        try:
            take(queue)
        except wal.WALClosedError as error:
            errors.append(error)

    threads = [threading.Thread(target=wait) for _ in range(3)]
    for thread in threads:
        thread.start()
    while queue._session._dispatcher is None or not queue._session._dispatcher._is_watched:
        time.sleep(0.001)
    queue.close()
    for thread in threads:
        thread.join(10)
    assert len(errors) == 3


@pytest.mark.parametrize("how", ["run", "take"])
def test_close_waits_for_the_jobs_in_progress(backend, how: str) -> None:
    started, done = threading.Barrier(3), []
    queue = wal.Queue(backend(), attempts=1)
    queue.put(b"one", b"two")

    def work(job: bytes) -> None:
        started.wait()
        time.sleep(0.05)
        if job == b"one":
            queue.put(b"next")  # that is still possible
        done.append(job)

    def work_once() -> None:
        with suppress(wal.WALClosedError), queue.take() as job:
            work(job)

    with ThreadPoolExecutor(3) as pool:  # one of three threads is idle
        calls = [partial(queue.run, work, workers=3)] if how == "run" else [work_once] * 3
        threads = [pool.submit(call) for call in calls]
        started.wait()
        queue.close()
        assert sorted(done) == [b"one", b"two"]
        for thread in threads:
            thread.result()
    with wal.Queue(backend(), attempts=1) as queue:
        assert take(queue) == b"next"
        assert is_empty(queue) and queue.failed() == []


def test_close_does_not_wait_in_a_signal_handler(backend) -> None:
    """
    The job may wait for something that the interrupted thread has. The end of the ``with`` block waits.

    The handler is not installed any more when it closes the queue, so that a second signal kills.
    """
    started, go_on, done = threading.Event(), threading.Event(), []

    def work(job: bytes) -> None:
        started.set()
        done.append(go_on.wait(10))

    def stop(*_: object) -> None:
        signal.signal(signal.SIGTERM, before)
        queue.close()

    with wal.Queue(backend()) as queue:
        queue.put(b"job")
        running = threading.Thread(target=queue.run, args=[work])
        running.start()
        started.wait()
        before = signal.signal(signal.SIGTERM, stop)
        signal.raise_signal(signal.SIGTERM)
        go_on.set()
    assert done == [True]
    running.join()
    with wal.Queue(backend()) as queue:
        assert is_empty(queue)


def test_a_queue_can_be_closed_while_its_thread_works_on_a_job(backend) -> None:
    """It is closed when the job is done."""
    queue = wal.Queue(backend(), attempts=1)
    queue.put(b"one", b"two", b"three")
    queue.run(lambda job: queue.close())
    queue = wal.Queue(backend(), attempts=1)
    with queue.take() as job:
        queue.close()
        assert job == b"two"
    with wal.Queue(backend(), attempts=1) as queue:
        assert take(queue) == b"three"
        assert is_empty(queue) and queue.failed() == []


def test_a_thread_that_collects_jobs_can_be_closed(path: Path) -> None:
    def work(queue: wal.Queue[bytes], _: bytes) -> None:
        queue.close()
        with queue.take(timeout_s=0):
            pass

    for number in range(2):
        with wal.Queue(path / f"{number}", attempts=1) as queue:
            queue.put(b"a", b"b")
            if number:
                queue.run(partial(work, queue))
            else:
                with pytest.raises(wal.WALClosedError), queue.take() as first:
                    work(queue, first)
        with wal.Queue(queue.path) as queue:
            assert [take(queue), take(queue)] == [b"a", b"b"]


def test_ctrl_c_ends_the_waiting_for_jobs_and_costs_no_attempt(backend, monkeypatch: pytest.MonkeyPatch) -> None:
    started, is_over = threading.Event(), threading.Event()

    def work(job: bytes) -> None:
        started.set()
        is_over.wait()

    def interrupt(seconds: float) -> None:
        raise KeyboardInterrupt

    queue = wal.Queue(backend(), attempts=1)
    queue.put(b"long")
    running = threading.Thread(target=queue.run, args=[work])
    running.start()
    started.wait()
    monkeypatch.setattr(time, "sleep", interrupt)
    with pytest.raises(KeyboardInterrupt):
        queue.close()
    queue.close()
    with wal.Queue(backend(), attempts=1) as queue:
        assert take(queue) == b"long"
    is_over.set()
    running.join()


@pytest.mark.slow(everywhere=True)
def test_an_interrupt_at_any_place_costs_no_attempt(path: Path, effort: Callable[..., int]) -> None:
    """Nor does it make ``close`` wait for a job that nobody works on."""

    def work(number: int) -> Interrupt:
        queue = wal.Queue(path / str(number), attempts=1)
        queue.put(b"job")
        queue._session.open_dispatcher()
        with suppress(KeyboardInterrupt), Interrupt(number) as interrupt, queue.take() as job:
            assert job == b"job"
        with suppress(wal.WALFailedError):  # a write was interrupted
            assert comes_to_its_end(queue.close), interrupt.places[-1]
        with wal.Queue(queue.path, attempts=1) as queue:
            is_empty(queue)
            assert queue.failed() == [], interrupt.places[-1]
        return interrupt

    path.mkdir()
    for number in work(0).different[:: effort(quick=12, full=1, deep=1)]:
        work(number)


@pytest.mark.slow(everywhere=True)
def test_an_interrupt_at_any_place_loses_no_job(path: Path, effort: Callable[..., int]) -> None:
    def work(number: int) -> Interrupt:
        with suppress(wal.WALFailedError), wal.Queue(path / str(number)) as queue:  # a write may be interrupted
            queue.put(b"1", b"2")
            queue._session.open_dispatcher()
            with suppress(KeyboardInterrupt), Interrupt(number) as interrupt, queue.take():
                pass
            jobs = []
            with suppress(TimeoutError):
                while True:
                    with queue.take(timeout_s=0) as job:
                        jobs.append(job)
            assert len(jobs) == len(set(jobs)), interrupt.places[-1]
            assert len(queue) == 0, interrupt.places[-1]
        return interrupt

    path.mkdir()
    for number in work(0).different[:: effort(quick=12, full=1, deep=1)]:
        work(number)


SERVICE = """
import signal, sys, time, wal

def work(job):
    print("started", flush=True)
    time.sleep(float(job))
    print("done", flush=True)

def interrupt(*_):
    print("interrupted", file=sys.stderr, flush=True)
    raise KeyboardInterrupt

queue = wal.Queue(sys.argv[1], attempts=1)
signal.signal(signal.SIGINT, interrupt)
signal.signal(signal.SIGTERM, lambda *_: queue.close())
queue.run(work, workers=2)
"""


@pytest.mark.parametrize(
    ("signals", "seconds", "output"),
    [
        ([signal.SIGTERM], b"0.3", "done\n"),
        ([signal.SIGINT], b"0.3", "done\n"),
        ([signal.SIGINT, signal.SIGINT], b"60", ""),
    ],
    ids=["SIGTERM", "Ctrl-C", "Ctrl-C twice"],
)
@pytest.mark.posix("sending signals")
@pytest.mark.slow
def test_a_service_can_be_stopped(path: Path, signals: list[signal.Signals], seconds: bytes, output: str) -> None:
    """A job in progress is completed, or delivered again without losing its only attempt."""
    with wal.Queue(path) as queue:
        queue.put(seconds)
    stopped = stop_service([sys.executable, "-c", SERVICE, str(path)], signals, confirms_ctrl_c=True)
    assert stopped.stdout == output
    assert (stopped.returncode == 0) == (signals == [signal.SIGTERM])
    with wal.Queue(path, attempts=1) as queue:
        assert is_empty(queue) == bool(output)
        assert queue.failed() == []


def test_no_file_is_open_after_a_close(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file system could not be unmounted for a while."""
    fs = FaultyFileSystem()
    with wal.Queue(path, fs=fs) as queue:
        queue.put(b"a")
        queue.put(b"b")
        assert take(queue) == b"a"
    assert not fs.open_descriptors
