"""Crashes of a simulated disk during a few calls. The proofs try longer lives, and more crashes in each."""

import logging
from contextlib import suppress
from functools import partial

import pytest

import wal
from crash.crashes import PATH, Watch, check
from crash.plan import SMALL, Plan, write
from wal.testing import SimulatedDisk


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


def acknowledge(watch, number):
    watch.report("done", number)
    watch.report("synced", number)


def test_no_crash_in_a_short_life_loses_an_acknowledged_save():
    plan = Plan(0)
    with Watch(SimulatedDisk(), partial(check, plan)) as watch:
        write(PATH, plan, -1, 3, watch.report, fs=watch.disk, **SMALL)
        watch.look()
    assert not watch.failure
    assert watch.crashes > 10


def test_after_any_crash_a_consumer_resumes_at_its_last_commit():
    def check_consumer(disk, first, last):
        with wal.open(PATH, fs=disk), wal.consumer(PATH, "reader", fs=disk) as events:
            position = events.position
            assert first <= position <= last
            assert [index for index, _ in events.poll(timeout_s=0)] == [*range(position + 1, 4)]

    disk = SimulatedDisk()
    with wal.open(PATH, fs=disk) as log:
        log.extend([b"value"] * 3)
    disk = SimulatedDisk(disk.files())  # so that only the consumer's changes can be lost
    with Watch(disk, check_consumer, subsets=0) as watch:
        watch.promised = dict.fromkeys(watch.promised, 0)
        with wal.consumer(PATH, "reader", fs=disk) as events:
            for index in 1, 2:
                events.poll(1)
                watch.report("begun", index)
                events.commit(index)
                acknowledge(watch, index)
                watch.look()
    assert not watch.failure
    assert watch.crashes > 10


def test_after_any_crash_a_queue_has_exactly_its_unfinished_jobs():
    after_step = [[b"a"], [b"a", b"b"], [b"b"]]

    def check_queue(disk, first, last):
        left = []
        with wal.Queue(PATH, retry_delay_s=0, fs=disk) as queue, suppress(TimeoutError):
            while True:
                with queue.take(timeout_s=0) as job:
                    left.append(job)
        assert sorted(left) in after_step[first : last + 1]

    def finish():
        with queue.take(timeout_s=0):
            pass

    disk = SimulatedDisk()
    with wal.Queue(PATH, fs=disk) as queue:
        queue.put(b"a")
        with Watch(disk, check_queue, subsets=0) as watch:
            disk.before_change = lambda call: watch.look(call) if call == "sync" else None
            acknowledge(watch, 0)
            for number, step in enumerate([partial(queue.put, b"b"), finish], 1):
                watch.report("begun", number)
                step()
                acknowledge(watch, number)
                watch.look()
    assert not watch.failure
    assert watch.crashes > 10
