"""Saves that are rejected before they reach the disk."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Self

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import SMALL, Disk, read, untouched
from wal import CommitState, Entry, SnapshotMarker
from wal._core.save import marshal

pytestmark = BOTH_FORMATS


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


@pytest.fixture
def fs() -> Disk:
    return Disk()


@pytest.fixture
def log(path: Path, fs: Disk) -> Iterator[wal.WAL]:
    """A new log with nothing in it."""
    with wal.WAL.create(path, b"node", segment_bytes=SMALL, fs=fs) as log:
        fs.trace.clear()
        fs.calls.clear()
        yield log


def entries(first: int, count: int, data: bytes = b"x") -> list[Entry]:
    return [Entry(index, data) for index in range(first, first + count)]


@dataclass
class Loose(Entry):
    """An entry that can be made to misbehave."""

    marshalled: Any = None

    def marshal(self) -> bytes:
        if isinstance(self.marshalled, Exception):
            raise self.marshalled
        return super().marshal() if self.marshalled is None else self.marshalled


@dataclass
class Forgetful(wal.LogEntry):
    """A class whose author has used ``vars`` on an object with slots, or something like it."""

    index: int
    data: str = field(default="", compare=False)

    def marshal(self) -> bytes:
        return b"%d {}" % self.index

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        index, rest = data.split()
        if rest == b"{}":
            raise KeyError("data")
        return cls(int(index))


class NoIndex(Forgetful):
    """What is read back is another entry."""

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        return cls(0)

    def marshal(self) -> bytes:
        return b"constant"


class Rounded(CommitState):
    """What is read back has other bytes."""

    __slots__ = ()

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        return cls(super().unmarshal(data).committed // 2 * 2)


def failing_source() -> Iterator[Entry]:
    yield Entry(4)
    raise ConnectionError("the source of the entries has failed")


BAD: dict[str, tuple[Callable[[Any], object], type[Exception]]] = {
    "state is an int": (lambda log: log.save(7, None), wal.RecordTypeError),
    "state is a marker": (lambda log: log.save_state(SnapshotMarker(4)), wal.RecordTypeError),
    "state of another class": (lambda log: log.save_state(wal.etcd.HardState(commit=1)), wal.RecordTypeError),
    "state below zero": (lambda log: log.save(CommitState(-1), [Entry(4)]), ValueError),
    "state over 64 bits": (lambda log: log.save_state(CommitState(2**64)), ValueError),
    "entries are an int": (lambda log: log.save_entry(7), TypeError),
    "entries are bytes": (lambda log: log.save_entry(b"45"), wal.RecordTypeError),
    "one entry without a list": (lambda log: log.save_entry(Entry(4)), TypeError),
    "entry is None": (lambda log: log.save_entry([None]), wal.RecordTypeError),
    "entry is a state": (lambda log: log.save_entry([CommitState(4)]), wal.RecordTypeError),
    "entry of another class": (lambda log: log.save_entry([Forgetful(4)]), wal.RecordTypeError),
    "second entry is an int": (lambda log: log.save_entry([Entry(4), 5]), wal.RecordTypeError),
    "entry data is text": (lambda log: log.save_entry([Entry(4, "text")]), TypeError),  # type: ignore[arg-type]
    "entry type below zero": (lambda log: log.save_entry([Entry(4, b"", -1)]), ValueError),
    "marshal raises": (lambda log: log.save_entry([Loose(4, marshalled=ZeroDivisionError())]), ZeroDivisionError),
    "marshal returns text": (lambda log: log.save_entry([Loose(4, marshalled="4")]), wal.RecordTypeError),
    "marshal returns garbage": (lambda log: log.save_entry([Loose(4, marshalled=b"4")]), wal.RecordTypeError),
    "marshal returns another entry": (
        lambda log: log.save_entry([Loose(4, marshalled=Entry(5).marshal())]),
        wal.RecordTypeError,
    ),
    "source of entries fails": (lambda log: log.save_entry(failing_source()), ConnectionError),
    "entry too large": (lambda log: log.save_entry([Entry(4), Entry(5, bytes(1000))]), wal.EntryTooLargeError),
    "snapshot is None": (lambda log: log.save_snap(None), wal.RecordTypeError),
    "snapshot is a state": (lambda log: log.save_snap(CommitState(3)), wal.RecordTypeError),
    "snapshot below zero": (lambda log: log.save_snap(SnapshotMarker(-1)), ValueError),
    "snapshot over 64 bits": (lambda log: log.save_snap(SnapshotMarker(2**64)), ValueError),
    "snapshot at the end": (lambda log: log.save_snap(SnapshotMarker(2**64 - 1)), wal.IndexOrderError),
}
BAD_INDEXES: dict[type[Exception], list[list[Any]]] = {
    wal.IndexOrderError: [[5], [4, 6], [4, 4], [4, 3], [0], [0, 1, 2], [-1], [-1, 0, 1], [2**63], [2**64], [2**70]],
    wal.RecordTypeError: [[True], [4, True], ["4"], [4.0], [None]],
}


def save_with_indexes(indexes: list[Any], log: wal.WAL) -> None:
    log.save(CommitState(1), map(Entry, indexes))


for _error, _many in BAD_INDEXES.items():
    BAD |= {f"indexes {indexes}": (partial(save_with_indexes, indexes), _error) for indexes in _many}


@pytest.mark.parametrize(("save", "error"), BAD.values(), ids=BAD)
def test_a_rejected_save_changes_nothing(
    path: Path, fs: Disk, save: Callable[[wal.WAL], None], error: type[Exception]
) -> None:
    """It does not use up an index either: the next save works."""
    with wal.WAL.create(path, segment_bytes=SMALL, max_record_bytes=1000, fs=fs) as log:
        log.save(CommitState(3), entries(1, 3))
        before = untouched(path)
        fs.trace.clear()
        with pytest.raises(error):
            save(log)
        assert fs.trace == []
        assert untouched(path) == before
        assert (log.last_index, log.state) == (3, CommitState(3))
        log.save(CommitState(4), [Entry(4)])
    assert read(path)[1:3] == (CommitState(4), [*entries(1, 3), Entry(4)])


def test_a_record_that_could_not_be_read_back_is_rejected(memory: Path) -> None:
    cases: list[tuple[wal.RecordRegistry[Any], Any, Any]] = [
        (wal.RecordRegistry(entry=Forgetful), None, Forgetful(1, "precious")),
        (wal.RecordRegistry(entry=NoIndex), None, NoIndex(1)),
        (wal.RecordRegistry(state=Rounded), Rounded(5), None),
    ]
    for registry, state, entry in cases:
        name = type(entry or state).__name__
        with wal.WAL.create(memory / name, registry=registry, fs=Disk()) as log:
            with pytest.raises(wal.RecordTypeError, match="was not saved"):
                log.save(state, [entry] if entry else None)
            assert (log.last_index, log.state) == (0, registry.state.empty())


def test_a_save_has_a_greatest_length(log: wal.WAL, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is in memory as a whole, so even an endless source of entries is stopped."""
    monkeypatch.setattr(marshal, "MAX_SAVE_BYTES", 100_000)

    def endless() -> Iterator[Entry]:
        index = 0
        while True:
            index += 1
            yield Entry(index, bytes(1000))

    with pytest.raises(wal.EntryTooLargeError, match="a save is limited to 100,000 bytes") as caught:
        log.save_entry(endless())
    assert caught.value.limit == 100_000


# Reported in https://github.com/etcd-io/etcd/issues/14025: The writer accepted records that no reader accepts.
def test_the_longest_record_is_accepted(memory: Path) -> None:
    for limit in (16, 200, 5000):
        for size in (limit, limit + 1):
            entry = Entry(1, bytes(2 * size - len(Entry(1, bytes(size)).marshal())))
            assert len(entry.marshal()) == size
            with wal.WAL.create(memory / str(size), max_record_bytes=limit, fs=Disk()) as log:
                if size == limit:
                    log.save_entry([entry])
                    assert read(log.path).entries == [entry]
                else:
                    with pytest.raises(wal.EntryTooLargeError) as caught:
                        log.save_entry([entry])
                    assert (caught.value.size, caught.value.limit) == (size, limit)
