"""Several writers of a log in a directory."""

from __future__ import annotations

import errno
import logging
import os
import threading
import time
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

import wal
from support.damage import overwrite
from support.frames import frames
from support.logs import comes_to_its_end, files_in, segments
from support.value_logs import small, values
from support.waiting import wait_until
from wal._disk.files import OPERATING_SYSTEM, OperatingSystem, open_directory
from wal._segments.directory import locks, observer
from wal._segments.directory.high_water import published
from wal._values import log as log_module
from wal._values.local import shared_writer


def test_mistakes_are_explained(path: Path) -> None:
    with small(path) as log:
        log.extend([b"1", b"2", b"3"])
    with wal.open(path, "r") as reader:
        assert reader[-1] == b"3"
        with pytest.raises(TypeError, match="not reversible"):
            reversed(reader)
        with pytest.raises(TypeError, match="is one value"):
            log.extend(b"4")
    with pytest.raises(TypeError, match=r"Pass the rest by keyword: wal\.open\(path, codec=\.\.\.\)"):
        wal.open(path, wal.JSON(dict))
    with pytest.raises(TypeError, match=r"path must be a directory, .* not None"):
        wal.open(None)
    with pytest.raises(ValueError, match='start must be "oldest", "newest", or an index of at least 1, not \'latest\''):
        wal.consumer(path, "shipper", start="latest")
    assert not files_in(path / "consumers")


def test_a_long_extend_is_one_save(path: Path) -> None:
    """It takes several entries, which readers written in Go accept, and is there as a whole or not at all."""
    long = [bytes([i]) * 3_000_000 for i in range(7)]
    with small(path, segment_bytes=16_000_000) as log:
        log.append(b"first")
        size = published(path).end
        assert log.extend(long) == range(2, 9)
        assert values(log) == [b"first", *long]
        assert values(wal.open(path, "r"))[3:5] == long[2:4]
    assert len(list(wal.WALReader(path))) > 5
    (segment,) = path.glob("*.wal")
    os.truncate(segment, segment.stat().st_size - 5_000_000)
    (path / "tail").unlink()
    with small(path) as log:
        assert values(log) == [b"first"]
        assert size < 1000


