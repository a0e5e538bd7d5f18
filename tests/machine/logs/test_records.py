"""A state machine on record classes is an ordinary storage."""

from __future__ import annotations

import json
import pickle
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import pydantic
import pytest

import wal
from support.commands import run
from support.machines import (
    REGISTRY,
    Books,
    Checkpoint,
    Payment,
    Progress,
    books_after,
    count,
    pay,
    payment,
    replacing_any_entry,
)
from wal._segments.directory import locks


def open_books(path, **options):
    return wal.StateMachine(path, pay, Books(), **{"registry": REGISTRY, **options})


def save(path, state, entries, registry=REGISTRY, **options):
    with wal.open_storage(path, registry=registry, **options)[0] as storage:
        storage.save(state, entries)


def recover(path, registry=REGISTRY):
    storage, recovered = wal.open_storage(path, registry=registry)
    storage.close()
    return recovered


@dataclass
class Packed(wal.LogEntry):
    index: int
    account: str
    cents: int

    def marshal(self):
        return struct.pack("<Qq", self.index, self.cents) + self.account.encode()

    @classmethod
    def unmarshal(cls, data):
        index, cents = struct.unpack_from("<Qq", data)
        return cls(index, data[16:].decode(), cents)


@dataclass(frozen=True)
class Vote(wal.HardState):
    committed: int = 0
    teller: str = ""

    def marshal(self):
        return struct.pack("<Q", self.committed) + self.teller.encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack_from("<Q", data), data[8:].decode())


@dataclass
class Mark(wal.Snapshot):
    index: int
    term: int

    def marshal(self):
        return struct.pack("<QQ", self.index, self.term)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack("<QQ", data))

    @classmethod
    def empty(cls):
        return cls(0, 0)


class Model(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel, frozen=True):
    index: int
    account: str
    cents: int


CLASSES = pytest.mark.parametrize(
    ("entry", "state", "marker"), [(Payment, Progress, Checkpoint), (Packed, Vote, Mark), (Model, Progress, Checkpoint)]
)


@CLASSES
@pytest.mark.parametrize("packed", [False, True])
def test_read_wal_and_a_machine_take_turns(memory, entry, state, marker, packed):
    registry, new = (
        wal.RecordRegistry(entry=entry, state=state, snapshot=marker),
        partial(entry, account="ada", cents=1),
    )
    with wal.read_wal(memory, registry=registry, create=True, packed=packed)[0] as log:
        log.save(state(wal.NEXT, "eve"), [new(index=wal.NEXT)] * 2)
    for last in 12, 23:
        with open_books(memory, registry=registry, state_codec=None, snapshot_every=3) as books:
            assert [books.update(new(index=wal.NEXT)) for _ in range(10)] == [*range(last - 9, last + 1)]
            assert books.state == books_after(last)
        log, _, found, entries = wal.read_wal(memory, registry=registry)
        with log:
            assert (found, entries) == (state(last, "eve"), [new(index=index) for index in range(1, last + 1)])
            log.save(state(wal.NEXT, "eve"), [new(index=wal.NEXT)])
        assert len(wal.Snapshotter(memory).indexes()) == 2


@CLASSES
@pytest.mark.parametrize("keep_events", [True, False])
@pytest.mark.slow(everywhere=True)
def test_open_storage_and_a_machine_take_turns(any_backend, entry, state, marker, keep_events):
    registry, new = (
        wal.RecordRegistry(entry=entry, state=state, snapshot=marker),
        partial(entry, account="ada", cents=1),
    )
    for last in 8, 16:
        save(any_backend(), state(wal.NEXT, "eve"), [new(index=wal.NEXT)], registry)
        options = {"state_codec": None, "snapshot_every": 3, "keep_events": keep_events}
        with open_books(any_backend(), registry=registry, **options) as books:
            for _ in range(7):
                books.update(new(index=wal.NEXT))
            assert books.state == books_after(last)
        recovered = recover(any_backend(), registry)
        assert recovered.state == state(last, "eve")
        assert recovered.entries == [new(index=index) for index in range(recovered.snapshot.index + 1, last + 1)]
        assert recovered.snapshot.index > last - 3


@pytest.mark.one_quick_case
@pytest.mark.parametrize("keep_events", [True, False])
@pytest.mark.parametrize("scheme", ["", "file://"])
def test_the_commands_accept_the_log(tmp_path, monkeypatch, scheme, keep_events):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)
    path = (tmp_path / "log").as_uri() if scheme else tmp_path / "log"
    with open_books(path, snapshot_every=2, keep_events=keep_events) as books:
        for _ in range(9):
            books.update(payment())
    assert run("verify", path)[0] == run("ls", path)[0] == run("dump", path)[0] == 0
    if not scheme:
        assert run("copy", path, tmp_path / "copy")[0] == 0
        with open_books(tmp_path / "copy") as books:
            assert books.state == books_after(9)


