"""The errors of first mistakes say what to change."""

from dataclasses import dataclass
from functools import partial

import pydantic
import pytest

import wal
from wal import NEXT, Entry


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int


class Delete(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    index: int


@dataclass
class Runs(wal.JSONRecord, wal.HardState):
    runs: int = 0


@pytest.fixture
def storage(path):
    with wal.open_storage(path, registry=wal.RecordRegistry(entry=Put, state=Runs))[0] as storage:
        yield storage


@pytest.mark.parametrize("index", [1, NEXT])
def test_swapped_arguments_and_a_bare_entry_are_shown_the_call(storage, index):
    put = Put(index)
    swapped = [([put], None), ([put], Runs()), (put, None), (iter([put]), None), (None, [Runs()])]
    for arguments in [*swapped, (None, put), (None, Delete(index=index)), (None, 5)]:
        with pytest.raises(TypeError, match=r"save\(None, \[entry\]\)") as caught:
            storage.save(*arguments)
        assert "RecordRegistry" not in str(caught.value)
    assert storage.last_index == 0


@pytest.mark.parametrize("index", [1, NEXT])
def test_a_class_that_the_union_lacks_is_added_to_it(storage, index):
    with pytest.raises(wal.RecordTypeError, match=r"RecordRegistry\(entry=Put \| Delete\)"):
        storage.save(None, [Delete(index=index)])


def test_bytes_are_wrapped_in_an_entry(path):
    with wal.WAL.create(path) as log, pytest.raises(wal.RecordTypeError, match=r"wal\.Entry\(wal\.NEXT, data\)"):
        log.save(None, [b"hello"])


class Ported:
    def __init__(self, number=0):
        self.number = number

    def marshal(self):
        return b"%d" % self.number

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


class PortedEntry(Ported, wal.LogEntry):
    def get_index(self):
        return self.number


class PortedMarker(Ported, wal.Snapshot):
    def get_index(self):
        return self.number


class PortedState(Ported, wal.HardState):
    def get_committed(self):
        return self.number


def test_get_index_is_named(tmp_path):
    advice = r"property named index\. The log does not call get_index\(\)"
    with wal.WAL.create(tmp_path / "a", registry=wal.RecordRegistry(entry=PortedEntry)) as log:
        for number in 1, NEXT:
            with pytest.raises(wal.RecordTypeError, match=advice):
                log.save(None, [PortedEntry(number)])
    with pytest.raises(wal.RecordTypeError, match=advice):
        wal.WAL.create(tmp_path / "b", registry=wal.RecordRegistry(snapshot=PortedMarker))


def test_get_committed_is_named_once_a_snapshot_needs_it(path):
    advice = r"property named committed\. The log does not call get_committed\(\)"
    with wal.WAL.create(path, registry=wal.RecordRegistry(state=PortedState)) as log:
        log.save(PortedState(1), [Entry(1)])
        assert log.state.number == 1
        with pytest.raises(wal.IndexOrderError, match=advice):
            log.save_snap(wal.SnapshotMarker(1))


def test_a_getter_beside_the_property_is_no_mistake(path):
    class Both(PortedState):
        committed = property(PortedState.get_committed)

    with wal.WAL.create(path, registry=wal.RecordRegistry(state=Both)) as log:
        assert log.save(Both(1), [Entry(1)]) == range(1, 2)
        log.save_snap(wal.SnapshotMarker(1))


@pytest.mark.parametrize("open_log", [partial(wal.read_wal, create=True), wal.open_storage], ids=["wal", "storage"])
def test_a_record_that_is_too_large_names_the_option_that_admits_it(memory, open_log):
    advice = "max_record_bytes=100;.*A WAL or a storage can also be opened with a higher limit"
    with open_log(memory, max_record_bytes=100)[0] as log, pytest.raises(wal.EntryTooLargeError, match=advice):
        log.save(None, [Entry(1, bytes(200))])
    with open_log(memory, max_record_bytes=300)[0] as log:
        assert log.save(None, [Entry(1, bytes(200))]) == range(1, 2)
