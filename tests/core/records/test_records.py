"""Records come back from their bytes as they were, and a registry takes only classes of the right kind."""

from __future__ import annotations

from abc import abstractmethod
from array import array
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, Self

import pytest
from hypothesis import given
from hypothesis import strategies as st

import wal
from wal import CommitState, Entry, RecordType, SnapshotMarker, etcd

MAX = 2**64 - 1
CLASSES: list[Any] = [Entry, CommitState, SnapshotMarker, etcd.Entry, etcd.HardState, etcd.Snapshot]
each_class = pytest.mark.parametrize("cls", CLASSES, ids=lambda cls: f"{cls.__module__}.{cls.__name__}")


def values_of(cls: type[Any]) -> st.SearchStrategy[dict[str, Any]]:
    numbers = st.integers(0, MAX) | st.sampled_from([0, 1, 127, 128, 2**14, 2**32, 2**63, MAX])
    return st.fixed_dictionaries({f.name: st.binary() if "bytes" in str(f.type) else numbers for f in fields(cls)})


# -------------------------------------------------------------------------------------------------------- bytes


@pytest.mark.slow
@each_class
@given(data=st.data())
def test_a_record_comes_back_from_its_bytes(cls: Any, data: st.DataObject) -> None:
    values, others = data.draw(values_of(cls)), data.draw(values_of(cls))
    record, other = cls(**values), cls(**others)
    again = cls.unmarshal(record.marshal())
    assert (again, type(again), hash(again), repr(again)) == (record, cls, hash(record), repr(record))
    assert again.marshal() == record.marshal()
    assert (record == other) == (record.marshal() == other.marshal()) == (values == others)


@pytest.mark.slow
@each_class
@given(data=st.binary(max_size=40))
def test_arbitrary_bytes_are_rejected_or_understood(cls: Any, data: bytes) -> None:
    try:
        record = cls.unmarshal(data)
    except ValueError:
        return
    assert cls.unmarshal(record.marshal()) == record


def test_records_have_the_bytes_that_go_writes() -> None:
    """The default records leave zeros out, and etcd's do not. Both are read."""
    for record, data in [
        (Entry(0), ""),
        (Entry(1, b"a"), "08 01 1a 01 61"),
        (Entry(300, b"abc", 2), "08 ac 02 10 02 1a 03 61 62 63"),
        (Entry(MAX), "08 ff ff ff ff ff ff ff ff ff 01"),
        (CommitState(128), "08 80 01"),
        (SnapshotMarker(127), "08 7f"),
        (etcd.Entry(), "08 00 10 00 18 00"),
        (etcd.Entry(term=5, index=300, type=1, data=b"abc"), "08 01 10 05 18 ac 02 22 03 61 62 63"),
        (etcd.HardState(term=1, vote=2, commit=3), "08 01 10 02 18 03"),
        (etcd.Snapshot(index=3, term=1), "08 03 10 01"),
        (etcd.Snapshot(index=3, term=1, conf_state=b"\x08\x01"), "08 03 10 01 1a 02 08 01"),
    ]:
        assert record.marshal() == bytes.fromhex(data)
        assert type(record).unmarshal(bytes.fromhex(data)) == record
    for record, data in [
        (Entry(1), "08 01 10 00 1a 00"),
        (CommitState(), "08 00"),
        (etcd.Entry(index=7), "18 07"),
        (etcd.Entry(term=1, index=2), "08 00 10 01 18 02 22 00"),
        (etcd.HardState(commit=7), "18 07"),
    ]:
        assert type(record).unmarshal(bytes.fromhex(data)) == record


def test_bytes_of_another_class_are_rejected() -> None:
    cases: list[tuple[Any, wal.Record]] = [
        (Entry, etcd.Entry(term=1, index=2, data=b"x")),
        (etcd.Entry, Entry(2, b"x")),
        (CommitState, etcd.HardState(term=1)),
        (SnapshotMarker, etcd.Snapshot(index=1)),
        (CommitState, Entry(1, b"x")),
    ]
    for cls, record in cases:
        with pytest.raises(ValueError):
            cls.unmarshal(record.marshal())


@each_class
def test_a_value_that_does_not_fit_is_rejected(cls: Any) -> None:
    for field in fields(cls):
        for value in ["text", None, 1.5] if "bytes" in str(field.type) else [-1, 2**64, 1.5, "1", None]:
            with pytest.raises((ValueError, TypeError)):
                cls(**{"index": 1, field.name: value} if hasattr(cls, "index") else {field.name: value}).marshal()


def test_the_size_of_an_entry_is_that_of_its_bytes() -> None:
    for entry in (Entry(7, b"x" * 300), etcd.Entry(index=7, data=b"x" * 300)):
        assert entry.size() == len(entry.marshal())


# ----------------------------------------------------------------------------------------------------- registry


@dataclass
class Put(wal.LogEntry):
    index: int
    value: str = ""

    def marshal(self) -> bytes:
        return f"{self.index}:{self.value}".encode()

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        index, _, value = data.decode().partition(":")
        return cls(int(index), value)


