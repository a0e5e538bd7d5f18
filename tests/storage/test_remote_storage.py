"""A remote storage, on a store in memory: what it promises, and what it does when the store fails."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import HANG
from wal import CommitState, Entry, SnapshotData
from wal._remote.log import create_claim
from wal._remote.objects import LogObjects
from wal.stores import MemoryStore


def entries(first: int, last: int, data: bytes = b"") -> list[Entry]:
    return [Entry(index, data or b"%d" % index) for index in range(first, last + 1)]


def kept(store: Any) -> list[Entry]:
    """Return what a reader finds."""
    return wal.open_reader(store).read_all().entries


# ---------------------------------------------------------------------------------------------------- saves


def test_saves_that_wait_together_share_an_object() -> None:
    store = MemoryStore()
    with wal.open_storage(store)[0] as storage:
        pending = [storage.submit(CommitState(index), entries(index, index)) for index in range(1, 101)]
        pending[-1].wait()
        assert all(save.done for save in pending)
        assert len(list(store.series("log").numbers())) == 2  # the first one is the fence
    assert kept(store) == entries(1, 100)


def test_a_group_of_saves_fits_into_an_object() -> None:
    store = FailingStore()
    store.max_bytes = 100_000
    with wal.open_storage(store)[0] as storage:
        for index in range(1, 101):
            pending = storage.submit(None, [Entry(index, bytes(30_000))])
        pending.wait()
        for number, data in store.series("log").objects(1):
            assert len(data) <= store.max_bytes, number
        with pytest.raises(wal.EntryTooLargeError, match="split it"):
            storage.save_entry([Entry(101, bytes(50_000)), Entry(102, bytes(50_000))])
        storage.save_entry([Entry(101)])
    assert len(kept(store)) == 101


@dataclass
class Note(wal.JSONRecord, wal.LogEntry):
    index: int
    text: str


@pytest.mark.parametrize("assigned", [False, True], ids=["explicit", "NEXT"])
@pytest.mark.parametrize("count", [1, 2, 50])
def test_json_entries_that_exceed_an_object_are_rejected(count, assigned):
    store = FailingStore()
    store.max_bytes = 100_000
    notes = [Note(wal.NEXT if assigned else index, "x" * (100_000 // count)) for index in range(1, count + 1)]
    with wal.open_storage(store, registry=wal.RecordRegistry(entry=Note))[0] as storage:
        with pytest.raises(wal.EntryTooLargeError):
            storage.save(None, notes)
        assert storage.save(None, [Note(wal.NEXT, "fits")]) == range(1, 2)


def test_a_signal_handler_can_close_the_storage() -> None:
    store = MemoryStore()
    storage = wal.open_storage(store)[0]
    previous = signal.signal(signal.SIGTERM, lambda *_: storage.close())
    try:
        with pytest.raises(wal.WALClosedError):
            for index in range(1, 10_000):
                storage.save_entry([Entry(index)])
                if index == 10:
                    signal.raise_signal(signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, previous)
    assert len(kept(store)) >= 10


def test_an_observer_is_notified_of_each_object() -> None:
    class Counter(wal.Observer):
        saves = records = 0
        error: BaseException | None = None

        def committed(self, commit: wal.Commit) -> None:
            self.saves += commit.saves
            self.records += commit.records

        def failed(self, error: BaseException) -> None:
            self.error = error

    store, counter = MemoryStore(), Counter()
    with wal.open_storage(store, observer=counter)[0] as storage:
        storage.submit(None, entries(1, 2))
        storage.save(CommitState(3), entries(3, 3))
        assert (counter.saves, counter.records) == (2, 4)
        wal.open_storage(store)[0].close()
        with pytest.raises(wal.FencedError):
            storage.save_entry(entries(4, 4))
        assert isinstance(counter.error, wal.FencedError)


# ------------------------------------------------------------------------------------------ entries by index


def test_entries_are_found_by_index() -> None:
    store = MemoryStore()
    storage = wal.open_storage(store, replace=True)[0]
    for first in range(1, 31, 3):
        storage.save(CommitState(1), entries(first, first + 2))
        storage.save_state(CommitState(first))
    storage.save_state(CommitState(7))
    storage.save_entry(entries(8, 9, b"new"))
    storage.save_entry(entries(10, 20, b"newer"))
    expected = [*entries(1, 7), *entries(8, 9, b"new"), *entries(10, 20, b"newer")]
    for _ in range(2):
        for lo in range(1, 22):
            for hi in range(lo, 22):
                assert storage.entries(lo, hi) == expected[lo - 1 : hi - 1]
        assert storage.entries(1, 21, max_size=20) == expected[: len(storage.entries(1, 21, max_size=20))]
        assert len(storage.entries(1, 21, max_size=0)) == 1
        with pytest.raises(wal.UnavailableError):
            storage.entries(20, 22)
        storage.close()
        storage = wal.open_storage(store)[0]  # and after reopening
    storage.save_snap(SnapshotData(5))
    storage.release(SnapshotData(5))
    with pytest.raises(wal.CompactedError):
        storage.entry(1)
    assert storage.entries(storage.first_index, 21) == expected[storage.first_index - 1 :]
    storage.close()


# ------------------------------------------------------------------------------------------------ snapshots


def test_recovery_can_start_in_an_object_that_replaces_its_own_entries():
    store = MemoryStore()
    with wal.open_storage(store, replace=True)[0] as storage:
        storage.save_entry(entries(1, 9))
        storage.submit(None, entries(10, 11))
        storage.save_entry(entries(5, 6, b"new"))
        storage.save_snap(SnapshotData(4))
    assert kept(store) == entries(5, 6, b"new")


def test_a_large_snapshot_is_stored_in_chunks() -> None:
    store = FailingStore()
    store.max_bytes = 100_000
    snapshot = SnapshotData(1, os.urandom(350_000), b"metadata")
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(entries(1, 1))
        storage.save_snap(snapshot)
    assert len(list(store.series("snapshots").numbers())) == 4
    assert wal.open_reader(store).read_all().snapshot == snapshot


@pytest.mark.parametrize("number", [1, 2, 3, None])
def test_release_keeps_this_many_snapshots(number: int | None) -> None:
    store, retention = MemoryStore(), None if number is None else wal.Retention(snapshots=number)
    with wal.open_storage(store, retention=retention)[0] as storage:
        for index in range(1, 11):
            storage.save_entry(entries(index, index))
            storage.save_snap(SnapshotData(index, b"%d" % index))
            storage.release(SnapshotData(index))
    assert len(list(store.series("snapshots").numbers())) == (number or 10)
    assert len(list(store.series("log").numbers())) <= (21 if number is None else 3 * number)


def test_a_release_that_was_interrupted_is_completed_by_the_next_owner() -> None:
    store = FailingStore()
    for round in range(3):
        storage = wal.open_storage(store, retention=wal.Retention(snapshots=1))[0]
        for index in range(10 * round + 1, 10 * round + 11):
            storage.save_entry(entries(index, index))
        storage.save_snap(SnapshotData(10 * round + 10))
        if round == 2:
            storage.release(SnapshotData(30))
        storage.close()
    fences = [number for number, data in store.series("log").objects(1) if b'"fence"' in data]
    assert len(fences) == 3
    assert len(list(store.series("log").numbers())) <= len(fences) + 2


def test_a_damaged_snapshot_is_skipped() -> None:
    store = MemoryStore()
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(entries(1, 9))
        for index in (3, 6, 9):
            storage.save_snap(SnapshotData(index, b"%d" % index))
    chunks = store.series("snapshots")
    newest = list(chunks.numbers())[-1]
    chunks.delete([newest])
    chunks.create(newest, b"damaged")
    storage, recovered = wal.open_storage(store, retention=wal.Retention(snapshots=1))
    assert recovered.snapshot == SnapshotData(6, b"6")
    assert recovered.entries == entries(7, 9)
    assert [type(error) for error in recovered.skipped] == [wal.CorruptionError]
    storage.release(SnapshotData(9))  # must keep the intact one
    assert wal.open_reader(store).read_all().snapshot == SnapshotData(6, b"6")
    storage.save_snap(SnapshotData(9, b"again"))
    assert wal.open_reader(store).read_all().snapshot == SnapshotData(9, b"again")
    storage.close()
    chunks.delete(list(chunks.numbers()))
    with pytest.raises(wal.CorruptionError, match="snapshot 9 is missing"):
        wal.open_storage(store)


# ------------------------------------------------------------------------------------------------ ownership


@pytest.mark.parametrize("released", [False, True])
def test_an_opener_that_is_overtaken_is_fenced(released: bool) -> None:
    """Also if the new owner has deleted what the opener was about to read."""
    store, fences = FailingStore(), []
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(entries(1, 3))

    def overtake(request: str, number: int) -> None:
        if request == "create" and number == 3:  # the fence, and then the test that it cannot be replaced
            fences.append(number)
        if len(fences) == 2:
            del store.before
            with wal.open_storage(store, retention=wal.Retention(snapshots=1))[0] as storage:
                storage.save_entry(entries(4, 4))
                if released:
                    storage.save_snap(SnapshotData(4))
                    storage.release(SnapshotData(4))

    store.before = overtake  # type: ignore[method-assign]
    with pytest.raises(wal.FencedError, match="at the same time"):
        wal.open_storage(store)
    assert len(kept(store)) == (0 if released else 4)


def test_an_owner_waits_for_a_process_that_wants_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, an opener would always be one object late. But that process may have been killed."""
    monkeypatch.setattr("wal._remote.log.OWNER_CHECK_S", 0.0)
    monkeypatch.setattr("wal._remote.log.GIVE_WAY_S", 0.2)
    store, pauses = MemoryStore(), []
    monkeypatch.setattr("wal._remote.log.time", SimpleNamespace(sleep=pauses.append))
    monkeypatch.setattr("wal._remote.log.monotonic", lambda: sum(pauses))
    objects = LogObjects(store)
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(entries(1, 1))
        create_claim(objects, *objects.look())
        storage.save_entry(entries(2, 2))
        assert 0.2 <= (waited_s := sum(pauses)) < 0.3
        storage.save_entry(entries(3, 3))
        assert sum(pauses) == waited_s
    assert kept(store) == entries(1, 3)


