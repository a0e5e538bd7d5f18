"""``wal.Queue``: jobs that are delivered until they are done."""

from __future__ import annotations

import asyncio
import errno
import gc
import logging
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
import tracemalloc
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import wal
from support.faults import FaultyFileSystem
from support.logs import HANG, Child, Interrupt, comes_to_its_end, logged, stop_service
from support.volumes import Memory, why_not
from wal._queue.attempts import CHECK_S
from wal._queue.dispatcher import Dispatcher
from wal.stores import MemoryStore


def take(queue: wal.Queue[bytes]) -> bytes:
    with queue.take(timeout_s=30) as job:
        return job


def fail(queue: wal.Queue[bytes], error: BaseException, timeout_s: float = 30) -> bytes:
    with suppress(type(error)), queue.take(timeout_s) as job:
        raise error
    return job


def is_empty(queue: wal.Queue[bytes]) -> bool:
    try:
        with queue.take(timeout_s=0):
            return False
    except TimeoutError:
        return True


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


@pytest.fixture
def queue(path: Path) -> Iterator[wal.Queue[bytes]]:
    with wal.Queue(path, attempts=3, retry_delay_s=0) as queue:
        yield queue


def test_jobs_come_in_order_and_once(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a")
        queue.put(b"b", b"", b"c")
        queue.put()
        assert [take(queue), take(queue)] == [b"a", b"b"]
    with wal.Queue(path) as queue:
        assert [take(queue), take(queue)] == [b"", b"c"]
        assert is_empty(queue)


def test_take_waits_for_a_job_of_another_thread(queue: wal.Queue[bytes]) -> None:
    putter = threading.Timer(0.05, queue.put, (b"late",))
    putter.start()
    assert take(queue) == b"late"
    putter.join()


def test_take_raises_timeout_error_if_nothing_comes(queue: wal.Queue[bytes]) -> None:
    with pytest.raises(TimeoutError, match=r"no job became available within 0\.05 seconds"):
        with queue.take(timeout_s=0.05):
            pass


def test_a_child_forked_while_a_thread_opens_the_queue_can_take_a_job(queue: wal.Queue[bytes]) -> None:
    outcomes: list[str] = []
    queue.put(b"job")
    with queue._session._opening, Child(partial(take, queue)) as child:
        assert comes_to_its_end(lambda: outcomes.append(child.wait()))
    assert outcomes == ["b'job'"]


def test_a_job_that_raises_is_delivered_again_and_then_dead_lettered(queue: wal.Queue[bytes]) -> None:
    bad, _ = queue.put(b"bad", b"good")
    assert [fail(queue, ValueError(f"no. {attempt}")) for attempt in range(2)] == [b"bad"] * 2
    assert take(queue) == b"good"
    assert fail(queue, ValueError("no. 2")) == b"bad"
    assert is_empty(queue)
    (failed,) = queue.failed()
    assert (failed.index, failed.job, failed.error) == (bad, b"bad", "ValueError: no. 2")

    queue.retry(failed.index)
    assert queue.failed() == []
    with pytest.raises(LookupError, match="there is no failed job"):
        queue.retry(failed.index)
    assert [fail(queue, ValueError()) for _ in range(3)] == [b"bad"] * 3, "all attempts are before it again"
    assert is_empty(queue)

    assert [failed.index for failed in queue.failed()] == [bad]
    queue.discard(bad)
    assert queue.failed() == []
    queue.close()
    with wal.Queue(queue.path) as queue:
        assert is_empty(queue)
        assert queue.failed() == []


def test_attempts_are_remembered_when_the_queue_is_opened_again(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"bad")
    for _ in range(3):
        with wal.Queue(path, attempts=3) as queue:
            assert fail(queue, ValueError("broken")) == b"bad"
    with wal.Queue(path, attempts=3) as queue:
        assert is_empty(queue)
        assert [failed.error for failed in queue.failed()] == ["ValueError: broken"]


def test_a_job_whose_error_has_no_message_is_dead_lettered(path: Path) -> None:
    class RefusedError(Exception):
        def __str__(self) -> str:
            raise AttributeError("detail")

    with wal.Queue(path, attempts=1) as queue:
        queue.put(b"one")
        fail(queue, RefusedError())
        assert [(failed.job, failed.error) for failed in queue.failed()] == [(b"one", "RefusedError")]


def test_a_full_disk_does_not_skip_a_job(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = FaultyFileSystem()
    monkeypatch.setattr(wal.Queue, "_fs", disk)
    with wal.Queue(path, attempts=1) as queue:
        queue.put(b"one", b"two")
        queue._session.open_dispatcher()
        for call in take, lambda queue: queue.run(print):
            disk.fail("pwrite", error=errno.ENOSPC)
            with pytest.raises(wal.WALFailedError, match=r"No space .* Close and reopen the queue"):
                call(queue)
        assert [take(queue), take(queue)] == [b"one", b"two"]


@pytest.mark.skipif(bool(why_not()), reason=f"needs to mount file systems: {why_not()}")
def test_a_queue_that_has_filled_its_disk_can_finish_its_jobs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That takes some space, too."""
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1_000_000)
    with Memory(tmp_path / "disk") as disk, wal.Queue(disk.path / "jobs") as queue:
        for _ in range(2):
            count = 0
            with pytest.raises(wal.LogFullError, match="almost full"):
                while True:
                    queue.put(bytes(10_000))
                    count += 1
            assert count > 1000
            for _ in range(count):
                take(queue)
        assert is_empty(queue)


@pytest.mark.skipif(bool(why_not()), reason=f"needs to mount file systems: {why_not()}")
def test_an_outage_on_a_full_disk_leaves_room_to_finish_the_jobs(tmp_path: Path) -> None:
    """Dead-lettering rewrites a job, and acknowledging a tiny job takes more space than the job."""
    with Memory(tmp_path / "disk") as disk:
        for job, at_once in (bytes(10_000), 1), (b"tiny", 1000):
            with wal.Queue(disk.path / f"{at_once}", attempts=1, retry_delay_s=0) as queue:
                with pytest.raises(wal.LogFullError, match="almost full"):
                    while True:
                        queue.put(*[job] * at_once)
                for _ in range(waiting := min(len(queue), 10_000)):
                    fail(queue, ConnectionError())
                assert len(queue) + len(queue.failed()) >= waiting
            shutil.rmtree(queue.path)


def test_a_discarded_job_gives_back_its_space(queue: wal.Queue[bytes]) -> None:
    for _ in range(3):
        queue.put(*[bytes(1_000_000)] * 5)
        for _ in range(15):
            fail(queue, ValueError())
        assert disk_bytes(queue.path) > 5_000_000
        queue.discard(*(failed.index for failed in queue.failed()))
        assert is_empty(queue)
        assert disk_bytes(queue.path) < 1_000_000


def test_an_interrupt_is_not_an_attempt(queue: wal.Queue[bytes]) -> None:
    queue.put(b"long", b"next")
    for _ in range(3):
        assert fail(queue, KeyboardInterrupt()) == b"long"
    assert {take(queue), take(queue)} == {b"long", b"next"}
    assert queue.failed() == []


def test_a_crash_counts_as_an_attempt(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"segfault", b"good")
    taken = []
    for _ in range(3):
        reader, writer = os.pipe()
        child = os.fork()
        if child == 0:
            with wal.Queue(path, attempts=2) as queue, queue.take(timeout_s=30) as job:
                os.write(writer, job)
                os.kill(os.getpid(), 9)
        os.close(writer)
        taken.append(os.read(reader, 100))
        os.close(reader)
        os.waitpid(child, 0)
    assert taken == [b"segfault", b"segfault", b"good"]
    with wal.Queue(path, attempts=2) as queue:
        assert take(queue) == b"good"
        assert [(failed.job, failed.error) for failed in queue.failed()] == [
            (b"segfault", "the process ended during attempt 2")
        ]


POISON = """
import os, sys, threading, time, wal

def work():
    try:
        while True:
            with queue.take(timeout_s=0.5) as job:
                started.append(job)
                if job == b"poison":
                    deadline = time.monotonic() + 0.3
                    while len(started) < 3 and time.monotonic() < deadline:
                        time.sleep(0.01)
                    os._exit(1)
                time.sleep(0.5)
            print(job.decode(), flush=True)
    except TimeoutError:
        pass

queue, started = wal.Queue(sys.argv[1], attempts=5, retry_delay_s=0), []
threads = [threading.Thread(target=work) for _ in range(3)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
"""


def test_a_job_that_kills_the_process_does_not_use_up_the_attempts_of_others(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"poison", b"good 1", b"good 2")
    runs = [subprocess.run([sys.executable, "-c", POISON, path], capture_output=True, text=True) for _ in range(7)]
    assert [run.returncode for run in runs] == [1] * 6 + [0]
    assert [run.stdout for run in runs] == [""] * 6 + ["good 1\ngood 2\n"], "each is done once"
    assert "one more attempt, one at a time: 1, 2, 3\n" in runs[5].stderr
    with wal.Queue(path) as queue:
        assert [failed.job for failed in queue.failed()] == [b"poison"]
        assert len(queue) == 0


def test_a_process_that_is_killed_again_and_again_does_not_use_up_all_attempts(path: Path) -> None:
    script = """
import os, sys, wal
with wal.Queue(sys.argv[1], attempts=4) as queue, queue.take(timeout_s=0):
    os._exit(1)
"""
    with wal.Queue(path) as queue:
        queue.put(b"good")
    runs = [subprocess.run([sys.executable, "-c", script, path], capture_output=True, text=True) for _ in range(5)]
    assert [run.returncode for run in runs[:2]] == [1, 1], "the first time, the job comes again at once"
    assert "TimeoutError" in runs[2].stderr
    with wal.Queue(path) as queue:
        assert queue.failed() == []
        assert take(queue) == b"good"


def test_run_refuses_what_would_do_nothing(queue: wal.Queue[bytes]) -> None:
    with pytest.raises(ValueError, match="workers must be at least 1, not 0"):
        queue.run(print, workers=0)
    with pytest.raises(TypeError, match=r"not None\. Write run\(work\), not run\(work\(\)\)"):
        queue.run(print())  # type: ignore[arg-type]


def test_a_crash_puts_no_job_aside_that_was_not_alone(path: Path) -> None:
    """Also if the earlier attempts have failed in another way."""
    script = """
import os, sys, threading, wal

def work(job):
    if job not in tried:
        tried.add(job)
        raise ConnectionError("an outage")
    together.wait()
    os._exit(1)

together, tried = threading.Barrier(3), set()
wal.Queue(sys.argv[1], attempts=2, retry_delay_s=0).run(work, workers=3)
"""
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b", b"c")
    subprocess.run([sys.executable, "-c", script, path], stderr=subprocess.DEVNULL)
    with wal.Queue(path, attempts=2) as queue:
        assert [take(queue) for _ in range(3)] == [b"a", b"b", b"c"]
        assert queue.failed() == []


def test_a_program_that_runs_for_a_moment_tries_a_job_again_in_time(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"job")
    attempts: list[float] = []
    while len(attempts) < 3:
        with wal.Queue(path, retry_delay_s=0.2) as queue, suppress(TimeoutError, ConnectionError):
            with queue.take(timeout_s=0):
                attempts.append(time.monotonic())
                raise ConnectionError
    assert 0.2 <= attempts[1] - attempts[0] < 10
    assert 0.4 <= attempts[2] - attempts[1] < 10


def test_a_clean_stop_blames_no_job_for_an_earlier_crash(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b", b"c")
    subprocess.run([sys.executable, "-c", BATCH.format(timeout_s=None), path])
    for job in b"a", b"b", b"c":
        with wal.Queue(path, attempts=1) as queue:
            assert take(queue) == job
            assert queue.failed() == []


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


def test_run_goes_on_after_a_moment_without_file_descriptors(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._queue.workers.STANDBY_S", 0.01)
    disk = FaultyFileSystem()
    monkeypatch.setattr(wal.Queue, "_fs", disk)
    done: list[bytes] = []
    with wal.Queue(path) as queue, logged() as messages:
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


def test_a_handler_that_returns_a_coroutine_does_no_job(path: Path) -> None:
    async def send(job: bytes) -> None:
        pass

    with wal.Queue(path, attempts=1) as queue:
        queue.put(b"job")
        closing = threading.Timer(0.2, queue.close)
        closing.start()
        queue.run(lambda job: send(job))
        closing.join()
    with wal.Queue(path) as queue:
        assert ["wal.aio.Queue" in failed.error for failed in queue.failed()] == [True]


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
    done = subprocess.run([sys.executable, "-c", script, path], capture_output=True, text=True, timeout=HANG)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_dispatcher_stops_if_another_process_may_take_jobs_too(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b")
        assert take(queue) == b"a"
        (path / "attempts").unlink()
        time.sleep(CHECK_S)
        with pytest.raises(wal.WALFailedError, match="replaced, or deleted"):
            take(queue)


def test_a_short_look_is_quick_although_many_jobs_have_failed(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.Queue(path) as queue:
        assert is_empty(queue)
        monkeypatch.setattr(Dispatcher, "_requeue_orphans", None)
        assert is_empty(queue)


def test_fewer_attempts_than_before_do_not_put_a_job_aside(path: Path) -> None:
    with wal.Queue(path, retry_delay_s=0) as queue:
        queue.put(b"job")
        for _ in range(3):
            fail(queue, ConnectionError())
    with wal.Queue(path, attempts=3, retry_delay_s=0) as queue:
        assert fail(queue, ConnectionError("down")) == b"job"
        assert [failed.error for failed in queue.failed()] == ["ConnectionError: down"]


BATCH = """
import os, sys, wal

with wal.Queue(sys.argv[1], attempts=1) as queue:
    with queue.take() as first, queue.take({timeout_s}) as second:
        os._exit(1)
"""


def test_a_thread_that_holds_a_job_gets_another_one_after_a_crash(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b", b"c")
    subprocess.run([sys.executable, "-c", BATCH.format(timeout_s=None), path])
    with wal.Queue(path, attempts=1) as queue:
        got: list[bytes] = []

        def take_two() -> None:
            with queue.take() as first, queue.take() as second:
                got.extend([first, second])

        assert comes_to_its_end(take_two)
        assert got == [b"a", b"b"]
        assert take(queue) == b"c"
    assert queue.failed() == []


def test_a_thread_that_takes_what_is_there_gets_one_job_after_a_crash(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b")
    subprocess.run([sys.executable, "-c", BATCH.format(timeout_s=1), path])
    with wal.Queue(path, attempts=1) as queue:
        for index, job in (1, b"a"), (2, b"b"):
            with queue.take() as first:
                assert first == job
                with pytest.raises(TimeoutError, match=f"Job {index} must finish first"), queue.take(timeout_s=0.1):
                    pass


def test_retrying_jobs_that_were_put_together_reads_them_a_few_times(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wal._queue.schedule.MAX_CACHED_JOBS", 10)
    reads: list[int | None] = []
    with wal.Queue(path, retry_delay_s=0, attempts=3) as queue:
        jobs = [b"%d" % number for number in range(1000)]
        queue.put(*jobs)
        cursor = queue._log._cursor

        def count(start: int | None) -> object:
            reads.append(start)
            return cursor(start)

        monkeypatch.setattr(queue._log, "_cursor", count)
        assert Counter(fail(queue, ValueError()) for _ in range(3000)) == Counter(jobs * 3)
        assert {failed.job for failed in queue.failed()} == set(jobs)
    assert len(reads) < 20


class Clock:
    """Stands still until a test changes ``now``."""

    now = 1000.0

    def monotonic(self) -> float:
        return self.now


def test_a_failed_job_waits_twice_as_long_before_each_attempt(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    monkeypatch.setattr("wal._queue.schedule.monotonic", clock.monotonic)
    with wal.Queue(path, attempts=13) as queue:
        queue.put(b"bad", b"good")
        for delay_s in 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600:
            assert fail(queue, ConnectionError(), timeout_s=0) == b"bad"
            if delay_s == 1:
                assert take(queue) == b"good", "a failed job does not hold up the others"
            clock.now += delay_s - 0.01
            assert is_empty(queue)
            clock.now += 0.01
        assert fail(queue, ConnectionError(), timeout_s=0) == b"bad"
        assert [failed.job for failed in queue.failed()] == [b"bad"]


def test_take_waits_for_the_next_attempt(path: Path) -> None:
    with wal.Queue(path, retry_delay_s=0.01) as queue:
        queue.put(b"job")
        assert [fail(queue, OSError()), take(queue)] == [b"job", b"job"]


def test_failed_jobs_that_wait_do_not_fill_the_memory(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    monkeypatch.setattr("wal._queue.schedule.monotonic", clock.monotonic)
    monkeypatch.setattr("wal._queue.schedule.MAX_CACHED_JOBS", 20)
    jobs = [
        *(b"%d" % number + bytes(1_000_000) for number in range(20)),
        *(bytes([number]) * 9000 for number in range(200)),
    ]
    with wal.Queue(path, retry_delay_s=60) as queue:
        for job in jobs:
            queue.put(job)
        queue.put(b"good")
        tracemalloc.start()
        try:
            for _ in jobs:
                fail(queue, OSError())
            gc.collect()
            assert tracemalloc.get_traced_memory()[0] < 1_000_000
        finally:
            tracemalloc.stop()
        assert take(queue) == b"good", "many failed jobs do not hold up the others"
        clock.now += 60
        assert [take(queue) for _ in jobs] == jobs


def test_every_process_can_put_and_one_takes(queue: wal.Queue[bytes]) -> None:
    queue.put(b"1")
    assert take(queue) == b"1"
    child = os.fork()
    if child == 0:
        status = 1
        try:
            queue.put(b"2")
            with wal.Queue(queue.path) as other:
                other.put(b"3")
                for each in (queue, other):
                    with pytest.raises(wal.WALLockedError, match=rf"process {os.getppid()} \(.*\) takes the jobs"):
                        take(each)
            queue.close()
            status = 0
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0
    assert [take(queue), take(queue)] == [b"2", b"3"]


FAIL = """
import resource, signal, sys, wal

queue = wal.Queue(sys.argv[1])
signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
resource.setrlimit(resource.RLIMIT_FSIZE, (70_000, resource.RLIM_INFINITY))
queue.put(bytes(100_000))
"""


def test_a_process_that_waits_for_jobs_survives_a_failure_of_another(path: Path) -> None:
    """The next one that opens the queue continues it, and no other has to close it."""
    with wal.Queue(path) as queue:
        failed = subprocess.run([sys.executable, "-c", FAIL, str(path)], capture_output=True, text=True)
        assert "WALFailedError" in failed.stderr
        with wal.Queue(path) as other:
            other.put(b"1")
        assert take(queue) == b"1"


def test_other_doors_do_not_open_a_queue(path: Path, tmp_path: Path) -> None:
    wal.open(path).close()
    with pytest.raises(wal.WALExistsError, match=r"wal\.open has made this log"):
        wal.Queue(path)

    other = tmp_path / "queue"
    wal.Queue(other).close()
    with pytest.raises(wal.WALExistsError, match=r"wal\.Queue has made this log.* Open it with wal\.Queue"):
        wal.open(other)
    for read in partial(wal.open, mode="r"), partial(wal.consumer, name="shipper"):
        with pytest.raises(wal.WALExistsError, match=r"this is a queue\. Use wal\.Queue"):
            read(other)
    assert not [*(other / "consumers").iterdir()]


class Numbers:
    """Stores integers as text."""

    def encode(self, value: int) -> bytes:
        return str(value).encode()

    def decode(self, data: bytes) -> int:
        return int(data)


def test_a_job_that_cannot_be_decoded_is_dead_lettered(path: Path) -> None:
    with wal.Queue(path) as raw:
        raw.put(b"one")
    with wal.Queue(path, Numbers(), attempts=1) as queue:
        queue.put(2)
        with pytest.raises(ValueError, match="one"):
            with queue.take():
                pass
        with queue.take() as job:
            assert job == 2
        assert [failed.data for failed in queue.failed()] == [b"one"]


def test_a_rejected_job_changes_nothing(queue: wal.Queue[bytes]) -> None:
    with pytest.raises(TypeError, match="a job must be bytes, not str"):
        queue.put(b"a", "b")  # type: ignore[arg-type]
    with pytest.raises(TypeError, match=r"write put\(\*jobs\)"):
        queue.put([b"a", b"b"])  # type: ignore[arg-type]
    with pytest.raises(wal.EntryTooLargeError):
        queue.put(b"a", bytes(8_000_000))
    assert is_empty(queue)


def test_close_ends_the_waiting_of_other_threads(path: Path) -> None:
    queue = wal.Queue(path)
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


def test_threads_share_the_jobs(queue: wal.Queue[bytes]) -> None:
    done: Counter[bytes] = Counter()

    def work() -> None:
        while (job := take(queue)) != b"end":
            done[job] += 1

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    jobs = [b"%d" % number for number in range(300)]
    for start in range(0, 300, 10):
        queue.put(*jobs[start : start + 10])
    queue.put(*[b"end"] * 8)
    for thread in threads:
        thread.join(30)
    assert done == Counter(jobs)


def test_run_works_on_jobs_until_the_queue_is_closed(path: Path) -> None:
    """A job that fails ends neither its thread nor the others, also with an error that means something to the queue."""
    tried: Counter[bytes] = Counter()
    queue = wal.Queue(path, attempts=2, retry_delay_s=0)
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


@pytest.fixture(params=["directory", "store"])
def place(request: pytest.FixtureRequest, path: Path) -> Path | MemoryStore:
    return path if request.param == "directory" else MemoryStore()


@pytest.mark.parametrize("how", ["run", "take"])
def test_close_waits_for_the_jobs_in_progress(place: Path | MemoryStore, how: str) -> None:
    started, done = threading.Barrier(3), []
    queue = wal.Queue(place, attempts=1)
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
    with wal.Queue(place, attempts=1) as queue:
        assert take(queue) == b"next"
        assert is_empty(queue) and queue.failed() == []


def test_close_does_not_wait_in_a_signal_handler(place: Path | MemoryStore) -> None:
    """
    The job may wait for something that the interrupted thread has. The end of the ``with`` block waits.

    The handler is not installed any more when it closes the queue, so that a second signal kills.
    """
    started, go_on, done = threading.Event(), threading.Event(), []

    def work(job: bytes) -> None:
        started.set()
        done.append(go_on.wait(10))

    def stop(*_: object) -> None:
        signal.signal(signal.SIGUSR1, before)
        queue.close()

    with wal.Queue(place) as queue:
        queue.put(b"job")
        running = threading.Thread(target=queue.run, args=[work])
        running.start()
        started.wait()
        before = signal.signal(signal.SIGUSR1, stop)
        signal.raise_signal(signal.SIGUSR1)
        go_on.set()
    assert done == [True]
    running.join()
    with wal.Queue(place) as queue:
        assert is_empty(queue)


def test_a_queue_can_be_closed_while_its_thread_works_on_a_job(place: Path | MemoryStore) -> None:
    """It is closed when the job is done."""
    queue = wal.Queue(place, attempts=1)
    queue.put(b"one", b"two", b"three")
    queue.run(lambda job: queue.close())
    queue = wal.Queue(place, attempts=1)
    with queue.take() as job:
        queue.close()
        assert job == b"two"
    with wal.Queue(place, attempts=1) as queue:
        assert take(queue) == b"three"
        assert is_empty(queue) and queue.failed() == []


def test_ctrl_c_ends_the_waiting_for_jobs_and_costs_no_attempt(
    place: Path | MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    started, is_over = threading.Event(), threading.Event()

    def work(job: bytes) -> None:
        started.set()
        is_over.wait()

    def interrupt(seconds: float) -> None:
        raise KeyboardInterrupt

    queue = wal.Queue(place, attempts=1)
    queue.put(b"long")
    running = threading.Thread(target=queue.run, args=[work])
    running.start()
    started.wait()
    monkeypatch.setattr(time, "sleep", interrupt)
    with pytest.raises(KeyboardInterrupt):
        queue.close()
    queue.close()
    with wal.Queue(place, attempts=1) as queue:
        assert take(queue) == b"long"
    is_over.set()
    running.join()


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

queue = wal.Queue(sys.argv[1], attempts=1)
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
def test_a_service_can_be_stopped(path: Path, signals: list[signal.Signals], seconds: bytes, output: str) -> None:
    """A job in progress is completed, or delivered again without losing its only attempt."""
    with wal.Queue(path) as queue:
        queue.put(seconds)
    stopped = stop_service([sys.executable, "-c", SERVICE, str(path)], signals)
    assert stopped.stdout == output
    assert (stopped.returncode == 0) == (signals == [signal.SIGTERM])
    with wal.Queue(path, attempts=1) as queue:
        assert is_empty(queue) == bool(output)
        assert queue.failed() == []


def test_run_refuses_an_async_function(queue: wal.Queue[bytes]) -> None:
    async def work(job: bytes) -> None:
        pass

    with pytest.raises(TypeError, match=r"wal\.aio"):
        queue.run(work)


def test_run_reports_at_once_that_it_has_failed(path: Path) -> None:
    with wal.Queue(path) as old:
        old.put(b"a job")
    (segment,) = path.glob("*.wal")
    segment.write_bytes(segment.read_bytes().replace(b"a job", b"a jab"))
    with wal.Queue(path) as queue, logged() as messages, pytest.raises(wal.CorruptionError):
        queue.run(print)
    assert len(messages) == 1 and "run has failed" in messages[0] and "CorruptionError" in messages[0]


@pytest.mark.parametrize("new", [0, 1, 50])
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


def test_run_in_a_daemon_thread_does_not_keep_the_process_alive(path: Path) -> None:
    program = """
import sys, threading, wal
queue, taken = wal.Queue(sys.argv[1]), threading.Event()
queue.put(b"job")
threading.Thread(target=queue.run, args=[lambda job: taken.set()], daemon=True).start()
taken.wait()
"""
    subprocess.run([sys.executable, "-c", program, path], check=True, timeout=60)


def test_run_takes_over_when_another_process_ends(
    queue: wal.Queue[bytes], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("wal._queue.workers.STANDBY_S", 0.01)
    caplog.set_level("INFO", "wal")
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        with wal.Queue(queue.path) as other:
            other._session.open_dispatcher()
            os.write(writing, b"!")
            time.sleep(30)
        os._exit(0)
    os.read(reading, 1)
    [index] = queue.put(b"job")
    with pytest.raises(wal.WALLockedError):
        take(queue)
    threading.Timer(0.1, os.kill, (child, 9)).start()
    done = []

    def work(job: bytes) -> None:
        done.append(job)
        raise KeyboardInterrupt if len(done) == 3 else ConnectionError("down")

    with pytest.raises(KeyboardInterrupt), logged() as messages:
        queue.run(work)
    os.waitpid(child, 0)
    assert done == [b"job"] * 3
    waits, *failures = [message.removeprefix(f"{queue.path}: ") for message in messages]
    assert re.match(rf"process {child} \(.*\) takes the jobs of this queue", waits)
    assert failures == [
        f"job {index} failed on attempt {attempt}, retrying in 0 seconds: ConnectionError('down')" for attempt in (1, 2)
    ]


def disk_bytes(path: Path) -> int:
    return sum(file.stat().st_size for file in path.glob("*.wal"))


def test_a_hanging_job_does_not_hold_the_space_of_finished_ones(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 20_000)
    with wal.Queue(path, attempts=1) as queue:
        bad, _ = queue.put(b"bad", b"hangs")
        fail(queue, ValueError("broken"))
        [failed] = queue.failed()
        assert failed.index == bad
        with queue.take() as hanging:
            for number in range(100):
                queue.put(*[b"%d" % number + bytes(1000)] * 10)
                for _ in range(10):
                    assert take(queue).startswith(b"%d" % number)
            assert disk_bytes(path) < 200_000
            queue.put(b"last")
            assert hanging == b"hangs"
        assert take(queue) == b"last"
        assert is_empty(queue)
        queue.close()
    with wal.Queue(path) as queue:
        assert is_empty(queue)
        assert queue.failed() == [failed] and failed.data == b"bad", "its index changes when it is moved"
        queue.retry(failed.index)
        assert take(queue) == b"bad"
        assert is_empty(queue) and queue.failed() == []


def test_a_failed_job_can_be_moved_while_another_process_retries_it(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 20_000)
    for call in wal.Queue.retry, wal.Queue.discard:
        with wal.Queue(path / call.__name__, attempts=1) as queue, wal.Queue(path / call.__name__) as other:
            queue.put(b"bad")
            fail(queue, ValueError("broken"))
            [failed] = found = other.failed()
            for _ in range(100):
                queue.put(bytes(1000))
                take(queue)
            assert queue.failed()[0]._record > failed._record
            monkeypatch.setattr(other, "failed", lambda found=found: found)  # it has looked before the move
            call(other, failed.index)
            if call is wal.Queue.retry:
                assert take(queue) == b"bad"
            assert is_empty(queue) and queue.failed() == [] and len(queue) == 0


def test_a_failed_job_is_retried_or_discarded_once(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The dispatcher moves it before it notices that. In between, it may be killed."""
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 10_000)

    def recovered(what: str) -> list[bytes]:
        """Return the jobs that come after a kill. None of them may come back later."""
        copy = path / what
        shutil.copytree(path / "queue", copy)
        jobs = []
        for _ in range(2):
            with wal.Queue(copy) as queue:
                assert queue.failed() == []
                jobs += [take(queue) for _ in range(len(queue))]
                assert is_empty(queue) and queue.failed() == []
                assert queue._log.first_index > 1, "nothing was removed"
        return jobs

    with wal.Queue(path / "queue", attempts=1) as queue, wal.Queue(path / "queue") as other:
        queue.put(b"good", b"bad")
        fail(queue, ValueError())
        fail(queue, ValueError())
        good, bad = queue.failed()
        for _ in range(60):
            queue.put(bytes(1000))
        other.retry(good.index)
        other.discard(bad.index)
        for number in range(60):
            assert queue.failed() == []
            assert len(queue) == 61 - number
            if number % 10 == 0:
                assert recovered(f"{number}") == [bytes(1000)] * (60 - number) + [b"good"]
            assert take(queue) == bytes(1000)
        assert good._record < queue._log.first_index, "it was not moved"
        assert take(queue) == b"good"
        assert is_empty(queue) and queue.failed() == []


def test_a_job_that_is_moved_is_not_missing_for_a_moment(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 10_000)
    with wal.Queue(path, attempts=1) as queue, wal.Queue(path) as other:
        queue.put(b"bad")
        fail(queue, ValueError())

        def move(self: wal.Log[bytes], start: int | None) -> Any:
            monkeypatch.undo()
            for _ in range(60):
                queue.put(bytes(1000))
                take(queue)
            return self._cursor(start)

        monkeypatch.setattr(type(other._log), "_cursor", move)
        assert [failed.job for failed in other.failed()] == [b"bad"]


def test_no_file_is_open_after_a_close(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file system could not be unmounted for a while."""
    fs = FaultyFileSystem()
    monkeypatch.setattr(wal.Queue, "_fs", fs)
    with wal.Queue(path) as queue:
        queue.put(b"a")
        queue.put(b"b")
        assert take(queue) == b"a"
    assert not fs.open_descriptors


def test_a_standby_ends_when_it_cannot_put_jobs_any_more(
    path: Path, queue: wal.Queue[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a service would go on for a long time, and refuse every job."""

    def fail_to_sync(_: int) -> None:
        raise OSError(errno.EIO, "the disk is broken")

    monkeypatch.setattr("wal._queue.workers.STANDBY_S", 0.01)
    queue.put(b"job")
    take(queue)  # from now on, only this queue takes jobs
    standby = wal.Queue(path)
    with ThreadPoolExecutor() as pool:
        run = pool.submit(standby.run, print)
        with monkeypatch.context() as patch, pytest.raises(wal.WALFailedError):
            patch.setattr(os, "fdatasync", fail_to_sync)
            standby.put(b"another job")
        assert isinstance(run.exception(timeout=30), wal.WALFailedError)
    standby.close()


def test_failing_jobs_do_not_hold_up_new_ones(path: Path) -> None:
    """Although they are always due."""
    done: list[bytes] = []

    def work(job: bytes) -> None:
        done.append(job)
        if job == b"good":
            jobs.close()
        raise ConnectionError

    with wal.Queue(path, attempts=1000, retry_delay_s=0) as jobs:
        jobs.put(*[b"bad"] * 10, b"good")
        jobs.run(work)
    assert len(done) < 25


def test_a_job_that_exits_has_failed(path: Path) -> None:
    """For example because it parses arguments."""
    with wal.Queue(path, attempts=1) as queue:
        queue.put(b"--wrong", b"last")
        queue.run(lambda job: sys.exit(2) if job == b"--wrong" else queue.close())
        assert [job.job for job in queue.failed()] == [b"--wrong"]


def test_a_job_with_a_time_limit_does_not_hold_up_others(path: Path) -> None:
    done: list[bytes] = []
    with wal.Queue(path, retry_delay_s=0.01) as queue:
        queue.put(b"slow", b"1", b"2")
        while len(done) < 2:
            with suppress(KeyboardInterrupt), queue.take() as job:
                if job == b"slow":
                    raise KeyboardInterrupt
                done.append(job)


def test_a_forked_child_cannot_finish_the_job_of_its_parent(queue: wal.Queue[bytes]) -> None:
    queue.put(b"job")
    block = queue.take()
    block.__enter__()
    with Child(lambda: block.__exit__(None, None, None)) as child:
        assert child.wait() == "WALClosedError"
    assert len(queue) == 1
    block.__exit__(None, None, None)
    assert len(queue) == 0