class Delete(Put):
    """A subclass of a registered class."""


class Place(wal.Snapshot):
    """A marker with an ``empty`` of its own, whose index is a property."""

    def __init__(self, term: int, index: int) -> None:
        self.place = term, index

    @property
    def index(self) -> int:  # type: ignore[override]
        return self.place[1]

    def marshal(self) -> bytes:
        return b"%d %d" % self.place

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        return cls(*map(int, data.split()))

    @classmethod
    def empty(cls) -> Self:
        return cls(0, 0)


def test_applications_get_their_own_classes_back(path: Path) -> None:
    registry = wal.RecordRegistry(entry=Put, snapshot=Place)
    with wal.WAL.create(path, registry=registry) as log:
        with pytest.raises(wal.RecordTypeError, match="read back as Put"):
            log.save(CommitState(2), [Put(1, "ü"), Delete(2, "b")])
        log.save(CommitState(2), [Put(1, "ü"), Put(2, "b")])
        log.save_snap(Place(7, 1))
        assert log.entry(2) == Put(2, "b")
    reader = wal.WALReader(path, registry=registry)
    assert reader.read_all().entries == [Put(1, "ü"), Put(2, "b")]
    assert [marker.place for marker in wal.valid_snapshots(path, registry=registry)] == [(0, 0), (7, 1)]
    with pytest.raises(wal.RecordDecodeError, match="refused"):
        wal.read_wal(path)


def test_the_last_registered_class_counts() -> None:
    registry = wal.RecordRegistry(snapshot=Place)
    assert (registry.entry, registry.state, registry.snapshot) == (Entry, CommitState, Place)
    copy = registry.copy()
    assert registry.register(RecordType.ENTRY, Put) is Put

    @registry.register(RecordType.ENTRY)
    class Last(Put):
        pass

    assert registry == wal.RecordRegistry(entry=Last, snapshot=Place)
    assert copy.entry is Entry
    assert copy == wal.RecordRegistry(snapshot=Place) != registry


def test_a_registered_class_counts_for_logs_that_are_opened_later(path: Path) -> None:
    with wal.WAL.create(path) as log:
        wal.register_record(RecordType.ENTRY, Put)
        log.save_entry([Entry(1)])
        with pytest.raises(wal.RecordTypeError):
            log.save_entry([Put(2)])  # type: ignore[list-item]
    with wal.WAL.create(path.with_name("later")) as log:
        log.save_entry([Put(1)])  # type: ignore[list-item]


class Half(wal.LogEntry):
    """Lacks ``unmarshal``."""

    def marshal(self) -> bytes:
        return b""


class Abstract(CommitState):
    """Adds something that subclasses must define."""

    @abstractmethod
    def describe(self) -> str: ...


def test_a_class_of_the_wrong_kind_is_rejected() -> None:
    registry = wal.RecordRegistry()
    wrong: list[tuple[Any, Any]] = [
        *(
            (RecordType.ENTRY, cls)
            for cls in (Place, CommitState, wal.Record, wal.LogEntry, object, Half, "Put", Put(1))
        ),
        *((RecordType.STATE, cls) for cls in (Put, SnapshotMarker, wal.HardState, Abstract)),
        *((RecordType.SNAPSHOT, cls) for cls in (Put, CommitState, wal.Snapshot)),
        *((type, Put) for type in (RecordType.METADATA, RecordType.CRC, 0, 6, "ENTRY")),
    ]
    for type, cls in wrong:
        with pytest.raises(wal.RecordTypeError):
            registry.register(type, cls)
        with pytest.raises(TypeError):
            registry.register(type)(cls)
    with pytest.raises(wal.RecordTypeError):
        wal.RecordRegistry(entry=CommitState)  # type: ignore[type-var]
    assert registry == wal.RecordRegistry()


@pytest.mark.parametrize("data", [array("d", [1.5, 2]), memoryview(b"abcdef").cast("B", (2, 3)), bytearray(b"ab")])
@pytest.mark.parametrize("packed", [False, True])
def test_entry_stores_every_byte_of_a_buffer(tmp_path, data, packed):
    with wal.WAL.create(tmp_path / "log", packed=packed) as log:
        log.save(None, [Entry(1, data)])
    assert wal.WALReader(tmp_path / "log").read_all().entries == [Entry(1, bytes(data))]


@pytest.mark.parametrize("data", ["text", None, 3, [1]])
def test_entry_data_must_be_bytes(tmp_path, data):
    with wal.WAL.create(tmp_path / "log") as log:
        with pytest.raises(wal.RecordTypeError, match="data of an Entry must be bytes"):
            log.save(None, [Entry(1, b"a"), Entry(2, data)])
        assert log.last_index == 0


def test_an_entry_whose_data_is_cut_short_is_refused() -> None:
    with pytest.raises(ValueError):
        wal.Entry.unmarshal(wal.Entry(1, b"data").marshal()[:-1])
