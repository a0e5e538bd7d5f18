"""``wal.open``: one log for many threads and processes."""

from __future__ import annotations

import ctypes
import errno
import logging
import os
import shutil
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import wal
from support.damage import overwrite
from support.faults import FaultyFileSystem
from support.frames import frames
from support.logs import HANG, Child, comes_to_its_end, fork, logged, segments
from support.unsynced import UNSYNCED, Unsynced
from wal._disk import processes, watch
from wal._disk.files import OPERATING_SYSTEM, OperatingSystem, open_directory
from wal._disk.forks import call_in_child
from wal._engine import observer, tail
from wal._engine.tail import published
from wal._log import log as log_module
from wal._log.local import shared_writer
from wal._log.local.cursor import Places
from wal._log.log import Log


def small(path: Path, **options: Any) -> Log[bytes]:
    """Open a log with small segments, without syncs."""
    chosen: dict[str, Any] = {"segment_bytes": 4096, "fs": UNSYNCED} | options
    return Log(path, None, **chosen)


def values(log: wal.LogReader[bytes]) -> list[bytes]:
    return [value for _, value in log]


def test_one_call_creates_a_log_and_opens_it_again(path: Path) -> None:
    with wal.open(path) as log:
        assert (log.first_index, log.last_index, len(log)) == (1, 0, 0)
        assert log.append(b"a book") == 1
        assert log.extend([b"a lamp", b"", b"a chair"]) == range(2, 5)
        assert log.extend([]) == range(5, 5)
    with wal.open(path) as log:
        assert log.append(b"more") == 5
        assert list(log) == [(1, b"a book"), (2, b"a lamp"), (3, b""), (4, b"a chair"), (5, b"more")]
        assert (log.first_index, log.last_index, len(log)) == (1, 5, 5)
        assert (log[1], log[-1], log[-5]) == (b"a book", b"more", b"a book")
        assert list(log.read(2, 4)) == [(2, b"a lamp"), (3, b"")]
        assert list(log.read(6)) == []
    with pytest.raises(wal.WALClosedError):
        log.append(b"late")


def test_an_index_that_is_not_there_is_an_error_that_says_why(path: Path) -> None:
    def error(call: Callable[[], object]) -> str:
        with pytest.raises(IndexError) as error:
            call()
        return str(error.value).removeprefix(f"{path}: ")

    with wal.open(path) as log:
        assert error(lambda: log[-1]) == "there is no value -1. The last index is 0"
        assert error(lambda: log[1]) == "there is no value 1 yet. The last index is 0"
        log.extend([b"a", b"b", b"c"])
        for call in log.__getitem__, lambda start: next(log.read(start)), lambda start: next(log.follow(start)):
            assert error(partial(call, 0)) == "there is no value 0. Indexes start at 1"
        assert error(lambda: log[-4]) == "there is no value -4. The last index is 3"
        assert error(lambda: log[4]) == "there is no value 4 yet. The last index is 3"
        log.trim(4)
        for index in 3, -1:
            assert error(partial(log.__getitem__, index)) == "value 3 was trimmed. The log starts at 4"
        for wrong in "1", 1.0, None:
            with pytest.raises(TypeError):
                log[wrong]  # type: ignore[index]
        with pytest.raises(ValueError, match="an index of at least 1, not 0"):
            wal.consumer(path, "shipper", start=0)


