"""Saves keep sharing their syncs while other calls, such as ``release``, take turns with the leader."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from queue import SimpleQueue
from unittest.mock import Mock

import pytest

from support.interrupts import Interrupt
from support.logs import HANG
from support.waiting import wait_until
from wal._segments.directory import commit
from wal._segments.directory.commit import GroupCommit

SAVE = (lambda state: ([1], 1, state + 1)), True


@pytest.fixture
def groups():
    """The number of saves in each group that was written."""
    return []


@pytest.fixture
def commits(groups, monkeypatch):
    monkeypatch.setattr(commit, "MAX_SLEEP_S", 2 * HANG)
    return GroupCommit("counter", 0, lambda group: groups.append(len(group)), OSError)


class HandedOver:
    """A lock whose first owner does not get the GIL until ``resume`` is set. Until then, it is not ``locked``."""

    def __init__(self):
        self.asked, self.resume = [], threading.Event()
        self._lock = threading.Lock()

    def locked(self):
        return self.resume.is_set() and self._lock.locked()

    def __enter__(self):
        self.asked.append(threading.get_ident())
        self._lock.acquire()
        assert self.resume.wait(HANG)

    def __exit__(self, *_):
        self._lock.release()


def test_saves_do_not_line_up_behind_a_leader_that_waits_for_the_gil(commits, groups):
    """Each would become a leader in turn, and the line would never end."""
    commits._leader_lock = lock = HandedOver()
    sleeps = []

    class Waker(SimpleQueue):
        def get(self, *arguments):
            sleeps.append(self)
            return super().get(*arguments)

    commits._new_waker = Waker
    with ThreadPoolExecutor(9) as pool:
        calls = [pool.submit(commits.between_groups, Mock())]
        try:
            wait_until(lambda: lock.asked, pause_s=0.001)
            calls += [pool.submit(commits.commit, *SAVE) for _ in range(8)]
            wait_until(lambda: len(sleeps) + len(lock.asked) == 9, pause_s=0.001)
        finally:
            lock.resume.set()
        for call in calls:
            call.result(HANG)
    assert (len(lock.asked), groups) == (1, [8])


@pytest.mark.parametrize("name", ["_leader_lock", "_submit_lock"])
def test_a_close_at_exit_does_not_wait_for_a_thread_that_was_frozen_as_it_got_a_lock(commits, monkeypatch, name):
    setattr(commits, name, lock := HandedOver())
    with ThreadPoolExecutor(2) as pool:
        try:
            pool.submit(commits.commit, *SAVE)
            wait_until(lambda: lock.asked, pause_s=0.001)
            monkeypatch.setattr(sys, "is_finalizing", lambda: True)
            closing = pool.submit(commits.close, Mock())
            wait_until(lambda: closing.done() or len(lock.asked) > 1, pause_s=0.001)
            assert len(lock.asked) == 1
        finally:
            lock.resume.set()
    assert not commits.closed


@pytest.mark.parametrize(
    "call",
    [
        pytest.param(lambda commits: commits.commit(*SAVE), id="save"),
        pytest.param(lambda commits: commits.between_groups(Mock()), id="between groups"),
        pytest.param(lambda commits: commits.change_state(int, lambda _: None), id="change of state"),
    ],
)
def test_an_interrupted_call_leaves_no_thread_counted_and_no_save_half_queued(call):
    """Later saves would sleep forever, or wait for a save that nobody writes."""
    for number in count(1):
        commits = GroupCommit("counter", 0, lambda group: None, OSError)
        with suppress(KeyboardInterrupt), Interrupt(number) as interrupt:
            call(commits)
        assert not commits._is_busy(), interrupt.places[-1]
        if commits.failure is None:
            commits.flush()
            assert (commits._queue, commits.state) == ([], commits.submitted_state), interrupt.places[-1]
        if interrupt.missed:
            break


def test_calls_between_groups_do_not_starve_a_save(commits, groups):
    def let_the_others_wait():
        calls.append(pool.submit(commits.between_groups, lambda: groups.append("next call")))
        wait_until(lambda: len(commits._leaders) == 2, pause_s=0.001)
        calls.extend(pool.submit(commits.commit, *SAVE) for _ in range(3))
        wait_until(lambda: len(commits._asleep) == 3, pause_s=0.001)

    calls = []
    with ThreadPoolExecutor(4) as pool:
        commits.between_groups(let_the_others_wait)
        for call in calls:
            call.result(HANG)
    assert groups == [3, "next call"]


def test_a_call_between_groups_leaves_saves_that_nobody_waits_for(commits, groups):
    commits.submit(*SAVE)
    commits.between_groups(Mock())
    assert groups == []


def test_a_flush_in_the_middle_of_a_submit_does_not_stop_the_log(commits, groups):
    """Without the GIL, another thread can run between any two lines."""

    def flush_at_each_line(frame, event, _):
        if frame.f_code is GroupCommit._submit.__code__:
            errors.append(pool.submit(commits.flush).exception(HANG))
            return flush_at_each_line
        return None

    errors, before = [], sys.gettrace()
    with ThreadPoolExecutor(1) as pool:
        sys.settrace(flush_at_each_line)
        try:
            commits.submit(*SAVE)
        finally:
            sys.settrace(before)
    assert (set(errors), groups) == ({None}, [1])
