"""The object ``end``, which tells a complete listing of a bucket from one that an error page has cut short."""

import itertools
import math
from collections import Counter
from copy import copy
from itertools import batched

import pytest

import wal
from support.logs import HANG
from wal._remote.requests import RepeatedRequests
from wal._remote.stores import bucket
from wal.stores import ObjectStore

obstore = pytest.importorskip("obstore")

ERROR_PAGE, OUTAGE = "error page", "outage"


class Server:
    """
    Stands in for obstore, with a bucket in memory whose listings have two keys on a page.

    Attributes:
        faults: What to send in place of a page, by its position among all pages.
        refused: The paths that may not be written.
        forbids_missing: Whether a read of a missing key gets 403.
    """

    def __init__(self, monkeypatch):
        self._store, self.exceptions = ObjectStore("memory:///"), obstore.exceptions
        self.requests, self.pages, self.faults, self.refused = Counter(), 0, {}, ()
        self.forbids_missing = False
        monkeypatch.setattr(bucket, "obstore", self)

    def store(self, timeout_s=HANG):
        """Return the store as another process sees it."""
        store = copy(self._store)
        store._with_end, store.timeout_s = set(), timeout_s
        return store

    def paths(self):
        return [found["path"] for found in obstore.list(self._store._bucket).collect()]

    def remove(self, suffix=""):
        obstore.delete(self._store._bucket, [path for path in self.paths() if path.endswith(suffix)])

    def fail(self, faults):
        self.pages, self.faults = 0, faults

    def each_error_page(self):
        """Yield once for each page that the body of the loop lists, and replace that page."""
        for position in itertools.count():
            self.fail({position: ERROR_PAGE})
            yield position
            if self.pages <= position:
                assert position > 3
                return

    def list(self, client, prefix, **options):
        self.requests["list"] += 1
        for page in [*batched(obstore.list(client, prefix, **options).collect(), 2, strict=False)] or [()]:
            fault, self.pages = self.faults.get(self.pages), self.pages + 1
            if fault == OUTAGE:
                raise ConnectionError("no reply")
            if fault == ERROR_PAGE:
                return
            yield page

    def __getattr__(self, name):
        def request(client, path, *arguments, **options):
            self.requests[name] += 1
            is_forbidden = name == "get" and self.forbids_missing and path not in self.paths()
            if is_forbidden or (name == "put" and path in self.refused):
                raise obstore.exceptions.PermissionDeniedError("status code: 403 Forbidden")
            return getattr(obstore, name)(client, path, *arguments, **options)

        return request


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr("wal._remote.requests.FIRST_PAUSE_S", 0)
    monkeypatch.setattr("wal._remote.log.OWNER_CHECK_S", math.inf)  # so that no request depends on the time
    monkeypatch.setattr(bucket, "PREDECESSOR_CHECK_S", math.inf)
    return Server(monkeypatch)


VALUES = [b"%d" % number for number in range(6)]


def write_log(server):
    with wal.open(server.store()) as log:
        for value in VALUES:
            log.append(value)


def write_series(server, numbers):
    series = server.store().series("blobs")
    for number in numbers:
        series.create(number, b"blob")
    return series


def test_no_error_page_hides_values_from_a_reader(server):
    write_log(server)
    for _ in server.each_error_page():
        with wal.open(server.store(), "r") as log:
            assert log[:] == VALUES


def test_no_error_page_cuts_a_restore_short(server, memory):
    with wal.open(memory / "log") as log, wal.Replicator(log.path, server.store(), interval_s=HANG) as replicator:
        for value in VALUES:
            log.append(value)
            replicator.sync()
    for position in server.each_error_page():
        wal.restore(server.store(), memory / str(position))
        with wal.open(memory / str(position), "r") as restored:
            assert restored[:] == VALUES


def test_no_error_page_hides_the_snapshots_of_a_machine(server):
    options = {"codec": wal.JSON(int), "version": 0}
    with wal.StateMachine(server.store(), list.append, [], keep_events=False, **options) as machine:
        for number in range(3):
            machine.update(number)
            machine.snapshot()
    for _ in server.each_error_page():
        with wal.StateReader(server.store(), list.append, [], **options) as reader:
            assert reader.peek(list) == [0, 1, 2]


def test_error_pages_that_persist_are_reported_as_an_outage(server):
    write_log(server)
    server.fail(dict.fromkeys(range(1, 1000), ERROR_PAGE))
    with pytest.raises(wal.StoreUnavailableError, match="error pages with status 200"):
        wal.open(server.store(timeout_s=0), "r")


def test_an_incomplete_listing_names_versioned_buckets(server):
    series = write_series(server, [1, 2, 3])
    server.fail({0: ERROR_PAGE})
    with pytest.raises(wal.StoreUnavailableError, match=r"versioned.*delete markers"):
        list(series.numbers())


@pytest.mark.parametrize("has_ends", [False, True])
def test_a_replica_is_restored_where_a_missing_key_is_forbidden(server, memory, has_ends):
    with wal.StateMachine(memory / "log", list.append, [], codec=wal.JSON(int)) as machine:
        with wal.Replicator(memory / "log", server.store(), interval_s=HANG) as replicator:
            for number in range(3):
                machine.update(number)
                machine.snapshot()
                replicator.sync()
    if not has_ends:
        server.remove("/end")
    server.forbids_missing = True
    for name, index in ("latest", None), ("earlier", 2):
        wal.restore(server.store(), memory / name, to_index=index)
        with wal.StateMachine(memory / name, list.append, [], codec=wal.JSON(int)) as machine:
            assert machine.state == [0, 1, 2][:index]


