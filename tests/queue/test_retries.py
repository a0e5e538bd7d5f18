"""Backoff and dead letters."""

from __future__ import annotations

import gc
import time
import tracemalloc
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

import wal
from support.costs import traced_in_package
from support.queues import fail, is_empty, take


def test_a_job_that_raises_is_delivered_again_and_then_dead_lettered(backend, queue: wal.Queue[bytes]) -> None:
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
    with wal.Queue(backend()) as queue:
        assert is_empty(queue)
        assert queue.failed() == []


def test_attempts_and_dead_letters_survive_reopening(any_backend) -> None:
    with wal.Queue(any_backend(), attempts=2, retry_delay_s=0) as queue:
        queue.put(b"bad", b"good")
        queue.put(b"last")
        assert fail(queue, ValueError("no")) == b"bad"
        assert len(queue) == 3
    with wal.Queue(any_backend(), attempts=2, retry_delay_s=0) as queue:
        assert fail(queue, ValueError("no")) == b"bad"
        assert [take(queue), take(queue)] == [b"good", b"last"]
        assert is_empty(queue) and len(queue) == 0
    with wal.Queue(any_backend(), attempts=2, retry_delay_s=0) as queue:
        [failed] = queue.failed()
        assert (failed.job, failed.error) == (b"bad", "ValueError: no")
        queue.retry(failed.index)
        assert fail(queue, ValueError("again")) == b"bad"
        assert take(queue) == b"bad"
        assert is_empty(queue) and queue.failed() == []


def test_attempts_are_remembered_when_the_queue_is_opened_again(backend) -> None:
    with wal.Queue(backend()) as queue:
        queue.put(b"bad")
    for _ in range(3):
        with wal.Queue(backend(), attempts=3, retry_delay_s=0) as queue:
            assert fail(queue, ValueError("broken")) == b"bad"
    with wal.Queue(backend(), attempts=3, retry_delay_s=0) as queue:
        assert is_empty(queue)
        assert [failed.error for failed in queue.failed()] == ["ValueError: broken"]


def test_a_job_whose_error_has_no_message_is_dead_lettered(backend) -> None:
    class RefusedError(Exception):
        def __str__(self) -> str:
            raise AttributeError("detail")

    with wal.Queue(backend(), attempts=1) as queue:
        queue.put(b"one")
        fail(queue, RefusedError())
        assert [(failed.job, failed.error) for failed in queue.failed()] == [(b"one", "RefusedError")]


class Numbers:
    """Stores integers as text."""

    def encode(self, value: int) -> bytes:
        return str(value).encode()

    def decode(self, data: bytes) -> int:
        return int(data)


def test_a_job_that_cannot_be_decoded_is_dead_lettered(backend) -> None:
    with wal.Queue(backend()) as raw:
        raw.put(b"one")
    with wal.Queue(backend(), Numbers(), attempts=1) as queue:
        queue.put(2)
        with pytest.raises(ValueError, match="one"):
            with queue.take():
                pass
        with queue.take() as job:
            assert job == 2
        assert [failed.data for failed in queue.failed()] == [b"one"]


def test_an_interrupt_is_not_an_attempt(queue: wal.Queue[bytes]) -> None:
    queue.put(b"long", b"next")
    for _ in range(3):
        assert fail(queue, KeyboardInterrupt()) == b"long"
    assert {take(queue), take(queue)} == {b"long", b"next"}
    assert queue.failed() == []


@pytest.mark.slow(everywhere=True)
def test_a_program_that_runs_for_a_moment_tries_a_job_again_in_time(backend) -> None:
    with wal.Queue(backend()) as queue:
        queue.put(b"job")
    attempts: list[float] = []
    while len(attempts) < 3:
        with wal.Queue(backend(), retry_delay_s=0.2) as queue, suppress(TimeoutError, ConnectionError):
            with queue.take(timeout_s=0):
                attempts.append(time.monotonic())
                raise ConnectionError
    tick_s = 0.02  # on Windows, the queue's clock and this test's advance at different moments
    assert 0.2 - tick_s <= attempts[1] - attempts[0] < 10
    assert 0.4 - tick_s <= attempts[2] - attempts[1] < 10


def test_fewer_attempts_than_before_do_not_put_a_job_aside(backend) -> None:
    with wal.Queue(backend(), retry_delay_s=0) as queue:
        queue.put(b"job")
        for _ in range(3):
            fail(queue, ConnectionError())
    with wal.Queue(backend(), attempts=3, retry_delay_s=0) as queue:
        assert fail(queue, ConnectionError("down")) == b"job"
        assert [failed.error for failed in queue.failed()] == ["ConnectionError: down"]


@pytest.mark.slow
def test_retrying_jobs_that_were_put_together_reads_them_a_few_times(path, monkeypatch: pytest.MonkeyPatch) -> None:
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


def test_a_failed_job_waits_twice_as_long_before_each_attempt(backend, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    monkeypatch.setattr("wal._queue.schedule.monotonic", clock.monotonic)
    with wal.Queue(backend(), attempts=13) as queue:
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


def test_take_waits_for_the_next_attempt(backend) -> None:
    with wal.Queue(backend(), retry_delay_s=0.01) as queue:
        queue.put(b"job")
        assert [fail(queue, OSError()), take(queue)] == [b"job", b"job"]


@pytest.mark.slow(everywhere=True)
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
            assert 0 < traced_in_package() < 1_000_000
        finally:
            tracemalloc.stop()
        assert take(queue) == b"good", "many failed jobs do not hold up the others"
        clock.now += 60
        assert [take(queue) for _ in jobs] == jobs


def test_failing_jobs_do_not_hold_up_new_ones(backend) -> None:
    """Although they are always due."""
    done: list[bytes] = []

    def work(job: bytes) -> None:
        done.append(job)
        if job == b"good":
            jobs.close()
        raise ConnectionError

    with wal.Queue(backend(), attempts=1000, retry_delay_s=0) as jobs:
        jobs.put(*[b"bad"] * 10, b"good")
        jobs.run(work)
    assert len(done) < 25


def test_a_job_with_a_time_limit_does_not_hold_up_others(backend) -> None:
    done: list[bytes] = []
    with wal.Queue(backend(), retry_delay_s=0.01) as queue:
        queue.put(b"slow", b"1", b"2")
        while len(done) < 2:
            with suppress(KeyboardInterrupt), queue.take() as job:
                if job == b"slow":
                    raise KeyboardInterrupt
                done.append(job)
