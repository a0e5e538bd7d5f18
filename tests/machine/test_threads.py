"""The user's code runs in a thread only on request, and a transaction can be used from the user's threads."""

import asyncio
import pickle
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from copy import copy
from dataclasses import dataclass

import pytest

import wal
from support.logs import HANG, logged
from support.machines import REGISTRY, Payment, nothing
from support.shops import Gate, InLoop, Shop, SlowSnapshots, careless, order, place, shop_after
from wal._machine import snapshots


@pytest.fixture
def all_large(monkeypatch):
    monkeypatch.setattr(snapshots, "LARGE_BYTES", 1)


# ------------------------------------------------------------------------------------------ the blocking machine


@pytest.mark.parametrize(
    ("options", "count"), [({}, 1), ({"background_snapshots": False}, 1), ({"background_snapshots": True}, 2)]
)
def test_the_blocking_machine_starts_a_thread_only_on_request(backend, all_large, options, count):
    def apply(total, event):
        threads.append(threading.current_thread())
        return total + 1000

    threads = []
    with wal.StateMachine(backend(), apply, 0, snapshot_every=1, **options) as machine:
        machine.update(b"")
    assert (len(threads), len({*threads}), threads[0]) == (2, count, threading.current_thread())
    with wal.StateMachine(backend(), nothing, 0) as machine:
        assert machine.state == 1000


def test_apply_can_use_what_belongs_to_the_callers_thread(memory, all_large):
    def apply(total, event):
        with lock:
            return total + settings.price + prices.execute("select 1000").fetchone()[0]

    lock, settings = threading.RLock(), threading.local()
    settings.price = 2
    with closing(sqlite3.connect(":memory:")) as prices, logged() as messages:
        with lock, wal.StateMachine(memory, apply, 0, snapshot_every=2) as machine:
            machine.update(b"")
            machine.update(b"")
    with wal.StateMachine(memory, nothing, 0) as machine:
        assert (machine.state, messages) == (2004, [])


def test_other_threads_continue_while_a_caller_verifies_a_snapshot(memory, all_large):
    def apply(shop, event):
        if event.index == 1 and applied:
            gate.enter()
        applied.append(event.index)
        careless(shop, event)

    gate, applied = Gate(), []
    gate.shut()
    with wal.StateMachine(memory, apply, Shop(), registry=REGISTRY, snapshot_every=2) as shop:
        with ThreadPoolExecutor(1) as pool:
            taking = pool.submit(shop.transact, place, 1, 1)
            assert gate.is_reached.wait(HANG)
            assert shop.transact(place, 1, 1) == [3, 4]
            assert not taking.done()
            gate.is_open.set()
        assert wal.Snapshotter(memory).indexes() == [2]


@pytest.mark.parametrize("new", [wal.StateMachine, InLoop])
def test_an_invalid_choice_creates_nothing(path, new):
    with pytest.raises(TypeError, match="background_snapshots must be True or False"):
        new(path, nothing, 0, background_snapshots="false")
    assert not path.exists()


# ------------------------------------------------------------------------------------------------------ asyncio


class OwnJSON(wal.JSON):
    pass


@dataclass
class OwnEntry(wal.LogEntry):
    index: int = wal.NEXT

    def marshal(self):
        return b"%d" % self.index

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


@pytest.mark.parametrize(
    ("options", "event", "continues"),
    [
        ({}, b"", True),
        ({"codec": wal.JSON(int)}, 1, True),
        ({"registry": REGISTRY}, Payment(wal.NEXT, "ada", 1), True),
        ({"registry": wal.RecordRegistry()}, wal.Entry(wal.NEXT, b""), True),
        ({"codec": pickle}, 1, False),
        ({"codec": OwnJSON(int), "state_codec": None}, 1, False),
        ({"registry": wal.RecordRegistry(entry=OwnEntry), "state_codec": None}, OwnEntry(), False),
        ({"codec": pickle, "background_snapshots": None}, 1, False),
        ({"codec": pickle, "background_snapshots": True}, 1, True),
        ({"codec": wal.JSON(int), "background_snapshots": False}, 1, False),
    ],
)
def test_asyncio_transactions_wait_for_a_replay_as_chosen_and_never_for_the_saving(
    memory, all_large, options, event, continues
):
    def apply(total, event):
        if threading.current_thread() is not threading.main_thread():
            replay.enter()
        return total + 1000

    async def main():
        async with wal.aio.StateMachine(memory, apply, 0, snapshot_every=2, fs=disk, **options) as machine:
            await asyncio.gather(machine.update(copy(event)), machine.update(copy(event)))
            assert await asyncio.to_thread(replay.is_reached.wait, HANG)
            seen = []
            reading = machine.transact(lambda tx: seen.append(tx.state))
            has_run = bool(seen)
            replay.is_open.set()
            assert await asyncio.to_thread(disk.gate.is_reached.wait, HANG)
            await reading
            assert await machine.update(copy(event)) == 3
            disk.gate.is_open.set()
            assert (has_run, seen) == (continues, [2000])

    replay, disk = Gate(), SlowSnapshots()
    replay.shut()
    disk.gate.shut()
    asyncio.run(main())
    assert wal.Snapshotter(memory).indexes() == [2]


