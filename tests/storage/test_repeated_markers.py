"""Saving the newest marker again: an unchanged one writes nothing, and a change is never dropped."""

import asyncio
import json
import os
import threading
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import pydantic
import pytest

import wal
import wal.aio
from wal import Entry
from wal._core.save.sameness import is_known_same

# Their members collide in a small table, so these equal sets keep their different orders.
FORWARD, BACKWARD = set(range(0, 17, 8)), set(range(16, -1, -8))


@dataclass
class Members(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    ids: set[int] = field(default_factory=set)
    note: str = field(default="", compare=False)


class Model(wal.JSONRecord, wal.Snapshot, pydantic.BaseModel):
    index: int = 0
    ids: set[int] = set()
    note: str = ""


class Own(wal.Snapshot):
    def __init__(self, index=0, ids=frozenset(), note=""):
        self.index, self.ids, self.note = index, ids, note

    def __eq__(self, other):
        return (self.index, self.ids) == (other.index, other.ids)

    def marshal(self):
        return json.dumps([self.index, [*self.ids], self.note]).encode()

    @classmethod
    def unmarshal(cls, data):
        index, ids, note = json.loads(data)
        return cls(index, set(ids), note)


def sealed(base):
    """Return a local class, which pickle cannot store. Its bytes differ on every call, as with encryption."""

    class Sealed(base):
        def marshal(self):
            return os.urandom(8) + super().marshal()

        @classmethod
        def unmarshal(cls, data):
            return super().unmarshal(data[8:])

    return Sealed


@pytest.fixture(params=["blocking", "asyncio"])
def save(request, location):
    """Open the storage, save some entries and a marker, and return whether the marker has changed what is stored."""

    def blocking(marker, entries, registry):
        with location(registry=registry)[0] as storage:
            storage.save(None, entries)
            before = location.stored()
            storage.save_snap(marker)
            return location.stored() != before

    async def in_loop(marker, entries, registry):
        async with (await wal.aio.open_storage(location.path, b"node", registry=registry))[0] as storage:
            await storage.save(None, entries)
            before = location.stored()
            await storage.save_snap(marker)
            return location.stored() != before

    def save(marker, entries=0):
        arguments = marker, [Entry(wal.NEXT)] * entries, wal.RecordRegistry(snapshot=type(marker))
        return blocking(*arguments) if request.param == "blocking" else asyncio.run(in_loop(*arguments))

    return save


def recovered_marker(location, cls):
    return location.recover(registry=wal.RecordRegistry(snapshot=cls)).marker


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Members, Model, Own, sealed(Own)])
def test_an_unchanged_marker_writes_nothing_even_if_its_bytes_differ(save, cls):
    first, second = cls(index=1, ids=FORWARD), cls(index=1, ids=BACKWARD)
    assert first.marshal() != second.marshal()
    assert save(first, entries=1)
    assert not save(second)
    assert not save(second, entries=1)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Members, Model, Own, sealed(Own)])
def test_other_values_are_refused_until_an_entry_follows(save, location, cls):
    save(cls(index=1, ids={1}), entries=1)
    with pytest.raises(wal.IndexOrderError, match=r"has snapshot 1.*once you have applied a later entry"):
        save(cls(index=1, ids={2}))
    assert recovered_marker(location, cls).ids == {1}
    save(cls(index=2, ids={2}), entries=1)
    assert recovered_marker(location, cls).ids == {2}


class Attributes(wal.Snapshot):
    """It has no ``==``, and only the attributes that it is given."""

    def __init__(self, index=0, **values):
        vars(self).update(index=index, **values)

    def marshal(self):
        return json.dumps(vars(self)).encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(**json.loads(data))


class Chain(wal.Snapshot):
    """It is nested too deeply to be compared."""

    def __init__(self, index=0, end=0):
        self.index, self.links = index, end
        for _ in range(2000 if index else 0):
            self.links = [self.links]

    def marshal(self):
        end = self.links
        while isinstance(end, list):
            [end] = end
        return json.dumps([self.index, end]).encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(*json.loads(data))


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("first", "second"),
    [(Attributes(1), Attributes(1, total=5)), (Attributes(1, total=5), Attributes(1)), (Chain(1, 5), Chain(1, 6))],
    ids=["more attributes", "fewer attributes", "cannot be compared"],
)
def test_a_marker_that_is_not_known_to_be_equal_is_refused(save, location, first, second):
    save(first, entries=1)
    assert not save(first)
    with pytest.raises(wal.IndexOrderError, match="has snapshot 1"):
        save(second)
    assert recovered_marker(location, type(first)).marshal() == first.marshal()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Members, Own, sealed(Own)])
def test_a_change_that_equality_ignores_is_saved_unless_entries_follow(save, location, cls):
    save(cls(1, {1}, "first"), entries=1)
    assert save(cls(1, {1}, "second"))
    with pytest.raises(wal.IndexOrderError, match="has snapshot 1"):
        save(cls(1, {1}, "third"), entries=1)
    assert recovered_marker(location, cls).note == "second"


