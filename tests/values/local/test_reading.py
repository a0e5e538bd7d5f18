"""Reading and following a log in a directory."""

from __future__ import annotations

import shutil
import threading
import time
from pathlib import Path
from typing import Any

import pytest

import wal
from support.faults import FaultyFileSystem
from support.logs import HANG, comes_to_its_end
from support.processes import Child
from support.value_logs import small, values
from wal._disk import watch
from wal._disk.files import OPERATING_SYSTEM
from wal._values.local.cursor import LocalValues


def test_a_log_is_read_without_a_lock_or_a_change(path: Path) -> None:
    with pytest.raises(wal.WALNotFoundError):
        wal.open(path, "r")
    assert not path.exists()
    with wal.open(path) as log:
        log.extend([b"a", b"b"])
        before = {file: file.stat().st_mtime_ns for file in path.iterdir()}
        reader = wal.open(path, "r")
        assert values(reader) == [b"a", b"b"]
        assert {file: file.stat().st_mtime_ns for file in path.iterdir()} == before
        log.append(b"c")
        assert reader.last_index == 3
    with pytest.raises(ValueError, match="mode must be 'a' or 'r', not 'w'"):
        wal.open(path, "w")


def test_without_a_tail_file_everything_is_read(path: Path) -> None:
    """As in a copy of the log, or after the machine was started."""
    with wal.open(path) as log:
        log.extend([b"a", b"b"])
    (path / "tail").unlink()
    reader = wal.open(path, "r")
    assert values(reader) == [b"a", b"b"]
    assert reader.last_index == 2


def test_any_value_is_found_in_many_segments(path: Path) -> None:
    with small(path) as log:
        for number in range(0, 2000, 4):
            log.extend([b"%d" % (number + i) * 9 for i in range(4)])
        assert len(list(path.glob("*.wal"))) > 10
        for reader in log, wal.open(path, "r"):
            for index in (1, 2, 3, 4, 1000, 777, 1999, 2000, 1000):
                assert reader[index] == b"%d" % (index - 1) * 9
            assert [index for index, _ in reader.read(500)] == [*range(500, 2001)]


@pytest.mark.posix("fork")
def test_a_follower_gets_new_values_from_another_process(path: Path) -> None:
    with small(path) as log:
        log.extend([b"1", b"2"])
        follower = wal.open(path, "r").follow(2, timeout_s=30)
        assert next(follower) == (2, b"2")

        def append() -> None:
            for number in range(3, 300):
                log.append(b"%d" % number)

        with Child(append) as child:
            assert [next(follower) for _ in range(297)] == [(number, b"%d" % number) for number in range(3, 300)]
            child.wait()
        assert list(log.follow(298, timeout_s=0)) == [(298, b"298"), (299, b"299")]


def test_a_follower_finds_values_although_the_system_reports_nothing(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch, "_watch_directory", lambda _: None)
    with small(path) as log:
        log.append(b"1")
        follower = log.follow(timeout_s=HANG)
        assert next(follower) == (1, b"1")
        writer = threading.Timer(0.02, log.append, (b"2",))
        writer.start()
        assert next(follower) == (2, b"2")
        writer.join()


@pytest.mark.parametrize("mode", ["a", "r"])
def test_a_signal_handler_ends_followers_when_it_closes_the_log(
    path: Path, monkeypatch: pytest.MonkeyPatch, mode: Any
) -> None:
    with wal.open(path) as log:
        log.extend([b"1", b"2"])
    with wal.open(path, mode) as log:
        follower = log.follow()
        assert next(follower) == (1, b"1")
        log.close()
        assert list(follower) == []  # also if there are more values
        with pytest.raises(wal.WALClosedError):
            next(log.follow())
    with wal.open(path, mode) as log:
        real = watch.Watch.wait

        def interrupted(self: watch.Watch, timeout_s: float) -> bool:
            log.close()
            assert real(self, HANG)
            return True

        monkeypatch.setattr(watch.Watch, "wait", interrupted)
        started = time.monotonic()
        assert list(log.follow()) == [(1, b"1"), (2, b"2")]
        assert time.monotonic() - started < HANG


def test_changes_without_values_do_not_keep_a_follower_waiting(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch.Watch, "wait", lambda *_: True)  # another program opens and closes the log
    with small(path) as log:
        assert comes_to_its_end(lambda: list(log.follow(timeout_s=0.01)))


@pytest.mark.parametrize("in_place", [True, pytest.param(False, marks=pytest.mark.posix("deleting an open directory"))])
def test_a_reader_notices_that_the_log_was_replaced(path: Path, in_place: bool) -> None:
    with wal.open(path) as log:
        log.extend([b"old"] * 10)
        for _ in range(70):
            log.append(bytes(900))
    with wal.open(path, "r") as reader:
        assert reader[80] == bytes(900)
        for file in filter(Path.is_file, path.iterdir()):
            OPERATING_SYSTEM.unlink(file)
        if not in_place:
            shutil.rmtree(path)
        with wal.open(path) as log:
            for number in range(1, 101):
                log.append(b"new %d" % number)
            for number in 1, 80, 100:
                assert reader[number] == b"new %d" % number
            assert len(list(reader.read(60))) == 41


def test_a_copy_is_read_quickly(path: Path) -> None:
    """Nobody has published where it ends."""
    with small(path, segment_bytes=1_000_000) as log:
        for _ in range(1000):
            log.append(bytes(100))
    (path / "tail").unlink()
    disk = FaultyFileSystem()
    reader: wal.LogReader[bytes] = wal.LogReader(path, None, LocalValues(disk, path))
    assert reader[-1] == bytes(100)
    del disk.trace[:]
    assert reader[5] == bytes(100) and len(reader) == 1000
    assert len(disk.trace) < 100
