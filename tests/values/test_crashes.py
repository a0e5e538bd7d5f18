"""Crashes of a simulated disk, to which two writers append in turns."""

from __future__ import annotations

import logging
from collections.abc import Callable
from itertools import count as numbers
from typing import Any

import pytest

import wal
from crash.crashes import PATH, Watch
from wal._values.local.cursor import Cursor
from wal._values.log import Log
from wal.testing import SimulatedDisk

pytestmark = pytest.mark.proof

SIZES = (1, 100, 500, 3000, 7)


@pytest.fixture(autouse=True)
def _quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


def value(number: int) -> bytes:
    return b"%d " % number * SIZES[number % len(SIZES)]


def open_log(disk: SimulatedDisk, **options: Any) -> Log[bytes]:
    return Log(PATH, None, segment_bytes=4096, fs=disk, **options)


def check(disk: SimulatedDisk, first: int, last: int) -> None:
    """Open a crashed log. It must have ``first`` to ``last`` values, durably, and accept new ones."""
    with open_log(disk) as log:
        values = [data for _, data in log]
        assert first <= len(values) <= last
        assert values == [*map(value, range(len(values)))]
        assert log.append(b"one more") == len(values) + 1
        again = SimulatedDisk(disk.synced_files())
    with open_log(again) as log:
        assert [data for _, data in log] == [*values, b"one more"], "what was read was not durable"


@pytest.mark.parametrize("sync", [True, False], ids=["both sync", "one does not sync"])
def test_no_crash_loses_an_acknowledged_value(
    sync: bool, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    """Neither a power cut nor the death of all processes, whoever has written last, and if the tail file is deleted."""
    values = effort(quick=5, full=25, deep=25)
    for seed in range(effort(quick=1, full=10 if sync else 3, deep=200)):
        with Watch(SimulatedDisk(), check, subsets=effort(quick=1, full=10, deep=50), seed=seed) as watch:
            watch.report("begun", 0)
            watch.report("done", 0)
            watch.report("synced", 0)
            logs = [open_log(watch.disk), open_log(watch.disk, sync=sync)]
            for number in range(values):
                if number == values // 2 + seed % 3:
                    watch.disk.unlink(PATH / "tail")
                watch.report("begun", number + 1)
                log = logs[number * (seed + 1) % 3 % 2] if sync else logs[number % 3 > 0]
                log.append(value(number))
                watch.report("done", number + 1)
                if sync or log is logs[0]:
                    watch.report("synced", number + 1)
                elif number % 6 == 2:
                    log.sync()
                    watch.report("synced", number + 1)
            if not sync:  # beside the other writer
                logs[1].close()
                watch.report("synced", values)
            for log in logs:
                log.close()
            watch.look()
        assert not watch.failure, f"seed {seed}"
        count(crashes_of_shared_logs=watch.crashes)


class Killed(BaseException):
    """A writer ends here."""


@pytest.mark.parametrize("remove", [None, Log.trim, Log._trim_consumed])  # the last does not look for the end first
@pytest.mark.parametrize("sync", [True, False])
def test_others_continue_after_a_kill_at_any_moment(remove: Any, sync: bool, count: Callable[..., None]) -> None:
    """Also if the writer dies while it starts a new segment. What it has acknowledged is there, or trimmed."""
    for kill in numbers():
        disk = SimulatedDisk()
        victim, survivor = open_log(disk, sync=sync), open_log(disk)
        survivor.append(b"first")
        acknowledged = [b"first"]
        changes = numbers()

        def die(_: str, changes: Any = changes, kill: int = kill) -> None:
            if next(changes) == kill:
                raise Killed

        disk.before_change = die
        try:
            for number in range(6):
                victim.append(value(number))
                acknowledged.append(value(number))
        except Killed:
            pass
        else:
            disk.before_change = lambda _: None
            victim.close()
            survivor.close()
            break
        disk.before_change = lambda _: None
        victim._backend.abandon()  # closes everything without a trace
        if remove:
            remove(survivor, len(acknowledged) + 1)
        first = survivor.first_index
        assert Cursor(PATH, survivor.last_index + 1, fs=disk).read() == [], "a reader that is up to date waits"
        survivor.append(b"last")
        for check_disk in disk, SimulatedDisk(disk.synced_files()):
            with open_log(check_disk) as log:
                values = acknowledged[: first - 1] + [data for _, data in log]
            assert values[: len(acknowledged)] == acknowledged, f"kill {kill}"
            assert values[len(acknowledged) :] in ([b"last"], [value(len(acknowledged) - 1), b"last"]), f"kill {kill}"
        survivor.close()
    assert kill > 20
    count(kills_of_one_writer=kill)


def test_a_failed_sync_stops_all_writers_until_somebody_opens_the_log() -> None:
    """Then everything that was acknowledged is there, even after a power cut."""
    disk = SimulatedDisk()
    first, second, idle = open_log(disk), open_log(disk), open_log(disk)
    first.append(b"acknowledged")
    disk.fail_syncs = True
    with pytest.raises(wal.WALFailedError):
        first.append(b"failed")
    disk.fail_syncs = False
    for call in first.append, second.append:
        with pytest.raises(wal.WALFailedError):
            call(b"refused")
    assert Cursor(PATH, 1, fs=disk).read() == [(1, b"acknowledged")]
    with open_log(disk) as log:
        log.append(b"next")
        idle.append(b"last")
        for stopped in first, second:
            with pytest.raises(wal.WALFailedError):
                stopped.append(b"refused")
            stopped.close()
        with open_log(SimulatedDisk(disk.synced_files())) as survived:
            assert [data for _, data in survived] == [b"acknowledged", b"failed", b"next", b"last"]
    idle.close()


def test_a_failed_sync_in_a_trim_stops_the_log() -> None:
    disk = SimulatedDisk()
    log = open_log(disk, sync=False)
    log.append(b"value")

    def fail(change: str) -> None:
        disk.fail_syncs |= change == "truncate"

    disk.before_change = fail
    with pytest.raises(OSError):
        log.trim(2)
    disk.before_change = lambda _: None
    disk.fail_syncs = False
    with pytest.raises(wal.WALFailedError):
        log.append(b"refused")
    log.close()
