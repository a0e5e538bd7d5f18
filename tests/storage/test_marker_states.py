"""A marker can hold a whole state, so the log decodes it sparingly, and keeps no old ones in memory."""

import asyncio
import json
import pickle
import time
import weakref
from dataclasses import dataclass, field, make_dataclass, replace
from types import SimpleNamespace
from unittest.mock import patch
from uuid import uuid4

import pytest

import wal
import wal.aio
from support.costs import measure
from wal import CommitState, Entry


@pytest.fixture
def registry():
    """Its marker class records what is done with it."""

    @dataclass(eq=False)
    class Checkpoint(wal.Snapshot):
        index: int = 0
        text: str = ""

        def marshal(self):
            self.calls.append(("marshal", self.index))
            return json.dumps([self.index, self.text]).encode()

        @classmethod
        def unmarshal(cls, data):
            marker = cls(*json.loads(data))
            cls.calls.append(("unmarshal", marker.index))
            cls.decoded.add(marker)
            return marker

    Checkpoint.calls, Checkpoint.decoded = [], weakref.WeakSet()
    return wal.RecordRegistry(snapshot=Checkpoint)


def take_snapshots(log, count, text="state", later_entries=0):
    for _ in range(count):
        index = log.save(None, [Entry(wal.NEXT)] * (1 + later_entries))[0]
        log.save_snap(log.registry.snapshot(index, text))
    return index


# ------------------------------------------------------------------------------------------------------ decoding


@pytest.mark.one_quick_case
@pytest.mark.parametrize("lazy", [False, True])
@pytest.mark.parametrize("later_entries", [0, 2])
@pytest.mark.parametrize("truncations", [0, 3])
def test_opening_decodes_the_newest_marker_once_and_never_marshals_it(
    location, registry, lazy, later_entries, truncations
):
    with location(registry=registry)[0] as storage:
        index = take_snapshots(storage, 3, later_entries=later_entries)
        for _ in range(truncations):
            storage.truncate_before(storage.save(None, [Entry(wal.NEXT)])[0])
    registry.snapshot.calls.clear()
    storage, recovered = location(registry=registry, lazy=lazy)
    with storage:
        assert len(list(recovered.entries)) == (1 if truncations else later_entries)
    assert (recovered.marker.index, recovered.marker.text) == (index, "state")
    assert [call for call, at in registry.snapshot.calls if at == index] == ["unmarshal"]


@pytest.mark.parametrize("runs", [[3], [1, 1, 1]], ids=["one run", "a snapshot at each shutdown"])
@pytest.mark.parametrize("text", ["", "x" * 5000], ids=["small", "large"])
def test_opening_decodes_no_older_marker_if_snapshots_are_behind_the_last_entry(location, registry, runs, text):
    for count in runs:
        with location(registry=registry)[0] as storage:
            index = take_snapshots(storage, count, text, later_entries=2)
    registry.snapshot.calls.clear()
    assert len(location.recover(registry=registry).entries) == 2
    assert [at for call, at in registry.snapshot.calls if call == "unmarshal" and at] == [index]


def test_opening_decodes_no_older_marker_if_that_found_its_segment_full(location, registry):
    with location(registry=registry)[0] as storage:
        storage.save(None, [Entry(1), Entry(2, bytes(5000))])
        storage.save_snap(registry.snapshot(1))
        index = take_snapshots(storage, 1, later_entries=2)
    registry.snapshot.calls.clear()
    assert location.recover(registry=registry).marker.index == index
    assert ("unmarshal", 1) not in registry.snapshot.calls


def test_asyncio_marshals_a_marker_once_at_the_call_and_decodes_it_only_for_the_check(location, registry):
    async def main():
        async with (await wal.aio.open_storage(location.path, registry=registry))[0] as storage:
            await storage.save(None, [Entry(1)])
            registry.snapshot.calls.clear()
            saving = storage.save_snap(marker := registry.snapshot(1, "at the call"))
            in_call, marker.index, marker.text = [*registry.snapshot.calls], 2, "later"
            await saving
            assert registry.snapshot.calls == in_call and in_call.count(("unmarshal", 1)) == 1

    asyncio.run(main())
    assert location.recover(registry=registry).marker.text == "at the call"


