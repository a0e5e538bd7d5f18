"""
Kills and power cuts at each moment of one call. ``test_crashes.py`` and ``test_power_cuts.py`` have the long runs.

A moment is a copy of the simulated disk, with the changes that are not synced, as a killed process would leave it.
"""

import errno
import logging
import os
import time
from contextlib import suppress
from functools import partial
from itertools import count, takewhile
from random import Random

import pytest

import wal
from wal._disk import processes
from wal._segments.directory.directory import list_segments
from wal._segments.directory.findings import find_closed_end
from wal._segments.directory.high_water import read_high_water_mark
from wal._values.expiry import stored_cutoff
from wal._values.local.position import slowest_consumer
from wal._values.log import Log
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "log"
FULL = b"x" * 500
"""It fills a segment."""


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


@pytest.fixture(autouse=True)
def _no_boot_id(monkeypatch):
    """A simulated power cut leaves the id as it is, which would tell readers that there was none."""
    monkeypatch.setattr(processes, "boot_id", lambda: 0)


class Killed(BaseException):
    """A writer ends here."""


def open_log(disk, **options):
    return Log(PATH, None, segment_bytes=len(FULL), fs=disk, **options)


def open_consumer(disk, **options):
    return wal.consumer(PATH, "shipper", fs=disk, **options)


def read(disk):
    with suppress(wal.WALNotFoundError), wal.open(PATH, "r", fs=disk) as reader:
        return [value for _, value in reader]
    return []


def after_power_cut(disk):
    return SimulatedDisk(disk.synced_files())


def sync_tail(disk):
    """The system does this sooner or later."""
    disk.fsync(fd := disk.open(PATH / "tail", os.O_RDWR))
    disk.close(fd)


def moments_of(disk, call, look=lambda: None):
    """Make a call, and return the disk as it was before each change and at the end. Call ``look`` at those times."""
    moments = []

    def record(change):
        if change.startswith("write"):
            return  # the power cuts at the next moment include these
        disk.before_change = lambda _: None
        moments.append(disk.killed())
        look()
        disk.before_change = record

    disk.before_change = record
    call()
    record("the end")
    disk.before_change = lambda _: None
    return moments


def power_cuts(moments):
    """Return the different disks that a power cut can leave at these moments. Lost writes leave the old bytes."""
    found = {}
    for disk in moments:
        for crash in takewhile(lambda crash: crash.name.endswith("there before"), disk.crashes(Random(0), subsets=0)):
            found[frozenset(crash.files.items())] = crash.files
    assert found
    return map(SimulatedDisk, found.values())


def kill(log, call, number):
    """Make a call, and kill its writer before the change with this number. Return whether it came that far."""
    disk, changes = log._backend._fs, count()

    def die(_):
        if next(changes) == number:
            raise Killed

    disk.before_change = die
    with suppress(Killed):
        call()
    disk.before_change = lambda _: None
    log._backend.abandon()  # closes everything without a trace
    return next(changes) > number


def check_continues(disk, log, *allowed):
    """The log has one of these lists of values. They are durable, and so is the next one."""
    log.append(b"next")
    values = read(disk)
    assert values[:-1] in allowed and values[-1] == b"next"
    assert read(after_power_cut(disk)) == values


def check_recovers(disks, *allowed):
    for disk in disks:
        with open_log(disk) as log:
            check_continues(disk, log, *allowed)


def check_readers_see_only_what_is_durable(disk):
    seen = read(disk)
    assert read(after_power_cut(disk))[: len(seen)] == seen


# ------------------------------------------------------------------------------------------------------------ writers


@pytest.mark.one_quick_case
@pytest.mark.parametrize("before", [[], [FULL]], ids=["in a segment", "in a new segment"])
def test_no_crash_during_an_append_loses_a_value(before):
    with open_log(disk := SimulatedDisk()) as log:
        log.extend(before)
        sync_tail(disk)
        moments = moments_of(disk, lambda: log.append(b"new"), lambda: check_readers_see_only_what_is_durable(disk))
        assert read(after_power_cut(disk)) == [*before, b"new"]
    check_recovers([*power_cuts(moments), *moments], before, [*before, b"new"])


def test_no_crash_during_its_creation_spoils_a_log():
    disk, logs = SimulatedDisk(), []
    disk.mkdir(PATH)  # by a program that does not sync it
    moments = moments_of(disk, lambda: logs.append(open_log(disk)))
    logs[0].close()
    check_recovers([*power_cuts(moments), *moments], [])


def test_the_missing_parents_of_a_log_are_created_durably():
    with wal.open(PATH / "a" / "b", fs=(disk := SimulatedDisk())) as log:
        log.append(b"one")
        assert list(wal.open(log.path, "r", fs=after_power_cut(disk))) == [(1, b"one")]


