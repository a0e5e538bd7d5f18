"""``events`` returns what the log has, in every form of the machine."""

import asyncio
import math
import threading
import tracemalloc
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

import wal
from support.commands import run
from support.failing_store import FailingStore
from support.logs import HANG
from support.machines import REGISTRY, Checkpoint, Payment, Progress, nothing
from support.shops import Gate, Shop, Unnumbered, careful, order, place

pytestmark = pytest.mark.usefixtures("small_segments")


@pytest.fixture(autouse=True)
def without_recent_objects(monkeypatch):
    monkeypatch.setattr("wal._remote.values.writer.RECENT_BYTES", 0)


def amounts(pairs):
    return [(index, event.cents) for index, event in pairs]


def numbered(start, stop):
    """What ``amounts`` returns if the amount of each order is its index."""
    return [(index, index) for index in range(start, stop)]


def fill(shop, start, stop):
    for index in range(start, stop, 2):
        shop.transact(place, index, index + 1)


@pytest.mark.slow
@pytest.mark.parametrize("background", [False, True])
def test_any_range_is_read_behind_snapshots_and_restarts(shops, background):
    for first in 1, 15:
        with shops(snapshot_every=4) as shop:
            fill(shop, first, first + 14)
    with shops(snapshot_every=4, background_snapshots=background) as shop:
        fill(shop, 29, 35)
        for index in Random(1).sample(range(1, 35), 34):
            assert amounts(shop.events(index, index + 1)) == [(index, index)]
        assert amounts(shop.events()) == numbered(1, 35)
        assert amounts(shop.events(3, 31)) == numbered(3, 31)
        assert amounts(shop.events(stop=6)) == numbered(1, 6)
        assert amounts(shop.events(30, 99)) == amounts(shop.events(30, math.inf)) == numbered(30, 35)
        for start, stop in (35, None), (35, 36), (99, 100), (5, 5), (5, 2), (None, 1), (None, -1):
            assert [*shop.events(start, stop)] == []


def test_a_new_machine_has_no_events_and_a_closed_one_says_so(shops):
    with shops() as shop:
        assert [*shop.events()] == []
        for start, error in (0, wal.UnavailableError), (-1, wal.UnavailableError), ("1", TypeError):
            with pytest.raises(error):
                next(shop.events(start))
        (shop.close if shops.is_blocking else lambda: shop.run(shop.machine.close))()
        with pytest.raises(wal.WALClosedError):
            next(shop.events())


@pytest.mark.one_quick_case
@pytest.mark.parametrize("background", [False, True])
def test_the_end_is_fixed_when_iteration_starts_and_no_lock_is_held(shops, background):
    with shops(background_snapshots=background) as shop:
        events = shop.events()
        fill(shop, 1, 5)
        found = []
        for pair in events:
            found.append(pair)
            shop.update(order())
            shop.snapshot()
            with pytest.raises(ValueError):
                shop.transact(place, 1, -1)
        assert amounts(found) == numbered(1, 5)


def test_an_event_is_not_returned_before_it_is_durable(shops):
    with shops(background_snapshots=True) as shop, ThreadPoolExecutor(1) as pool:
        fill(shop, 1, 3)
        shops.gate.shut()
        update = pool.submit(shop.update, order(3))
        assert shops.gate.is_reached.wait(HANG)
        found = amounts(shop.events()), amounts(shop.events(3, 4))
        shops.gate.is_open.set()
        assert (found, update.result()) == ((numbered(1, 3), []), 3)


def test_a_transaction_cannot_start_to_read_events_that_may_be_behind_its_state(memory):
    with wal.StateMachine(memory, careful, Shop(), registry=REGISTRY) as shop:
        fill(shop, 1, 5)
        with pytest.raises(RuntimeError, match="in the middle of another call"):
            shop.transact(lambda tx: [*shop.events()])
        next(events := shop.events())
        assert shop.transact(lambda tx: amounts(events)) == numbered(2, 5)


