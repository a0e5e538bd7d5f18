"""What cannot be read in the history is an error for the events that it touches, and hides no others."""

import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from random import Random

import pytest

import wal
from support.logs import HANG
from support.machines import replacing_any_entry
from support.shops import order
from wal.stores import MemoryStore

REFUSED = set()
"""The amounts that the classes no longer accept."""


@pytest.fixture(autouse=True)
def without_leftovers(monkeypatch):
    monkeypatch.setattr("wal._remote.values.writer.RECENT_BYTES", 0)
    yield
    REFUSED.clear()


@dataclass
class Text(wal.JSONRecord, wal.LogEntry):
    index: int
    cents: int

    def __post_init__(self):
        if self.cents in REFUSED:
            raise ValueError("a later release refuses this")


@dataclass
class Binary(wal.LogEntry):
    """Only the class can tell the index of such an entry."""

    index: int
    cents: int

    def marshal(self):
        return struct.pack(">Q", self.index) + b"<%d>" % self.cents + bytes(3000)

    @classmethod
    def unmarshal(cls, data):
        if (cents := int(data[9 : data.index(b">", 9)])) in REFUSED:
            raise ValueError("a later release refuses this")
        return cls(*struct.unpack_from(">Q", data), cents)


def count(total, event):
    return total + 1


def open_machine(location, cls=Binary, **options):
    return wal.StateMachine(location, count, 0, registry=wal.RecordRegistry(entry=cls), state_codec=None, **options)


def readable(machine, indexes, error):
    """Look up each event, and return the amounts of those that can be read."""
    found = {}
    for index in indexes:
        with suppress(error):
            [(_, event)] = machine.events(index, index + 1)
            found[index] = event.cents
    return found


def before_error(events, error):
    found = []
    with pytest.raises(error):
        found.extend(index for index, _ in events)
    return found


def flip(location, needle):
    """Damage the segments or the objects with these bytes."""
    changed = needle[:-1] + bytes([needle[-1] ^ 1])
    if isinstance(location, MemoryStore):
        series = location.series("log")
        for number, data in [*series.objects(1)]:
            series.delete([number])
            series.create(number, data.replace(needle, changed))
    else:
        for file in location.glob("*.wal"):
            file.write_bytes(file.read_bytes().replace(needle, changed))


@pytest.fixture(params=["directory", "store"])
def location(request, memory):
    return memory / "log" if request.param == "directory" else MemoryStore()


def fill(shop, damaged):
    for index in range(1, 15):
        shop.update(order(index, ("needle" if index == damaged else "others") + "x" * 1000))
        if index % 4 == 0:
            shop.snapshot()


@pytest.mark.parametrize(
    "damaged", [pytest.param(1, marks=pytest.mark.slow), 6, pytest.param(8, marks=pytest.mark.slow)]
)
def test_damage_hides_no_other_segment_or_object(shops, small_segments, damaged):
    with shops() as shop:
        fill(shop, damaged)
    shops.flip(b"needle")
    hidden = range(damaged - (damaged - 1) % 4, damaged + 4 - (damaged - 1) % 4) if shops.is_local else [damaged]
    with shops() as shop:
        found = readable(shop, Random(damaged).sample(range(1, 15), 14), wal.CorruptionError)
        assert damaged not in found
        assert found.items() >= {(index, index) for index in range(1, 15) if index not in hidden}
        assert [index for index, _ in shop.events(last=6)] == [*range(9, 15)]
        assert before_error(shop.events(), wal.CorruptionError)[: hidden[0] - 1] == [*range(1, hidden[0])]
        shops.flip(b"needle")  # restored from a backup
        assert [index for index, _ in shop.events()] == [*range(1, 15)]


def test_damage_while_the_machine_is_open_hides_no_later_segment(local_shops, small_segments):
    with local_shops() as shop:
        fill(shop, 2)
        local_shops.flip(b"needle")
        assert [index for index, _ in shop.events(5)] == [*range(5, 15)]
        assert readable(shop, [2], wal.CorruptionError) == {}


@pytest.mark.parametrize("position", [1, 2])
def test_a_damaged_head_hides_no_later_segment(local_shops, small_segments, position):
    with local_shops() as shop:
        fill(shop, 0)
    with sorted(local_shops.location.glob("*.wal"))[position].open("r+b") as file:
        file.write(b"\xff" * 40)
    with local_shops() as shop:
        found = readable(shop, range(1, 15), wal.CorruptionError)
        assert found.keys() >= set(range(4 * position + 5, 15)) and all(found[index] == index for index in found)
        # The record before a storage's marker lets a reader resume at the first event after the head.
        assert (4 * position + 1 in found) == local_shops.has_records


def test_a_missing_segment_of_records_hides_no_later_one(memory):
    with open_machine(memory, snapshot_every=4) as machine:
        for index in range(1, 19):
            machine.update(Binary(wal.NEXT, index))
    sorted(memory.glob("*.wal"))[2].unlink()
    with open_machine(memory) as machine:
        assert readable(machine, range(1, 19), wal.CorruptionError).keys() == {*range(1, 5), *range(13, 19)}


