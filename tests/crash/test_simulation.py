"""Every crash of a simulated disk, at every moment of a log's life, and of its recovery."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

import pytest

import wal
from crash.crashes import PATH, Watch, check
from crash.plan import SMALL, Plan, recover, write
from support.formats import BOTH_FORMATS, stream_in_chunks_of
from wal.testing import SimulatedDisk

pytestmark = [BOTH_FORMATS, pytest.mark.proof]

Effort = Callable[..., int]
Count = Callable[..., None]


@pytest.fixture(autouse=True)
def _quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, logger="wal")  # thousands of repairs


@pytest.fixture(autouse=True)
def _large_snapshots(monkeypatch: pytest.MonkeyPatch, effort: Effort) -> None:
    stream_in_chunks_of(effort(quick=400, full=200, deep=200), monkeypatch)


@pytest.mark.parametrize("sync", [True, False], ids=["sync", "no sync"])
def test_no_crash_loses_an_acknowledged_save(sync: bool, effort: Effort, count: Count) -> None:
    """At most the saves under way may be missing, and each is there as a whole or not at all."""
    first = 0 if sync else 1
    for seed in range(first, first + effort(quick=1, full=12, deep=400)):
        plan = Plan(seed)
        subsets = effort(quick=1, full=20, deep=100)
        with Watch(SimulatedDisk(), partial(check, plan), subsets=subsets, seed=seed) as watch:
            write(PATH, plan, -1, effort(quick=20, full=30, deep=30), watch.report, sync=sync, fs=watch.disk, **SMALL)
            watch.look()
        assert not watch.failure, f"seed {seed}"
        count(crashes_of_a_simulated_disk=watch.crashes)


def test_no_crash_during_a_recovery_loses_an_acknowledged_save(effort: Effort, count: Count) -> None:
    """A recovery that is interrupted can be repeated, and nothing that it cuts off is lost before there is a backup."""
    recoveries = 0

    def recover_and_crash(plan: Plan, disk: SimulatedDisk, first: int, last: int) -> None:
        nonlocal recoveries
        recoveries += 1
        if recoveries % 20:
            return  # one in 20 is enough, since most are alike
        with Watch(disk, partial(check, plan), subsets=1, seed=recoveries) as watch:
            watch.promised = {"begun": last, "done": first, "synced": first}
            log = recover(PATH, plan, fs=disk, **SMALL)[0] if wal.exists(PATH, fs=disk) else None
            watch.look()
        if log:
            log.close()
        assert not watch.failure
        count(crashes_during_a_recovery=watch.crashes)

    for seed in range(100, 100 + effort(quick=1, full=40, deep=400)):
        plan = Plan(seed)
        with Watch(SimulatedDisk(), partial(recover_and_crash, plan), subsets=2, seed=seed) as watch:
            write(PATH, plan, -1, effort(quick=20, full=30, deep=30), watch.report, fs=watch.disk, **SMALL)
        assert not watch.failure, f"seed {seed}"
    assert recoveries > 100


# Reported in https://wiki.postgresql.org/wiki/Fsync_Errors: A failed `fsync` was retried and succeeded without the
# data.
def test_nothing_acknowledged_after_a_failed_sync_is_lost(effort: Effort) -> None:
    """
    After a failed sync, Linux reads bytes that are not on the disk, and does not write them at the next sync.

    So a log that is opened again must write them once more before it relies on them.
    """
    for seed in range(effort(quick=20, full=500, deep=5000)):
        check_failed_sync(seed)


def check_failed_sync(seed: int) -> None:
    """Let one sync fail, open the log again, save more, and cut the power."""
    plan, disk = Plan(seed), SimulatedDisk()
    last = {"begun": 0}
    number = write(PATH, plan, -1, seed % 9, last.__setitem__, fs=disk, **SMALL)

    fail = False

    def report(what: str, number: int) -> None:
        nonlocal fail
        last[what] = number
        fail = fail or what == "begun"

    def fail_once(call: str) -> None:
        nonlocal fail
        disk.fail_syncs = fail and call == "sync"
        fail = fail and not disk.fail_syncs

    disk.before_change = fail_once
    with pytest.raises((wal.WALFailedError, OSError)):  # a snapshot that cannot be written does not stop the log
        write(PATH, plan, number, 20, report, fs=disk, **SMALL)
    log, found = recover(PATH, plan, fs=disk, **SMALL)
    log.close()
    number = plan.identify(found, last["done"], last["begun"])
    number = write(PATH, plan, number, 3, last.__setitem__, fs=disk, **SMALL)
    check(plan, SimulatedDisk(disk.synced_files()), number, number)
