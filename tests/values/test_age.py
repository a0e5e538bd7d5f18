"""The age of a value counts sleep and reboots, but not jumps of the wall clock."""

import ctypes
import json
import os
import sys
import time
from contextlib import nullcontext
from datetime import timedelta
from types import SimpleNamespace

import pytest
from freezegun import freeze_time

import wal
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk import clock, processes
from wal._disk.files import OPERATING_SYSTEM
from wal._values import expiry
from wal._values.expiry import ExpiryClock
from wal.stores import MemoryStore

HOUR, DAY = 3600, 86_400
WEEK = 7 * DAY


class Machine:
    """The clocks of a machine that has been up for ten minutes."""

    wall, awake, asleep, boot, name = 1.8e9, 600.0, 0.0, 1, "laptop"

    def run(self, seconds):
        self.wall += seconds
        self.awake += seconds

    def sleep(self, seconds):
        self.wall += seconds
        self.asleep += seconds

    def reboot(self, off=60):
        self.wall += off
        self.awake, self.asleep, self.boot = 0.0, 0.0, self.boot + 1


@pytest.fixture
def machine(request, monkeypatch):
    """Its boots differ in their boot id, as on Linux, in the name of the clock, as on macOS, or in nothing."""
    machine, sign = Machine(), getattr(request, "param", "boot id")
    monkeypatch.setattr(time, "time", lambda: machine.wall)
    monkeypatch.setattr(time, "time_ns", lambda: int(machine.wall * 1e9))
    monkeypatch.setattr(time, "monotonic", lambda: machine.awake)
    monkeypatch.setattr(expiry, "time_asleep", lambda: machine.asleep)
    monkeypatch.setattr(processes, "boot_id", lambda: machine.boot * (sign == "boot id"))
    monkeypatch.setattr(expiry, "monotonic_name", lambda: f"{machine.name} {machine.boot * (sign == 'name')}")
    return machine


every_system = pytest.mark.parametrize("machine", ["boot id", "name", "nothing"], indirect=True)


@pytest.fixture(params=["directory", "store"])
def place(request, memory):
    return memory / "log" if request.param == "directory" else MemoryStore()


def day_of_removal(place, pass_day):
    """Append a value each day, and return the day on which the first one goes."""
    for day in range(20):
        with wal.open(place, keep=wal.Keep(seconds=WEEK)) as log:
            log.append(b"value")
            if log.first_index > 1:
                return day
        pass_day(day)


class Shared:
    """The state that the processes of a log pass on."""

    def __init__(self, machine):
        self.machine, self.saved = machine, b""

    def delay(self):
        """Return how much longer than a week values are kept."""
        clock = ExpiryClock(self.saved)
        cutoff, self.saved = clock.cutoff(WEEK), clock.to_bytes()
        return self.machine.wall - WEEK - cutoff

    def run_0_6(self):
        """Do what version 0.6 does with the state, and return the sizes of the jumps that it knows."""
        rows, jumps = json.loads(self.saved or "[[], []]")
        readings = {int(boot): (wall, steady) for boot, wall, steady in rows}
        boot, wall, steady = processes.boot_id(), time.time(), time.monotonic()
        last = readings.get(boot)
        is_comparable = last and (boot or steady >= last[1])
        if is_comparable and (size := (wall - last[0]) - (steady - last[1])):
            jumps.append((wall, size))
        if not is_comparable or size:
            readings[boot] = wall, steady
        self.saved = json.dumps([[(key, *reading) for key, reading in readings.items()][-8:], jumps]).encode()
        return [size for _, size in jumps]


@every_system
def test_sleep_ages_values(machine, place):
    assert day_of_removal(place, lambda day: (machine.run(8 * HOUR), machine.sleep(16 * HOUR))) == 8


@every_system
def test_a_reboot_does_not_start_the_period_again(machine, place):
    def pass_day(day):
        if day == 6:
            machine.reboot(off=HOUR)
        machine.run(DAY - HOUR * (day == 6))

    assert day_of_removal(place, pass_day) == 8


@pytest.mark.parametrize("machine", ["boot id", "name"], indirect=True)
def test_values_age_on_a_machine_that_is_off_every_night(machine, place):
    assert day_of_removal(place, lambda day: (machine.reboot(off=DAY - 600), machine.run(600))) == 8


def test_sleep_ages_restore_points(machine, memory):
    store = MemoryStore()
    with wal.open(memory / "log") as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, memory / "log", store, WEEK)
        times = []
        for _ in range(10):
            log.append(b"value")
            writer.copy()
            times.append(machine.wall)
            machine.run(8 * HOUR)
            machine.sleep(16 * HOUR)
    points = writer._points
    assert points.at_time(times[1]) is None and points.at_time(times[2]).time == times[2]


