"""What a crash leaves right after a call of a queue, or in the middle of one."""

import errno
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import pytest

import wal
from support.failing_store import FailingStore
from support.interrupts import Interrupt, interrupt, interrupted_after
from support.queues import fail, is_empty, take
from support.races import just_before
from wal._disk import processes
from wal._queue import dispatcher, schedule
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "jobs"
LARGE = bytes(3000)
"""When this job is finished, compaction moves the unfinished ones before it."""


@pytest.fixture(autouse=True)
def _small_segments_and_no_boot_id(monkeypatch):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1000)
    monkeypatch.setattr(processes, "boot_id", lambda: 0)  # a simulated power cut would not change it


class OnDisk:
    def __init__(self, disk=None):
        self.disk = disk or SimulatedDisk()

    def open(self, **options):
        return wal.Queue(PATH, retry_delay_s=0, fs=self.disk, **options)

    def crashed(self):
        return OnDisk(SimulatedDisk(self.disk.synced_files()))

    def killed(self):
        return OnDisk(self.disk.killed())

    def after_each_step(self, look):
        self.disk.before_change = lambda change: change == "sync" and look()


class InStore:
    def __init__(self, store=None):
        self.store = store or FailingStore()

    def open(self, **options):
        return wal.Queue(self.store, retry_delay_s=0, **options)

    def crashed(self):
        return InStore(self.store.clone())

    killed = crashed

    def after_each_step(self, look):
        self.store.before = lambda request, _: request in ("create", "delete") and look()


@pytest.fixture(params=[OnDisk, InStore])
def place(request):
    return request.param()


def counts(place):
    """Return how many jobs and dead letters a queue has."""
    with place.open() as queue:
        return len(queue), len(queue.failed())


def test_each_call_is_durable_when_it_returns(place, monkeypatch):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1_000_000)  # compaction would save what is pending
    with place.open(attempts=1) as queue:
        _, retried, discarded = queue.put(b"done", b"retried", b"discarded")
        assert counts(place.crashed()) == (3, 0)
        take(queue)
        assert counts(place.crashed()) == (2, 0)
        for _ in range(2):
            fail(queue, ValueError())
        assert counts(place.crashed()) == (0, 2)
        queue.retry(retried)
        assert counts(place.crashed()) == (1, 1)
        queue.discard(discarded)
        assert counts(place.crashed()) == (1, 0)


def test_a_worker_starts_a_job_only_once_its_last_one_is_durably_done():
    def work(job):
        left.append(counts(place.crashed())[0])
        if job == b"last":
            queue.close()

    place, left = OnDisk(), []
    with place.open() as queue:
        queue.put(b"first", b"last")
        queue.run(work)
    assert left == [2, 1]


@pytest.mark.parametrize("thread", ["main", "other", "main at exit"])
def test_an_attempt_is_recorded_before_the_job_is_delivered(place, monkeypatch, thread):
    def work():
        with queue.take(timeout_s=0):
            return place.killed()

    def refuse(*_):
        raise RuntimeError("cannot schedule new futures after interpreter shutdown")

    class LatePool(ThreadPoolExecutor):
        """Its thread runs as late as it may."""

        def submit(self, call):
            return type("Future", (), {"result": staticmethod(call)})

    monkeypatch.setattr(dispatcher, "ThreadPoolExecutor", LatePool)
    if thread == "main at exit":
        monkeypatch.setattr(LatePool, "submit", refuse)
    with place.open() as queue, ThreadPoolExecutor(1) as pool:
        queue.put(b"poison")
        killed = pool.submit(work).result() if thread == "other" else work()
    with killed.open(attempts=1) as queue:
        assert is_empty(queue) and len(queue.failed()) == 1


def test_no_crash_during_compaction_loses_a_job_or_its_attempts(place):
    """In a directory, the attempts need only survive a kill."""
    moments = []
    with place.open() as queue:
        queue.put(b"slow", LARGE)
        with queue.take(timeout_s=0):
            with queue.take(timeout_s=0):
                place.after_each_step(lambda: moments.append(place.crashed()))
            place.after_each_step(lambda: None)
            queue._log.trim(min(queue._session._dispatcher._backlog.jobs))  # up to the copy
            killed = place.killed()
    assert len(moments) > 1
    for crashed in moments:
        assert counts(crashed) in ((1, 0), (2, 0))
    with killed.open(attempts=1) as queue:
        assert is_empty(queue) and [failed.job for failed in queue.failed()] == [b"slow"]


