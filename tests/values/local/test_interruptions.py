"""Signals and failures in the middle of a call."""

from __future__ import annotations

import errno
import signal
import sys
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import wal
from support.faults import FaultyFileSystem
from support.logs import comes_to_its_end, logged
from support.value_logs import small, values
from wal._disk import processes
from wal._disk.files import OperatingSystem
from wal._segments.directory.high_water import published
from wal._values.local.tail_file import TailFile
from wal._values.log import Log


def test_a_signal_handler_can_close_the_log(path: Path) -> None:
    """The interrupted append finishes, and then the log is closed."""
    log: Log[bytes]

    class Interrupted(OperatingSystem):
        def fdatasync(self, fd: int) -> None:
            signal.raise_signal(signal.SIGTERM)
            super().fdatasync(fd)

    log = Log(path, None, fs=Interrupted())
    before = signal.signal(signal.SIGTERM, lambda *_: log.close())
    try:
        assert log.append(b"interrupted") == 1
    finally:
        signal.signal(signal.SIGTERM, before)
    with pytest.raises(wal.WALClosedError):
        log.append(b"late")
    with wal.open(path) as log:
        assert values(log) == [b"interrupted"]


@pytest.mark.slow(everywhere=True)
def test_a_signal_handler_can_read_while_the_log_is_read(path: Path) -> None:
    """At every line of the code that remembers where values are."""
    interruptions = 0

    def interrupt(frame: FrameType, event: str, _: object) -> Any:
        nonlocal interruptions
        if frame.f_code.co_qualname.startswith(("LocalValues.", "Locator.")) and event == "line":
            sys.settrace(None)
            assert log[20] == b"20"
            sys.settrace(interrupt)
            interruptions += 1
        return interrupt

    def read() -> None:
        sys.settrace(interrupt)
        found.extend(log[index] for index in range(1, 40, 10))
        sys.settrace(None)

    found: list[bytes] = []
    with small(path) as log:
        log.extend(b"%d" % index for index in range(1, 50))
        assert comes_to_its_end(read)
    assert found == [b"1", b"11", b"21", b"31"]
    assert interruptions > 20


@pytest.mark.parametrize("interrupt", [KeyboardInterrupt(), TimeoutError("too slow")], ids=["Ctrl-C", "time limit"])
def test_an_interrupted_append_stops_only_its_own_process(path: Path, interrupt: BaseException) -> None:
    """Others treat what it has written like that of a process that was killed."""

    class Interrupted(OperatingSystem):
        is_armed = False

        def fdatasync(self, fd: int) -> None:
            if self.is_armed:
                raise interrupt  # from a signal handler
            super().fdatasync(fd)

    fs = Interrupted()
    with wal.open(path) as other:
        log: Log[bytes] = Log(path, None, fs=fs)
        fs.is_armed = True
        with pytest.raises((KeyboardInterrupt, wal.WALFailedError)):
            log.append(b"interrupted")
        with pytest.raises(wal.WALFailedError):
            log.append(b"refused")
        fs.is_armed = False
        assert other.append(b"next") == 2
        log.close()
        assert values(other) == [b"interrupted", b"next"]


def test_a_log_can_be_opened_after_its_first_write_has_failed(path: Path) -> None:
    """It was closed before that, so its footer is still intact."""
    small(path).close()
    fs = FaultyFileSystem()
    log = small(path, fs=fs)
    fs.fail("pwrite")
    with pytest.raises(wal.WALFailedError):
        log.append(b"lost")
    log.close()

    with wal.open(path) as log:
        assert log.append(b"kept") == 1


def test_opening_publishes_the_end_after_a_restart_of_the_machine(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise readers would not know what is durable."""
    with monkeypatch.context() as before:
        before.setattr(processes, "boot_id", lambda: 12345)
        with wal.open(path) as log:
            log.append(b"one")
    with wal.open(path):
        tail = published(path)
        assert tail is not None
        assert (tail.value, tail.boot) == (1, processes.boot_id())


def test_opening_syncs_what_others_have_not(path: Path) -> None:
    fs = FaultyFileSystem()
    with wal.open(path, sync=False) as log:
        log.append(b"one")
        with small(path, fs=fs):
            assert "fdatasync" in fs.trace


def test_an_interrupted_close_leaves_no_lock(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    close = TailFile.close

    def interrupt(file: TailFile, *, unlock: bool = True) -> None:
        if unlock:
            raise KeyboardInterrupt
        close(file, unlock=False)

    log = wal.open(path)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt) as interrupted:
        patch.setattr(TailFile, "close", interrupt)
        log.close()
    with wal.open(path) as log:
        assert log.append(b"one") == 1
    assert interrupted.value  # until here, it keeps all local variables of close()


def test_a_moment_without_file_descriptors_does_not_stop_the_log(path: Path) -> None:
    """Nothing was written yet."""
    fs = FaultyFileSystem()
    with small(path, fs=fs) as log, small(path) as other:
        log.append(b"a")
        for _ in range(3):
            other.append(bytes(5000))
        fs.fail("open", error=errno.EMFILE, number=1)
        fs.fail("open", error=errno.EMFILE, number=2)
        assert log.append(b"b") == 5
        assert values(other)[-1] == b"b"


def test_nothing_to_append_needs_no_file(path: Path) -> None:
    """Otherwise, a moment without free file descriptors would stop the log."""
    fs = FaultyFileSystem()
    with small(path, fs=fs) as log:
        log.append(b"a")
        fs.fail("open", error=errno.EMFILE)
        assert log.extend([]) == range(2, 2)


def test_a_time_limit_of_the_program_is_not_taken_for_a_disk_error(path: Path) -> None:
    fs = FaultyFileSystem()
    with small(path, fs=fs) as log, logged() as messages:
        fs.fail("create", error=TimeoutError("time limit"))  # from a signal handler
        with pytest.raises(wal.WALFailedError, match="time limit"):
            for _ in range(10):
                log.append(bytes(5000))
        assert not any("cannot start a new segment" in message for message in messages)