@pytest.mark.parametrize("before", [[], [FULL]], ids=["in a segment", "in a new segment"])
def test_a_writer_continues_after_another_was_killed_during_an_append(before):
    for number in count():
        disk = SimulatedDisk()
        with open_log(disk) as survivor:
            survivor.extend(before)
            victim = open_log(disk)
            if not kill(victim, partial(victim.append, b"killed" * 20), number):
                break
            check_continues(disk, survivor, before, [*before, b"killed" * 20])
    assert number > 3


@pytest.mark.parametrize("number", [1, 2], ids=["a torn write", "a whole save"])
def test_no_crash_during_the_recovery_from_a_killed_writer_loses_a_value(number):
    with open_log(disk := SimulatedDisk()) as survivor:
        survivor.append(b"one")
        sync_tail(disk)
        victim = open_log(disk)
        assert kill(victim, lambda: victim.append(b"killed" * 50), number)
        moments = moments_of(
            disk,
            lambda: survivor.extend([], expected_index=number + 1),
            lambda: check_readers_see_only_what_is_durable(disk),
        )
    check_recovers(power_cuts(moments), [b"one"], [b"one", b"killed" * 50])


def kill_after_rename(disk):
    """Kill a writer that has given a new segment its name, but has neither synced nor published that."""

    def rename(old, new):
        del disk.rename
        disk.rename(old, new)
        raise Killed

    victim, disk.rename = open_log(disk), rename
    with pytest.raises(Killed):
        victim.trim(2)
    victim._backend.abandon()


def test_the_segment_of_a_killed_writer_is_durable_before_another_publishes_it():
    with open_log(disk := SimulatedDisk()) as survivor:
        survivor.append(b"one")
        sync_tail(disk)
        kill_after_rename(disk)
        moments = moments_of(disk, lambda: survivor.extend([], expected_index=2))
    check_recovers(power_cuts(moments), [b"one"])


def test_the_published_segment_stays_although_a_killed_writer_has_left_a_newer_one():
    with open_log(disk := SimulatedDisk()) as survivor:
        survivor.append(b"one")
        kill_after_rename(disk)
        survivor._backend._remove(lambda: 2)
        assert list(survivor.follow(2, timeout_s=0)) == []


@pytest.mark.parametrize("call", ["trim", "reclaim", "trim_consumed"])
def test_old_segments_make_room_for_the_new_one_on_a_full_disk(call):
    def refuse(change):
        if change == "create a file" and len(list_segments(disk, PATH)) > 1:
            raise OSError(errno.ENOSPC, "no space left")

    with open_log(disk := SimulatedDisk(), keep=wal.Keep(consumed=True)) as log:
        log.append(FULL)
        log.append(b"two")
        open_consumer(disk, start="newest").close()
        disk.before_change = refuse
        getattr(log._backend, call)(log._commits, 3)
        assert log.first_index == (2 if call == "trim_consumed" else 3)


@pytest.mark.parametrize("call", ["close", "open", "rotate"])
def test_no_crash_makes_damage_of_values_that_are_synced_later(call):
    """With ``sync=False``, nothing may claim that the values are durable before they are."""
    disk, opened = SimulatedDisk(), []
    calls = {
        "close": lambda: log.close(),
        "open": lambda: opened.append(open_log(disk)),
        "rotate": lambda: log._backend.start_segment(log._commits),
    }
    with open_log(disk, sync=False) as log:
        log.append(b"one")
        log._backend.mark_full(log._commits)  # this publishes the end without a commit
        sync_tail(disk)
        moments = moments_of(disk, calls[call])
        assert read(after_power_cut(disk)) == [b"one"]
        for each in opened:
            each.close()
    for crashed in power_cuts(moments):
        with open_log(crashed) as log:
            assert [value for _, value in log] in ([], [b"one"])


def test_readers_see_all_values_while_the_first_writer_recovers_from_a_power_cut():
    def check():
        assert read(disk) == [b"one"]

    with open_log(before := SimulatedDisk()) as log:
        sync_tail(before)
        log.append(b"one")
        disk = after_power_cut(before)
    moments_of(disk, lambda: open_log(disk).close(), check)


def test_the_last_writer_syncs_what_another_has_not_and_records_the_end():
    with open_log(disk := SimulatedDisk()), open_log(disk, sync=False) as log:
        log.append(b"one")
    assert read(after_power_cut(disk)) == [b"one"]
    assert read_high_water_mark(PATH / "tail", disk).flags == 0
    assert find_closed_end(disk, PATH, list_segments(disk, PATH)).value == 1


