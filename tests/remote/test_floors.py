"""A floor never causes an error or piles up. ``tests/simulator`` checks the races that floors prevent."""

import logging
import shutil
import sqlite3
from collections import Counter
from contextlib import suppress
from types import SimpleNamespace

import pytest

import wal
from support.failing_store import FailingStore
from support.interrupts import time_out_in_handler
from wal._remote.floors import FloorsAbove
from wal._remote.objects import LogObjects
from wal.stores import MemoryStore, Series


class Watched(Series):
    """A series that calls ``before(request)``, which may raise or use the store."""

    max_bytes, poll_s = 1 << 20, 0.01

    def __init__(self, series, before):
        self._series, self._before = series, before

    def create(self, number, data, after=b""):
        self._before("create")
        return self._series.create(number, data, after)

    def read(self, number):
        self._before("read")
        return self._series.read(number)

    def numbers(self, start=1):
        self._before("numbers")
        return self._series.numbers(start)

    def delete(self, numbers):
        self._before("delete")
        self._series.delete(numbers)


class View(MemoryStore):
    """The objects of a store, with ``before(series, request)`` called before each request."""

    timeout_s = 0.0

    def __init__(self, store, before):
        super().__init__()
        self._store, self._before = store, before

    def series(self, name):
        return Watched(self._store.series(name), lambda request: self._before(name, request))


def listed(store, name):
    return list(store.series(name).numbers())


def append_and_trim(log, count=1):
    for _ in range(count):
        log.trim(log.append(b"value"))


def no_floor_warnings(caplog):
    return [record for record in caplog.records if record.wal_event == "no_floor"]


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    """Record the pauses between requests for floors, instead of sleeping."""
    seconds = []
    monkeypatch.setattr("wal._remote.floors.time", SimpleNamespace(sleep=seconds.append))
    return seconds


def test_a_floor_exists_before_anything_below_it_is_deleted(caplog):
    store, floors = MemoryStore(), []

    def note_floors(*request):
        if request == ("log", "delete"):
            floors.append(listed(store, "floor"))

    with wal.open(View(store, note_floors)) as log:
        log.append(b"value")
        append_and_trim(log)
    assert floors == [[3]]
    assert listed(store, "log") == [1, 3, 4]
    assert not no_floor_warnings(caplog)


def test_ten_floors_are_kept():
    with wal.open(store := MemoryStore()) as log:
        append_and_trim(log, 30)
    assert len(listed(store, "floor")) == 10
    assert listed(store, "floor")[-1] == listed(store, "log")[1]


def test_floors_do_not_pile_up_without_permission_to_delete():
    store, refused = MemoryStore(), ["delete"]

    def refuse(_, request):
        if request in refused:
            raise wal.StoreRefusedError("access denied")

    for _ in range(2):
        with wal.open(View(store, refuse)) as log:
            for _ in range(10):
                with suppress(wal.StoreRefusedError):
                    append_and_trim(log)
    assert len(listed(store, "floor")) == 1
    refused.clear()
    with wal.open(View(store, refuse)) as log:
        log.append(b"value")
        append_and_trim(log)
    assert listed(store, "log")[:-2] == [1, 21, 42]  # the fences


def test_a_floor_from_an_earlier_life_of_the_log_deletes_nothing_that_is_needed():
    with wal.open(store := MemoryStore()) as log:
        store.series("floor").create(9, b"")
        for _ in range(10):
            log.append(b"value")
    with wal.open(store) as log, wal.open(store, "r") as reader:
        log.trim(3)
        assert [index for index, _ in reader] == [*range(3, 11)]
    assert listed(store, "log")[:2] == [1, 4]


def test_a_takeover_lists_the_floors_twice_and_creates_none():
    store, requests = MemoryStore(), []
    with wal.open_storage(store, retention=wal.Retention(1))[0] as storage:
        storage.save_entry([wal.Entry(1)])
        storage.save_snap(snapshot := wal.SnapshotData(1, b"state"))
        storage.release(snapshot)  # no later object says that its deletions are done
    wal.open_storage(View(store, lambda *request: requests.append(request)))[0].close()
    assert [request for name, request in requests if name == "floor"] == ["numbers", "numbers"]


def test_a_full_store_deletes_and_then_gets_its_floor(caplog):
    store = MemoryStore()

    def refuse_if_full(*request):
        if request == ("floor", "create") and len(listed(store, "log")) > 5:
            raise wal.StoreRefusedError("the store is full")

    with wal.open(View(store, refuse_if_full)) as log:
        for _ in range(9):
            log.append(b"value")
        append_and_trim(log)
    assert (listed(store, "log"), listed(store, "floor")) == ([1, 11, 12], [11])
    assert len(no_floor_warnings(caplog)) == 1