def test_many_threads_append(path: Path) -> None:
    """Each gets the index of its value, and many values share a sync."""
    found: dict[int, bytes] = {}
    syncs = []

    class Syncs(wal.Observer):
        def committed(self, commit: wal.Commit) -> None:
            syncs.append(commit.records)

    class SlowFirstSync(OperatingSystem):
        is_armed = False

        def fdatasync(self, fd: int) -> None:
            if self.is_armed:  # in memory, a sync can end before any other thread has run
                self.is_armed = False
                wait_until(lambda: len(log._commits._queue) > 2)
            super().fdatasync(fd)

    with wal.open(path, observer=Syncs(), fs=(fs := SlowFirstSync())) as log:
        fs.is_armed = True

        def append(thread: int) -> None:
            for number in range(20):
                value = b"%d %d" % (thread, number)
                found[log.append(value)] = value

        threads = [threading.Thread(target=append, args=(thread,)) for thread in range(16)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert dict(log) == found
    assert sum(syncs) == 320 > len(syncs)


def test_two_writers_see_each_other(path: Path) -> None:
    """Through new segments, deleted tail files, and while one of them is closed and opened again."""
    first, second = small(path), small(path)
    expected = []
    for number in range(200):
        if number % 50 == 30:
            (path / "tail").unlink()
        if number % 50 == 40:
            first.close()
            first = small(path)
        log = (first, second)[number % 3 % 2]
        expected.append(b"%d" % number * 30)
        assert log.append(expected[-1]) == number + 1
    assert values(first) == values(second) == expected
    first.close()
    second.close()
    wal.verify(path)


@pytest.mark.parametrize(("owned", "expected"), [(False, [3, 6, 9]), (True, [])], ids=["shared", "owned"])
def test_a_busy_writer_leaves_the_lock_to_others_whenever_its_syncs_add_up(path, monkeypatch, owned, expected):
    syncs, pauses = [], []

    class Disk(OperatingSystem):
        def fdatasync(self, fd):
            syncs.append(0.004)

    with log_module.Log(path, None, owned=owned, fs=Disk()) as log:
        syncs.clear()
        monkeypatch.setattr(shared_writer, "perf_counter", lambda: sum(syncs))
        monkeypatch.setattr(shared_writer, "time", Mock(wraps=time, sleep=lambda _: pauses.append(len(syncs))))
        for _ in range(10):
            log.append(b"value")
    assert pauses == expected


def test_a_busy_writer_leaves_the_lock_to_others_after_a_slow_sync(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise they hardly ever find it free."""
    monkeypatch.setattr(shared_writer, "FREE_PART", 1.0)
    unlocked, free_s = 0.0, []

    class Slow(OperatingSystem):
        def fdatasync(self, fd: int) -> None:
            time.sleep(0.02)

        def unlock_directory(self, fd: int) -> None:
            nonlocal unlocked
            super().unlock_directory(fd)
            unlocked = time.monotonic()

        def relock_directory(self, fd: int) -> None:
            free_s.append(time.monotonic() - unlocked)
            super().relock_directory(fd)

    with small(path, fs=Slow()) as log:
        for _ in range(3):
            log.append(b"busy")
        assert min(free_s[2:]) > 0.01


def test_a_stopped_process_makes_others_wait(
    path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """They continue when it does, or when it is killed. A logging handler may wait for them, too."""
    monkeypatch.setattr(locks, "LOCK_WARNING_S", 0.1)
    monkeypatch.setattr(locks, "OWNER_CHECK_S", 0.01)
    holder = "this process" if OperatingSystem.has_proc else "another process"
    ended: list[bool] = []

    class Warned(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            logging.getLogger("wal").removeHandler(self)
            lock.close()
            ended.append(comes_to_its_end(lambda: log.append(b"next")))

    with small(path) as log:
        lock = open_directory(OPERATING_SYSTEM, path)
        OPERATING_SYSTEM.lock_directory(lock.fd)
        logging.getLogger("wal").addHandler(Warned())
        assert log.append(b"late") == 1
        while f"for the lock held by {holder}" not in caplog.text:
            time.sleep(0)
    assert ended == [True]


@pytest.mark.parametrize("event", ["failed", "slow_sync", "not_rotated", "repaired"])
def test_a_logging_handler_can_wait_until_another_thread_has_appended(
    path: Path, monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    """That thread may have the lock of the handler, since it appends what it logs."""
    found: list[tuple[str, bool]] = []

    class Faulty(OperatingSystem):
        is_armed = False

        def open(self, path: Path, flags: int) -> int:
            if self.is_armed and event == "not_rotated" and path.suffix == ".tmp":
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return super().open(path, flags)

        def fdatasync(self, fd: int) -> None:
            if self.is_armed and event == "failed":
                raise OSError(errno.EIO, os.strerror(errno.EIO))

    class Waiting(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            logging.getLogger("wal").removeHandler(self)
            found.append((record.__dict__["wal_event"], comes_to_its_end(append)))

    def append() -> None:
        with suppress(wal.WALFailedError):
            log.append(b"from another thread")

    fs = Faulty()
    with small(path, fs=fs) as log:
        log.append(bytes(5000))
        if event == "slow_sync":
            monkeypatch.setattr(log_module, "SLOW_SYNC_S", 0)
            monkeypatch.setattr(observer, "SLOW_SYNC_S", 0)
        fs.is_armed = True
        logging.getLogger("wal").addHandler(Waiting())
        if event == "repaired":
            [segment] = segments(path)
            overwrite(segment, frames(segment)[-1].end, b"torn")
            small(path).close()
        else:
            append()
    assert found == [(event, True)]


def test_a_log_of_the_other_kind_is_refused(path: Path) -> None:
    """The error says which call opens it."""
    with wal.open(path / "values") as log:
        for call in wal.WAL.open, wal.read_wal, wal.open_storage:
            with pytest.raises(wal.WALExistsError, match=r"Open it with wal\.open"):
                call(path / "values")
        log.append(b"still works")
    wal.WAL.create(path / "entries").close()
    for mode in "a", "r":
        with pytest.raises(wal.WALExistsError, match=r"Open it with WAL\.open or read_wal"):
            wal.open(path / "entries", mode)
