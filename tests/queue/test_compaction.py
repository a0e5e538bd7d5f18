"""Reclaiming the space of finished jobs."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest

import wal
from support.queues import fail, is_empty, take
from wal.stores import MemoryStore


def disk_bytes(path: Path) -> int:
    return sum(file.stat().st_size for file in path.glob("*.wal"))


def test_a_discarded_job_gives_back_its_space(local_queue: wal.Queue[bytes]) -> None:
    for _ in range(3):
        local_queue.put(*[bytes(1_000_000)] * 5)
        for _ in range(15):
            fail(local_queue, ValueError())
        assert disk_bytes(local_queue.path) > 5_000_000
        local_queue.discard(*(failed.index for failed in local_queue.failed()))
        assert is_empty(local_queue)
        assert disk_bytes(local_queue.path) < 1_000_000


@pytest.mark.slow(everywhere=True)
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
            monkeypatch.setattr(other, "_find_failed", lambda _, found=found: found)  # it has looked before the move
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


def test_attempts_are_remembered_when_a_job_is_moved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 200_000)
    store = MemoryStore()
    queue = wal.Queue(store, attempts=3, retry_delay_s=0)
    queue.put(b"poison")
    assert fail(queue, ValueError()) == b"poison"
    with pytest.raises(wal.FencedError), queue.take() as job:  # as if the process died
        assert job == b"poison"
        for number in range(100):
            queue.put(b"%d" % number)
            assert take(queue) == b"%d" % number
        assert len(list(store.series("log").numbers())) < 100, "finished jobs are deleted"
        with wal.Queue(store, attempts=3, retry_delay_s=0) as successor:
            assert fail(successor, ValueError("last")) == b"poison"
            assert is_empty(successor) and [failed.error for failed in successor.failed()] == ["ValueError: last"]
    queue.close()


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(("count", "size"), [(10, 50_000), (2500, 200)])
@pytest.mark.parametrize("straggler", ["none", "retried", "dead-lettered"])
def test_a_finished_batch_gives_back_its_space(path: Path, monkeypatch, count: int, size: int, straggler: str) -> None:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 100_000)
    with wal.Queue(path, attempts=1 if straggler == "dead-lettered" else 2, retry_delay_s=0) as queue:
        queue.put(*[bytes(size)] * count)
        for _ in range(count - 1):
            take(queue)
        if straggler != "none":
            fail(queue, ValueError())
        if straggler != "dead-lettered":
            take(queue)
        assert disk_bytes(path) < 300_000
        assert (len(queue), len(queue.failed())) == (0, straggler == "dead-lettered")


def test_a_finished_batch_gives_back_its_space_in_asyncio(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.Queue(path) as queue:
            await queue.put(*[bytes(1_000_000)] * 6)
            for _ in range(6):
                async with queue.take():
                    pass
            assert disk_bytes(path) < 1_000_000

    asyncio.run(main())


def test_a_queue_that_is_idle_after_every_job_is_not_compacted_each_time(path: Path, monkeypatch) -> None:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 100_000)
    with wal.Queue(path, retry_delay_s=3600) as queue:
        queue.put(b"waits for its retry")
        fail(queue, ValueError())
        trims: list[int] = []
        monkeypatch.setattr(queue._log, "trim", trims.append)
        for _ in range(200):
            queue.put(bytes(1000))
            take(queue)
        assert 3 <= len(trims) <= 12
