"""Each race between two threads of a queue."""

import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial

import pytest

import wal
from support.interrupts import interrupted_after
from support.logs import HANG
from support.processes import in_child
from support.queues import fail, is_empty, take
from support.races import just_before
from support.turns import Turns
from wal._queue.attempts import AttemptsFile
from wal._queue.backlog import Backlog
from wal._queue.dispatcher import Dispatcher
from wal._queue.jobs import JobCounts
from wal._queue.schedule import Schedule
from wal._queue.session import Session
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "jobs"
LARGE = bytes(3000)
"""When this job is finished, compaction moves the unfinished ones before it."""


@pytest.fixture(autouse=True)
def _small_segments(monkeypatch):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1000)


@pytest.fixture
def turns(monkeypatch):
    turns = Turns(monkeypatch, "wal._queue")
    turns.stop_at(wal.Log, "append", "extend", "submit", "trim", "read")
    return turns


def start(queue):
    """Take a job, and return the call that ends its ``with`` block, with an error or without."""
    block = queue.take(timeout_s=0)
    block.__enter__()
    return lambda error=None: block.__exit__(error and type(error), error, None)


def contents(queue):
    """Take all jobs. Return them, and the dead letters."""
    jobs = [take(queue, 0) for _ in range(len(queue))]
    assert is_empty(queue)
    return jobs, [failed.job for failed in queue.failed()]


def after_power_cut(disk):
    with wal.Queue(PATH, retry_delay_s=0, fs=SimulatedDisk(disk.synced_files())) as queue:
        return len(queue), len(queue.failed())


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("error", "is_compaction_first"),
    [(None, True), (None, False), (ValueError(), False)],
    ids=["finished during compaction", "compacted while it is finished", "compacted while it is dead-lettered"],
)
def test_a_job_that_ends_while_it_is_moved_does_not_come_back(turns, error, is_compaction_first):
    was_moved = set()
    for _ in turns:
        with wal.Queue(PATH, attempts=1, fs=(disk := SimulatedDisk())) as queue:
            queue.put(b"slow", LARGE)
            end_slow, compact = partial(start(queue), error), start(queue)
            queue.put(b"next")  # so that a copy is not trimmed at once
            turns.run(*((compact, end_slow) if is_compaction_first else (end_slow, compact)))
            was_moved.add(queue._log.last_index > 6)
            assert after_power_cut(disk) == (1, bool(error))
            assert contents(queue) == ([b"next"], [b"slow"] if error else [])
    assert True in was_moved


def test_two_threads_that_compact_move_a_job_once(turns, caplog):
    for _ in turns:
        with wal.Queue(PATH, fs=(disk := SimulatedDisk())) as queue:
            queue.put(b"slow", LARGE)
            end_slow, compact = start(queue), start(queue)

            def work():
                queue.put(LARGE)
                take(queue, 0)

            turns.run(compact, work)
            assert after_power_cut(disk) == (1, 0)
            end_slow()
            assert contents(queue) == ([], []) and not caplog.records


def test_two_threads_that_take_the_first_jobs_get_one_each(turns):
    for _ in turns:
        with wal.Queue(PATH, fs=SimulatedDisk()) as queue:
            queue.put(b"one", b"two")
            assert sorted(turns.run(partial(take, queue, 0), partial(take, queue, 0))) == [b"one", b"two"]
            assert len(queue) == 0


each_close = pytest.mark.parametrize(
    "close", [wal.Queue.close, lambda queue: queue._session.abort()], ids=["close", "Ctrl-C"]
)


@pytest.mark.one_quick_case
@each_close
def test_a_close_during_the_first_take_costs_no_attempt_and_leaves_no_lock(turns, close):
    def work():
        with suppress(wal.WALClosedError):
            return take(queue, 0)

    for _ in turns:
        queue = wal.Queue(PATH, attempts=1, fs=(disk := turns.disk(points=["relock_directory"])))
        queue.put(b"job")
        done, _ = turns.run(work, partial(close, queue))
        with wal.Queue(PATH, attempts=1, fs=disk) as queue:
            assert contents(queue) == ([] if done else [b"job"], [])