@pytest.mark.parametrize("refused", [[1], [6], [7], [8], [9], [16], [4, 5, 12]], ids=str)
@pytest.mark.parametrize("cls", [Text, Binary])
@pytest.mark.slow(everywhere=True)
def test_an_undecodable_event_hides_no_other(location, cls, refused):
    with open_machine(location, cls, snapshot_every=8) as machine:
        for index in range(1, 19):
            machine.update(cls(wal.NEXT, index))
    REFUSED.update(refused)
    with open_machine(location, cls) as machine:
        found = readable(machine, range(18, 0, -1), wal.RecordDecodeError)
        assert found == {index: index for index in range(1, 19) if index not in refused}
    with open_machine(location, cls) as machine:
        assert before_error(machine.events(), wal.RecordDecodeError) == [*range(1, refused[0])]
        with pytest.raises(wal.RecordDecodeError, match=f"entry {refused[0]} cannot be read"):
            machine.verify(rebuild=True)


def adopt(location, random, **options):
    """Write a log with replacements, truncations and snapshots. Return the amounts of its entries, and the greatest."""
    amounts, cents = [], 100
    for _ in range(3):
        covered = len(amounts)
        registry = wal.RecordRegistry(entry=Binary)
        with wal.open_storage(location, registry=registry, replace=True, retention=None, **options)[0] as storage:
            for _ in range(random.randint(1, 6)):
                if random.random() < 0.4:
                    del amounts[random.randint(covered, len(amounts)) :]
                    if len(amounts) > covered and random.random() < 0.6:
                        storage.truncate_after(len(amounts))
                new = range(cents, cents := cents + random.randint(1, 3))
                storage.save(None, [Binary(index, each) for index, each in enumerate(new, len(amounts) + 1)])
                amounts += new
        with open_machine(location) as machine:
            machine.snapshot()
    return dict(enumerate(amounts, 1)), cents - 1


@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 30), marks=pytest.mark.slow)], ids=["few", "many"])
@pytest.mark.parametrize("fault", ["none", "damage", "refusal"])
@pytest.mark.parametrize("form", ["store", "directory", "packed"])
@pytest.mark.slow(everywhere=True)
def test_no_fault_brings_a_replaced_entry_back(memory, form, fault, seeds):
    for seed in seeds:
        random, location = Random(seed), MemoryStore() if form == "store" else memory / str(seed)
        options = {} if form == "store" else {"packed": form == "packed", "segment_bytes": 20_000}
        amounts, greatest = adopt(location, random, **options)
        for cents in random.sample(range(100, greatest + 1), 2):
            if fault == "damage":
                flip(location, b"<%d>" % cents)
            elif fault == "refusal":
                REFUSED.add(cents)
        with open_machine(location) as machine:
            indexes = random.sample([*amounts], len(amounts))
            found = readable(machine, indexes, (wal.CorruptionError, wal.RecordDecodeError))
        assert found == amounts if fault == "none" else found.items() <= amounts.items(), seed
        REFUSED.clear()


@pytest.mark.parametrize("damaged", [b"<5>", b"<22>"])
def test_covered_entries_that_were_replaced_after_damage_do_not_come_back(memory, damaged):
    with open_machine(memory, snapshot_every=4) as machine:
        for index in range(1, 7):
            machine.update(Binary(wal.NEXT, index))
    with (
        wal.read_wal(memory, registry=wal.RecordRegistry(entry=Binary))[0] as log,
        replacing_any_entry(),
    ):
        log.save(None, [Binary(index, 20 + index) for index in range(2, 9)])
    with open_machine(memory) as machine:
        machine.snapshot()
    flip(memory, damaged)
    with open_machine(memory) as machine:
        found = readable(machine, range(2, 9), wal.CorruptionError)
        assert found.items() <= {(index, 20 + index) for index in range(2, 9)}


def test_threads_share_one_scan(location, monkeypatch):
    def decodings(threads):
        def look_up(_):
            barrier.wait(HANG)
            return readable(machine, [2], ())

        barrier = threading.Barrier(threads)
        with open_machine(location) as machine, ThreadPoolExecutor(threads) as pool:
            decoded.clear()
            assert [*pool.map(look_up, range(threads))] == [{2: 2}] * threads
            return len(decoded)

    def unmarshal(cls, data):
        decoded.append(None)
        threading.Event().wait(0)  # lets other threads run
        return original(data)

    with open_machine(location, snapshot_every=5) as machine:
        for index in range(1, 61):
            machine.update(Binary(wal.NEXT, index))
    decoded, original = [], Binary.unmarshal
    monkeypatch.setattr(Binary, "unmarshal", classmethod(unmarshal))
    assert decodings(4) <= decodings(1) + 3 * 3


@pytest.mark.parametrize("erase", [False, True])
@pytest.mark.parametrize("snapshot_every", [None, 4])
def test_a_store_that_was_wiped_has_all_later_events(monkeypatch, erase, snapshot_every):
    monkeypatch.setattr("wal._machine.logs.remote_records.KEPT_BYTES", 0)
    with wal.open_storage(store := MemoryStore(), registry=wal.RecordRegistry(entry=Binary))[0] as storage:
        storage.save(None, [Binary(wal.NEXT, 99)] * 3)
        storage.reset(1, erase=erase)
    with open_machine(store, snapshot_every=snapshot_every) as machine:
        for index in range(1, 11):
            machine.update(Binary(wal.NEXT, index))
    for version in 0, 1, 0:
        with open_machine(store, version=version) as machine:
            assert machine.state == 10
            assert [event.cents for _, event in machine.events()] == [*range(1, 11)]
            machine.verify(rebuild=True)
        if version:  # the third round finds every snapshot missing
            store.series("snapshots").delete([*store.series("snapshots").numbers()])