def test_opening_does_not_marshal_a_snapshot_at_index_0(location, registry):
    with location(registry=registry)[0] as storage:
        storage.save_snap(registry.snapshot(0, "state"))
    registry.snapshot.calls.clear()
    assert location.recover(registry=registry).marker.text == "state"
    assert ("marshal", 0) not in registry.snapshot.calls


@pytest.mark.parametrize("has_file", [False, True])
def test_a_truncation_repeats_the_newest_valid_marker_and_not_an_uncommitted_one(path, registry, has_file):
    with wal.WAL.create(path, registry=registry) as log:
        log.save(CommitState(2), [Entry(wal.NEXT)] * 4)
        log.save_snap(wal.SnapshotData(index := 2 if has_file else 1), marker=registry.snapshot(index))
        log.save_snap(registry.snapshot(2, "valid"))
        log.save_snap(registry.snapshot(4, "uncommitted"))
    with wal.open_storage(path, registry=registry)[0] as storage:
        storage.truncate_before(2)
    assert b'[2, "valid"]' in max(path.glob("*.wal")).read_bytes()


# -------------------------------------------------------------------------------------------------------- memory

SCANS = {
    "lookup": lambda path, registry: wal.WALReader(path, registry=registry).entry(1),
    "read_all": lambda path, registry: wal.WALReader(path, registry=registry).read_all(),
    "read_wal": lambda path, registry: wal.read_wal(path, registry=registry).wal.close(),
    "lazy": lambda path, registry: wal.read_wal(path, registry=registry, lazy=True).wal.close(),
    "open_storage": lambda path, registry: wal.open_storage(path, registry=registry)[0].close(),
}


@pytest.mark.parametrize("scan", SCANS.values(), ids=SCANS)
@pytest.mark.slow(everywhere=True)
def test_a_scan_holds_neither_the_old_markers_nor_their_bytes(path, packed, registry, scan):
    with wal.WAL.create(path, registry=registry) as log:
        take_snapshots(log, 30, "x" * 100_000)
    assert measure(lambda: scan(path, registry))["memory"] < 15 * 100_000
    assert [marker.index for marker in wal.valid_snapshots(path, registry=registry)] == [*range(31)]


def test_lookups_keep_no_marker_alive(location, registry):
    with location(registry=registry, retention=None)[0] as storage:
        take_snapshots(storage, 3)
    with location(registry=registry)[0] as storage:
        storage.save(None, [Entry(wal.NEXT)])
        assert storage.entries()[-1] == storage.entry(4)
        assert not registry.snapshot.decoded


def test_the_recovered_marker_can_be_deleted_and_patched(location, registry):
    with location(registry=registry)[0] as storage:
        take_snapshots(storage, 1)
    storage, recovered = location(registry=registry)
    with storage:
        with patch.object(recovered, "marker", "patched"):
            assert recovered.marker == "patched"
        assert recovered.marker.index == 1
        del recovered.marker
        assert recovered.marker is None and not registry.snapshot.decoded


# ------------------------------------------------------------------------------------- a class that gains a field


def tally_with(*gained):
    """Return a registry whose marker, and each item in it, has these additional fields."""
    item = make_dataclass(
        "Item", [("count", int), *((name, cls, field(default_factory=new)) for name, cls, new in gained)]
    )
    declared = [("index", int, int), ("items", list[item | None] | None, list), *gained]
    fields = [(name, cls, field(default_factory=new)) for name, cls, new in declared]
    return wal.RecordRegistry(snapshot=make_dataclass("Tally", fields, bases=(wal.JSONRecord, wal.Snapshot))), item