# ------------------------------------------------------------------------------------------ stores that fail


def test_a_store_that_replaces_objects_is_refused() -> None:
    class Replacing(FailingStore):
        def before(self, request: str, number: int) -> None:
            if request == "create":
                for name in ("log", "claims"):
                    MemoryStore.series(self, name).delete([number])

    with pytest.raises(wal.StoreRefusedError, match="conditional writes"):
        wal.open_storage(Replacing())


def test_a_save_that_was_refused_is_not_kept() -> None:
    store = FailingStore()
    storage = wal.open_storage(store)[0]
    storage.save_entry(entries(1, 1))

    def refuse(request: str, number: int) -> None:
        raise wal.StoreRefusedError("the store is full")

    store.before = refuse  # type: ignore[method-assign]
    for _ in range(2):
        with pytest.raises(wal.WALFailedError, match="was not kept: the store is full"):
            storage.save_entry(entries(2, 2))
    storage.close()
    del store.before
    assert kept(store) == entries(1, 1)


def test_a_refusal_is_not_final_after_a_request_without_an_answer() -> None:
    store = FailingStore()
    store.timeout_s = HANG
    storage = wal.open_storage(store)[0]
    errors: Iterator[wal.WALError] = iter([wal.StoreUnavailableError("lost"), wal.StoreRefusedError("full")])

    def fail(request: str, number: int) -> None:
        raise next(errors)

    store.before = fail  # type: ignore[method-assign]
    with pytest.raises(wal.WALFailedError, match="may have been kept or not: full"):
        storage.save_entry(entries(1, 1))
    storage.close()