def test_a_value_that_is_appended_just_now_is_not_reported_as_lost(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(path) as log:
        last_index = wal.LogReader.last_index.fget

        def then_append(self):
            monkeypatch.undo()
            index = last_index(self)
            log.append(b"new")
            return index

        monkeypatch.setattr(wal.LogReader, "last_index", property(then_append))
        with pytest.raises(wal.UnavailableError, match="there is no value 1 yet"):
            log[1]
        assert log[1] == b"new"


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
        wal.open(path, "w")  # type: ignore[call-overload]


def test_mistakes_are_explained(path: Path) -> None:
    with small(path) as log:
        log.extend([b"1", b"2", b"3"])
    with wal.open(path, "r") as reader:
        assert reader[-1] == b"3"
        with pytest.raises(TypeError, match=r"use read\(1, 3\)"):
            reader[1:3]  # type: ignore[index]
        with pytest.raises(TypeError, match="not reversible"):
            reversed(reader)
        with pytest.raises(TypeError, match="b'4' is one value"):
            log.extend(b"4")  # type: ignore[arg-type]
    with pytest.raises(TypeError, match=r"Name other arguments: wal\.open\(path, codec=\.\.\.\)"):
        wal.open(path, wal.JSON(dict))  # type: ignore[call-overload]
    with pytest.raises(TypeError, match=r"path must be a directory, .* not None"):
        wal.open(None)  # type: ignore[call-overload]
    with pytest.raises(ValueError, match='start must be "oldest", "newest", or an index of at least 1, not \'latest\''):
        wal.consumer(path, "shipper", start="latest")  # type: ignore[call-overload]
    assert not [*(path / "consumers").iterdir()]


def test_without_a_tail_file_everything_is_read(path: Path) -> None:
    """As in a copy of the log, or after the machine was started."""
    with wal.open(path) as log:
        log.extend([b"a", b"b"])
    (path / "tail").unlink()
    reader = wal.open(path, "r")
    assert values(reader) == [b"a", b"b"]
    assert reader.last_index == 2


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
    start, end, size = tail.NOTHING, published(path) or tail.NOTHING, 1000
    while left := end.zeros_end - end.end:
        size = left - (end.end - start.end - size) if 1000 < left < 3000 else 1000
        log.append(bytes(size))
        start, end = end, published(path) or tail.NOTHING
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


@pytest.mark.parametrize("change", ["moved", "replaced", "deleted", "without segments"])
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
    with pytest.raises(wal.WALFailedError, match=r"was moved, replaced, or deleted .* Close it, and open it again"):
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


def test_a_rejected_value_changes_nothing(path: Path) -> None:
    with wal.open(path) as log:
        for wrong in ("text", None, bytearray(b"x")):
            with pytest.raises(TypeError, match="must be bytes"):
                log.append(wrong)  # type: ignore[arg-type]
            with pytest.raises(TypeError, match="must be bytes"):
                log.extend([b"good", wrong])  # type: ignore[list-item]
        with pytest.raises(TypeError, match="Path is a class"):
            log.append(Path)  # type: ignore[arg-type]
        with pytest.raises(wal.EntryTooLargeError, match="split it"):
            log.append(bytes(8_000_001))
        assert log.append(b"next") == 1


def test_a_codec_cannot_end_an_extend(path: Path) -> None:
    class Codec:
        def encode(self, value: int) -> bytes:
            return next(b"%d" % each for each in (1, 2) if each == value)

        def decode(self, data: bytes) -> int:
            return int(data)

    with wal.open(path, codec=Codec()) as log:
        with pytest.raises(StopIteration):
            log.extend([1, 3, 2])
        assert log.last_index == 0


def test_a_long_extend_is_one_save(path: Path) -> None:
    """It takes several entries, which readers written in Go accept, and is there as a whole or not at all."""
    long = [bytes([i]) * 3_000_000 for i in range(7)]
    with small(path, segment_bytes=16_000_000) as log:
        log.append(b"first")
        size = published(path).end  # type: ignore[union-attr]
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


def test_any_value_is_found_in_many_segments(path: Path) -> None:
    with small(path) as log:
        for number in range(0, 2000, 4):
            log.extend([b"%d" % (number + i) * 9 for i in range(4)])
        assert len(list(path.glob("*.wal"))) > 10
        for reader in log, wal.open(path, "r"):
            for index in (1, 2, 3, 4, 1000, 777, 1999, 2000, 1000):
                assert reader[index] == b"%d" % (index - 1) * 9
            assert [index for index, _ in reader.read(500)] == [*range(500, 2001)]


def test_many_threads_append(path: Path) -> None:
    """Each gets the index of its value, and many values share a sync."""
    found: dict[int, bytes] = {}
    syncs = []

    class Syncs(wal.Observer):
        def committed(self, commit: wal.Commit) -> None:
            syncs.append(commit.records)

    with wal.open(path, observer=Syncs()) as log:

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


def test_values_are_appended_in_the_order_of_submission(path: Path) -> None:
    with wal.open(path) as log:
        first, second = log.submit([b"a", b"b"]), log.submit([b"c"])
        assert not list(log), "nothing is written in the background"
        assert second.wait() == range(3, 4)
        assert len(log) == 3, "waiting for the second one saves the first, too"
        assert first.wait() == range(1, 3)
        log.submit([b"d"])
    assert values(wal.open(path, "r")) == [b"a", b"b", b"c", b"d"], "close() completes what was submitted"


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
    monkeypatch.setattr(tail, "LOCK_WARNING_S", 0.1)
    monkeypatch.setattr(tail, "LOOK_S", 0.01)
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
        while "for this process, which has locked the log" not in caplog.text:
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


# ------------------------------------------------------------------------------------------------------- processes


def test_a_forked_child_appends_to_the_log_of_its_parent(path: Path) -> None:
    """While threads of the parent append, too."""
    stop = threading.Event()
    with small(path) as log:

        def append() -> None:
            while not stop.is_set():
                log.append(b"parent")

        def append_in_child() -> None:
            for _ in range(50):
                log.append(b"child")
            log.close()

        threads = [threading.Thread(target=append) for _ in range(3)]
        for thread in threads:
            thread.start()
        try:
            children = [Child(append_in_child) for _ in range(4)]
            for child in children:
                with child:
                    assert child.wait() == "None"
        finally:
            stop.set()
            for thread in threads:
                thread.join()
        assert values(log).count(b"child") == 200


def test_a_fork_that_python_does_not_know_of_mixes_nothing(path: Path) -> None:
    """uWSGI does that, with its default settings. Parent and child would have the same lock."""
    with wal.open(path) as log, wal.Queue(path / "queue") as queue, wal.consumer(path, "reader") as reader:
        log.append(b"parent")
        queue.put(b"parent")
        reader.poll()
        children = []
        for _ in range(3):
            child = ctypes.PyDLL(None).fork()
            if not child:
                code = 1
                with suppress(BaseException):
                    for _ in range(100):
                        log.append(b"child")
                        queue.put(b"child")
                    with suppress(wal.WALClosedError):
                        reader.commit()
                        os._exit(2)
                    code = 0
                os._exit(code)
            children.append(child)
        for _ in range(100):
            log.append(b"parent")
        assert [os.waitpid(child, 0)[1] for child in children] == [0] * 3
        assert Counter(values(log)) == {b"parent": 101, b"child": 300}
        assert len(queue) == 301


def test_threads_of_a_child_can_append_at_once_after_such_a_fork(path: Path) -> None:
    class Other:
        """Another owner, for which the child has more to do."""

    other = Other()
    call_in_child(other, lambda _: time.sleep(0.2))
    with wal.open(path) as log:
        child = ctypes.PyDLL(None).fork()
        if not child:
            code = 1
            with suppress(BaseException):
                with ThreadPoolExecutor(3) as pool:
                    code = sorted(pool.map(log.append, [b"child"] * 3)) != [1, 2, 3]
            os._exit(code)
        assert os.waitpid(child, 0)[1] == 0


def test_what_a_child_opens_after_such_a_fork_stays_open(path: Path) -> None:
    with wal.open(path) as log:
        log.append(b"parent")
        child = ctypes.PyDLL(None).fork()
        if not child:
            code = 1
            with suppress(BaseException), wal.consumer(path, "child") as reader:
                log.append(b"child")
                reader.poll()
                reader.commit()
                code = 0
            os._exit(code)
        assert os.waitpid(child, 0)[1] == 0


@pytest.mark.parametrize("is_opening", [False, True])
def test_a_dead_parent_does_not_keep_its_lock(path: Path, is_opening: bool) -> None:
    """Although its idle child has inherited all descriptors, maybe while another thread was opening the log."""
    read, write = os.pipe()
    locked = threading.Event()

    class Slow(OperatingSystem):
        def relock_directory(self, fd: int) -> None:
            super().relock_directory(fd)
            locked.set()
            time.sleep(60)

    parent = fork()
    if parent == 0:
        log = small(path)
        log.append(b"parent")
        assert log._backend._writer
        if is_opening:
            threading.Thread(target=small, args=[path], kwargs={"fs": Slow()}).start()
            locked.wait()
        else:
            OperatingSystem().relock_directory(log._backend._writer._directory.fd)
        if fork() == 0:
            os.write(write, b"%d" % os.getpid())
        time.sleep(60)
        os._exit(0)
    idle = int(os.read(read, 10))
    try:
        os.kill(parent, signal.SIGKILL)
        os.waitpid(parent, 0)
        with small(path) as log:
            assert log.append(b"stranger") == 2
    finally:
        os.kill(idle, signal.SIGKILL)


# ------------------------------------------------------------------------------------------------ follow, trim, keep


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
        writer = threading.Timer(0.02, log.append, (b"2",))
        writer.start()
        assert list(log.follow(timeout_s=0.2)) == [(1, b"1"), (2, b"2")]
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


def test_a_trim_does_not_disturb_those_who_start_to_read(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(path) as log, wal.open(path, "r") as reader:
        log.append(b"old")
        first_index: Any = vars(wal.LogReader)["first_index"].fget

        def renew(before: bool) -> None:
            """Trim all values and append another one, just before or after the reader asks for the first index."""

            def interrupted(self: wal.LogReader[bytes]) -> int:
                monkeypatch.undo()
                index = 0 if before else first_index(self)
                log.trim(log.last_index + 1)
                log.append(b"new")
                return int(first_index(self) if before else index)

            monkeypatch.setattr(wal.LogReader, "first_index", property(interrupted))

        renew(before=True)
        assert len(reader) >= 0
        renew(before=False)
        assert list(reader.read()) == []  # what was there when it started is gone
        renew(before=False)
        assert next(reader.follow()) == (4, b"new")


def test_an_empty_log_is_true(path: Path) -> None:
    with wal.open(path) as log:
        assert log and len(log) == 0


def test_trim_frees_whole_segments_and_indexes_continue(path: Path) -> None:
    with small(path) as log:
        for number in range(100):
            log.append(b"%d" % number * 100)
        first = log.trim(50)
        assert 1 < first <= 50
        assert log.first_index == first
        assert next(iter(log)) == (first, b"%d" % (first - 1) * 100)
        with pytest.raises(wal.CompactedError, match="was trimmed"):
            log[first - 1]
        assert log.trim(1) == first
        assert log.trim(101) == 101
        assert (len(log), values(log), len(list(path.glob("*.wal")))) == (0, [], 1)
        names = {*path.iterdir()}
        assert log.trim(101) == 101
        assert {*path.iterdir()} == names, "there was nothing to do"
        assert log.append(b"next") == 101
    assert dict(wal.open(path, "r")) == {101: b"next"}


def test_a_new_segment_removes_unfinished_ones_and_no_other_files(path: Path) -> None:
    """A state machine may be writing a snapshot here at the same time."""
    others = {"report.tmp", f"{7:016x}.snap.tmp", "cache.tmp"}
    unfinished = path / f"{9:016x}-{9:016x}.wal.tmp"
    (path / "cache.tmp").mkdir(parents=True)
    for name in others - {"cache.tmp"}:
        (path / name).write_bytes(b"precious")
    with small(path) as log:
        unfinished.write_bytes(b"half of it")
        log.append(bytes(5000))
        log.append(b"in a new segment")
        assert len(segments(path)) == 2
    assert {file.name for file in path.glob("*.tmp")} == others


def test_keep_bounds_the_log(path: Path) -> None:
    """By age, whatever consumers need; or by what all consumers have committed."""
    removed: list[str] = []

    class Purges(wal.Observer):
        def purged(self, names: list[str]) -> None:
            removed.extend(names)

    def fill(name: str, keep: wal.Keep, before: Callable[[Path], object] = lambda _: None) -> int:
        with small(path / name, keep=keep, observer=Purges()) as log:
            before(log.path)
            for _ in range(200):
                log.append(bytes(500))
            return log.first_index

    assert fill("all", wal.Keep()) == 1
    assert not removed
    assert fill("seconds", wal.Keep(seconds=3600)) == 1
    assert fill("no seconds", wal.Keep(seconds=0)) > 150
    assert fill("no consumer", wal.Keep(consumed=True)) == 1

    def consume(directory: Path) -> None:
        with wal.open(directory) as log, wal.consumer(directory, "slow") as consumer:
            log.extend([b"x"] * 10)
            consumer.poll()
            consumer.commit()

    assert fill("consumer", wal.Keep(consumed=True), consume) <= 11
    assert removed


def test_old_segments_are_removed_quickly(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Others cannot append meanwhile. So an append removes only some, and does not look at all that are kept."""
    disk = FaultyFileSystem()
    monkeypatch.setattr("wal._log.local.backend.MAX_REMOVED", 10)
    with small(path, fs=disk) as log:
        for _ in range(100):
            log.append(bytes(5000))
        del disk.trace[:]
        assert log.trim(40) == 40
        assert disk.trace.count("listdir") < 20
    with small(path, fs=disk, keep=wal.Keep(seconds=3600)) as log:
        del disk.trace[:]
        log.append(bytes(5000))
        assert disk.trace.count("open") < 20
        assert log.first_index == 40
    with small(path, keep=wal.Keep(seconds=0)) as log:
        assert log.first_index == 50
        log.append(bytes(5000))
        assert log.first_index == 60


def test_a_wrong_clock_does_not_keep_old_values_forever(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with small(path, keep=wal.Keep(seconds=60)) as log:
        with monkeypatch.context() as patch:
            patch.setattr(time, "time_ns", lambda now=time.time_ns: now() + 10**18)
            for _ in range(3):
                log.append(bytes(5000))
        for _ in range(3):
            log.append(bytes(5000))
        assert log.first_index == 1, "nobody knows how old they are"
        monkeypatch.setattr(time, "time", lambda now=time.time: now() + 100)
        monkeypatch.setattr(time, "monotonic", lambda now=time.monotonic: now() + 100)
        log.append(bytes(5000))
        assert log.first_index == 7


def test_a_clock_that_was_behind_removes_nothing_new(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some machines start in 1970, until they have asked a time server."""
    with small(path, keep=wal.Keep(seconds=60)) as log:
        log.append(bytes(5000))
        with monkeypatch.context() as patch:
            patch.setattr(time, "time_ns", lambda: 10**9)
            log.append(bytes(5000))
        for _ in range(3):
            log.append(bytes(5000))
        assert log.first_index == 1


def test_a_long_trim_does_not_hold_up_appends_and_consumers(path: Path) -> None:
    class Slow(Unsynced):
        def unlink(self, path: Path) -> None:
            super().unlink(path)
            if path.suffix == ".wal":
                slow.set()
                time.sleep(0.001)

    slow = threading.Event()
    with small(path) as log:
        for _ in range(1000):
            log.append(bytes(5000))
    with small(path, fs=Slow()) as log, ThreadPoolExecutor() as pool:
        trimming = pool.submit(log.trim, 1000)
        slow.wait()
        log.append(b"more")
        with wal.consumer(path, "c"):
            assert not trimming.done()
        assert trimming.result() > 990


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


def test_a_reader_notices_that_the_log_was_replaced(path: Path) -> None:
    with wal.open(path) as log:
        log.extend([b"old"] * 10)
        for _ in range(70):
            log.append(bytes(900))
    with wal.open(path, "r") as reader:
        assert reader[80] == bytes(900)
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
    reader: wal.LogReader[bytes] = wal.LogReader(path, None, Places(disk, path))
    assert reader[-1] == bytes(100)
    del disk.trace[:]
    assert reader[5] == bytes(100) and len(reader) == 1000
    assert len(disk.trace) < 100


def test_nothing_to_append_needs_no_file(path: Path) -> None:
    """Otherwise, a moment without free file descriptors would stop the log."""
    fs = FaultyFileSystem()
    with small(path, fs=fs) as log:
        log.append(b"a")
        fs.fail("open", error=errno.EMFILE)
        assert log.extend([]) == range(2, 2)


def size(path: Path) -> int:
    return sum(file.stat().st_size for file in path.glob("*.wal"))


@pytest.mark.parametrize("length", [1000, 50_000])
def test_a_limit_in_bytes_is_never_exceeded(path: Path, length: int) -> None:
    limit = 1_000_000
    with small(path, keep=wal.Keep(bytes=limit), segment_bytes=16_000_000) as log:
        sizes = []
        for _ in range(3_000_000 // length):
            log.append(bytes(length))
            sizes.append(size(path))
        assert max(sizes) <= limit
        assert min(sizes[-30:]) > limit * 0.7


def test_a_time_limit_of_the_program_is_not_taken_for_a_disk_error(path: Path) -> None:
    fs = FaultyFileSystem()
    with small(path, fs=fs) as log, logged() as messages:
        fs.fail("create", error=TimeoutError("time limit"))  # from a signal handler
        with pytest.raises(wal.WALFailedError, match="time limit"):
            for _ in range(10):
                log.append(bytes(5000))
        assert not any("cannot start a new segment" in message for message in messages)


def test_a_full_log_refuses_values_until_consumers_have_committed(path: Path) -> None:
    """It must not remove what a consumer still needs, and not stop for good."""
    limit = 1_000_000
    with (
        small(path, keep=wal.Keep(consumed=True, bytes=limit), segment_bytes=16_000_000) as log,
        wal.consumer(path, "shipper") as shipper,
    ):
        shipped = []
        for _ in range(3):
            with pytest.raises(wal.LogFullError, match="consumer 'shipper' still needs"):
                while True:
                    log.append(bytes(5000))
            assert limit * 0.7 < size(path) <= limit
            while values := shipper.poll(10_000, timeout_s=0):  # so there may be one commit for all of them
                shipped += [index for index, _ in values]
                shipper.commit()
        assert log.append(b"more") == len(shipped) + 1
        assert shipped == list(range(1, len(shipped) + 1))


def test_values_that_fill_the_log_are_saved_even_if_nobody_waits_for_them(path: Path) -> None:
    """Otherwise, no consumer can make room."""
    keep = wal.Keep(consumed=True, bytes=1_000_000)
    with small(path, keep=keep, segment_bytes=16_000_000) as log, wal.consumer(path, "shipper") as shipper:
        submitted = 0
        with pytest.raises(wal.LogFullError, match="consumer 'shipper' still needs"):
            while True:
                log.submit([bytes(100_000)])
                submitted += 1
        assert len(shipper.poll(timeout_s=0)) == submitted > 5
        shipper.commit()
        assert log.submit([bytes(100_000)]).wait().start == submitted + 1


def test_values_that_never_fit_into_the_log_are_rejected_at_once(path: Path) -> None:
    with small(path, keep=wal.Keep(consumed=True, bytes=1_000_000, wait_s=None)) as log:
        with pytest.raises(wal.EntryTooLargeError, match=r"75% of the log's limit \(1,000,000 bytes\); split them"):
            log.append(bytes(750_000))
        assert log.append(bytes(740_000)) == 1


def test_a_full_log_can_wait_for_its_consumers(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    keep = wal.Keep(consumed=True, bytes=1_000_000, wait_s=None)
    with small(path, keep=keep, segment_bytes=16_000_000) as log, wal.consumer(path, "shipper") as shipper:

        def ship() -> None:
            while not caplog.messages:
                time.sleep(0.001)
            while shipper.position < 500:
                shipper.poll()
                shipper.commit()

        thread = threading.Thread(target=ship)
        thread.start()
        for _ in range(500):
            log.append(bytes(5000))
        thread.join()
    (warning,) = caplog.messages  # although it has waited several times
    assert "append waits: the log is full (1,000,000 bytes), and consumer 'shipper' still needs" in warning


def test_consumed_values_are_removed_before_a_segment_is_full(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with small(path, keep=wal.Keep(consumed=True)) as log, wal.consumer(path, "shipper") as shipper:
        log.extend([bytes(1000)] * 10)
        log.append(b"in another segment")
        shipper.poll()
        shipper.commit()
        monkeypatch.setattr(time, "monotonic", lambda now=time.monotonic: now() + 2)
        log.append(b"next")
        assert log.first_index > 10


def test_what_to_keep_is_checked_before_anything_is_written(path: Path) -> None:
    wrong: list[tuple[dict[str, Any], str]] = [
        ({"bytes": "100MB"}, r"bytes must be a number, such as bytes=100_000_000, not '100MB'"),
        ({"bytes": 100}, "at least 1,000,000"),
        ({"seconds": -1}, "seconds must be 0 or greater"),
        ({"consumed": True, "seconds": 1}, "Leave out seconds"),
        ({"wait_s": 1}, "needs a limit"),
        ({"wait_s": None}, "needs a limit"),
    ]
    for options, message in wrong:
        with pytest.raises((TypeError, ValueError), match=message):
            wal.Keep(**options)
    with pytest.raises(TypeError, match=r"keep must be a wal\.Keep, such as wal\.Keep\(bytes=100_000_000\), not 100"):
        wal.open(path, keep=100)  # type: ignore[call-overload]
    assert not path.exists()


# ---------------------------------------------------------------------------------------------------- interruptions


def test_a_signal_handler_can_close_the_log(path: Path) -> None:
    """The interrupted append finishes, and then the log is closed."""
    log: Log[bytes]

    class Interrupted(OperatingSystem):
        def fdatasync(self, fd: int) -> None:
            signal.raise_signal(signal.SIGUSR1)
            super().fdatasync(fd)

    log = Log(path, None, fs=Interrupted())
    before = signal.signal(signal.SIGUSR1, lambda *_: log.close())
    try:
        assert log.append(b"interrupted") == 1
    finally:
        signal.signal(signal.SIGUSR1, before)
    with pytest.raises(wal.WALClosedError):
        log.append(b"late")
    with wal.open(path) as log:
        assert values(log) == [b"interrupted"]


def test_a_signal_handler_can_read_while_the_log_is_read(path: Path) -> None:
    """At every line of the code that remembers where values are."""
    interruptions = 0

    def interrupt(frame: FrameType, event: str, _: object) -> Any:
        nonlocal interruptions
        if frame.f_code.co_qualname.startswith("Places.") and event == "line":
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
    close = tail.TailFile.close

    def interrupt(file: tail.TailFile, *, unlock: bool = True) -> None:
        if unlock:
            raise KeyboardInterrupt
        close(file, unlock=False)

    log = wal.open(path)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt) as interrupted:
        patch.setattr(tail.TailFile, "close", interrupt)
        log.close()
    with wal.open(path) as log:
        assert log.append(b"one") == 1
    assert interrupted.value  # until here, it keeps all local variables of close()