@each_close
def test_a_take_during_a_close_is_refused_or_finishes(turns, close):
    def work():
        with suppress(wal.WALClosedError):
            return take(queue, 0)

    turns.stop_at(Dispatcher, "stop", "close")
    for _ in turns:
        queue = wal.Queue(PATH, attempts=1, fs=(disk := SimulatedDisk()))
        assert is_empty(queue)
        queue.put(b"job")
        _, done = turns.run(partial(close, queue), work)
        with wal.Queue(PATH, attempts=1, fs=disk) as queue:
            assert contents(queue) == ([] if done else [b"job"], [])


def test_a_job_that_is_moved_is_counted_once_meanwhile(turns):
    def compact_twice(compact):
        compact()
        queue._session._dispatcher.compactor._compact()  # this removes the first record of the job

    turns.stop_at(wal.Log, "first_index", "last_index")
    for _ in turns:
        with wal.Queue(PATH, fs=SimulatedDisk()) as queue:
            queue.put(b"slow", LARGE)
            end_slow, compact = start(queue), start(queue)

            assert turns.run(queue.__len__, partial(compact_twice, compact))[0] in (1, 2)
            end_slow()


def test_threads_that_ask_for_the_length_share_one_scan(turns, monkeypatch):
    scanned = []
    monkeypatch.setattr("wal._queue.jobs.JobCounts.add", lambda _, index, record: scanned.append(index))
    for _ in turns:
        with wal.Queue(PATH, fs=turns.disk(points=["listdir"])) as queue:
            queue.put(b"job")
            scanned.clear()
            turns.run(queue.__len__, queue.__len__)
            assert scanned == [1]


def test_the_state_of_the_dispatcher_is_used_only_under_its_lock():
    """A race between two steps in memory has no point at which ``Turns`` could stop."""
    guarded = {sys.modules[each.__module__].__file__ for each in (Backlog, Schedule)}
    methods = AttemptsFile.write, AttemptsFile.free, AttemptsFile.close, Dispatcher._isolated_job
    codes = {method.__code__ for method in methods}
    unguarded = []

    def check(name):
        if not dispatcher._lock._is_owned():
            unguarded.append(name)

    def profile(frame, event, _):
        if event == "call" and (frame.f_code.co_filename in guarded or frame.f_code in codes):
            check(frame.f_code.co_qualname)

    class Jobs(dict):
        def __iter__(self):
            check("jobs")
            return super().__iter__()

        def values(self):
            check("jobs")
            return super().values()

    with ExitStack() as stack, wal.Queue(PATH, attempts=2, retry_delay_s=0, fs=SimulatedDisk()) as queue:
        dispatcher = queue._session.open_dispatcher()
        dispatcher._backlog.jobs = Jobs()
        stack.callback(sys.setprofile, None)
        sys.setprofile(profile)
        (slow,) = queue.put(b"slow")
        for error in KeyboardInterrupt(), ValueError():
            fail(queue, error)
        end_slow = start(queue)
        queue.put(LARGE)
        take(queue)
        end_slow(ValueError())
        queue.retry(slow)
        take(queue)
        assert is_empty(queue)
        dispatcher.poll_again_in_s()
    assert not unguarded


def test_one_thread_watches_the_log_and_leaves_the_lock_to_the_others(monkeypatch):
    def is_watched(dispatcher):
        assert dispatcher._lock._is_owned()
        return False

    with wal.Queue(PATH, fs=SimulatedDisk()) as queue:
        dispatcher, has_lock = queue._session.open_dispatcher(), []
        monkeypatch.setattr(Dispatcher, "_is_watched", property(is_watched, lambda *_: None), raising=False)
        monkeypatch.setattr(dispatcher._watch, "wait", lambda _: has_lock.append(dispatcher._lock._is_owned()))
        dispatcher._wait_for_change(0)
    assert has_lock == [False]


