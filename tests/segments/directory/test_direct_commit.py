"""The path of a save that finds its log idle, and how it meets queued saves."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from itertools import count
from queue import SimpleQueue
from unittest.mock import Mock

import pytest

import wal
from support.interrupts import Interrupt
from support.logs import HANG
from support.races import just_before
from wal._segments.directory import commit
from wal._segments.directory.commit import GroupCommit


def counter(write):
    """Return a log whose state counts its saves. ``write`` gets the state of each."""

    def write_group(group):
        for save in group:
            if save.records:
                write(save.state)
                save.indexes = save.state

    def write_one(records, size, state, sync):
        write(state)
        return state, None

    return GroupCommit("counter", 0, write_group, OSError, write_one=write_one)


SAVE = (lambda state: ([1], 1, state + 1)), True


def test_a_commit_does_not_overtake_a_submitted_save():
    written = []
    commits = counter(written.append)
    pending = commits.submit(*SAVE)
    assert commits.commit(*SAVE) == 2
    assert pending.done
    assert written == [1, 2]


def test_a_submit_does_not_wait_for_a_direct_commit():
    started, resume = threading.Event(), threading.Event()
    commits = counter(lambda _: (started.set(), resume.wait(HANG)))
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(commits.commit, *SAVE)
        assert started.wait(HANG)
        assert commits.submit(*SAVE).state == 2
        assert not first.done()
        resume.set()
        commits.flush()
    assert commits.state == 2


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("threads", [2, 3, 16])
def test_direct_and_queued_commits_lose_no_save_and_no_wake_up(threads, monkeypatch):
    monkeypatch.setattr(commit, "MAX_SLEEP_S", 2 * HANG)
    written = []
    commits = counter(lambda state: (written.append(state), time.sleep(0)))
    with ThreadPoolExecutor(threads) as pool:
        states = sorted(pool.map(lambda _: commits.commit(*SAVE), range(1500), timeout=HANG))
    assert states == written == list(range(1, 1501))


def test_an_interrupted_commit_leaves_no_gap_and_no_lock():
    for number in count(1):
        written = []
        commits = counter(written.append)
        with suppress(KeyboardInterrupt), Interrupt(number) as interrupt:
            commits.commit(*SAVE)
        assert not commits._leader_lock.locked()
        assert not commits._submit_lock.locked()
        if commits.failure is None:
            assert commits.commit(*SAVE) == len(written)
        if interrupt.missed:
            break


@pytest.mark.parametrize("sync", [False, True])
def test_an_idle_log_syncs_as_the_commit_asks(path, sync):
    with wal.WAL.create(path, sync=False) as log:
        log.save(None, [wal.Entry(1)])
        log._commits.commit(lambda state: ([], 0, state), sync)
        assert log._backend._writer._encoder.synced is sync


@pytest.mark.parametrize(
    "call",
    [
        pytest.param(lambda commits, _: commits.commit(*SAVE), id="direct"),
        pytest.param(lambda commits, _: commits.submit(*SAVE).wait(), id="queued"),
        pytest.param(lambda commits, write: commits.between_groups(write, must_succeed=True), id="between groups"),
        pytest.param(lambda commits, write: commits.change_state(int, write), id="change of state"),
    ],
)
def test_an_interrupt_right_after_a_failed_write_does_not_keep_the_log_running(call):
    for number in count(1):
        failed = []

        def write(*_, failed=failed):
            failed.append(True)
            raise OSError("the disk has failed")

        commits = counter(write)
        with suppress(KeyboardInterrupt, OSError), Interrupt(number) as interrupt:
            call(commits, write)
        assert commits.failure is not None or not failed, interrupt.places[-1]
        if interrupt.missed:
            break


def test_close_knows_of_its_failed_write_before_it_closes_the_files():
    """Otherwise the segment would get a footer."""
    commits, failures = counter(lambda _: 1 / 0), []
    commits.submit(*SAVE)
    with pytest.raises(OSError, match="division by zero"):
        commits.close(lambda: failures.append(type(commits.failure)))
    assert failures == [ZeroDivisionError]


def in_another_thread(call, *arguments):
    """Make a call, and return its exception or ``None``."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call, *arguments).exception(HANG)


