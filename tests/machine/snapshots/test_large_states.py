"""The snapshots of a large state are rare, and with ``background_snapshots``, no update waits for them."""

import errno
import subprocess
import sys
import threading
from dataclasses import dataclass
from decimal import ROUND_HALF_UP, Decimal, localcontext

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import HANG, logged
from support.machines import REGISTRY, nothing
from support.processes import refused_in_child
from support.shops import Gate, Shop, SlowSnapshots, careful, careless, order, place
from support.waiting import wait_until
from wal._machine import snapshots


def large_order():
    """Makes the state larger than 1 MB."""
    return order(1, "a" * 1_100_000)


class Saved(wal.Observer):
    def __init__(self):
        self.threads = []

    def saved_snapshot(self, snapshot):
        self.threads.append(threading.current_thread())


def indexes(shops):
    return wal.Snapshotter(shops.location).indexes()


# ------------------------------------------------------------------------------------------------ the interval


@pytest.fixture
def scaled_down(monkeypatch):
    """Ten events for each 1,000 bytes."""
    monkeypatch.setattr(snapshots, "DEFAULT_EVENTS", 10)
    monkeypatch.setattr(snapshots, "LARGE_BYTES", 1000)


@pytest.mark.parametrize(
    ("size", "options", "expected"),
    [(100, {}, [41, 31]), (2000, {}, [41, 21]), (4000, {}, [41, 1]), (4000, {"snapshot_every": 20}, [41, 21])],
)
@pytest.mark.slow(everywhere=True)
def test_the_default_interval_follows_the_size_also_after_a_restart(memory, scaled_down, size, options, expected):
    with wal.StateMachine(memory, nothing, bytes(size), **options) as machine:
        machine.update(b"")
        machine.snapshot()
    for _ in range(45):
        with wal.StateMachine(memory, nothing, bytes(size), **options) as machine:
            machine.update(b"")
    assert wal.Snapshotter(memory).indexes() == expected


def test_the_interval_follows_a_state_that_grows(memory, scaled_down):
    with wal.StateMachine(memory, lambda state, event: event, b"") as machine:
        for _ in range(50):
            machine.update(bytes(4000))
    assert wal.Snapshotter(memory).indexes() == [50, 10]


def test_in_a_store_the_interval_stays(scaled_down):
    with wal.StateMachine(store := FailingStore(), lambda state, event: event, b"") as machine:
        for _ in range(20):
            machine.update(bytes(4000))
    assert [number >> 16 for number in store.series("snapshots").numbers()] == [10, 20]


# --------------------------------------------------------------------------------------------- in the background


def test_transactions_continue_while_a_large_snapshot_is_stored(local_shops):
    disk, threads = SlowSnapshots(), threading.active_count()
    with logged() as messages, local_shops(fs=disk, snapshot_every=2, background_snapshots=True) as shop:
        disk.gate.shut()
        shop.update(large_order())
        shop.update(order())
        assert disk.gate.is_reached.wait(HANG)
        assert shop.transact(place, 1, 1, 1) == [3, 4, 5]
        assert shop.transact(lambda tx: tx.state.orders) == 5
        assert indexes(local_shops) == []  # one runs at a time
        disk.gate.is_open.set()
        with pytest.raises(ValueError):
            shop.transact(place, 1, -1)
        shop.snapshot()
        assert indexes(local_shops) == [5, 2]
    assert not messages
    assert threading.active_count() <= threads
    assert local_shops.stored().orders == 5


def test_a_rollback_does_not_wait_for_the_verification_of_a_large_snapshot(shops):
    def apply(shop, event):
        if event.cents == 2 and shops.applied == 4:  # the replay for the snapshot
            gate.enter()
        careless(shop, event)

    gate = Gate()
    gate.shut()
    with shops(apply, snapshot_every=2, background_snapshots=True) as shop:
        shop.update(large_order())
        shop.update(order(2))
        assert gate.is_reached.wait(HANG)
        with pytest.raises(ValueError):
            shop.transact(place, -1)
        assert shop.state.orders == 2
        gate.is_open.set()
    assert shops.stored(nothing).orders == 2