@pytest.mark.parametrize("event", ["a job fails", "another take ends", "the queue is closed"])
def test_a_waiting_thread_is_woken(monkeypatch, event):
    """It would look again after a second anyway. Here it does not."""

    def wait(_):
        is_waiting.set()
        woken.append(threading.Condition.wait(dispatcher._changed, HANG))

    is_waiting, woken = threading.Event(), []
    with wal.Queue(PATH, fs=SimulatedDisk()) as queue, ThreadPoolExecutor(1) as pool:
        queue.put(b"job")
        end, dispatcher = start(queue), queue._session.open_dispatcher()
        monkeypatch.setattr(dispatcher._changed, "wait", wait)
        dispatcher._is_watched = True  # by a third thread
        waiting = pool.submit(dispatcher._wait_for_change, 1)
        assert is_waiting.wait(HANG)
        if event == "a job fails":
            end(ValueError())
        elif event == "another take ends":
            assert is_empty(queue)
        else:
            queue._session.abort()
        waiting.result()
        if event != "a job fails":
            end(ValueError())
    assert woken == [True]


def test_a_close_stops_a_dispatcher_that_is_being_opened(monkeypatch):
    """Otherwise the ``take`` would wait for a job, and ``close`` for the ``take``."""
    queue = wal.Queue(PATH, fs=SimulatedDisk())
    just_before(monkeypatch, queue._session, "_open_attempts", queue.close)
    with pytest.raises(wal.WALClosedError):
        take(queue, 0)


def test_a_close_stops_a_dispatcher_that_is_opened_as_the_close_begins(monkeypatch):
    def refuse(session, is_closing):
        opened.append(session.open_dispatcher())
        vars(session)["_is_closing"] = is_closing

    queue, opened = wal.Queue(PATH, fs=SimulatedDisk()), []
    monkeypatch.setattr(Session, "_is_closing", property(lambda self: vars(self)["_is_closing"], refuse), raising=False)
    with queue._session.use():  # as the ``take`` that opens it does
        queue.close()
        with pytest.raises(wal.WALClosedError):
            opened[0].poll()


def test_a_worker_that_polls_while_ctrl_c_closes_the_queue_costs_no_attempt(turns):
    def poll():
        with suppress(wal.WALClosedError):
            dispatcher.poll()

    turns.stop_at(Dispatcher, "stop")
    for _ in turns:
        queue = wal.Queue(PATH, attempts=1, fs=(disk := SimulatedDisk()))
        queue.put(b"job")
        dispatcher = queue._session.open_dispatcher()
        turns.run(queue._session.abort, poll)
        with wal.Queue(PATH, attempts=1, fs=disk) as queue:
            assert take(queue, 0) == b"job"


def test_the_job_of_an_interrupted_take_returns_although_another_thread_polls_meanwhile():
    class Users(dict):
        def pop(self, *arguments):
            assert dispatcher.poll() is None
            return super().pop(*arguments)

    with wal.Queue(PATH, fs=SimulatedDisk()) as queue:
        queue.put(b"job")
        dispatcher = queue._session.open_dispatcher()
        queue._session._users = dispatcher._users = Users()
        with interrupted_after(dispatcher, "wait"):
            take(queue, 0)
        assert take(queue, 0) == b"job"


def test_an_interrupted_len_counts_no_job_twice():
    with wal.Queue(PATH, fs=SimulatedDisk()) as queue:
        assert len(queue) == 0
        queue.put(b"job")
        with interrupted_after(JobCounts, "add"):
            len(queue)
        assert len(queue) == 1


def test_a_run_that_is_interrupted_stops_its_other_workers_and_waits_for_them(path, monkeypatch):
    def work(job):
        both_started.wait(HANG)
        if job == b"interrupted":
            raise KeyboardInterrupt
        done.append(is_joining.wait(HANG))

    both_started, is_joining, done = threading.Barrier(2), threading.Event(), []
    with wal.Queue(path) as queue:
        queue.put(b"interrupted", b"slow")
        just_before(monkeypatch, threading.Thread, "join", is_joining.set)
        with pytest.raises(KeyboardInterrupt):
            queue.run(work, workers=2)
        has_waited = done == [True]
        is_joining.set()
    assert has_waited


@pytest.mark.posix("fork")
def test_a_child_that_is_forked_while_a_thread_counts_the_jobs_can_count_them(path):
    def count_in_child():
        signal.alarm(HANG)
        return len(queue)

    with wal.Queue(path) as queue, ThreadPoolExecutor(1) as pool:
        queue.put(b"job")
        pool.submit(queue._counts._lock.acquire).result()
        assert in_child(count_in_child) == "1"
