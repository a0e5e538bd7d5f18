"""Group commit: saves that are submitted while another one is written share one write and one sync."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from queue import Queue
from typing import Any

import pytest

import wal
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS
from support.logs import HANG, Disk, HeldDisk, read
from support.processes import in_child
from support.waiting import wait_until
from wal import CommitState, Entry, SnapshotMarker
from wal._segments.directory import commit
from wal._segments.directory.commit import GroupCommit, PendingSave
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS


def entry(index: int, size: int = 5) -> Entry:
    return Entry(index, bytes([index % 256]) * size)


def run(*calls: Callable[[], object]) -> list[threading.Thread]:
    threads = [threading.Thread(target=call) for call in calls]
    for thread in threads:
        thread.start()
    return threads


def join(threads: list[threading.Thread]) -> None:
    for thread in threads:
        thread.join(HANG)
        assert not thread.is_alive()


@pytest.fixture
def held(path: Path) -> Iterator[tuple[wal.WAL, HeldDisk]]:
    """A log in which another thread's save of entry 1 waits for its sync."""
    fs = HeldDisk()
    with wal.WAL.create(path, fs=fs) as log:
        fs.writes.clear()
        threads = run(lambda: log.save(None, [entry(1)]))
        assert fs.begun.wait(HANG)
        yield log, fs
        fs.go_on.set()
        join(threads)


# ------------------------------------------------------------------------------------------------------ a group


@pytest.mark.parametrize("waited_for", [0, 7, 19], ids=["the first", "one in the middle", "the last"])
def test_submitted_saves_are_one_write_and_one_sync(path: Path, waited_for: int) -> None:
    fs = Disk()
    with wal.WAL.create(path, fs=fs) as log:
        pending = [log.submit(CommitState(index), [entry(index)]) for index in range(1, 21)]
        assert not any(save.done for save in pending)
        assert (log.last_index, log.state) == (0, CommitState(0))
        before = len(fs.calls)

        pending[waited_for].wait()

        assert [name for name, _ in fs.calls[before:] if name != "is_at"] == ["pread", "pwrite", "fdatasync"]
        before = len(fs.calls)
        assert all(save.done for save in pending)
        assert (log.last_index, log.state) == (20, CommitState(20))
        for save in pending:
            save.wait()
        assert len(fs.calls) == before
    assert read(path).entries == [entry(index) for index in range(1, 21)]


def test_saves_submitted_during_a_sync_share_the_next_one(held: tuple[wal.WAL, HeldDisk]) -> None:
    log, fs = held
    pending = [log.submit(None, [entry(index)]) for index in range(2, 32)]
    threads = run(*(save.wait for save in pending))
    assert log.last_index == 0
    fs.go_on.set()
    join(threads)

    assert log.last_index == 31
    assert len(fs.writes) == 2
    assert read(log.path).entries == [entry(index) for index in range(1, 32)]


LATER_CALLS: dict[str, Callable[[wal.WAL], None]] = {
    "sync": wal.WAL.sync,
    "close": wal.WAL.close,
    "save": lambda log: log.save_state(CommitState(3)),
    "save_snap": lambda log: log.save_snap(SnapshotMarker(3)),
    "a save of nothing": lambda log: log.save(None, None),
}


@pytest.mark.parametrize("call", LATER_CALLS.values(), ids=LATER_CALLS)
@pytest.mark.parametrize("sync", [True, False], ids=["sync", "no sync"])
def test_later_calls_complete_submitted_saves(path: Path, call: Callable[[wal.WAL], None], sync: bool) -> None:
    with wal.WAL.create(path, sync=sync) as log:
        pending = [log.submit(None, [entry(index)]) for index in (1, 2, 3)]
        call(log)
        assert all(save.done for save in pending)
    assert read(path).entries == [entry(1), entry(2), entry(3)]


def test_saving_an_unchanged_state_waits_until_the_state_is_durable(held: tuple[wal.WAL, HeldDisk]) -> None:
    """Another thread may just be saving the same one."""
    log, fs = held
    submitted = log.submit(CommitState(1), None)
    again = log.submit(CommitState(1), None)
    assert not again.done
    fs.go_on.set()
    again.wait()
    assert submitted.done
    assert log.state == CommitState(1)