@pytest.mark.parametrize("error", [wal.StoreRefusedError, wal.StoreUnavailableError, KeyError])
@pytest.mark.parametrize("refused", [("create",), ("numbers",), ("create", "numbers")], ids="-".join)
def test_each_owner_that_takes_over_or_deletes_without_floors_warns_once(caplog, refused, error):
    def refuse(name, request):
        if name == "floor" and request in refused:
            raise error("access denied")

    store = View(MemoryStore(), refuse)
    for takes_over in False, True:
        caplog.clear()
        with wal.open(store) as log:
            log.append(b"value")
            assert bool(no_floor_warnings(caplog)) == (takes_over and "numbers" in refused)
            append_and_trim(log, 5)
        assert [(each.levelname, each.wal_path) for each in no_floor_warnings(caplog)] == [("WARNING", store.name)]


def test_a_logging_handler_gets_the_warning_after_the_trim_and_may_use_the_log(monkeypatch):
    def refuse(name, _):
        if name == "floor":
            raise wal.StoreRefusedError("access denied")

    def emit(_):
        found.append(listed(store, "log"))
        append_and_trim(log)

    store, handler, found = MemoryStore(), logging.Handler(), []
    handler.emit = emit
    monkeypatch.setattr(logging.getLogger("wal"), "handlers", [handler])
    with wal.open(View(store, refuse)) as log:
        append_and_trim(log, 2)
        assert list(log) == [(3, b"value")]
    assert found == [[1, 3, 4]]  # the first trim was over


@pytest.mark.parametrize("error", [wal.StoreRefusedError, sqlite3.OperationalError])
@pytest.mark.parametrize("refused", [{2}, {3}, {4}, {1, 3}], ids=str)
def test_an_opener_that_has_listed_the_floors_raises_if_a_later_listing_is_refused(refused, error):
    store, requests = MemoryStore(), Counter()

    def refuse(*request):
        requests[request] += 1
        if request == ("floor", "numbers") and requests[request] in refused:
            raise error("the token has expired")

    with wal.open(store) as log:
        log.append(b"value")
    store.series("floor").create(99, b"")  # a leftover takes two listings before the fence, and two after it
    with pytest.raises(error, match="expired"):
        wal.open(View(store, refuse))
    with wal.open(View(store, refuse)) as log:
        assert list(log) == [(1, b"value")]


def test_an_open_log_keeps_working_if_it_loses_the_permission_for_floors(caplog):
    refused = []

    def refuse(name, _):
        if name in refused:
            raise wal.StoreRefusedError("access denied")

    with wal.open(store := View(MemoryStore(), refuse)) as log, wal.open(store, "r") as reader:
        append_and_trim(log, 2)
        refused.append("floor")
        append_and_trim(log, 2)
        assert list(reader) == [(4, b"value")]
    assert len(no_floor_warnings(caplog)) == 1


@pytest.mark.parametrize("throttled", ["create", "numbers"])
def test_an_owner_waits_out_a_moment_of_throttling(caplog, pauses, throttled):
    def throttle(*request):
        if request == ("floor", throttled) and sum(pauses) < 0.25:
            raise wal.StoreUnavailableError("slow down")

    with wal.open(View(store := MemoryStore(), throttle)) as log:
        append_and_trim(log, 2)
    assert listed(store, "floor") == [3]
    assert not no_floor_warnings(caplog)


def test_floors_return_after_long_throttling(pauses):
    store, throttled = MemoryStore(), ["floor"]

    def throttle(name, _):
        if name in throttled:
            raise wal.StoreUnavailableError("slow down")

    with wal.open(View(store, throttle)) as log:
        append_and_trim(log, 2)
        pauses.clear()
        append_and_trim(log, 2)
        wal.open(View(store, throttle), "r").close()
        assert not pauses  # they would slow down each trim and each reader of a store that lacks the series
        throttled.clear()
        append_and_trim(log, 15)
    assert len(listed(store, "floor")) == 10


def test_an_outage_of_the_whole_store_is_not_taken_for_a_missing_series(caplog):
    failed = []

    def fail_from_the_first_floor_on(*request):
        if failed or request == ("floor", "create"):
            failed.append(request)
            raise wal.StoreUnavailableError("no reply")

    with wal.open(View(MemoryStore(), fail_from_the_first_floor_on)) as log, pytest.raises(wal.StoreUnavailableError):
        append_and_trim(log, 2)
    assert ("log", "delete") not in failed
    assert not no_floor_warnings(caplog)


