"""A second thread, or ``close``, comes at a chosen step of a replicator."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import HANG, SMALL
from support.replicas import Deferred, open_log, replicator
from support.waiting import wait_until
from wal._backup.replication import replicator as module
from wal._backup.replication.expiry import Expiry
from wal._disk.files import OPERATING_SYSTEM
from wal._disk.probe import is_held
from wal._segments.directory.replicas import file_of_copy


class WatchedLock:
    """A lock that says whether a thread has had to wait for it."""

    def __init__(self):
        self._lock = threading.Lock()
        self.was_contended = False

    def __enter__(self):
        if not self._lock.acquire(blocking=False):
            self.was_contended = True
            assert self._lock.acquire(timeout=HANG)

    def __exit__(self, *_):
        self._lock.release()


@pytest.fixture(autouse=True)
def _idle(monkeypatch):
    """Replicators upload only in the threads of the test."""
    monkeypatch.setattr(wal.Replicator, "_replicate_until_closed", lambda self: None)
    monkeypatch.setattr("wal._backup.replication.expiry.BUDGET_S", 0)


@pytest.fixture
def meanwhile(monkeypatch):
    """``meanwhile(call)`` starts a call, and returns its future once it has ended or waits for the replicator."""

    def meanwhile(call):
        future = pool.submit(call)
        wait_until(lambda: future.done() or lock.was_contended, pause_s=0.001)
        return future

    monkeypatch.setattr(module, "Lock", lambda: lock)
    lock = WatchedLock()
    with ThreadPoolExecutor(1) as pool:
        yield meanwhile


@pytest.fixture
def log(memory):
    with open_log(memory / "log") as log:
        log.append(b"value")
        yield log


@pytest.fixture
def large_snapshot(memory, monkeypatch):
    """The path of a storage whose snapshot is uploaded beside the points."""
    monkeypatch.setattr("wal._backup.replication.replica_writer.BLOB_BYTES", 1000)
    with wal.open_storage(memory / "log")[0] as storage:
        storage.save(wal.CommitState(1), [wal.Entry(1)])
        storage.save_snap(wal.SnapshotData(1, bytes(10_000)))
    return memory / "log"


def is_running(log, store):
    return is_held(OPERATING_SYSTEM, file_of_copy(log.path, store.name), retries=False)


def test_a_sync_during_an_upload_does_not_fence_it(log, meanwhile):
    def before(request, number):
        del store.before
        others.append(meanwhile(copier.sync))

    others = []
    with replicator(log.path, store := FailingStore()) as copier:
        store.before = before
        copier.sync()
        others[0].result(HANG)


def test_a_sync_waits_for_the_deletions_of_a_close(log, meanwhile, monkeypatch):
    def tidy(expiry, *, is_last=False):
        if is_last:
            others.append(meanwhile(copier.sync))
            assert not others[0].done()

    others = []
    monkeypatch.setattr(Expiry, "tidy", tidy)
    (copier := replicator(log.path, FailingStore())).close()
    with suppress(wal.WALClosedError):
        others[0].result(HANG)


def test_points_go_on_while_a_sync_waits_for_a_snapshot(large_snapshot, meanwhile, monkeypatch):
    class Upload(Deferred):
        def exception(self, timeout=None):
            assert meanwhile(copier._copy).done()
            self.run()
            waited.append(self)

    waited = []
    monkeypatch.setattr(wal.Replicator, "_spawn", lambda _, work: Upload(work))
    with replicator(large_snapshot, FailingStore()) as copier:
        copier.sync()
        assert waited


def test_a_close_deletes_what_its_last_point_lets_expire(log, clock, monkeypatch):
    monkeypatch.setattr(wal.Replicator, "_spawn", lambda _, work: Deferred(work))
    with replicator(log.path, store := FailingStore(), keep_s=0.5) as copier:
        copier.sync()
        log.append(b"more")
    assert list(store.series("floor").numbers())


def test_a_replicator_starts_afresh_after_a_lost_answer(log):
    def after(request, answer):
        if request == "create":
            del store.after
            raise wal.StoreUnavailableError("no answer")
        return answer

    with replicator(log.path, store := FailingStore()) as copier:
        store.after = after
        with pytest.raises(wal.StoreUnavailableError):
            copier.sync()
        for _ in range(2):
            log.append(bytes(SMALL))
    assert copier.position == 3


def test_a_close_in_the_middle_of_a_sync_happens_afterwards(log, meanwhile):
    copier = replicator(log.path, FailingStore(), progress=lambda *_: copier.close())
    copier.sync()
    assert copier.position == 1
    with pytest.raises(wal.WALClosedError):
        copier.sync()


def test_a_replicator_counts_as_running_from_its_start_to_its_last_upload(log):
    def note(*_):
        seen.append(is_running(log, store))

    seen = []
    with replicator(log.path, store := FailingStore()):
        note()
        store.before = note
    assert len(seen) > 1 and all(seen)


def test_a_replicator_counts_as_running_once_its_predecessor_has_stopped(log):
    predecessor = replicator(log.path, store := FailingStore())
    with replicator(log.path, store) as copier:
        with pytest.raises(wal.FencedError):
            predecessor.close()
        copier.sync()
        assert is_running(log, store)


def test_a_close_that_fails_stops_an_upload_and_waits_for_it_before_it_closes_the_store(large_snapshot, monkeypatch):
    class Store(FailingStore):
        def before(self, request, number):
            if threading.current_thread().name == "wal-replicator" and request == "create":
                is_uploading.set()
                assert is_joining.wait(HANG)
                events.append("create")

        def close(self):
            events.append("close")

    def join(threads):
        if any(thread.is_alive() for thread in threads) and events:
            is_joining.set()
        original_join(threads)

    def fail():
        events.append("failure")
        raise KeyboardInterrupt

    is_uploading, is_joining, events, original_join = threading.Event(), threading.Event(), [], module._join
    monkeypatch.setattr(module, "_join", join)
    copier = replicator(large_snapshot, Store())
    try:
        copier._copy()
        assert is_uploading.wait(HANG)
        monkeypatch.setattr(copier, "_sync", fail)
        with pytest.raises(KeyboardInterrupt):
            copier.close()
        assert events == ["failure", "create", "create", "close"]  # one blob and its receipt
    finally:
        is_joining.set()