@pytest.mark.one_quick_case
def test_removed_events_are_an_error_and_the_default_start_follows_them(shops):
    for first in 1, 21:
        with shops(keep_events=False) as shop:
            for index in range(first, first + 20):
                shop.update(order(index, "ada" * 300))
                if index % 5 == 0:
                    shop.snapshot()
            with pytest.raises(wal.CompactedError):
                next(shop.events(1))
    with shops(keep_events=False) as shop:
        found = amounts(shop.events())
        assert 21 < found[0][0] <= 36 and found == numbered(found[0][0], 41)
        for stop in None, found[0][0]:
            with pytest.raises(wal.CompactedError):
                next(shop.events(found[0][0] - 1, stop))


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("background", [False, True])
def test_readers_beside_transactions_and_removals_get_consecutive_events(shops, background):
    def write():
        try:
            for index in range(1, 61):
                shop.update(order(index, "ada" * 300))
        finally:
            is_done.set()

    is_done = threading.Event()
    with shops(keep_events=False, snapshot_every=5, background_snapshots=background) as shop:
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(write)
            while not is_done.is_set():
                found = []
                try:
                    found.extend(shop.events())
                except wal.CompactedError:
                    assert found  # only a reader that has started can be overtaken
                if found:
                    assert amounts(found) == numbered(found[0][0], found[-1][0] + 1)
            writing.result()


def test_damage_behind_a_snapshot_is_an_error_and_leaves_later_events_readable(shops):
    with shops() as shop:
        for account in "first", "needle", *["ada" * 300] * 8:
            shop.update(order(1, account))
        shop.snapshot()
        shop.update(order(11))
    shops.flip(b"needle")
    with shops() as shop:
        for start in None, 1:
            with pytest.raises(wal.CorruptionError):
                [*shop.events(start)]
        assert amounts(shop.events(11)) == [(11, 11)]


@pytest.mark.parametrize("background", [False, True])
def test_an_event_that_cannot_be_decoded_follows_those_before_it(memory, background):
    class Picky(Unnumbered):
        def decode(self, data):
            if b"needle" in data:
                raise LookupError
            return super().decode(data)

    async def read():
        options = {"codec": Picky(Payment), "state_codec": None, "background_snapshots": background}
        async with wal.aio.StateMachine(memory, careful, Shop(), **options) as shop:
            async for index, _ in shop.events():
                found.append(index)

    with wal.StateMachine(memory, careful, Shop(), codec=Unnumbered(Payment), state_codec=None) as shop:
        shop.transact(lambda tx: [tx.update(order(1, account)) for account in ("a", "b", "needle", "c")])
        shop.snapshot()
    found = []
    with pytest.raises(LookupError, match="This is event 3 of"):
        asyncio.run(read())
    assert found == [1, 2]


def test_the_gap_of_a_salvaged_log_shows_in_the_indexes(memory):
    with wal.StateMachine(memory / "damaged", nothing, 0) as machine:
        for event in b"one", b"needle", b"three":
            machine.update(event)
    [file] = memory.glob("damaged/*.wal")
    file.write_bytes(file.read_bytes().replace(b"needle", b"noodle"))
    assert run("salvage", memory / "damaged", memory / "salvaged")[0] == 0
    with wal.StateMachine(memory / "salvaged", nothing, 0) as machine:
        assert [*machine.events()] == [(1, b"one"), (3, b"three")]
        assert [*machine.events(2, 3)] == []
        with wal.StateReader(memory / "salvaged", list.append, [], version=0) as reader:
            machine.update(b"four")
            assert (reader.peek(list), reader.applied_index) == ([b"one", b"three", b"four"], 4)


def test_entries_that_were_replaced_or_dropped_before_the_adoption_are_not_returned(backend):
    with wal.open_storage(backend(), registry=REGISTRY, replace=True)[0] as storage:
        storage.save(None, [Payment(index, "ada", index if index < 3 else 0) for index in range(1, 7)])
        storage.save(None, [Payment(3, "ada", 3), Payment(4, "ada", 0)])
        storage.truncate_after(3)
    for first in 4, 6:
        with wal.StateMachine(backend(), careful, Shop(), registry=REGISTRY) as shop:
            fill(shop, first, first + 2)
            shop.snapshot()
            assert amounts(shop.events()) == numbered(1, first + 2)


def test_the_history_starts_after_a_snapshot_that_has_restarted_the_log(backend):
    with wal.StateMachine(backend(), careful, Shop(), registry=REGISTRY) as shop:
        fill(shop, 1, 3)
        data, metadata = shop._core.capture().data, shop._core._reducer.metadata
    with wal.open_storage(backend(), registry=REGISTRY, replace=True)[0] as storage:
        storage.save_snap(wal.SnapshotData(10, data, metadata), Progress(10), marker=Checkpoint(10))
    with wal.StateMachine(backend(), careful, Shop(), registry=REGISTRY) as shop:
        for expected in [], numbered(11, 13):
            assert amounts(shop.events()) == expected
            for call in lambda: next(shop.events(1)), lambda: next(shop.events(9)), lambda: shop.verify(rebuild=True):
                with pytest.raises(wal.CompactedError):
                    call()
            fill(shop, 11, 13)


