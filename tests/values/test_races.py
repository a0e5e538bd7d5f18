"""Each race between retention and consumers or readers, and between the threads of one, on every backend."""

from contextlib import ExitStack, suppress
from functools import partial
from types import SimpleNamespace

import pytest

import wal
from support.races import just_before
from support.turns import Turns
from wal._disk.watch import Watch
from wal._remote.stores.memory import MemorySeries
from wal._segments.directory.commit import GroupCommit
from wal._segments.directory.high_water import FULL, read_high_water_mark
from wal._values.capacity import Capacity
from wal._values.log import Log
from wal.stores import MemoryStore
from wal.testing import SimulatedDisk

VALUE = bytes(1000)
"""It fills a segment."""


@pytest.fixture
def turns(monkeypatch):
    return Turns(monkeypatch, "wal._values")


class Place:
    """Where a log is. Each call of ``clear`` starts with an empty place."""

    def __init__(self, turns, is_local):
        self._turns = turns
        self.is_local = is_local
        if not is_local:
            turns.stop_at(MemorySeries, "create", "numbers", "delete")

    def clear(self, points=("relock_directory", "unlink")):
        self.path = SimulatedDisk.top / "log" if self.is_local else MemoryStore()
        self.options = {"fs": self._turns.disk(points=points)} if self.is_local else {}
        self._opened = ExitStack()
        return self._opened

    def log(self, count=0, **options):
        log = self._opened.enter_context(Log(self.path, None, segment_bytes=len(VALUE), **self.options, **options))
        for _ in range(count):
            log.append(VALUE)
        return log

    def reader(self):
        return self._opened.enter_context(wal.open(self.path, "r", **self.options))

    def consumer(self, name, start="oldest"):
        return self._opened.enter_context(wal.consumer(self.path, name, start=start, **self.options))


@pytest.fixture(params=["local", "memory"])
def place(request, turns):
    return Place(turns, request.param == "local")


def append_with_removal(log):
    log._backend._next_removal = -1.0
    log.append(VALUE)


REMOVALS = {
    "append": append_with_removal,
    "full log": lambda log: log._backend.reclaim(log._commits, 1_000_000),
    "snapshot": lambda log: log._trim_consumed(3),
}


def check_race_with_removal(turns, place, removal, arrival, is_removal_first):
    def arrive():
        if arrival == "register":
            return place.consumer("late")
        with suppress(wal.CompactedError):
            early.seek(1)
            assert early.position == 0
        return early

    removed = set()
    for _ in turns:
        with place.clear() if is_removal_first else place.clear(points=["relock_directory", "pwrite"]):
            log = place.log(2, keep=wal.Keep(consumed=True, bytes=1_000_000))
            early, remove = place.consumer("early", "newest"), partial(REMOVALS[removal], log)
            consumer = turns.run(remove, arrive)[1] if is_removal_first else turns.run(arrive, remove)[0]
            assert log.first_index <= consumer.position + 1
            removed.add(log.first_index > 1)
    assert removed == {False, True}, "one of them has always won"


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("place", "removal"), [*(("local", removal) for removal in REMOVALS), ("memory", "snapshot")], indirect=["place"]
)
def test_a_removal_spares_the_values_of_a_consumer_that_registers_meanwhile(turns, place, removal):
    check_race_with_removal(turns, place, removal, "register", is_removal_first=True)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("arrival", ["register", "seek"])
def test_a_consumer_does_not_start_at_a_value_that_is_removed_meanwhile(turns, place, arrival):
    check_race_with_removal(turns, place, "snapshot", arrival, is_removal_first=False)


@pytest.mark.parametrize("rival", ["append", "trim"])
def test_a_trim_does_not_disturb_another_thread(turns, place, rival):
    for _ in turns:
        with place.clear():
            log = place.log(3)
            turns.run(partial(log.trim, 2), partial(log.append, VALUE) if rival == "append" else partial(log.trim, 3))
            expected = [2, 3, 4] if rival == "append" else [3]
            assert [index for index, _ in place.reader()] == expected
            assert log.append(VALUE) == expected[-1] + 1


def test_the_length_of_a_log_is_not_negative_during_a_trim(turns, place):
    def append_and_trim(log):
        log.trim(log.extend([b""] * 3).stop)

    for _ in turns:
        with place.clear(points=["open"]):
            trim = partial(append_and_trim, place.log(1))
            assert turns.run(partial(len, place.reader()), trim)[0] >= 0


def test_a_consumer_that_is_closed_during_a_commit_finishes_it_and_frees_its_name(turns, place):
    def commit():
        with suppress(wal.WALClosedError):
            consumer.commit(1)
            return 1
        return 0

    for _ in turns:
        with place.clear(points=["pwrite", "fsync"]):
            place.log(1)
            consumer = place.consumer("shipper")
            consumer.poll(timeout_s=0)
            position, _ = turns.run(commit, consumer.close)
            assert place.consumer("shipper").position == position


