"""Crashes of a simulated disk with a consumer, and with a queue."""

from __future__ import annotations

import logging
import random
from collections.abc import Callable
from contextlib import suppress

import pytest

import wal
from crash.crashes import PATH, Watch
from wal._values.log import Log
from wal.testing import SimulatedDisk

pytestmark = pytest.mark.proof


@pytest.fixture(autouse=True)
def _quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


def open_log(disk: SimulatedDisk) -> Log[bytes]:
    return Log(PATH, None, keep=wal.Keep(consumed=True), segment_bytes=2000, fs=disk)


def open_consumer(disk: SimulatedDisk) -> wal.Consumer[bytes]:
    return wal.Consumer(PATH, "reader", None, "oldest", missing_ok=True, fs=disk)


def look_sometimes(watch: Watch, every: int) -> None:
    """Try crashes before one change in ``every``, at random."""
    rng = random.Random(1)
    watch.disk.before_change = lambda call: None if rng.randrange(every) else watch.look(call)


def check_consumer(disk: SimulatedDisk, first: int, last: int) -> None:
    """The last commit is there, or the one that was in progress, and so are the values after it."""
    with open_log(disk) as log, open_consumer(disk) as events:
        assert first <= events.position <= last
        assert log.append(b"one more") > events.position
        position = events.position
        assert [index for index, _ in events.poll(timeout_s=0)] == [*range(position + 1, log.last_index + 1)]


@pytest.mark.parametrize("first_seed", [0, 1])  # in halves, to stay well within the proof's timeout
def test_no_crash_loses_a_commit_or_what_comes_after_it(
    first_seed: int, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    every = effort(quick=5, full=1, deep=1)
    for seed in range(first_seed, effort(quick=2, full=10, deep=200), 2):
        with Watch(SimulatedDisk(), check_consumer, subsets=effort(quick=1, full=10, deep=50), seed=seed) as watch:
            watch.promised |= {"begun": 0, "done": 0, "synced": 0}
            look_sometimes(watch, every)
            with open_consumer(watch.disk) as events, open_log(watch.disk) as log:
                for number in range(effort(quick=5, full=25, deep=25)):
                    log.extend([bytes(500)] * (1 + number % 4))
                    watch.report("begun", index := events.poll(3 + seed % 2)[-1][0])
                    events.commit(index)
                    watch.report("done", events.position)
                    watch.report("synced", events.position)
                assert log.first_index > 1, "nothing was removed"
        assert not watch.failure, f"seed {seed}"
        count(crashes_of_consumers=watch.crashes)


def test_commits_that_were_killed_cost_nothing_after_a_power_cut() -> None:
    """The log removed values for positions that were in memory only, and the consumer needed them again."""
    disk = SimulatedDisk()
    with open_log(disk) as log:
        for number in range(1, 51):
            log.append(bytes(500))
            if number % 10 == 0:
                with open_consumer(disk) as events:
                    assert len(events.poll(10, timeout_s=0)) == 10
                    with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
                        patch.setattr(disk, "fdatasync", interrupt)
                        events.commit(events.position + 10)
        assert log.first_index > 1, "nothing was removed"
    check_consumer(SimulatedDisk(disk.synced_files()), 40, 40)


def interrupt(_: int) -> None:
    raise KeyboardInterrupt


def test_no_crash_loses_a_job(effort: Callable[..., int], count: Callable[..., None]) -> None:
    """Or brings one back that is done. The queue also moves a job that hangs."""
    put: set[bytes] = set()
    put_begun: set[bytes] = set()
    done: set[bytes] = set()
    done_begun: set[bytes] = set()

    def open_queue(disk: SimulatedDisk) -> wal.Queue[bytes]:
        class Queue(wal.Queue[bytes]):
            _segment_bytes = 1000

        return Queue(PATH, fs=disk)

    def check(disk: SimulatedDisk, first: int, last: int) -> None:
        left = set()
        with open_queue(disk) as queue, suppress(TimeoutError):
            while True:
                with queue.take(timeout_s=0) as job:
                    left.add(job)
        assert put - done_begun <= left <= put_begun - done

    every = effort(quick=150, full=20, deep=2)
    with Watch(SimulatedDisk(), check) as watch, open_queue(watch.disk) as queue:
        # The attempts are never synced, so there are more and more crashes to try.
        look_sometimes(watch, every)
        put_begun.add(b"hangs")
        queue.put(b"hangs")
        put.add(b"hangs")
        with queue.take(timeout_s=0):
            for number in range(effort(quick=8, full=30, deep=30)):
                job = b"%d " % number * 400
                put_begun.add(job)
                queue.put(job)
                put.add(job)
                watch.report("done", number)  # what was tried before is tried again, since more is promised now
                with queue.take(timeout_s=0) as taken:
                    assert taken == job
                    done_begun.add(job)
                done.add(job)
                watch.report("done", number)
            assert queue._log.first_index > 1, "nothing was removed"
            done_begun.add(b"hangs")
    assert not watch.failure
    count(crashes_of_queues=watch.crashes)
