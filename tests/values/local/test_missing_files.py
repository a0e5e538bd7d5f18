"""A log whose files are truncated, missing, or cannot be opened."""

from __future__ import annotations

import errno
import os
import shutil
import time
from pathlib import Path

import pytest

import wal
from support.value_logs import small, values
from wal._disk import processes
from wal._disk.files import OperatingSystem
from wal._segments.directory.high_water import NOTHING, published
from wal._values.local import shared_writer


def test_a_closed_log_that_was_cut_short_is_not_continued(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such as a copy on a full disk. The footer is missing, too, but ``tail`` says how long the log was."""
    with small(path) as log:
        for index in range(1, 21):
            log.append(b"%d" % index)
    (segment,) = path.glob("*.wal")
    os.truncate(segment, 1000)
    before = segment.read_bytes()
    monkeypatch.setattr(processes, "boot_id", lambda: 7)  # on another machine
    for call in small, wal.verify, wal.repair, lambda path: list(wal.open(path, "r")):
        with pytest.raises(wal.CorruptionError, match="the rest of the log is damaged or missing"):
            call(path)
        assert segment.read_bytes() == before
    wal.repair(path, force=True)
    with small(path) as log:
        assert values(log) == [b"%d" % index for index in range(1, len(log) + 1)]
        assert 0 < len(log) < 20


def test_an_unsynced_log_can_be_opened_after_a_power_cut(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also if its last save has just filled the zeros, so that ``tail`` looks as if the log had been closed there."""
    log = small(path, sync=False, segment_bytes=1 << 30)
    start, end, size = NOTHING, published(path) or NOTHING, 1000
    while left := end.zeros_end - end.end:
        size = left - (end.end - start.end - size) if 1000 < left < 3000 else 1000
        log.append(bytes(size))
        start, end = end, published(path) or NOTHING
    log._backend.abandon()  # as if the process was killed
    (segment,) = path.glob("*.wal")
    os.truncate(segment, start.end)  # the last save is lost
    monkeypatch.setattr(processes, "boot_id", lambda: 7)
    with small(path, sync=False) as log:
        assert log.last_index == start.value


def test_a_missing_last_segment_is_damage(path: Path) -> None:
    """Also for a reader that had read everything. Such a log is not continued, even if it was never closed."""
    for is_closed in True, False:
        directory = path / str(is_closed)
        log = small(directory)
        for _ in range(10):
            log.append(bytes(1000))
        if is_closed:
            log.close()
        else:
            log._backend.abandon()  # as if the process was killed
        max(directory.glob("*.wal")).unlink()
        with pytest.raises(wal.CorruptionError, match="missing"):
            list(wal.open(directory, "r").follow(11, timeout_s=0))
        with pytest.raises(wal.CorruptionError, match="missing"):
            small(directory)


def test_a_log_without_its_segments_is_not_replaced_by_an_empty_one(path: Path) -> None:
    small(path).close()
    next(path.glob("*.wal")).unlink()
    with small(path) as log:  # it had no values
        log.append(b"a")
    next(path.glob("*.wal")).unlink()
    with pytest.raises(wal.CorruptionError, match="all segments are missing"):
        small(path)
    assert not list(path.glob("*.wal"))


def test_a_shortage_of_descriptors_stops_no_log(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An open log needs no more than it has. A segment becomes longer instead."""
    monkeypatch.setattr(shared_writer, "CHECK_S", 0.0)  # look for the files at each commit
    monkeypatch.setattr(shared_writer, "RETRY_S", 0.0)

    class Limited(OperatingSystem):
        left = 100
        refused = 0

        def open(self, path: Path, flags: int) -> int:
            if not self.left:
                self.refused += 1
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
            self.left -= 1
            return super().open(path, flags)

        def close(self, fd: int) -> None:
            super().close(fd)
            self.left += 1

    fs = Limited()
    with small(path, fs=fs) as log, small(path) as other:
        fs.left = 0
        for _ in range(5):
            log.append(bytes(3000))
        assert len(list(path.glob("*.wal"))) == 1
        other.append(b"in a new segment")
        log.append(b"there, too")
        assert fs.refused
        fs.left = 100
        log.append(bytes(5000))
        log.append(b"last")
        assert len(log) == 9
        assert len(list(path.glob("*.wal"))) == 3


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("change", ["moved", "replaced", "deleted", "without segments"])
@pytest.mark.posix("renaming a directory with open files")
def test_a_writer_stops_soon_if_its_files_are_gone(path: Path, change: str) -> None:
    """Otherwise it would acknowledge values that nobody finds."""
    log = wal.open(path)
    log.append(b"old")
    if change == "without segments":
        next(path.glob("*.wal")).unlink()
    else:
        path.rename(path.with_name("old"))
    if change == "deleted":
        shutil.rmtree(path.with_name("old"))
    if change == "replaced":
        shutil.copytree(path.with_name("old"), path)
    time.sleep(shared_writer.CHECK_S)
    with pytest.raises(wal.WALFailedError, match=r"was moved, replaced, or deleted .* Close and reopen it"):
        log.append(b"lost")
    log.close()
    if change == "replaced":
        with wal.open(path) as log:
            assert values(log) == [b"old"]


def test_a_writer_does_not_touch_a_log_that_has_replaced_its_own(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if it needs another segment before it looks for its files."""
    for number, fill in enumerate([b"x" * 5000, b"x"]):
        monkeypatch.setattr(shared_writer, "CHECK_S", 1000.0)
        log, other = small(path), small(path)
        log.append(fill)
        if fill == b"x":
            other.append(bytes(5000))
            other.append(b"in a new segment")
        path.rename(path.with_name(f"old {number}"))
        shutil.copytree(path.with_name(f"old {number}"), path)
        before = {file: file.read_bytes() for file in path.glob("*") if file.is_file()}
        with pytest.raises(wal.WALFailedError, match="replaced"):
            log.append(b"lost")
        log.close()
        other.close()
        assert {file: file.read_bytes() for file in path.glob("*") if file.is_file()} == before
        shutil.rmtree(path)
