"""What a save checks about its records."""

import os
from collections import UserList
from dataclasses import dataclass
from itertools import count

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import read
from wal import CommitState, Entry, RecordRegistry
from wal._core.save import marshal

pytestmark = BOTH_FORMATS


@dataclass
class Sealed(wal.LogEntry):
    """Its bytes start with a nonce."""

    index: int
    text: str

    def marshal(self):
        return os.urandom(12) + self.index.to_bytes(8) + self.text[:5].encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(int.from_bytes(data[12:20]), data[20:].decode())


class WithoutEquality(Sealed):
    __eq__, __hash__ = object.__eq__, object.__hash__


class WithAmbiguousEquality(Sealed):
    __hash__ = None

    def __eq__(self, other):
        raise ValueError("the truth value of an array is ambiguous")


@pytest.mark.parametrize("cls", [Sealed, WithoutEquality, WithAmbiguousEquality])
def test_bytes_may_differ_each_time(path, cls):
    with wal.WAL.create(path, registry=RecordRegistry(entry=cls)) as log:
        log.save(None, [cls(1, "a"), cls(2, "b"), cls(3, "c")])
        log.truncate_after(2)
    assert [entry.text for entry in read(path, registry=log.registry).entries] == ["a", "b"]


def test_random_bytes_do_not_excuse_a_lossy_marshal(path):
    with wal.WAL.create(path, registry=RecordRegistry(entry=Sealed)) as log:
        with pytest.raises(wal.RecordTypeError, match="would be read back as"):
            log.save(None, [Sealed(1, "short"), Sealed(2, "too long")])
        assert log.last_index == 0


@pytest.mark.parametrize("type", [0, 1])
def test_an_endless_source_of_empty_entries_is_stopped(path, type, monkeypatch):
    monkeypatch.setattr(marshal, "MAX_SAVE_ENTRIES", 100)
    indexes = count(1)
    with wal.WAL.create(path) as log:
        with pytest.raises(wal.EntryTooLargeError, match="limited to 100 entries"):
            log.save(None, (Entry(index, b"", type) for index in indexes))
        assert (next(indexes), log.last_index) == (102, 0)
        log.save(None, map(Entry, range(1, 101)))


@pytest.mark.parametrize("odd", [Entry(31), Entry(30.0), Entry(30, bytes(2000)), CommitState(30)], ids=range(4))
def test_a_long_list_gets_the_same_checks(path, odd):
    entries = [Entry(index, b"x") for index in range(1, 30)]
    with wal.WAL.create(path, max_record_bytes=1000) as log:
        with pytest.raises(wal.WALError):
            log.save(None, [*entries, odd])
        log.save(None, [*entries, Entry(30, type=1)])
    assert read(path).entries == [*entries, Entry(30, type=1)]


def test_a_reused_buffer_is_saved_as_it_was(path):
    def source(buffer):
        yield Entry(1, b"\1")
        for buffer[0] in 2, 3:
            yield Entry(buffer[0], buffer)

    with wal.WAL.create(path) as log:
        log.save(None, source(bytearray(1)))
    assert [entry.data for entry in read(path).entries] == [b"\1", b"\2", b"\3"]


def test_a_lack_of_memory_is_not_blamed_on_the_record(path):
    class Huge(Sealed):
        @classmethod
        def unmarshal(cls, data):
            raise MemoryError

    with wal.WAL.create(path, registry=RecordRegistry(entry=Huge)) as log:
        with pytest.raises(MemoryError):
            log.save(None, [Huge(1, "text")])
        assert log.last_index == 0


def test_a_type_error_in_iter_does_not_pass_for_a_save_without_entries(path):
    class Pending(UserList):
        def __iter__(self):
            raise TypeError("the program's own")

    with wal.WAL.create(path) as log, pytest.raises(TypeError, match="the program's own"):
        log.save(None, Pending())
