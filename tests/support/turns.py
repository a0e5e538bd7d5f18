"""
Two threads that take turns, so that a test tries each of their races once, and in the same way on every run.

The first thread runs up to a *point*: just before it takes a lock, or makes a call that the test has chosen. Then the
second one runs. From there on, a thread continues until it ends or has to wait for the other::

    for _ in turns:  # once for each point
        log = wal.open(PATH, fs=turns.disk())
        one, two = turns.run(lambda: log.append(b"one"), lambda: log.append(b"two"))

Only one thread runs at a time, so they can share a ``SimulatedDisk``. They must not wait for a condition or an event.
"""

import queue
import sys
import threading
import time
from concurrent.futures import Future
from functools import partial

from support.logs import HANG
from wal._disk import threads
from wal.testing import SimulatedDisk

MAX_TURNS = 1000
"""Threads that have taken this many turns are waiting for each other."""

DISK_POINTS = "relock_directory", "pwrite", "fsync"


class Turns:
    """Replaces the locks of the objects that are created from now on. Those that ``packages`` create are points."""

    def __init__(self, monkeypatch, packages):
        self._monkeypatch = monkeypatch
        self._threads = []
        self._points = self._turns = 0
        self._blocker = None  # the lock at which the second thread has ended its first turn
        self._real_sleep = time.sleep
        waker = type("Waker", (_Waker,), {"turns": self})
        for name, module in sys.modules.copy().items():
            if name.startswith("wal.") and module is not threads:
                lock = partial(_Lock, self, is_point=name.startswith(packages))
                replacements = {"Lock": lock, "RLock": partial(lock, is_reentrant=True), "SimpleQueue": waker}
                for factory in replacements.keys() & vars(module):
                    if getattr(module, factory) is getattr(threads, factory):
                        monkeypatch.setattr(module, factory, replacements[factory])
        monkeypatch.setattr(time, "sleep", self._sleep)

    def __iter__(self):
        self._start, self._is_last = 1, False
        while not self._is_last:
            yield
        assert self._start > 2, "the first thread has reached no point"

    def stop_at(self, target, *names):
        """Make each call of these functions, methods or properties a point."""

        def with_point(call):
            if isinstance(call, property):
                return property(with_point(call.fget))

            def stopping(*arguments, **options):
                self.point()
                return call(*arguments, **options)

            return stopping

        for name in names:
            self._monkeypatch.setattr(target, name, with_point(getattr(target, name)))

    def disk(self, files=None, points=DISK_POINTS):
        """Return a simulated disk with points at these calls."""
        disk = SimulatedDisk(files)
        self.stop_at(disk, *points)
        return disk

    def run(self, first, second):
        """Make two calls, and return their results. In the last round, the second follows the first."""
        calls, results = (first, second), (Future(), Future())
        self._points = self._turns = 0
        self._blocker, self._next_start = None, self._start + 1
        self._is_done = [False, False]
        self._may_run = threading.Semaphore(1), threading.Semaphore(0)

        def main(number):
            self._may_run[number].acquire()
            try:
                results[number].set_result(calls[number]())
            except BaseException as error:
                results[number].set_exception(error)
            self._is_done[number] = True
            self._may_run[1 - number].release()

        self._threads = [threading.Thread(target=main, args=[number], daemon=True) for number in (0, 1)]
        for thread in self._threads:
            thread.start()
        for thread in self._threads:
            thread.join(HANG)
        self._threads = []
        self._is_last, self._start = self._points < self._start, self._next_start
        return results[0].result(0), results[1].result(0)

    def point(self):
        if self._number() == 0:
            self._points += 1
            if self._points == self._start:
                self.switch()

    def switch(self):
        """Let the other thread run until it ends or has to wait."""
        number = self._number()
        self._turns += 1
        assert number is not None and self._turns < MAX_TURNS, "this thread would wait forever"
        if not self._is_done[1 - number]:
            self._may_run[1 - number].release()
            self._may_run[number].acquire()

    def wait_for(self, lock):
        if self._turns == 1:
            self._blocker = lock
        self.switch()

    def released(self, lock):
        """Skip the points at which the second thread would only wait for the same lock again."""
        if lock is self._blocker:
            self._blocker, self._next_start = None, self._points + 1

    def _number(self):
        thread = threading.current_thread()
        return self._threads.index(thread) if thread in self._threads else None

    def _sleep(self, seconds):
        if self._number() is None:
            self._real_sleep(seconds)
        else:
            self.switch()


class _Lock:
    def __init__(self, turns, *, is_point, is_reentrant=False):
        self._turns = turns
        self._is_point = is_point
        self._is_reentrant = is_reentrant
        self._owner = None
        self._depth = 0

    def acquire(self, blocking=True):
        if not (self._is_reentrant and self._is_owned()):
            if self._is_point:
                self._turns.point()
            while self._depth:
                if not blocking:
                    return False
                self._turns.wait_for(self)
        self._owner, self._depth = threading.current_thread(), self._depth + 1
        return True

    def release(self):
        self._depth -= 1
        if not self._depth:
            self._owner = None
            self._turns.released(self)

    def locked(self):
        return self._depth > 0

    def _is_owned(self):
        return self._owner is threading.current_thread()

    __enter__ = acquire

    def __exit__(self, *_):
        self.release()


class _Waker(queue.Queue):
    """A queue whose ``get`` times out after one turn of the other thread."""

    def get(self, block=True, timeout=None):
        if self.empty():
            self.turns.switch()
        return super().get(block=False)
