"""Many threads and processes at once, on real files and with real locks."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.locks import directory_lock, go_lock, linux, lock_of_another
from support.logs import HANG, SMALL, indexes, read, segments
from support.processes import Child, in_child
from support.unsynced import UNSYNCED, Unsynced
from wal import CommitState, Entry, SnapshotMarker

pytestmark = BOTH_FORMATS

Effort = Callable[..., int]


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


@pytest.fixture(autouse=True)
def _switch_threads_often() -> Iterator[None]:
    before = sys.getswitchinterval()
    sys.setswitchinterval(before / 50)
    yield
    sys.setswitchinterval(before)


def run_together(*calls: Callable[[], object], progress: Callable[[], int] = lambda: 0) -> None:
    """Make each call in a thread, all at once. Raise the first error. Keep waiting as long as ``progress`` grows."""
    start, errors = threading.Barrier(len(calls)), []

    def run(call: Callable[[], object]) -> None:
        try:
            start.wait()
            call()
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=run, args=(call,), daemon=True) for call in calls]
    for thread in threads:
        thread.start()
    for thread in threads:
        while thread.is_alive():
            before = progress()
            thread.join(HANG)
            assert not thread.is_alive() or progress() > before, "a thread hangs"
    if errors:
        raise errors[0]


class Numbered:
    """Saves from many threads, with consecutive indexes."""

    def __init__(self, log: wal.WAL) -> None:
        self.log = log
        self.turn = threading.Lock()
        self.last = log.last_index
        self.acknowledged: list[int] = []

    def save(self) -> int:
        with self.turn:
            pending = self.log.submit(CommitState(self.last + 1), [Entry(self.last + 1, bytes(200))])
            self.last = index = self.last + 1
        pending.wait()
        self.acknowledged.append(index)
        return index


@pytest.mark.parametrize("sync", [True, False], ids=["sync", "no sync"])
@pytest.mark.slow(everywhere=True)
def test_threads_that_save_lose_nothing(path: Path, sync: bool, effort: Effort) -> None:
    saves = effort(quick=60, full=1000, deep=10_000)
    with wal.WAL.create(path, segment_bytes=SMALL, sync=sync, fs=UNSYNCED) as log:
        numbered = Numbered(log)

        def save() -> None:
            for number in range(saves):
                index = numbered.save()
                if number % 10 == 0:
                    log.sync()
                    assert log.entry(index).index == index
                if number % 25 == 0:
                    log.save_snap(SnapshotMarker(index))
                    log.release(SnapshotMarker(index))

        run_together(*[save] * 8)
    assert sorted(numbered.acknowledged) == indexes(path) == list(range(1, 8 * saves + 1))
    assert len(segments(path)) > 5


# Reported in https://github.com/etcd-io/etcd/issues/5374: A save during a close used a closed file.
def test_a_close_loses_no_acknowledged_save(memory: Path, effort: Effort) -> None:
    for number in range(effort(quick=30, full=500, deep=5000)):
        path = memory / str(number)
        log = wal.WAL.create(path, segment_bytes=SMALL, sync=bool(number % 2), fs=UNSYNCED)
        numbered = Numbered(log)

        def save(numbered: Numbered = numbered) -> None:
            with suppress(wal.WALClosedError):
                while True:
                    numbered.save()

        def close(numbered: Numbered = numbered, log: wal.WAL = log, number: int = number) -> None:
            while len(numbered.acknowledged) < number:
                time.sleep(0)
            log.close()
            assert not log._backend._directory.is_open

        run_together(save, save, save, close, close)
        found = indexes(path)
        assert found == list(range(1, len(found) + 1))
        assert len(found) >= max(numbered.acknowledged, default=0)
        wal.WAL.open(path, fs=UNSYNCED).close()


def test_no_save_is_acknowledged_before_its_own_sync(path: Path, effort: Effort) -> None:
    """And after a sync has failed, none is."""

    class Disk(Unsynced):
        written = synced = 0
        failing = False

        def pwrite(self, fd: int, data: bytes | memoryview, offset: int) -> int:
            written = super().pwrite(fd, data, offset)
            self.written += 1
            return written

        def fdatasync(self, fd: int) -> None:
            written = self.written
            time.sleep(0)
            if self.failing:
                raise OSError(5, "the disk has failed")
            self.synced = written

    fs = Disk()
    saves = effort(quick=100, full=3000, deep=30_000)
    with wal.WAL.create(path, fs=fs) as log:
        numbered = Numbered(log)

        def save() -> None:
            for _ in range(saves):
                index = numbered.save()
                assert fs.synced > 0
                assert log.last_index >= index
                assert log._backend._writer.readable_end[1] <= os.path.getsize(segments(path)[-1])

        run_together(*[save] * 8)
        acknowledged = len(numbered.acknowledged)
        fs.failing = True

        def fail() -> None:
            with pytest.raises(wal.WALFailedError):
                numbered.save()

        run_together(*[fail] * 8)
        assert len(numbered.acknowledged) == acknowledged


# Reported in https://github.com/dgraph-io/dgraph/issues/1185: Two processes wrote to one directory.
def test_of_many_writers_one_gets_the_log(memory: Path, effort: Effort) -> None:
    """Threads and processes create the log, or open it. The winner stays alone until all have tried."""
    for number in range(effort(quick=10, full=200, deep=3000)):
        path = memory / str(number)
        if number % 2:
            wal.WAL.create(path, fs=UNSYNCED).close()
        call = partial(wal.WAL.open if number % 2 else wal.WAL.create, path, fs=UNSYNCED)
        assert winners(call) == 1
        assert indexes(path) == [1]


def winners(call: Callable[[], wal.WAL]) -> int:
    """Let four threads and three processes try to get a log. Return how many succeed. Each of them saves an entry."""
    start, tried, finish = os.pipe(), os.pipe(), os.pipe()

    def contend() -> bool:
        log = None
        with suppress(wal.WALLockedError, wal.WALExistsError):
            log = call()
        os.write(tried[1], b"x")
        os.read(finish[0], 1)  # returns when the other end is closed
        if log:
            log.save_entry([Entry(log.last_index + 1)])
            log.close()
        return log is not None

    def contend_in_child() -> bool:
        os.close(start[1])
        os.close(finish[1])
        os.read(start[0], 1)
        return contend()

    outcomes: list[bool] = []
    children = [Child(contend_in_child) for _ in range(3)]
    os.close(start[1])

    def end() -> None:
        for _ in range(7):
            os.read(tried[0], 1)
        os.close(finish[1])

    run_together(end, *[lambda: outcomes.append(contend())] * 4)
    outcomes += [child.wait() == "True" for child in children]
    for fd in (start[0], *tried, finish[0]):
        os.close(fd)
    return outcomes.count(True)


# Reported in https://github.com/etcd-io/etcd/issues/6269: The lock was lost for a moment when a segment was renamed.
@linux
def test_the_lock_is_never_dropped_in_a_rotation(path: Path, effort: Effort) -> None:
    """Neither for another writer of this library nor for a program in Go, which opens the log at a snapshot."""
    rotations = effort(quick=100, full=1000, deep=10_000)

    def try_until_told(reading: int) -> int:
        os.set_blocking(reading, False)
        for attempts in count(1):
            assert not lock_of_another(path, directory_lock)
            with suppress(FileNotFoundError):
                newest = segments(path)[-1]
                assert not lock_of_another(newest, go_lock) or newest not in segments(path)[-10:]
            try:
                if os.read(reading, 1) == b"":
                    return attempts
            except BlockingIOError:
                if attempts == 1:
                    os.write(announce, b"!")
        return 0

    (reading, writing), (started, announce) = os.pipe(), os.pipe()
    with wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED) as log:

        def watch() -> int:
            os.close(writing)
            return try_until_told(reading)

        children = [Child(watch) for _ in range(2)]
        os.close(announce)
        with open(started, "rb") as pipe:
            assert pipe.read(2) == b"!!"
        for index in range(1, rotations + 1):
            log.save_entry([Entry(index, bytes(SMALL))])
        os.close(writing)
        assert all(int(child.wait()) > 1 for child in children)
    os.close(reading)


@pytest.mark.posix("fork")
@pytest.mark.slow
def test_children_forked_while_threads_save_do_no_harm(path: Path, effort: Effort) -> None:
    """Wherever the threads of the parent are, a child neither hangs, nor writes, nor unlocks."""
    done, rounds = threading.Event(), 0

    def use() -> list[str]:
        accepted = []
        for call in (partial(log.save_entry, [Entry(1)]), log.sync, partial(log.release, SnapshotMarker(1))):
            with suppress(wal.WALClosedError):
                call()
                accepted.append("accepted")
        assert log.last_index >= 0
        log.close()
        log.__del__()
        return accepted

    def fork() -> None:
        nonlocal rounds
        try:
            for _ in range(effort(quick=8, full=300, deep=3000)):
                assert in_child(use) == "[]"
                assert in_child(partial(wal.WAL.open, path)) == "WALLockedError"
                rounds += 1
        finally:
            done.set()

    def save() -> None:
        while not done.is_set():
            numbered.save()

    with wal.WAL.create(path, segment_bytes=8 * SMALL, fs=UNSYNCED) as log:
        numbered = Numbered(log)
        run_together(save, save, save, fork, progress=lambda: rounds)
    assert indexes(path) == list(range(1, numbered.last + 1))


@pytest.mark.slow(everywhere=True)
def test_the_newest_snapshot_can_be_opened_next_to_purges(path: Path, effort: Effort) -> None:
    """In each of many lives of a log, two threads purge, also while it is closed."""
    wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED).close()
    marker, removed = SnapshotMarker(0), 0
    for _ in range(effort(quick=15, full=500, deep=5000)):
        log, _, _, entries = wal.read_wal(path, marker, segment_bytes=SMALL, fs=UNSYNCED)
        assert [entry.index for entry in entries] == list(range(marker.index + 1, log.last_index + 1))
        numbered = Numbered(log)

        def purge() -> None:
            nonlocal removed
            with suppress(wal.SnapshotNotFoundError, wal.WALNotFoundError):  # another purge was faster
                while not log.closed:  # noqa: B023
                    removed += len(wal.purge(path, wal.valid_snapshots(path)[-1], fs=UNSYNCED))

        def work() -> None:
            nonlocal marker
            for _ in range(10):
                for _ in range(12):
                    index = numbered.save()  # noqa: B023
                log.save_snap(SnapshotMarker(index))  # noqa: B023
                marker = SnapshotMarker(index)
                log.release(marker)  # noqa: B023
            log.close()  # noqa: B023

        run_together(work, purge, purge)
    assert removed > 5
    assert [entry.index for entry in read(path, marker).entries] == []
