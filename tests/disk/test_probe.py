"""Where a lock cannot be queried, as on macOS and Windows, a reader tests it by taking it for a moment."""

from types import SimpleNamespace

import pytest

import wal
from wal._disk import probe
from wal._disk.files import OPERATING_SYSTEM, READ_WRITE, File, OperatingSystem

LONG_PAUSE = 200
"""For how many of a writer's attempts the system pauses a reader."""


def open_machine(path):
    return wal.StateMachine(path, lambda total, _event: total + 1, 0)


@pytest.fixture
def sleeps(monkeypatch):
    """The pauses between the attempts at a lock. They take no time."""
    sleeps = []
    if OperatingSystem.__name__ == "Linux":
        monkeypatch.setattr("wal._disk.linux._ofd", lambda *_: None)
    monkeypatch.setattr(probe, "time", SimpleNamespace(sleep=sleeps.append))
    return sleeps


@pytest.fixture
def pause_reader(path, sleeps):
    """Create a log, and return a function that stops a reader in the middle of its probe."""
    with open_machine(path) as machine:
        machine.update(b"event")
    with File(OPERATING_SYSTEM, path / "tail", READ_WRITE) as tail:

        def sleep(seconds):
            sleeps.append(seconds)
            if len(sleeps) == LONG_PAUSE:
                tail.fs.unlock(tail.fd)

        probe.time.sleep = sleep
        yield lambda: tail.fs.lock(tail.fd)


def test_a_paused_reader_does_not_keep_the_owner_out(path, pause_reader):
    pause_reader()
    with open_machine(path) as machine:
        assert machine.state == 1


def test_a_paused_reader_does_not_keep_a_repair_out(path, pause_reader):
    pause_reader()
    assert wal.repair(path).bytes_cut == 0


def test_a_reader_that_is_paused_just_before_a_writer_joins_does_not_keep_it_out(path, pause_reader, monkeypatch):
    lock_shared, pauses = OperatingSystem.lock_shared, [pause_reader]

    def lock_after_reader(fs, fd):
        while pauses:
            pauses.pop()()
        lock_shared(fs, fd)

    monkeypatch.setattr(OperatingSystem, "lock_shared", lock_after_reader)
    with open_machine(path) as machine:
        assert machine.state == 1 and not pauses


def test_another_writer_is_reported_without_waiting(path, sleeps):
    with wal.open(path), pytest.raises(wal.WALLockedError, match="also open for appending"):
        open_machine(path)
    assert not sleeps