@pytest.mark.parametrize("keep_events", [True, False])
def test_a_replica_restores_the_state(memory, keep_events):
    store = wal.stores.MemoryStore()
    with open_books(memory / "log", snapshot_every=2, keep_events=keep_events) as books:
        for _ in range(9):
            books.update(payment())
        wal.Replicator(memory / "log", store).close()
    wal.restore(store, memory / "restored")
    with open_books(memory / "restored") as books:
        assert books.state == books_after(9)


def test_a_marker_without_a_snapshot_is_passed_over(memory):
    with wal.read_wal(memory, registry=REGISTRY, create=True)[0] as log:
        log.save(Progress(wal.NEXT), [payment()] * 3)
        log.save_snap(Checkpoint(3))
    for last in 3, 4:
        with open_books(memory) as books:
            assert books.state == books_after(last)
            books.snapshot()
            books.update(payment())


def test_all_entries_stay_readable_in_a_store_with_two_snapshots():
    store = wal.stores.MemoryStore()
    with open_books(store, snapshot_every=2) as books:
        for _ in range(9):
            books.update(payment())
    with wal.open_reader(store, registry=REGISTRY) as reader:
        found = [each.value for each in reader.follow(1, timeout_s=0) if each.type == wal.RecordType.ENTRY]
    assert [entry.index for entry in found] == [*range(1, 10)]
    assert len([*store.series("snapshots").numbers(0)]) == 2


def test_a_log_without_a_hard_state_gets_none(backend):
    with open_books(backend()) as books:
        books.update(payment())
    assert recover(backend()).state == Progress()


@pytest.mark.parametrize("state", [Progress(1), Progress(0, "eve")])
def test_uncommitted_entries_are_refused(backend, state):
    save(backend(), state, [payment()] * 3)
    with pytest.raises(wal.IndexOrderError, match="to 3 are not committed"):
        open_books(backend())
    assert recover(backend()).state == state


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("event", "error"),
    [
        (Payment(2, "ada", 1), wal.IndexOrderError),
        (Payment(1, "ada", 1), wal.IndexOrderError),
        (Payment(wal.NEXT, "ada", "1"), wal.RecordTypeError),
        (Payment(wal.NEXT, object(), 1), wal.RecordTypeError),
        (Payment(wal.NEXT, "a" * 10_000_000, 1), wal.EntryTooLargeError),
        (Packed(wal.NEXT, "ada", 1), wal.RecordTypeError),
        ([payment()], wal.RecordTypeError),
        (Payment, wal.RecordTypeError),
        (None, wal.RecordTypeError),
        (payment(-2), ValueError),
    ],
    ids=lambda value: type(value).__name__,
)
def test_an_invalid_update_leaves_no_trace(backend, event, error):
    save(backend(), Progress(wal.NEXT, "eve"), [payment()])
    with open_books(backend()) as books:
        state = books.state
        with pytest.raises(error):
            books.update(event)
        assert books.state is state  # it needed no reload
        assert state == books_after(1)
        assert books.update(payment()) == 2
    assert recover(backend()).entries == [Payment(1, "ada", 1), Payment(2, "ada", 1)]