def test_a_job_is_not_delivered_again_if_its_killed_worker_had_written_that_it_is_done(monkeypatch):
    place = OnDisk()
    with place.open() as standby:
        with place.open() as queue, monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            queue.put(b"job")
            with queue.take():
                patch.setattr(place.disk, "fdatasync", lambda _: interrupt())
        assert is_empty(standby)


@pytest.mark.parametrize("late", ["retry", "retry before a restart", "move", "move and Ctrl-C", "interrupted move"])
def test_a_discarded_job_does_not_return_when_the_discard_is_trimmed(monkeypatch, late):
    """A record of the job may follow the discard, if its writer had not seen that yet."""
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1_000_000)
    place = OnDisk()
    with place.open(attempts=1) as queue, place.open() as other:
        queue.put(b"job")
        fail(queue, ValueError())
        assert is_empty(queue)
        (failed,) = other.failed()
        queue.discard(failed.index)
        queue._log._backend.start_segment(queue._log._commits)
        late_index, compactor = queue._log.last_index + 1, queue._session._dispatcher.compactor
        if late == "move":
            compactor._move({failed._record})
        elif late == "move and Ctrl-C":
            compactor._move({failed._record})
            just_before(monkeypatch, queue._log, "append", interrupt)
            with pytest.raises(KeyboardInterrupt):
                is_empty(queue)
        elif late == "interrupted move":
            with interrupted_after(queue._log, "extend"):
                compactor._move({failed._record})
        else:
            monkeypatch.setattr(other, "_find_failed", lambda _: [failed])
            other.retry(failed.index)
        if late == "retry before a restart":
            queue.close()
            queue = other
        assert is_empty(queue)
        assert queue._log.trim(late_index) == late_index
        assert counts(place.crashed()) == (0, 0)


class InterruptBetweenSteps(Interrupt):
    """Arrives only where one of these modules calls a function, and so never in the middle of a write."""

    CALLERS = "wal._queue.queue", "wal._queue.dispatcher", "wal._queue.backlog"

    def _profile(self, frame, event, argument):
        if event == "call" and frame.f_back.f_globals["__name__"] in self.CALLERS:
            super()._profile(frame, event, argument)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("error", [None, ValueError], ids=["finished", "dead-lettered"])
def test_ctrl_c_between_the_steps_of_a_take_loses_no_job(monkeypatch, error):
    """``test_shutdown.py`` also tries the places inside the log."""
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1_000_000)
    with OnDisk().open(attempts=1) as queue:
        assert is_empty(queue)
        for number in count(1):
            queue.put(b"one", b"two")
            with suppress(KeyboardInterrupt, ValueError), InterruptBetweenSteps(number) as ctrl_c:
                with queue.take(timeout_s=0):
                    if error:
                        raise error
            for _ in range(2):
                is_empty(queue)  # finishes a job if there is one
            queue.put()  # saves an acknowledgement that was only submitted
            assert is_empty(queue) and len(queue) == 0, ctrl_c.places[-1]
            if ctrl_c.missed:
                break
    assert number > 10


@pytest.mark.parametrize("error", [ValueError(), KeyboardInterrupt()], ids=["failed", "interrupted"])
def test_a_kill_is_not_blamed_on_a_job_whose_attempt_has_ended(error):
    with (place := OnDisk()).open() as queue:
        queue.put(b"job")
        fail(queue, error)
        with place.killed().open(attempts=1) as restarted:
            assert take(restarted, 0) == b"job"


def test_a_retry_that_cannot_be_read_now_stays_scheduled(monkeypatch):
    def refuse():
        raise OSError(errno.EMFILE, "too many open files")

    monkeypatch.setattr(schedule, "MAX_CACHED_JOB_BYTES", 0)
    with OnDisk().open() as queue:
        queue.put(b"job")
        fail(queue, ValueError())
        just_before(monkeypatch, queue._log, "_cursor", refuse)
        with pytest.raises(OSError):
            queue._session.open_dispatcher().poll()  # as a worker of ``run`` does, which then tries again
        assert take(queue, 0) == b"job"


def test_a_kill_before_the_acknowledgement_is_saved_is_not_blamed_on_the_job():
    with (place := OnDisk()).open() as queue:
        queue.put(b"job")
        dispatcher = queue._session.open_dispatcher()
        dispatcher.finish(dispatcher.poll())
        with place.killed().open(attempts=1) as restarted:
            assert take(restarted, 0) == b"job"