def test_entries_that_a_snapshot_has_skipped_are_reported_as_removed(backend):
    with wal.StateMachine(backend(), careful, Shop(), registry=REGISTRY) as shop:
        fill(shop, 1, 3)
        data, metadata = shop._core.capture().data, shop._core._reducer.metadata
    with wal.open_storage(backend(), registry=REGISTRY, replace=True)[0] as storage:
        storage.save_snap(wal.SnapshotData(10, data, metadata), marker=Checkpoint(10))
    with wal.StateMachine(backend(), careful, Shop(), registry=REGISTRY) as shop:
        fill(shop, 11, 13)
        assert amounts(shop.events(11)) == numbered(11, 13)
        for call in lambda: [*shop.events(1)], lambda: [*shop.events(5)], lambda: shop.verify(rebuild=True):
            with pytest.raises(wal.CompactedError):
                call()


def test_a_subclass_can_use_the_name_for_something_else(memory):
    class Recording(wal.StateMachine):
        def __init__(self, *arguments):
            self.events = []
            super().__init__(*arguments)

    with Recording(memory, nothing, 0) as machine:
        machine.events.append(machine.update(b""))
        machine.verify(rebuild=True)
        assert machine.events == [1]


@pytest.mark.parametrize("background", [False, True])
def test_asyncio_decodes_outside_the_loop_and_only_on_request_beside_transactions(memory, background):
    class Held(Unnumbered):
        def decode(self, data):
            if threading.current_thread() is not threading.main_thread():
                gate.enter()
            return super().decode(data)

    async def main():
        options = {"codec": Held(Payment), "state_codec": None, "background_snapshots": background}
        async with wal.aio.StateMachine(memory, careful, Shop(), **options) as shop:
            await shop.update(order(1))
            first = asyncio.ensure_future(anext(shop.events(1, 2)))
            assert await asyncio.to_thread(gate.is_reached.wait, HANG)
            seen = []
            transaction = shop.transact(seen.append)
            has_run = bool(seen)
            gate.is_open.set()
            await transaction
            assert (amounts([await first]), has_run) == ([(1, 1)], background)

    gate = Gate()
    gate.shut()
    asyncio.run(main())


# ------------------------------------------------------------------------------------- records in a store


class CountingStore(FailingStore):
    def __init__(self):
        super().__init__()
        self.downloads = Counter()

    def after(self, request, answer):
        if request == "objects":
            return ((number, self.after("read", data)) for number, data in answer)
        if request == "read" and answer and b'{"Payment"' in answer:
            self.downloads[answer] += 1
        return answer


def count(total, event):
    return total + 1


@pytest.mark.parametrize(("kept_bytes", "expected"), [(10**6, 1), (0, 2)])
def test_a_store_downloads_a_short_part_once_and_then_only_the_wanted_objects(monkeypatch, kept_bytes, expected):
    monkeypatch.setattr("wal._storage.remote.history_part.KEPT_BYTES", kept_bytes)
    with wal.StateMachine(store := CountingStore(), count, 0, registry=REGISTRY, snapshot_every=20) as machine:
        fill(machine, 1, 67)
    store.downloads.clear()
    with wal.StateMachine(store, count, 0, registry=REGISTRY) as machine:
        assert sorted(store.downloads.values())[:2] == [2, 2]  # after the snapshot: to rehearse, and to open
        store.downloads.clear()
        assert amounts(machine.events(25, 35)) == numbered(25, 35)
        assert sorted(store.downloads.values())[len(store.downloads) * 3 // 4] == expected
        assert len(store.downloads) < 15  # of 33
        store.requests = 0
        assert amounts(machine.events(27, 28)) == [(27, 27)]
        assert store.requests == 1


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("has_snapshots", [False, True])
def test_a_rebuild_in_a_store_holds_few_events(monkeypatch, has_snapshots):
    for module in "_storage.remote.history_part", "_machine.logs.remote_records":
        monkeypatch.setattr(f"wal.{module}.KEPT_BYTES", 200_000)
    store, registry = wal.stores.MemoryStore(), wal.RecordRegistry()
    with wal.StateMachine(store, count, 0, registry=registry, snapshot_every=20 if has_snapshots else None) as machine:
        for _ in range(199):
            machine.update(wal.Entry(wal.NEXT, bytes(50_000)))
    tracemalloc.start()
    try:
        with wal.StateMachine(store, count, 0, registry=registry, version=1) as machine:
            machine.verify(rebuild=True)
            assert machine.state == sum(1 for _ in machine.events()) == 199
        assert tracemalloc.get_traced_memory()[1] < 1_000_000  # of 10 MB
    finally:
        tracemalloc.stop()
