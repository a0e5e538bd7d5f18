"""Retention deletes in slices, and continues after an error, a kill or a close."""

import threading
from collections import Counter

import pytest

import wal
from support.logs import HANG, SMALL
from support.replicas import HookedStore, open_log, replicator, values
from support.waiting import wait_until
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM

SLICE, POINTS = 10, 60


class Killed(BaseException):
    pass


class CountingStore(HookedStore):
    """Notes the keys of each deletion of points or blobs, and then calls ``before``, which may wait or raise."""

    def __init__(self):
        super().__init__({})
        self.sent, self.before = [], lambda: None

    def series(self, name):
        series = super().series(name)
        delete = series.delete

        def counted(numbers):
            self.sent.append(len(numbers))
            self.before()
            delete(numbers)

        if name in ("log", "blobs"):
            series.delete = counted
        return series

    def count(self, name):
        return Counter(series for series, _ in list(self.objects))[name]

    def fail_at(self, request, error):
        def before():
            if len(self.sent) == request:
                raise error

        self.before = before


@pytest.fixture(autouse=True)
def _small_slices(monkeypatch):
    for module in "_remote.requests", "_remote.trimming", "_remote.values.writer", "_backup.replication.expiry":
        monkeypatch.setattr(f"wal.{module}.SLICE", SLICE)
    monkeypatch.setattr("wal._backup.replication.replica_writer.CHAIN_POINTS", 2)
    monkeypatch.setattr("wal._backup.replication.expiry.BUDGET_S", 0)


@pytest.fixture
def store():
    return CountingStore()


@pytest.fixture
def log(memory, store, clock):
    """A log whose next point can expire many others, and their blobs. In the end, it must be restorable."""
    with open_log(memory / "log") as log:
        first = writer(log, store, None)
        for number in range(POINTS):
            log.trim(log.append(bytes(10 if number % 4 else SMALL)))
            first.copy()
        log.append(b"next")
        yield log
        wal.restore(store, memory / "restored")
        assert values(memory / "restored").items() >= values(log.path).items()


def writer(log, store, keep_s=0):
    return ReplicaWriter(OPERATING_SYSTEM, log.path, store, keep_s)


def is_tidy(store, fences):
    return store.count("log") <= fences + 3 and store.count("blobs") <= 4 and store.count("trimmed") <= 1


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("request_number", [1, 4, 8])
@pytest.mark.parametrize("how", ["retry", "outage", "kill"])
def test_an_interruption_repeats_one_slice_although_the_log_is_idle(log, store, how, request_number):
    objects, store.timeout_s = store.count("log") + store.count("blobs"), HANG if how == "retry" else 0
    store.fail_at(request_number, Killed() if how == "kill" else wal.StoreUnavailableError("503"))
    if how == "kill":
        with pytest.raises(Killed):
            writer(log, store).copy()
        writer(log, store).copy()
    else:
        (running := writer(log, store)).copy()
        running.copy()
    assert is_tidy(store, fences=3)
    assert max(store.sent) == SLICE and sum(store.sent) <= objects + SLICE


@pytest.mark.parametrize("listed", [0, 5])
@pytest.mark.slow(everywhere=True)
def test_one_failure_in_the_listing_of_blobs_does_not_end_a_pass(log, store, monkeypatch, caplog, listed):
    def numbers(series, start=1):
        for count, number in enumerate(real(series, start)):
            if series.name == "blobs" and count == listed and failures:
                raise failures.pop()
            yield number

    store.timeout_s, failures = HANG, [wal.StoreUnavailableError("503")]
    running, real = writer(log, store), type(store.series("log")).numbers
    monkeypatch.setattr(type(store.series("log")), "numbers", numbers)
    running.copy()
    assert not failures and is_tidy(store, fences=2) and "cannot delete" not in caplog.text


def test_a_pass_that_left_no_bookmark_is_finished(log, store):
    """Version 0.4 deleted in no particular order, and recorded nothing until all was gone."""
    store.fail_at(1, Killed())
    with pytest.raises(Killed):
        writer(log, store).copy()
    for number in [*range(2, 30), 33, 50]:
        del store.objects["log", number]
    writer(log, store).copy()
    assert is_tidy(store, fences=3)


def test_a_replicator_without_retention_resumes_nothing(log, store):
    store.fail_at(1, Killed())
    with pytest.raises(Killed):
        writer(log, store).copy()
    writer(log, store, None).copy()
    assert len(store.sent) == 1


def test_a_store_that_is_too_full_for_a_bookmark_still_deletes(log, store, monkeypatch):
    def create(series, number, data, after=b""):
        if series.name == "trimmed":
            raise wal.StoreRefusedError("full")
        return real(series, number, data, after)

    real = type(store.series("log")).create
    monkeypatch.setattr(type(store.series("log")), "create", create)
    writer(log, store).copy()
    assert is_tidy(store, fences=2)


def test_close_waits_only_for_the_slice_that_is_under_way(log, store):
    started = threading.Event()
    store.before = lambda: (started.set(), wait_until(lambda: copiers and copiers[0]._closing.is_set()))
    copiers = []
    copiers.append(replicator(log.path, store, keep_s=0))
    assert started.wait(HANG)
    copiers[0].close()
    assert store.sent == [SLICE]


@pytest.mark.slow(everywhere=True)
def test_replicators_that_are_closed_at_once_catch_up(log, store):
    """Each also has a blob to delete, so that less than a whole slice is left for the points."""
    closing = threading.Event()
    closing.set()
    for _ in range(25):
        log.trim(log.append(bytes(SMALL)))
        store.sent.clear()
        ReplicaWriter(OPERATING_SYSTEM, log.path, store, 0, closing=closing).copy()
        assert sum(store.sent) <= SLICE
    assert store.count("log") <= 25 + SLICE and store.count("blobs") <= 4


def test_the_next_owner_of_a_log_in_a_store_continues_a_trim(store):
    with wal.open(store) as log:
        for _ in range(POINTS):
            log.append(b"old")
        store.fail_at(2, wal.StoreUnavailableError("503"))
        store.objects["trimmed", 10 * POINTS] = b"of a log that was here before"
        with pytest.raises(wal.StoreUnavailableError):
            log.trim(POINTS + 1)
    with wal.open(store) as log:
        log.trim(POINTS + 1)
    assert store.count("log") == 3 and sum(store.sent) <= POINTS + SLICE