@pytest.mark.parametrize("is_alone", [False, True])
def test_a_power_cut_after_the_recovery_from_a_failed_sync_hides_no_value(is_alone):
    """The system has dropped the failed write, and has written the tail file that says so."""
    disk = SimulatedDisk()
    with open_log(disk) as failed:
        disk.fail_syncs = True
        with pytest.raises(wal.WALFailedError):
            failed.append(b"failed")
        disk.fail_syncs = False
        sync_tail(disk)
        if is_alone:
            failed.close()
        with open_log(disk) as log:
            assert read(after_power_cut(disk)) == [b"failed"]
            check_continues(disk, log, [b"failed"])


@pytest.mark.parametrize("call", ["append", "rotate"])
def test_a_failed_sync_stops_the_other_writers(call):
    def fail(change):
        disk.fail_syncs |= change == ("write" if call == "append" else "truncate")

    with open_log(disk := SimulatedDisk()) as log, open_log(disk) as other:
        other.append(b"one")
        disk.before_change = fail
        with pytest.raises((wal.WALFailedError, OSError)):
            log.append(b"failed") if call == "append" else log.trim(2)
        disk.before_change, disk.fail_syncs = lambda _: None, False
        assert not disk.is_locked(PATH)
        with pytest.raises(wal.WALFailedError):
            other.append(b"refused")


def test_no_crash_during_the_trim_of_a_queue_passes_for_a_loss(monkeypatch):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", len(FULL))
    with wal.Queue(PATH, fs=(disk := SimulatedDisk())) as queue:
        queue.put(FULL)
        queue.put(b"kept")
        sync_tail(disk)
        moments = moments_of(disk, lambda: queue._log.trim(2))
        assert queue._log.first_index == 2
    for crashed in power_cuts(moments):
        wal.Queue(PATH, fs=crashed).close()


def test_a_clock_jump_is_remembered_after_a_power_cut(monkeypatch):
    disk, real_time = SimulatedDisk({"log": None}), time.time
    before = stored_cutoff(disk, PATH, 60)
    monkeypatch.setattr(time, "time", lambda: real_time() + 1e6)
    assert stored_cutoff(after_power_cut(disk), PATH, 60) < before + 1e5


# ---------------------------------------------------------------------------------------------------------- consumers


@pytest.fixture
def disk():
    """A disk with a log of three values."""
    with open_log(disk := SimulatedDisk()) as log:
        log.extend([b"one", b"two", b"three"])
    return SimulatedDisk(disk.files())


def check_position(moments, before, after):
    """A consumer resumes at one of two positions, and at no moment did retention go by a later one."""
    for moment in moments:
        needed = slowest_consumer(PATH, fs=moment) or 0
        for crashed in power_cuts([moment]):
            with open_consumer(crashed, start="newest") as consumer:
                assert consumer.position in (before, after)
                assert needed <= consumer.position + 1
    with open_consumer(after_power_cut(moments[-1]), start="newest") as consumer:
        assert consumer.position == after


def test_no_crash_loses_a_new_consumer(disk):
    check_position(moments_of(disk, lambda: open_consumer(disk, start=2).close()), 3, 1)


@pytest.mark.parametrize("found", [{}, {"log": None}], ids=["no directory", "no log"])
def test_a_consumer_that_starts_before_the_writer_survives_a_power_cut(found):
    """Also if an earlier process was killed while it created the directories."""
    disk = SimulatedDisk(found)
    if found:
        disk.mkdir(PATH / "consumers")
    open_consumer(disk, missing_ok=True).close()
    assert slowest_consumer(PATH, fs=after_power_cut(disk)) == 1


def test_no_crash_during_a_commit_loses_the_position(disk):
    with open_consumer(disk) as consumer:
        consumer.poll(2)
        check_position(moments_of(disk, lambda: consumer.commit(2)), 0, 2)


def test_a_commit_that_was_killed_is_durable_once_the_consumer_resumes_there(disk):
    with open_consumer(disk) as consumer:
        consumer.poll(2)
        moments = moments_of(disk, lambda: consumer.commit(2))
    for killed in moments:
        with open_consumer(killed) as resumed, open_consumer(after_power_cut(killed)) as later:
            assert later.position == resumed.position


def test_a_commit_whose_sync_fails_can_be_repeated(disk):
    with open_consumer(disk) as consumer:
        consumer.poll(2)
        disk.fail_syncs = True
        with pytest.raises(OSError):
            consumer.commit(2)
        disk.fail_syncs = False
        assert consumer.position == 0
        consumer.commit(2)
        check_position([disk], 2, 2)


def test_a_removed_consumer_does_not_return_after_a_power_cut(disk):
    open_consumer(disk).close()
    wal.remove_consumer(PATH, "shipper", fs=disk)
    assert slowest_consumer(PATH, fs=after_power_cut(disk)) is None