def test_a_forbidden_end_that_was_seen_does_not_let_a_listing_pass(server):
    series = write_series(server, [1, 2, 3])
    server.remove("/end")
    server.forbids_missing = True
    with pytest.raises(wal.StoreRefusedError, match="403"):
        list(series.numbers())


@pytest.mark.parametrize("numbers", [[1, 2, 3, 4, 5], [1, 3, 4, 5, 6]], ids=["resumed", "repeated after a gap"])
def test_a_retried_listing_does_not_trust_an_empty_rest_in_a_series_without_an_end(server, numbers):
    series = write_series(server, numbers)
    server.remove("/end")
    server.fail({1: OUTAGE, 2: ERROR_PAGE})
    assert RepeatedRequests(series, HANG).numbers() == numbers


def write_after_next_listing(server, write):
    def list_and_then_write(*arguments, **options):
        del server.list
        pages = [*server.list(*arguments, **options)]
        write()
        return pages

    server.list = list_and_then_write


@pytest.mark.parametrize("old", [[], [1], [1, 3], [4]], ids=str)
def test_a_listing_that_races_with_the_creation_of_the_end_is_no_outage(server, old):
    write_series(server, old)
    if old:
        server.remove("/end")
    write_after_next_listing(server, lambda: write_series(server, [2, 5]))
    assert RepeatedRequests(server.store().series("blobs"), 0).numbers() == sorted([*old, 2, 5])


@pytest.mark.parametrize("shares_store", [False, True])
def test_a_reader_without_patience_opens_a_log_that_is_created_during_its_listing(server, shares_store):
    def write():
        with wal.open(store if shares_store else server.store()) as log:
            log.extend(VALUES)

    store = server.store(timeout_s=0)
    write_after_next_listing(server, write)
    with wal.open(store, "r") as log:
        assert log[:] == VALUES


@pytest.mark.parametrize("page", [0, 1])
def test_an_error_page_in_the_repeated_listing_is_still_noticed(server, page):
    write_after_next_listing(server, lambda: (write_series(server, [1, 2, 3]), server.fail({page: ERROR_PAGE})))
    with pytest.raises(wal.StoreUnavailableError, match="error pages with status 200"):
        RepeatedRequests(server.store().series("blobs"), 0).numbers()


def test_a_log_without_ends_is_read_without_a_write_and_gets_them_from_its_next_owner(server):
    write_log(server)
    server.remove("/end")
    server.requests.clear()
    with wal.open(server.store(), "r") as log:
        assert log[:] == VALUES
    assert server.requests.keys() == {"list", "get"}
    wal.open(server.store()).close()
    assert [path for path in server.paths() if path.endswith("/end")] == ["claims/end", "floor/end", "log/end"]


def test_a_bucket_that_has_only_ends_has_no_log(server):
    write_log(server)
    for digit in "0123456789":
        server.remove(digit)
    assert server.paths() and not wal.exists(server.store())
    with pytest.raises(wal.WALNotFoundError):
        wal.open(server.store(), "r")
    with wal.open(server.store()) as log:
        assert log.append(b"first") == 1


def test_a_store_that_is_used_again_after_its_bucket_was_emptied_creates_its_ends_again(server):
    store = server.store()
    wal.open(store).close()
    paths = server.paths()
    server.remove()
    wal.open(store).close()
    assert server.paths() == paths


def test_an_object_is_not_created_without_its_end(server):
    server.refused = {"blobs/end"}
    with pytest.raises(wal.StoreRefusedError, match="403"):
        write_series(server, [1])
    assert not server.paths()


def test_a_log_opens_if_it_may_not_write_its_floors(server):
    server.refused = {"floor/end"}
    write_log(server)
    with wal.open(server.store(), "r") as log:
        assert log[:] == VALUES


def test_a_trim_keeps_the_ends(server):
    with wal.open(server.store()) as log:
        for _ in range(12):  # more than the floors that are kept
            log.trim(log.append(b"value") + 1)
    assert {"floor/end", "log/end"} <= {*server.paths()}


def requests_of(server, call):
    server.requests.clear()
    call()
    return dict(server.requests)


def test_the_ends_cost_no_request_once_they_exist(server):
    write_log(server)
    with wal.open(server.store(), "r") as reader:
        assert requests_of(server, lambda: reader.last_index) == {"list": 3, "get": 2}
    opening = requests_of(server, lambda: wal.open(server.store()).close())
    assert opening == {"list": 5, "get": 3, "get_range": 1, "put": 3}
    with wal.open(server.store()) as log:
        assert requests_of(server, lambda: log.append(b"value")) == {"put": 1}


def test_a_poll_for_a_log_that_does_not_exist_makes_four_requests(server):
    with wal.consumer(server.store(), "early", missing_ok=True) as consumer:
        assert requests_of(server, lambda: consumer.poll(timeout_s=0)) == {"list": 2, "get": 2}
        write_log(server)
        assert [value for _, value in consumer.poll(timeout_s=HANG)] == VALUES