@pytest.mark.parametrize("error", [KeyError, AssertionError, sqlite3.OperationalError, wal.StoreRefusedError])
@pytest.mark.parametrize("fails_at", ["series", "request"])
def test_a_store_without_the_series_keeps_working(error, fails_at):
    def refuse(name, _):
        if name == "floor":
            raise error("there is no such series")

    class Fixed(View):
        def series(self, name):
            if fails_at == "series":
                refuse(name, "")
            return super().series(name)

    store = Fixed(MemoryStore(), refuse)
    for last in 5, 10:
        with wal.open(store) as log, wal.open(store, "r") as reader:
            append_and_trim(log, 5)
            assert list(reader) == [(last, b"value")]
    assert listed(store, "log") == [1, 11, 19, 20, 21]  # two fences, and the last value between two trims


@pytest.mark.parametrize("failing", [("numbers", "create", "delete"), ("create",)], ids=["all", "create"])
def test_a_store_that_reports_the_missing_series_as_an_outage_keeps_working(failing):
    def fail(name, request):
        if name == "floor" and request in failing:
            raise wal.StoreUnavailableError("no such table: floor")

    with wal.open(store := View(MemoryStore(), fail)) as log, wal.open(store, "r") as reader:
        append_and_trim(log, 5)
        assert list(reader) == [(5, b"value")]
    assert len(listed(store, "log")) == 4


def test_an_outage_of_floors_that_have_answered_is_an_error():
    failing = []

    def fail(name, _):
        if name in failing:
            raise wal.StoreUnavailableError("no reply")

    wal.open(store := MemoryStore()).close()
    with wal.open(View(store, fail), "r") as reader:
        failing.append("floor")
        with pytest.raises(wal.StoreUnavailableError):
            len(reader)


def test_an_outage_of_the_floors_of_a_built_in_store_is_an_error():
    def fail(*_):
        raise wal.StoreUnavailableError("no reply")

    store = MemoryStore()
    store.timeout_s, store.series("floor").numbers = 0, fail
    with pytest.raises(wal.StoreUnavailableError):
        wal.open(store)


@pytest.mark.parametrize("saves", [0, 3], ids=["wiped", "restored"])
def test_readers_ignore_leftovers_and_the_next_owner_deletes_them(tmp_path, saves):
    root, backup = tmp_path / "store", tmp_path / "backup"
    with wal.open(url := root.as_uri()) as log:
        for _ in range(saves):
            log.append(b"backed up")
        shutil.copytree(root / "log", backup)
        for _ in range(5):
            log.append(b"later")
        append_and_trim(log, 3)
    shutil.rmtree(root / "log")
    if saves:
        backup.rename(root / "log")
        with wal.open(url, "r") as reader:
            assert [reader.last_index, reader.last_index, len(list(reader))] == [saves] * 3
    else:
        with pytest.raises(wal.WALNotFoundError):
            wal.open(url, "r")
    assert len(list((root / "floor").iterdir())) == 3
    with wal.open(url) as log:
        assert log.append(b"new") == saves + 1
    assert not list((root / "floor").iterdir())


def test_an_owner_that_trims_during_each_request_cannot_outrun_a_reader():
    def keep_busy(*_):
        assert owner.last_index < 100, "the reader has not found the end"
        append_and_trim(owner)

    with wal.open(store := MemoryStore()) as owner, wal.open(View(store, keep_busy), "r") as reader:
        acknowledged = owner.append(b"value")
        assert reader.last_index >= acknowledged


def test_opening_takes_the_requests_that_the_manual_lists():
    store, requests = MemoryStore(), []
    with wal.open(store) as log:
        append_and_trim(log, 3)
    counted = View(store, lambda _, request: requests.append(request))
    wal.open(counted, "r").close()
    assert Counter(requests) == {"numbers": 3, "read": 2}
    requests.clear()
    wal.open(counted).close()
    assert Counter(requests) == {"numbers": 5, "read": 3, "create": 3}


def test_a_save_a_commit_and_an_idle_poll_take_one_request_each(monkeypatch):
    monkeypatch.setattr("wal._remote.log.OWNER_CHECK_S", 3600)
    store = FailingStore()
    with wal.open(store) as log, wal.consumer(store, "shipper") as consumer:
        log.append(b"value")
        assert consumer.poll(timeout_s=0)
        for call in lambda: consumer.commit(1), lambda: consumer.poll(timeout_s=0), lambda: log.append(b"value"):
            store.requests = 0
            call()
            assert store.requests == 1


def test_a_floor_at_an_object_is_not_above_it():
    wal.open(store := MemoryStore()).close()
    floors = LogObjects(store).floors
    for number in 1, 2:
        floors.create(number, b"")
    assert floors.above(1) == (above := FloorsAbove(leftovers=[2]))
    assert [floors.around_fence(1, trimmed) for trimmed in (0, 1)] == [(1, above), (0, above)]


def test_an_exception_from_a_signal_handler_is_not_taken_for_a_missing_series():
    with pytest.raises(TimeoutError):
        wal.open(View(MemoryStore(), lambda name, _: name == "floor" and time_out_in_handler()))