def test_a_call_of_a_consumer_is_refused_during_another(turns, place):
    def seek():
        with suppress(RuntimeError):
            consumer.seek(2)
            return True
        return False

    accepted = []
    for _ in turns:
        with place.clear(points=["pwrite"]):
            place.log(1)
            consumer = place.consumer("shipper")
            consumer.poll(timeout_s=0)
            accepted.append(turns.run(partial(consumer.commit, 1), seek)[1])
    assert accepted[0] and not any(accepted[1:-1]) and accepted[-1], "only before it and after it"


def test_two_threads_can_close_a_consumer(turns):
    for _ in turns:
        disk = turns.disk(points=["unlock_directory"])
        consumer = wal.consumer(disk.top / "log", "shipper", missing_ok=True, fs=disk)
        turns.run(consumer.close, consumer.close)
        assert not disk.is_locked(disk.top / "log" / "consumers" / "shipper")


def test_a_seek_that_fails_does_not_change_what_a_commit_commits(place):
    with place.clear():
        place.log(2)
        consumer = place.consumer("shipper")
        consumer.poll(1)
        with pytest.raises(wal.UnavailableError):
            consumer.seek(9)
        consumer.commit(1)
        assert consumer.position == 1
        consumer.seek(1)
        with pytest.raises(ValueError, match="only reached 0"):
            consumer.commit(1)
        assert consumer.position == 0


def test_a_save_that_is_written_while_the_free_space_is_measured_counts(place, monkeypatch):
    def write_first(commits):
        commits.flush()
        return 0

    with place.clear():
        log = place.log(keep=wal.Keep(consumed=True, bytes=1_000_000))
        log.submit([bytes(100_000)])
        monkeypatch.setattr(GroupCommit, "queued_bytes", property(write_first))
        assert log._backend.reclaim(log._commits, 0) == log._backend.reclaim(log._commits, 0)


def test_the_credit_of_a_limited_log_is_used_only_under_its_lock(place, monkeypatch):
    """Without the GIL, two threads could spend the same credit."""

    def guarded(capacity):
        assert capacity._lock._is_owned()
        return vars(capacity)

    with place.clear():
        log = place.log(keep=wal.Keep(consumed=True, bytes=1_000_000))
        credit = property(lambda self: guarded(self)["_credit"], lambda self, n: guarded(self).update(_credit=n))
        monkeypatch.setattr(Capacity, "_credit", credit, raising=False)
        assert [log.append(VALUE), log.append(VALUE)] == [1, 2]


@pytest.fixture
def _no_waiting(monkeypatch):
    monkeypatch.setattr(Watch, "wait", lambda *_: pytest.fail("the follower has missed an event"))


@pytest.mark.usefixtures("_no_waiting")
def test_a_follower_gets_a_value_that_comes_just_before_it_starts_to_watch(place, monkeypatch):
    with place.clear():
        log = place.log()
        just_before(monkeypatch, log._source, "watch", partial(log.append, VALUE))
        assert next(log.follow()) == (1, VALUE)


@pytest.mark.usefixtures("_no_waiting")
@pytest.mark.parametrize("interrupted", ["follow", "close"])
def test_a_follower_that_starts_while_its_log_is_closed_ends(interrupted):
    def follow():
        with suppress(wal.WALClosedError):
            assert list(log.follow()) == []

    class Followers(set):
        def add(self, waiter):
            if interrupted == "follow":
                log.close()
            super().add(waiter)

        def copy(self):
            known = set(self)
            if interrupted == "close":
                follow()
            return known

    log = wal.open(SimulatedDisk.top / "log", fs=SimulatedDisk())
    log._followers = Followers()
    follow() if interrupted == "follow" else log.close()


def test_an_append_that_waits_for_space_saves_what_others_submit(monkeypatch):
    """Consumers could not commit those values otherwise. The log stays marked as full after the first of them."""

    def sleep(_):
        seen.append((log.last_index, bool(read_high_water_mark(log.path / "tail", disk).flags & FULL)))
        if len(seen) == 1:
            log.submit([b"small"])
        else:
            log._capacity.may_wait = False

    disk, seen = SimulatedDisk(), []
    monkeypatch.setattr("wal._values.capacity.time", SimpleNamespace(sleep=sleep))
    with wal.open(disk.top / "log", keep=wal.Keep(consumed=True, bytes=1_000_000, wait_s=None), fs=disk) as log:
        log.submit([bytes(300_000)])
        with pytest.raises(wal.LogFullError):
            log.submit([bytes(700_000)])
    assert seen[0] == (1, True) and seen[1][0] == 2


@pytest.mark.usefixtures("_no_waiting")
def test_a_close_that_fails_ends_the_followers():
    log = wal.open(SimulatedDisk.top / "log", fs=(disk := SimulatedDisk()))
    log.append(b"one")
    follower = log.follow()
    next(follower)
    log.submit([b"two"])
    disk.fail_syncs = True
    with pytest.raises(wal.WALFailedError):
        log.close()
    assert list(follower) == []