@pytest.mark.parametrize("is_queued", [False, True])
def test_a_rejected_commit_raises_and_leaves_the_log_running(is_queued):
    commits = counter(Mock(side_effect=commit.Rejected(KeyError())))
    if is_queued:
        commits.submit(*SAVE)
    with pytest.raises(KeyError):
        commits.commit(*SAVE)
    commits.flush()
    with pytest.raises(ZeroDivisionError):
        commits.commit(lambda state: 1 / 0, True)
    commits.check_open()


@pytest.mark.parametrize("call", [GroupCommit.flush, lambda commits: commits.commit(*SAVE)], ids=["flush", "commit"])
def test_a_call_during_a_direct_commit_sleeps_in_the_queue(call):
    errors = []
    commits = counter(lambda _: errors.append(in_another_thread(call, commits)))
    commits._new_waker = lambda: Mock(get=Mock(side_effect=InterruptedError))
    commits.commit(*SAVE)
    assert isinstance(errors[0], InterruptedError) and not commits._asleep


@pytest.mark.parametrize(("call", "error"), [("flush", None), ("flush", OSError), ("close", OSError)])
def test_a_leader_that_was_overtaken_writes_nothing_and_learns_the_outcome(monkeypatch, call, error):
    commits = counter(write := Mock(side_effect=error))
    commits.submit(*SAVE)
    just_before(monkeypatch, commits, "_lead", lambda: in_another_thread(commits.flush))
    with pytest.raises(error) if error else nullcontext():
        commits.flush() if call == "flush" else commits.close(Mock())
    write.assert_called_once()


def test_a_save_that_has_just_been_written_does_not_get_the_failure_of_a_later_one(monkeypatch):
    def overtake(_):
        monkeypatch.undo()
        assert in_another_thread(commits.flush)
        return commits.failure

    commits = counter(Mock(side_effect=[None, OSError]))
    first, _ = commits.submit(*SAVE, alone=True), commits.submit(*SAVE)
    monkeypatch.setattr(GroupCommit, "failure", property(overtake), raising=False)
    first.wait()
    assert commits.failure and not first.records


def test_a_leader_wakes_the_next_leader_and_those_whose_saves_are_done_wake_each_other():
    commits = counter(Mock())
    commits._asleep = {SimpleQueue(): number for number in (1, 1, 2, 3)}
    commits.commit(*SAVE)
    assert [waker.qsize() for waker in commits._asleep] == [1, 0, 1, 0]
    commits.flush()
    assert [waker.qsize() for waker in commits._asleep] == [1, 1, 1, 0]


def test_saves_and_changes_of_state_are_placed_one_at_a_time_until_the_log_is_closed():
    written = []
    commits = counter(written.append)
    for call in commits.commit, commits.submit:  # each step counts only if it has the lock
        call(lambda state: ([1], 1, state + commits._submit_lock.locked()), True)
    commits.change_state(lambda state: state + commits._submit_lock.locked(), written.append)
    commits.close(Mock())
    with pytest.raises(wal.WALClosedError):
        commits.change_state(int, written.append)
    assert written == [1, 2, 3]


def test_a_close_refuses_saves_at_once_and_passes_on_an_interrupt():
    def write(_):
        assert isinstance(in_another_thread(commits.submit, *SAVE), wal.WALClosedError)
        raise KeyboardInterrupt

    commits = counter(write)
    commits.submit(*SAVE)
    with pytest.raises(KeyboardInterrupt):
        commits.close(Mock())


def test_a_close_at_exit_does_not_wait_for_another_close_that_is_frozen(monkeypatch):
    commits = counter(Mock())
    commits._submit_lock = Mock(locked=lambda: True)  # taking this lock raises
    monkeypatch.setattr("sys.is_finalizing", lambda: True)
    commits.close(Mock())
    assert not commits.closed