def test_an_equal_marker_does_not_replace_the_stored_one_while_a_snapshot_is_written(location):
    with location(registry=wal.RecordRegistry(snapshot=Members))[0] as storage:
        storage.save_snap(Members(1, note="first"))
        with pytest.raises(wal.IndexOrderError, match="being written"), storage.write_snapshot(2, marker=Members(2)):
            storage.save_snap(Members(1, note="second"))
    assert recovered_marker(location, Members).note == "first"


def test_a_model_that_was_rebuilt_from_equal_values_is_saved_once(save, location):
    save(Model(index=1), entries=1)
    assert [save(Model(index=1, note="")) for _ in range(2)] == [True, False]
    assert recovered_marker(location, Model).model_fields_set == {"index", "note"}


def test_a_marker_that_cannot_be_inspected_is_recognized_by_how_its_copy_is_written(save):
    class Guarded(Own):
        def __init__(self, *values):
            super().__init__(*values)
            self.lock = threading.Lock()

        def marshal(self):
            return super().marshal() + b" " * getattr(self, "padding", 0)

    marker = Guarded(1, {1})
    save(marker, entries=1)
    marker.padding = 1
    assert not save(marker)


def test_an_unchanged_hard_state_with_a_set_can_come_with_the_repeat(location):
    @dataclass
    class Voters(wal.JSONRecord, wal.HardState):
        committed: int = 0
        ids: set[int] = field(default_factory=set)

    with location(registry=wal.RecordRegistry(state=Voters))[0] as storage:
        storage.save_snap(wal.SnapshotMarker(5), Voters(5, FORWARD))
        before = location.stored()
        storage.save_snap(wal.SnapshotMarker(5), Voters(5, BACKWARD))
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(wal.SnapshotMarker(5), Voters(5, {1}))
        assert location.stored() == before


# ------------------------------------------------------------------------------------- what counts as the same


class Forgetful:
    """Neither ``==`` nor pickle looks at its attributes."""

    __slots__ = ("__dict__", "slot")

    def __init__(self, slot=0, other=0):
        self.slot, self.other = slot, other

    def __eq__(self, other):
        return True

    def __hash__(self):
        return 0

    def __getstate__(self):
        return None


class Tagged(set):
    def __init__(self, tag):
        self.tag = tag


def ring(last, size=2000):
    first = node = [None]
    for _ in range(size):
        node = [node]
    first[:] = node, last
    return first


def compare(build_one, build_other):
    """Compare two values whose codec never writes the same bytes twice."""

    class Codec:
        marshal = staticmethod(lambda value: os.urandom(8))
        unmarshal = staticmethod(lambda data: build_one() if data == b"one" else build_other())

    return is_known_same(Codec, b"one", b"other")


NOON = datetime(2020, 1, 1, 12, tzinfo=UTC)
ON, OFF = object(), object()
CHANGES = {
    "type": (lambda: [1], lambda: [True]),
    "sign": (lambda: 0.0, lambda: -0.0),
    "nan": (lambda: float("nan"), lambda: 0.0),
    "digits": (lambda: Decimal("1.0"), lambda: Decimal("1.00")),
    "zone": (NOON.replace, lambda: NOON.astimezone(timezone(timedelta(hours=1)))),
    "length": (lambda: [1], lambda: [1, 1]),
    "order": (lambda: {"a": 1, "b": 1}, lambda: {"b": 1, "a": 1}),
    "member": (lambda: {1}, lambda: {1.0}),
    "more members": (lambda: {1}, lambda: {1, 2}),
    "inside a member": (lambda: {Forgetful(1)}, lambda: {Forgetful(2)}),
    "attribute of a set": (lambda: Tagged(1), lambda: Tagged(2)),
    "slot": (lambda: Forgetful(1), lambda: Forgetful(2)),
    "attribute": (lambda: Forgetful(0, 1), lambda: Forgetful(0, 2)),
    "deque": (lambda: deque([1]), lambda: deque([2])),
    "ordered dict": (lambda: OrderedDict(a=1), lambda: OrderedDict(a=2)),
    "bytearray": (lambda: bytearray(b"a"), lambda: bytearray(b"b")),
    "sharing": (lambda: [[]] * 2, lambda: [[], []]),
    "sentinel": (lambda: ON, lambda: OFF),
    "function": (lambda: len, lambda: ring),
    "deep cycle": (lambda: ring(1), lambda: ring(2)),
}


@pytest.mark.parametrize(("one", "other"), CHANGES.values(), ids=CHANGES)
def test_no_change_is_taken_for_the_same_value(one, other):
    assert compare(one, one) and compare(other, other)
    assert not compare(one, other) and not compare(other, one)


def test_a_value_that_cannot_be_inspected_is_not_known_to_be_the_same():
    assert not compare(threading.Lock, threading.Lock)