@pytest.mark.parametrize("position", range(3))
def test_a_group_is_synced_if_any_of_its_saves_asks_for_it(position: int) -> None:
    disk = SimulatedDisk()
    with wal.WAL.create(disk.top / "log", sync=False, fs=disk) as log:
        log.save(None, [entry(1)])
        for number in range(3):
            if number == position:  # as ``sync()`` does in another thread
                pending = log._commits.submit(lambda state: ([], 0, state), sync=True)
            else:
                log.submit(None, [Entry(wal.NEXT)])
        pending.wait()
        assert wal.WALReader(log.path, fs=SimulatedDisk(disk.synced_files())).last_index == 3


def test_several_threads_can_wait_for_one_save(held: tuple[wal.WAL, HeldDisk]) -> None:
    log, fs = held
    threads = run(*[log.submit(None, [entry(2)]).wait] * 5)
    fs.go_on.set()
    join(threads)
    assert log.last_index == 2


def test_an_index_must_follow_the_submitted_saves(path: Path) -> None:
    with wal.WAL.create(path, replace=True) as log:
        log.submit(None, [entry(1), entry(2)])
        with pytest.raises(wal.IndexOrderError):
            log.submit(None, [entry(4)])
        log.submit(None, [entry(2, 9), entry(3)])
        log.submit(None, [entry(4)]).wait()
    assert read(path).entries == [entry(1), entry(2, 9), entry(3), entry(4)]


# ------------------------------------------------------------------------- the queue alone, without any log


def group_commit(write: Callable[[list[PendingSave]], Any], **options: int) -> GroupCommit:
    return GroupCommit("the log", 0, write, lambda error: OSError(f"stopped: {error}"), **options)


def place(record: int, size: int) -> commit.Place:
    return lambda state: ([record], size, state + size)


def test_a_group_is_limited_in_saves_and_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A save that is longer than the limit is a group by itself."""
    groups: list[list[Any]] = []
    commits = group_commit(lambda group: groups.append([save.records[0] for save in group]), max_bytes=100)
    monkeypatch.setattr(commit, "MAX_GROUP_SAVES", 4)
    for size in [30, 30, 500, 1, 1, 1, 60, 60, 1, 1, 1, 1, 1]:
        last = commits.submit(place(size, size), True)
    last.wait()
    assert groups == [[30, 30], [500], [1, 1, 1, 60], [60, 1, 1, 1], [1, 1]]
    assert commits.state == 688


def test_a_save_that_must_be_alone_is_a_group_by_itself() -> None:
    groups: list[list[Any]] = []
    commits = group_commit(lambda group: groups.append([save.records[0] for save in group]))
    for number in range(6):
        last = commits.submit(place(number, 1), True, alone=number in (2, 5))
    last.wait()
    assert groups == [[0, 1], [2], [3, 4], [5]]


def test_a_thread_that_waits_sleeps_until_its_save_is_done(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the timeout that covers for interrupted threads, all must still be woken."""
    monkeypatch.setattr(commit, "MAX_SLEEP_S", 2 * HANG)
    started, go_on, groups = threading.Event(), threading.Event(), []

    def write(group: list[PendingSave]) -> None:
        groups.append(len(group))
        started.set()
        assert go_on.wait(HANG)

    commits = group_commit(write)
    threads = run(lambda: commits.submit(place(1, 1), True).wait())
    assert started.wait(HANG)
    threads += run(*[lambda: commits.submit(place(1, 1), True).wait()] * 20)
    while len(commits._asleep) < 20:
        time.sleep(0)
    go_on.set()
    join(threads)
    assert groups == [1, 20]
    assert commits.state == 21


def test_a_woken_thread_leads_even_if_the_previous_leader_stalls_after_waking_it(monkeypatch):
    """If it still saw a leader, it would go back to sleep, and nobody would wake it again."""
    monkeypatch.setattr(commit, "MAX_SLEEP_S", 2 * HANG)
    threads, sleeps = [], []

    class Waker(Queue):
        def get(self, *arguments):
            sleeps.append(self)
            return super().get(*arguments)

        def put(self, item):
            super().put(item)
            wait_until(lambda: commits.state == 2 or len(sleeps) > 1)

    def write(group):
        if not threads:
            threads.extend(run(lambda: commits.submit(place(2, 1), True).wait()))
            wait_until(lambda: sleeps)

    commits = group_commit(write)
    commits._new_waker = Waker
    commits.submit(place(1, 1), True).wait()
    written = commits.state
    commits.flush()  # frees a thread that has gone back to sleep
    join(threads)
    assert written == 2