def test_a_storage_stops_if_the_store_does_not_answer() -> None:
    store = FailingStore()
    storage = wal.open_storage(store)[0]

    def lose(request: str, answer: Any) -> Any:
        raise wal.StoreUnavailableError("the answer was lost")

    store.after = lose  # type: ignore[method-assign]
    with pytest.raises(wal.WALFailedError, match="may have been kept or not"):
        storage.save_entry(entries(1, 1))
    del store.after
    with pytest.raises(wal.WALFailedError):
        storage.save_entry(entries(1, 1))
    storage.close()
    assert kept(store) == entries(1, 1)


class Life:
    """A few owners of a storage, one after the other. Each opens it again until that works."""

    def __init__(self) -> None:
        self.store = FailingStore()
        self.store.timeout_s = HANG
        self.saved: list[Entry] = []

    def run(self) -> int:
        """Return how many requests it took."""
        for _ in range(2):
            storage, recovered = wal.open_storage(self.store)
            covered = recovered.snapshot.index if recovered.snapshot else 0
            assert recovered.entries == self.saved[covered:]
            for _ in range(2):
                new = entries(len(self.saved) + 1, len(self.saved) + 2)
                storage.save(CommitState(new[-1].index), new)
                self.saved += new
            snapshot = SnapshotData(len(self.saved) - 1)
            storage.save_snap(snapshot)
            storage.release(snapshot)
            storage.close()
        covered = wal.open_reader(self.store).read_all().snapshot.index  # type: ignore[union-attr]
        assert kept(self.store) == self.saved[covered:]
        return self.store.requests


def test_a_replaced_owner_deletes_no_snapshots() -> None:
    store = MemoryStore()
    old, _ = wal.open_storage(store, retention=wal.Retention(snapshots=1))
    for index in (1, 2, 3):
        old.save(CommitState(index), entries(index, index))
        old.save_snap(SnapshotData(index, b""))
    new, _ = wal.open_storage(store, retention=None)
    before = list(store.series("snapshots").numbers())
    with pytest.raises(wal.FencedError):
        old.release(SnapshotData(3, b""))
    assert list(store.series("snapshots").numbers()) == before
    old.close()
    new.close()


@pytest.mark.slow
def test_one_lost_request_or_answer_does_no_harm(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whichever it is."""
    monkeypatch.setattr("wal._remote.requests.FIRST_PAUSE_S", 0.0)
    for place in range(1, Life().run()):
        for lost in ("request", "answer"):
            life = Life()

            def lose(request: str, _: Any, life: Life = life, lost: str = lost, place: int = place) -> Any:
                life.store.requests += lost == "request"
                if life.store.requests == place:
                    life.store.requests += lost == "answer"
                    raise wal.StoreUnavailableError(f"the {lost} was lost")
                return _

            setattr(life.store, "before" if lost == "request" else "after", lose)
            life.run()
