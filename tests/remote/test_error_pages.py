"""obstore takes an error page with status 200 for an empty listing. No such listing may pass for an empty series."""

import itertools
from contextlib import suppress

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import HANG
from support.tasks import run as run_in_loop
from wal._backup.copy import copy_from_store
from wal._values.remote import backend, versions
from wal.stores import MemoryStore, Series

FOREVER = range(1 << 62)


class SilentSeries(Series):
    max_bytes, poll_s = 1 << 20, 0.01

    def __init__(self, series, store):
        self._series, self._store = series, store
        self.create, self.read, self.delete = series.create, series.read, series.delete

    def numbers(self, start=1):
        self._store.listings += 1
        return iter(()) if self._store.listings - 1 in self._store.emptied else self._series.numbers(start)


class Silent(MemoryStore):
    """A view of a store. ``emptied`` has the positions of the listings that come back empty, counted from 0."""

    def __init__(self, store, emptied):
        super().__init__()
        self._store, self.emptied, self.listings, self.timeout_s = store, emptied, 0, 0

    def series(self, name):
        return SilentSeries(self._store.series(name), self)


def each_silence(prepare, length):
    """Yield a new store, and a view that empties ``length`` listings in a row, for each place where those can start."""
    for first in itertools.count():
        view = Silent(store := prepare(), range(first, first + length))
        yield store, view
        if view.listings <= first:
            assert first > 1
            return


lengths = pytest.mark.parametrize("length", [1, 2, 3, 1 << 30], ids=["one", "two", "three", "all"])


def trimmed_log():
    with wal.open(store := MemoryStore()) as log:
        for number in range(1, 9):
            log.append(b"%d" % number)
        log.trim(before=6)
    wal.open(store).close()
    return store


@lengths
def test_an_acknowledged_append_is_kept(length):
    for store, view in each_silence(trimmed_log, length):
        expected = [b"6", b"7", b"8"]
        with suppress(wal.StoreUnavailableError), wal.open(view) as log:
            assert log.append(b"9") == 9
            expected.append(b"9")
        with wal.open(store) as log:
            assert log[6:] == expected


@pytest.mark.one_quick_case
@lengths
@pytest.mark.parametrize("in_asyncio", [False, True])
def test_a_reader_gets_all_values_or_no_answer(length, in_asyncio):
    async def read():
        async with wal.aio.open(view, "r") as reader:
            assert [index async for index, _ in reader] == [6, 7, 8]

    for _, view in each_silence(trimmed_log, length):
        with suppress(wal.StoreUnavailableError):
            if in_asyncio:
                run_in_loop(read)
            else:
                with wal.open(view, "r") as reader:
                    assert [index for index, _ in reader.follow(timeout_s=0)] == [6, 7, 8]


@lengths
def test_a_restore_reaches_the_newest_point_or_gets_no_answer(memory, length):
    store, targets = MemoryStore(), (memory / str(number) for number in itertools.count())
    with wal.open(memory / "log") as log:
        for value in b"a", b"b", b"c":
            with wal.Replicator(memory / "log", store):
                log.append(value)
    for _, view in each_silence(lambda: store, length):
        with suppress(wal.StoreUnavailableError):
            wal.restore(view, target := next(targets))
            with wal.open(target, "r") as restored:
                assert restored[1:] == [b"a", b"b", b"c"]


def test_listings_that_stay_empty_are_reported_with_their_cause():
    with pytest.raises(wal.StoreUnavailableError, match="error pages with status 200"):
        wal.open(Silent(trimmed_log(), FOREVER))


@pytest.fixture(params=[False, True], ids=["new", "without first objects"])
def consumed_log(request, monkeypatch):
    """A function that returns a log of 12 values, whose consumers "slow" and "fast" are at 6 and 12."""

    def prepare():
        with wal.open(store := MemoryStore()) as log:
            for number in range(12):
                log.append(b"%d" % number)
        for name, position in ("slow", 6), ("fast", 12):
            with wal.consumer(store, name) as consumer:
                for index in range(1, position + 1):
                    consumer.seek(index + 1)  # this also creates a list in the registry
        for name in "registry", "consumers/slow", "consumers/fast":
            series = store.series(name)
            assert series.read(1) and not series.read(2)
            if request.param:  # as releases before 3.0 have left them
                series.delete([1])
        return store

    monkeypatch.setattr(versions, "KEPT", 2)
    monkeypatch.setattr(backend, "REMOVAL_S", 0)
    return prepare


@pytest.mark.one_quick_case
@lengths
def test_a_consumer_keeps_its_position(consumed_log, length):
    for store, view in each_silence(consumed_log, length):
        with suppress(wal.StoreUnavailableError), wal.consumer(view, "slow", start="newest") as consumer:
            assert consumer.position == 6
        with wal.consumer(store, "slow") as consumer:
            assert consumer.poll(1) == [(7, b"6")]
            consumer.commit(7)


@pytest.mark.one_quick_case
@lengths
def test_retention_keeps_unread_values(consumed_log, length):
    for store, view in each_silence(consumed_log, length):
        with suppress(wal.StoreUnavailableError), wal.open(view, keep=wal.Keep(consumed=True)) as log:
            log.append(b"more")
        with wal.open(store, keep=wal.Keep(consumed=True)) as log:
            log.append(b"more")
            assert log.first_index == 7


@pytest.mark.one_quick_case
def test_a_copy_has_each_consumer_at_its_position(consumed_log, memory):
    for number, (_, view) in enumerate(each_silence(consumed_log, 1)):
        view.timeout_s = HANG
        copy_from_store(view, target := memory / str(number))
        with wal.consumer(target, "slow", start="newest") as consumer:
            assert consumer.position == 6


def test_a_copy_is_refused_if_a_position_is_never_listed(consumed_log, memory):
    store = consumed_log()
    positions = store.series("consumers/slow")
    positions.delete([*positions.numbers()])
    with pytest.raises(wal.StoreUnavailableError, match=r"no position of consumer 'slow'.*remove that consumer"):
        copy_from_store(Silent(store, ()), memory / "copy")
    wal.remove_consumer(store, "slow")
    copy_from_store(store, memory / "copy")
    with wal.consumer(memory / "copy", "fast") as consumer:
        assert consumer.position == 12


def test_a_consumer_can_be_removed(consumed_log):
    for store, view in each_silence(consumed_log, 1):
        wal.remove_consumer(view, "slow")
        with wal.consumer(store, "slow", start="newest") as consumer:
            assert consumer.position == 12


@lengths
def test_a_consumer_that_waits_for_the_log_misses_nothing(length):
    for store, view in each_silence(MemoryStore, length):
        with suppress(wal.StoreUnavailableError), wal.consumer(view, "early", missing_ok=True) as consumer:
            assert consumer.poll(timeout_s=0) == []
            with wal.open(store) as log:
                log.append(b"first")
            assert consumer.poll(timeout_s=0) in ([], [(1, b"first")])
            view.emptied = ()
            assert consumer.poll(timeout_s=HANG) == [(1, b"first")]


def test_a_poll_does_not_pay_for_confirming_that_there_is_no_log():
    with wal.consumer(store := FailingStore(), "early", missing_ok=True) as consumer:
        requests = []
        store.before = lambda request, number: requests.append(request)
        assert consumer.poll(timeout_s=0) == []
        assert requests and "read" not in requests


def test_removing_a_consumer_keeps_its_first_position():
    store = trimmed_log()
    for _ in range(15):  # more than the fences that are kept
        wal.consumer(store, "reader").close()
    wal.remove_consumer(store, "reader")
    series = store.series("consumers/reader")
    assert series.read(1) and not series.read(2)