def test_small_and_requested_snapshots_are_stored_by_the_caller(path):
    with wal.StateMachine(
        path,
        careless,
        Shop(),
        registry=REGISTRY,
        snapshot_every=2,
        background_snapshots=True,
        observer=(saved := Saved()),
    ) as shop:
        shop.transact(place, 1, 1)
        shop.update(large_order())
        shop.snapshot()
        assert saved.threads == [threading.current_thread()] * 2


def test_close_waits_for_the_snapshot_and_takes_the_one_that_was_postponed(path):
    disk = SlowSnapshots()
    shop = wal.StateMachine(
        path, careless, Shop(), registry=REGISTRY, snapshot_every=1, background_snapshots=True, fs=disk
    )
    disk.gate.shut()
    shop.update(large_order())
    shop.update(order())
    assert disk.gate.is_reached.wait(HANG)
    closing = threading.Thread(target=shop.close)
    closing.start()
    wait_until(lambda: shop._is_closed)
    with pytest.raises(wal.WALClosedError):
        shop.update(order())
    assert closing.is_alive()
    disk.gate.is_open.set()
    closing.join()
    assert wal.Snapshotter(path).indexes() == [2, 1]


def test_an_observer_can_close_the_machine_in_the_snapshot_thread(path):
    class Closer(wal.Observer):
        def saved_snapshot(self, snapshot):
            shop.close()

    shop = wal.StateMachine(
        path, careless, Shop(), registry=REGISTRY, snapshot_every=1, background_snapshots=True, observer=Closer()
    )
    shop.update(large_order())
    with wal.StateMachine(path, careless, Shop(), registry=REGISTRY, lock_timeout_s=HANG) as reopened:
        assert reopened.state.orders == 1
    shop.close()
    assert wal.Snapshotter(path).indexes() == [1]


def test_a_failing_disk_costs_the_snapshot_and_nothing_else(local_shops, caplog):
    disk = SlowSnapshots()
    with local_shops(fs=disk, snapshot_every=2, background_snapshots=True, keep_events=False) as shop:
        disk.gate.error = OSError(errno.ENOSPC, "the disk is full")
        shop.update(large_order())
        shop.update(order())
        wait_until(lambda: caplog.records)
        assert [record.wal_event for record in caplog.records] == ["snapshot_failed"]
        assert shop.update(order()) == 3
        disk.gate.error = None
        shop.snapshot()
    assert indexes(local_shops) == [3]
    assert not [*local_shops.location.glob("*.snap.*")]
    assert local_shops.stored().orders == 3