@pytest.mark.parametrize(("state_codec", "continues"), [(wal.JSON(int), True), (pickle, False)])
def test_a_state_codec_of_the_users_turns_background_work_off_in_asyncio(memory, state_codec, continues):
    @dataclass
    class Visit:
        def __post_init__(self):
            if threading.current_thread() is not threading.main_thread():
                decoding.enter()

    async def main():
        async with wal.aio.StateMachine(memory, nothing, 0, codec=wal.JSON(Visit), state_codec=state_codec) as machine:
            await machine.update(Visit())
            decoding.shut()
            history = asyncio.ensure_future(anext(events := machine.events()))
            assert await asyncio.to_thread(decoding.is_reached.wait, HANG)
            seen = []
            reading = machine.transact(lambda tx: seen.append(tx.state))
            has_run = bool(seen)
            decoding.is_open.set()
            await asyncio.gather(reading, history)
            await events.aclose()
            assert (has_run, seen) == (continues, [0])

    decoding = Gate()
    asyncio.run(main())


# --------------------------------------------------------------------------------------------- beside a snapshot


def test_a_refusal_during_an_audit_is_undone_at_once(shops, all_large):
    def apply(shop, event):
        if is_held.acquire(blocking=False):  # only the audit
            gate.enter()
        careless(shop, event)

    gate, is_held = Gate(), threading.Semaphore(0)
    with shops(apply, background_snapshots=True) as shop, ThreadPoolExecutor(1) as pool, logged():
        shop.update(order())
        gate.shut()
        is_held.release()
        snapshot = pool.submit(shop.snapshot)
        assert gate.is_reached.wait(HANG)
        with pytest.raises(ValueError):
            shop.update(order(-1))
        assert shop.state == shop_after(1)
        gate.is_open.set()
        snapshot.result()
        shop.update(order())
        shop.snapshot()
    assert shops.stored(nothing) == shop_after(2)


class Table:
    """The state is its own encoding."""

    def encode(self, table):
        return table

    def decode(self, data):
        return bytearray(data)


class Reused(Table):
    buffer = bytearray(3)

    def encode(self, table):
        self.buffer[:] = table
        return memoryview(self.buffer)


@pytest.mark.parametrize("codec", [Table(), Reused()])
def test_a_snapshot_keeps_its_bytes_while_the_state_changes(shops, all_large, codec, monkeypatch):
    def apply(table, event):
        table[0] += 1

    def save(self, verified):
        gate.enter()
        original(self, verified)

    gate, original = Gate(), snapshots.Snapshots.save
    monkeypatch.setattr(snapshots.Snapshots, "save", save)
    gate.shut()
    with shops(apply, bytearray(3), state_codec=codec, snapshot_every=9, background_snapshots=True) as table:
        table.transact(place, *[1] * 9)
        assert gate.is_reached.wait(HANG)
        table.update(order())
        table.verify()  # starts from the initial state, whose bytes must not have changed either
        gate.is_open.set()
    assert shops.stored(apply, bytearray(3), state_codec=codec)[0] == 10


def test_a_state_codec_that_returns_text_costs_only_the_snapshots(memory, caplog):
    class Text:
        encode, decode = staticmethod(str), staticmethod(int)

    for expected in 1, 2:
        with wal.StateMachine(memory, lambda total, _: total + 1, 0, state_codec=Text(), snapshot_every=1) as machine:
            machine.update(b"")
            assert machine.state == expected
    assert {record.wal_event for record in caplog.records} == {"snapshot_failed"}


# ------------------------------------------------------------------------------------ threads in a transaction


@pytest.mark.one_quick_case
def test_updates_from_a_thread_pool_get_their_own_indexes_and_are_all_logged(shops):
    def apply(shop, event):
        time.sleep(0)  # lets another thread run
        careless(shop, event)

    def spread(tx):
        with ThreadPoolExecutor(4) as pool:
            return sorted(pool.map(lambda _: tx.update(order()), range(200)))

    with shops(apply) as shop:
        assert shop.transact(spread) == [*range(1, 201)]
    assert shops.stored() == shop_after(200)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cents", [1, -1])
@pytest.mark.parametrize("raises", [False, True])
def test_a_transaction_ends_only_after_the_update_that_a_thread_is_making(shops, cents, raises):
    def apply(shop, event):
        gate.enter()
        careless(shop, event)

    def leave_early(tx):
        updates.append(pool.submit(tx.update, order(cents)))
        assert gate.is_reached.wait(HANG)
        pool.submit(gate.is_open.set)
        if raises:
            raise ValueError("the function fails")

    gate, updates = Gate(), []
    gate.shut()
    with shops(apply) as shop, ThreadPoolExecutor(2) as pool:
        if raises or cents < 0:
            with pytest.raises(ValueError):
                shop.transact(leave_early)
        else:
            shop.transact(leave_early)
            assert updates[0].result() == 1
        expected = shop_after(0 if raises or cents < 0 else 1)
        assert shop.transact(lambda tx: tx.state == expected)
    assert shops.stored() == expected


def test_a_thread_that_comes_too_late_is_refused(shops):
    with shops() as shop, ThreadPoolExecutor(1) as pool:
        tx = shop.transact(lambda tx: (place(tx, 1), tx)[1])
        for call in lambda: tx.update(order()), lambda: tx.state:
            with pytest.raises(RuntimeError, match="has ended"):
                pool.submit(call).result()
    assert shops.stored() == shop_after(1)