def test_many_threads_lose_no_save_and_no_wake_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commit, "MAX_SLEEP_S", 2 * HANG)
    written: list[int] = []
    commits = group_commit(lambda group: written.extend(save.state for save in group))

    def save() -> None:
        for _ in range(300):
            commits.submit(place(1, 1), True).wait()

    join(run(*[save] * 16))
    assert written == list(range(1, 4801))


# ------------------------------------------------------------------------------------------------------ failures


@pytest.mark.parametrize("call", ["pwrite", "fdatasync"])
def test_a_failure_stops_its_group_and_all_later_saves(path: Path, call: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commit, "MAX_GROUP_SAVES", 2)
    fs = FaultyFileSystem()
    with wal.WAL.create(path, fs=fs) as log:
        log.save(None, [entry(1)])
        pending = [log.submit(None, [entry(index)]) for index in range(2, 10)]
        fs.fail(call, error=5)
        for save in reversed(pending):
            with pytest.raises(wal.WALFailedError) as caught:
                save.wait()
            assert isinstance(caught.value.__cause__, OSError)
            assert save.done
        for later in (lambda: log.submit(None, [entry(10)]), log.sync, lambda: log.release(SnapshotMarker(0))):
            with pytest.raises(wal.WALFailedError):
                later()
        assert log.last_index == 1
    with pytest.raises(wal.WALFailedError):
        pending[0].wait()
    assert read(path).entries[:1] == [entry(1)]


def test_sleeping_threads_are_told_of_a_failure() -> None:
    started, go_on = threading.Event(), threading.Event()
    errors: list[BaseException] = []

    def write(group: list[PendingSave]) -> None:
        started.set()
        assert go_on.wait(HANG)
        raise OSError("the disk has failed")

    def save() -> None:
        try:
            commits.submit(place(1, 1), True).wait()
        except OSError as error:
            errors.append(error)

    commits = group_commit(write)
    threads = run(save)
    assert started.wait(HANG)
    threads += run(*[save] * 5)
    go_on.set()
    join(threads)
    assert {str(error) for error in errors} == {"stopped: the disk has failed"}
    assert len(errors) == 6


class Interrupted(Exception):
    """Raised by a signal handler."""


@pytest.mark.posix("pthread_kill")
def test_an_interrupt_ends_the_waiting_and_not_the_save(held: tuple[wal.WAL, HeldDisk]) -> None:
    log, fs = held

    def handler(*_: object) -> None:
        raise Interrupted

    def interrupt() -> None:
        while not log._commits._asleep:
            time.sleep(0)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)

    pending = log.submit(None, [entry(2)])
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        threads = run(interrupt)
        with pytest.raises(Interrupted):
            pending.wait()
        join(threads)
    finally:
        signal.signal(signal.SIGUSR1, before)
    later = log.submit(None, [entry(3)])
    fs.go_on.set()
    later.wait()
    assert pending.done
    assert read(log.path).entries == [entry(1), entry(2), entry(3)]


@pytest.mark.posix("fork")
def test_a_forked_child_does_not_wait_for_the_leader(held: tuple[wal.WAL, HeldDisk]) -> None:
    """The leader is a thread of the parent, and does not exist in the child."""
    log, _ = held
    pending = log.submit(None, [entry(2)])

    def child() -> None:
        for call in (pending.wait, log.sync, lambda: log.submit(None, [entry(3)])):
            with pytest.raises(wal.WALClosedError, match=str(os.getppid())):
                call()
        log.close()

    assert in_child(child) == "None"


def test_a_pending_save_says_whether_it_is_done(path: Path) -> None:
    with wal.WAL.create(path) as log:
        pending = log.submit(None, [entry(1)])
        assert repr(pending) == "<PendingSave 1 pending>"
        pending.wait()
        assert repr(pending) == "<PendingSave 1 done>"