def test_without_a_thread_the_update_stores_the_snapshot(path, monkeypatch):
    def refuse(thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    with wal.StateMachine(
        path, careless, Shop(), registry=REGISTRY, snapshot_every=1, background_snapshots=True
    ) as shop:
        shop.update(large_order())
        assert wal.Snapshotter(path).indexes() == [1]


def test_a_large_snapshot_is_made_from_the_log_and_corrects_memory(shops, caplog):
    with shops(snapshot_every=2, background_snapshots=True) as shop:
        shop.update(large_order())
        shop.state.orders = 100
        shop.update(order())
        wait_until(lambda: caplog.records)
        assert [record.wal_event for record in caplog.records] == ["state_reloaded"]
        assert shop.transact(lambda tx: tx.state.orders) == 2
    assert shops.stored(nothing).orders == 2


@pytest.mark.one_quick_case
def test_replays_in_threads_round_decimals_as_the_caller_does(shops):
    def apply(shop, event):
        careful(shop, event)
        shop.orders += int(Decimal("0.5").quantize(Decimal(1)))

    with logged() as messages, localcontext(rounding=ROUND_HALF_UP):
        with shops(apply, snapshot_every=2, background_snapshots=True) as shop:
            shop.update(large_order())
            with pytest.raises(ValueError):
                shop.update(order(-1))
            shop.transact(place, 1, 1)
        assert shop.state.orders == shops.stored(apply, version=0).orders == shops.stored(apply, version=1).orders == 6
    assert not messages


@pytest.mark.posix("fork")
def test_a_child_that_is_forked_during_a_snapshot_leaves_it_alone(path):
    disk = SlowSnapshots()
    with wal.StateMachine(
        path, careless, Shop(), registry=REGISTRY, snapshot_every=1, background_snapshots=True, fs=disk
    ) as shop:
        disk.gate.shut()
        shop.update(large_order())
        assert disk.gate.is_reached.wait(HANG)
        assert refused_in_child([shop.snapshot, shop.verify, lambda: shop.transact(place, 1)], shop.close)
        disk.gate.is_open.set()
    with wal.StateMachine(path, nothing, Shop(), registry=REGISTRY) as shop:
        assert shop.state.orders == 1


EXIT = """
import os, sys, threading, wal

class Disk(type(wal._disk.files.OPERATING_SYSTEM)):
    def rename(self, old, new):
        if new.suffix == ".snap":
            is_storing.set()
            threading.main_thread().join()
        super().rename(old, new)

is_storing = threading.Event()
options = {"snapshot_every": 1, "background_snapshots": True, "fs": Disk()}
machine = wal.StateMachine(sys.argv[1], lambda state, event: event, b"", **options)
machine.update(bytes(2_000_000))
is_storing.wait()
if sys.argv[2] == "killed":
    os._exit(0)
"""


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(("how", "expected"), [("returns", [1]), ("killed", [])])
def test_an_exit_without_close_during_a_snapshot_loses_nothing(path, how, expected):
    done = subprocess.run([sys.executable, "-c", EXIT, path, how], capture_output=True, timeout=HANG)
    assert (done.returncode, done.stderr) == (0, b"")
    with wal.StateMachine(path, lambda state, event: event, b"") as machine:
        assert machine.state == bytes(2_000_000)
    assert wal.Snapshotter(path).indexes() == expected
    assert not [*path.glob("*.snap.*")]


# ---------------------------------------------------------------------------------------------------- rebuilding


def test_a_rebuild_encodes_no_entry(path):
    @dataclass
    class Add(wal.LogEntry):
        index: int

        def marshal(self):
            marshalled.append(self.index)
            return b"%d" % self.index

        @classmethod
        def unmarshal(cls, data):
            return cls(int(data))

    marshalled, registry = [], wal.RecordRegistry(entry=Add)
    with wal.StateMachine(path, lambda count, _: count + 1, 0, registry=registry, state_codec=None) as machine:
        machine.transact(lambda tx: [tx.update(Add(wal.NEXT)) for _ in range(20)])
        machine.snapshot()
    marshalled.clear()
    with wal.StateMachine(
        path, lambda count, _: count + 2, 0, registry=registry, state_codec=None, version=2
    ) as machine:
        machine.verify()
        assert (machine.state, marshalled) == (40, [])


def test_a_replay_in_a_store_downloads_each_event_once(monkeypatch):
    def objects(series, start):
        for number, data in original(series, start):
            downloaded.append(number)
            yield number, data

    monkeypatch.setattr("wal._remote.values.writer.RECENT_BYTES", 0)
    store, downloaded = wal.stores.MemoryStore(), []
    series = type(store.series("log"))
    original = series.objects
    monkeypatch.setattr(series, "objects", objects)
    with wal.StateMachine(store, careful, Shop(), registry=REGISTRY) as shop:
        for _ in range(50):
            shop.update(order())
        downloaded.clear()
        shop.verify()
    assert 40 < len(set(downloaded)) == len(downloaded)