@every_system
def test_a_jump_during_sleep_ages_nothing(machine):
    shared = Shared(machine)
    assert shared.delay() == 0
    machine.sleep(DAY)
    machine.wall += 30 * DAY
    assert shared.delay() == 30 * DAY
    machine.sleep(WEEK)
    assert shared.delay() == 0


@every_system
def test_noise_in_the_uptime_hides_no_jump(machine):
    shared = Shared(machine)
    shared.delay()
    machine.asleep -= 0.001
    machine.wall += DAY
    assert shared.delay() == DAY


@pytest.mark.parametrize("machine", ["nothing"], indirect=True)
def test_the_clocks_of_two_machines_are_not_compared(machine):
    shared = Shared(machine)
    shared.delay()
    machine.name, machine.wall = "server", machine.wall + DAY
    assert shared.delay() == 0


@every_system
def test_the_state_is_rarely_written(machine):
    shared, states = Shared(machine), set()
    for _ in range(1000):
        machine.run(HOUR)
        machine.sleep(HOUR)
        assert shared.delay() == 0
        states.add(shared.saved)
    assert len(states) <= (1 if processes.boot_id() else 50)


@every_system
@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_jump_before_an_upgrade_counts_once(machine, is_noticed):
    shared = Shared(machine)
    machine.sleep(30 * DAY)  # the clock of 0.6 is this far behind the uptime
    shared.run_0_6()
    machine.wall += 8 * DAY
    if is_noticed:
        shared.run_0_6()
    assert shared.delay() == 8 * DAY
    machine.sleep(DAY)
    assert shared.delay() == 8 * DAY


@every_system
def test_both_versions_agree_on_jumps_across_a_rollback(machine):
    shared = Shared(machine)
    machine.sleep(30 * DAY)
    shared.delay()
    assert shared.run_0_6() == []
    machine.wall += DAY
    assert shared.delay() == DAY
    machine.wall += 2 * DAY
    assert shared.run_0_6() == [DAY, 2 * DAY]
    assert shared.delay() == 3 * DAY


@pytest.mark.slow(everywhere=True)
def test_freezegun_ages_values(place):
    with freeze_time("2026-01-01") as frozen:
        assert day_of_removal(place, lambda day: frozen.tick(timedelta(days=1))) == 8


@pytest.mark.posix("clock_gettime")
@pytest.mark.parametrize("has_boottime", [True, False], ids=["Linux", "macOS"])
def test_time_asleep_is_what_the_monotonic_clock_lacks(monkeypatch, has_boottime):
    clocks = {"CLOCK_BOOTTIME": 500.0, "CLOCK_MONOTONIC": 200.0} if has_boottime else {"CLOCK_MONOTONIC": 500.0}
    monkeypatch.setattr(clock, "time", SimpleNamespace(clock_gettime=clocks.get, **{name: name for name in clocks}))
    monkeypatch.setattr(clock, "monotonic", lambda: 200.0)
    assert clock.time_asleep() == 300


def test_the_name_of_the_real_clock_is_stable():
    assert clock.monotonic_name() == clock.monotonic_name() != ""


@pytest.mark.posix("uname")
def test_macos_names_its_clock_after_the_boot_session(monkeypatch):
    def sysctlbyname(name, value, size, new, new_size):
        value.value = sessions.get(name, b"")
        return 0 if name in sessions else -1

    sessions = {b"kern.bootsessionuuid": b"0A1B"}
    monkeypatch.setattr(clock, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(ctypes, "CDLL", lambda name: SimpleNamespace(sysctlbyname=sysctlbyname))
    assert clock.monotonic_name() == "0A1B"
    sessions.clear()
    assert clock.monotonic_name() == os.uname().nodename


def test_windows_names_its_clock_after_the_machine_and_its_boot_count(monkeypatch):
    def query(key, name):
        if count is None:
            raise FileNotFoundError(name)
        return count, 4

    registry = SimpleNamespace(HKEY_LOCAL_MACHINE=0, OpenKey=lambda *path: nullcontext(), QueryValueEx=query)
    monkeypatch.setattr(clock, "sys", SimpleNamespace(platform="win32"))
    monkeypatch.setitem(sys.modules, "winreg", registry)
    names = set()
    for computer, count in ("ONE", 7), ("ONE", 7), ("ONE", 8), ("TWO", 7), ("ONE", None):  # noqa: B007
        monkeypatch.setenv("COMPUTERNAME", computer)
        names.add(clock.monotonic_name())
    assert len(names) == 4