async def later(state, event):
    pass


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"codec": json}, "not both"),
        ({"registry": Payment}, "must be a wal.RecordRegistry"),
        ({"registry": None, "codec": REGISTRY}, "as registry="),
        ({"version": "2"}, "version must be an integer"),
        ({"version": -1}, "version must be at least 0"),
        ({"lock_timeout_s": "5"}, "lock_timeout_s must be"),
        ({"apply": later}, "ordinary function"),
    ],
)
def test_an_invalid_option_creates_nothing(path, options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        wal.StateMachine(path, **{"apply": pay, "initial": Books(), "registry": REGISTRY, **options})
    assert not path.exists()


def test_one_kind_of_machine_does_not_open_the_other(backend):
    open_books(backend()).close()
    with pytest.raises(wal.WALExistsError):
        wal.StateMachine(backend(), count, 0)


def test_apply_gets_its_own_copy_of_an_entry(backend):
    @dataclass
    class Order(wal.JSONRecord, wal.LogEntry):
        index: int
        items: list[str]

    order = Order(wal.NEXT, ["lamp"])
    registry = wal.RecordRegistry(entry=Order)
    with wal.StateMachine(backend(), lambda state, entry: state.append(entry.items), [], registry=registry) as orders:
        orders.update(order)
        order.items.clear()
        assert orders.state == [["lamp"]]


@pytest.mark.parametrize("keep_events", [True, False])
@pytest.mark.slow(everywhere=True)
def test_snapshots_during_concurrent_updates_apply_no_entry_twice(backend, keep_events):
    with open_books(backend(), snapshot_every=7, keep_events=keep_events) as books, ThreadPoolExecutor(16) as pool:
        assert sorted(pool.map(books.update, [payment() for _ in range(200)])) == [*range(1, 201)]
    with open_books(backend()) as books:
        assert books.state == books_after(200)


def test_a_change_before_a_rejection_reaches_no_snapshot(backend):
    def careless(books, entry):
        books.balances["bob"] = entry.cents
        pay(books, entry)

    with wal.StateMachine(backend(), careless, Books(), registry=REGISTRY) as books:
        books.update(payment())
        with pytest.raises(ValueError, match="no money"):
            books.update(payment(-5))
        books.snapshot()
        assert books.state.balances == {"ada": 1, "bob": 1}


@pytest.mark.parametrize("keep_events", [True, False])
def test_damage_to_the_newest_snapshot_loses_nothing(memory, keep_events):
    with open_books(memory, snapshot_every=3, keep_events=keep_events) as books:
        for _ in range(10):
            books.update(payment())
    max(memory.glob("*.snap")).write_bytes(b"damaged")
    with open_books(memory) as books:
        assert books.state == books_after(10)


def test_a_log_without_its_first_entries_is_refused(backend):
    with wal.open_storage(backend(), registry=REGISTRY)[0] as storage:
        storage.save(None, [payment()] * 5)
        storage.truncate_before(3)
    with pytest.raises(wal.SnapshotNotFoundError, match="first entries were removed"):
        open_books(backend())


def test_entries_that_a_restart_has_dropped_are_not_replayed(backend):
    with wal.open_storage(backend(), registry=REGISTRY, replace=True)[0] as storage:
        storage.save(Progress(1), [payment()] * 5)
        storage.save_snap(wal.SnapshotData(3, b"from the leader"), Progress(3), marker=Checkpoint(3))
    with pytest.raises(wal.RecordTypeError, match="not saved by a state machine"):
        open_books(backend())


def test_replaced_entries_are_not_replayed(backend):
    with wal.open_storage(backend(), registry=REGISTRY)[0] as storage:
        storage.save(None, [payment(), payment(50), payment(50)])
        storage.truncate_after(1)
        storage.save(None, [payment()])
        storage.save_snap(wal.SnapshotData(2, b"by hand"), marker=Checkpoint(2))
    with pytest.warns(RuntimeWarning, match="index 2 is ignored"), open_books(backend(), version=1) as books:
        assert books.state == books_after(2)


def replace_entries(path, state, entries):
    with wal.read_wal(path, registry=REGISTRY)[0] as log, replacing_any_entry():
        log.save(state, entries)


def fill(path, times, **options):
    with open_books(path, snapshot_every=3, **options) as books:
        for _ in range(times):
            books.update(payment())


@pytest.mark.one_quick_case
@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize(("first", "last"), [(1, 6), (3, 8), (4, 6), (6, 6)])
def test_a_snapshot_whose_entries_were_replaced_is_not_loaded(memory, packed, first, last):
    save(memory, None, [payment()], packed=packed)
    fill(memory, 6)
    replace_entries(memory, None, [Payment(index, "ada", 2) for index in range(first, last + 1)])
    with wal.read_wal(memory, registry=REGISTRY)[0] as log:
        log.save_snap(Checkpoint(6))  # a marker does not renew the machine's snapshot
    for _ in range(3):
        with open_books(memory, keep_events=False) as books:
            assert books.state == Books({"ada": 2 * last - first + 1}, [*range(1, last + 1)])
            books.snapshot()
            last = books.update(payment(2))


def test_a_snapshot_whose_entries_were_replaced_is_no_fallback(memory):
    fill(memory, 7)
    replace_entries(memory, None, [Payment(6, "ada", 2), Payment(7, "ada", 1)])
    fill(memory, 1)
    max(memory.glob("*.snap")).write_bytes(b"damaged")
    with open_books(memory) as books:
        assert books.state.balances == {"ada": 9}


def test_a_snapshot_stays_outdated_when_the_log_commits_its_index_again(memory):
    save(memory, Progress(wal.NEXT), [payment()])
    fill(memory, 6)
    replace_entries(memory, Progress(4), [Payment(4, "ada", 2)])
    with open_books(memory) as books:
        assert [books.update(payment()) for _ in range(3)] == [5, 6, 7]
    with open_books(memory) as books:
        assert books.state.balances == {"ada": 8}


@pytest.mark.parametrize(("keep_events", "last", "more"), [(True, 8, 0), (True, 8, 1), (False, 9, 0)])
def test_replaced_entries_that_leave_no_way_to_rebuild_are_refused(memory, keep_events, last, more):
    fill(memory, 9, keep_events=keep_events)
    if not keep_events:
        with wal.open_storage(memory, registry=REGISTRY, retention=wal.Retention(1))[0] as storage:
            storage.release(Checkpoint(9))
    with wal.read_wal(memory, Checkpoint(9), registry=REGISTRY)[0] as log:
        with pytest.raises(wal.CompactedError):
            log.truncate_after(last - 1)
        with replacing_any_entry():
            log.save(None, [Payment(last, "ada", 2)])
        log.save(None, [payment()] * more)
    with pytest.raises(wal.SnapshotNotFoundError, match="that snapshot 9 covers were replaced"):
        open_books(memory)


@pytest.mark.parametrize("keep_events", [True, False])
def test_a_store_without_an_intact_snapshot_is_rebuilt_if_it_has_all_entries(keep_events, caplog):
    fill(store := wal.stores.MemoryStore(), 10, keep_events=keep_events)
    series = store.series("snapshots")
    series.delete(numbers := [*series.numbers(0)])
    series.create(numbers[-1], b"damaged")
    if not keep_events:
        with pytest.raises(wal.CorruptionError):
            open_books(store)
        return
    fill(store, 4)
    assert "The snapshot is ignored" in caplog.text
    assert recover(store).snapshot.index == 14
    with open_books(store) as books:
        assert books.state == books_after(14)


def test_a_snapshot_written_by_hand_is_read_only_by_a_codec_that_was_passed(backend):
    def add(total, entry):
        return total + entry.cents

    with wal.open_storage(backend(), registry=REGISTRY)[0] as storage:
        storage.save(None, [payment()] * 3)
        storage.save_snap(wal.SnapshotData(3, b"3"), marker=Checkpoint(3))  # in MessagePack, this is 51
        storage.truncate_before(4)
        storage.save(None, [payment()])
    with pytest.raises(wal.RecordTypeError, match="state_codec="):
        wal.StateMachine(backend(), add, 0, registry=REGISTRY)
    with wal.StateMachine(backend(), add, 0, registry=REGISTRY, state_codec=json) as total:
        assert total.state == 4


@pytest.mark.parametrize("codec", [json, pickle])
def test_a_module_is_a_codec(backend, codec):
    for expected in 5, 10:
        with wal.StateMachine(backend(), int.__add__, 0, codec=codec, state_codec=codec, snapshot_every=1) as total:
            total.update(5)
            assert total.state == expected


@pytest.mark.parametrize("options", [{"registry": REGISTRY}, {"codec": wal.JSON(Payment)}], ids=["records", "values"])
def test_a_machine_waits_for_the_previous_owner(memory, monkeypatch, options):
    monkeypatch.setattr(locks, "OWNER_CHECK_S", 0.01)
    open_machine, is_refused = partial(wal.StateMachine, memory, pay, Books(), **options), threading.Event()

    def sleep(seconds):
        if seconds == locks.OWNER_POLL_S:
            is_refused.set()
        time.sleep(seconds)

    with ThreadPoolExecutor(1) as pool:
        with open_machine() as first:
            with pytest.raises(wal.WALLockedError):
                open_machine(lock_timeout_s=0.03)
            monkeypatch.setattr(locks, "time", SimpleNamespace(sleep=sleep))
            waiting = pool.submit(open_machine, lock_timeout_s=60)
            assert is_refused.wait(60)
            first.update(Payment(wal.NEXT if "registry" in options else 1, "ada", 1))
        with waiting.result() as second:
            assert second.state == books_after(1)


@CLASSES
def test_a_machine_needs_no_marker_but_its_blank_one_is_not_recovered(backend, entry, state, marker):
    registry = wal.RecordRegistry(entry=entry, state=state, snapshot=marker)
    with open_books(backend(), registry=registry, state_codec=None) as books:
        books.update(entry(index=wal.NEXT, account="ada", cents=1))
        books.snapshot()
    recovered = recover(backend(), registry)
    with pytest.raises(wal.RecordTypeError, match=r"recovered\.snapshot"):
        assert recovered.marker
    assert recovered.snapshot.index == 1