NOTE = "note", str, str


def save_old_tally(location, index):
    old, item = tally_with()
    with location(registry=old)[0] as storage:
        storage.save(None, [Entry(wal.NEXT)] * index)
        storage.save_snap(old.snapshot(index, [item(5)]))


@pytest.mark.parametrize("index", [0, 1])
def test_the_recovered_marker_can_be_saved_again_but_not_a_changed_one(location, index):
    save_old_tally(location, index)
    storage, recovered = location(registry=tally_with(NOTE)[0])
    with storage:
        before = location.stored()
        storage.save_snap(recovered.marker)
        for changed in replace(recovered.marker, note="new"), replace(recovered.marker, items=[]):
            with pytest.raises(wal.IndexOrderError, match="has snapshot"):
                storage.save_snap(changed)
        assert location.stored() == before
    assert location.recover(registry=storage.registry).marker == recovered.marker


class OwnFormat:
    def marshal(self):
        return json.dumps(vars(self)).encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(**json.loads(data))


@pytest.mark.parametrize("generate", [lambda: uuid4().time_low, lambda: int(time.time())], ids=["id", "seconds"])
@pytest.mark.parametrize("later_entries", [0, 1])
def test_another_value_of_a_generated_field_is_refused(location, generate, later_entries):
    old = make_dataclass("Mark", [("index", int, 0)], bases=(OwnFormat, wal.Snapshot))
    new = make_dataclass("Mark", [("stamp", int, field(default_factory=generate))], bases=(old,))
    with location(registry=wal.RecordRegistry(snapshot=old))[0] as storage:
        storage.save(None, [Entry(wal.NEXT)] * (1 + later_entries))
        storage.save_snap(wal.SnapshotData(1, b"data"))
    storage, recovered = location(registry=wal.RecordRegistry(snapshot=new))
    with storage:
        before = location.stored()
        with pytest.raises(wal.IndexOrderError, match="has snapshot"):
            storage.save_snap(recovered.snapshot, marker=new(1, generate() - 1))
        assert location.stored() == before


@pytest.mark.parametrize("is_cyclic", [False, True])
@pytest.mark.parametrize("later_entries", [0, 1])
def test_another_state_is_refused_even_if_the_bytes_of_its_class_always_vary(location, is_cyclic, later_entries):
    class Encrypted(wal.Snapshot):
        def __init__(self, index=0, cents=0):
            self.index, self.account = index, SimpleNamespace(bank=self if is_cyclic else None, cents=cents)

        def marshal(self):
            return uuid4().bytes + pickle.dumps((self.index, self.account.cents))

        @classmethod
        def unmarshal(cls, data):
            return cls(*pickle.loads(data[16:]))

    with location(registry=wal.RecordRegistry(snapshot=Encrypted))[0] as storage:
        storage.save(None, [Entry(wal.NEXT)] * (1 + later_entries))
        for _ in range(2):
            storage.save_snap(Encrypted(1, 5))
        with pytest.raises(wal.IndexOrderError, match="has snapshot"):
            storage.save_snap(Encrypted(1, 6))
    assert location.recover(registry=storage.registry).marker.account.cents == 5


def test_asyncio_saves_the_unchanged_marker_again(location):
    async def main():
        storage, recovered = await wal.aio.open_storage(location.path, registry=tally_with(NOTE)[0], lazy=True)
        async with storage:
            before = location.stored()
            await storage.save_snap(recovered.marker)
            assert location.stored() == before

    save_old_tally(location, 1)
    asyncio.run(main())


def test_without_a_snapshot_a_truncation_writes_the_first_marker_in_its_current_format(path):
    wal.WAL.create(path, registry=tally_with()[0]).close()
    with wal.open_storage(path, registry=tally_with(NOTE)[0])[0] as storage:
        storage.reset(5)
    assert b'"note"' in max(path.glob("*.wal")).read_bytes()
