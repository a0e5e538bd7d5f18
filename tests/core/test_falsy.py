"""Empty bytes, and an application's object that is falsy, are not ``None``."""

from dataclasses import dataclass

import pytest

import wal
from wal import NEXT, Entry


@dataclass
class Leader(wal.HardState):
    """Like a protobuf message, it takes no bytes when its fields are empty."""

    name: str = "seed"
    committed = 100

    def __bool__(self):
        return False

    def marshal(self):
        return self.name.encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(data.decode())


@dataclass
class Marker(wal.JSONRecord, wal.Snapshot):
    index: int = 0

    def __len__(self):
        return 0


class Events(wal.Observer, list):
    def committed(self, commit):
        self.append("committed")


class Batch(list):
    def __bool__(self):
        raise ValueError("like an array, it has no truth value")


REGISTRY = wal.RecordRegistry(state=Leader, snapshot=Marker)


def test_a_state_without_bytes_survives_a_snapshot(backend):
    with wal.open_storage(backend(), registry=REGISTRY)[0] as storage:
        storage.save(Leader(""), [Entry(1), Entry(2)])
        storage.save_snap(Marker(2))
        storage.release(Marker(2))
    storage, recovered = wal.open_storage(backend(), registry=REGISTRY)
    with storage:
        assert (recovered.state, storage.state, recovered.marker) == (Leader(""), Leader(""), Marker(2))


def test_a_falsy_marker_is_where_reading_starts(path):
    with wal.WAL.create(path, registry=REGISTRY) as log:
        log.save(Leader(""), [Entry(1), Entry(2)])
        log.save_snap(Marker(1))
    log, _, state, entries = wal.read_wal(path, Marker(1), registry=REGISTRY)
    log.close()
    assert (state, entries) == (Leader(""), [Entry(2)])
    assert wal.WALReader(path, Marker(1), registry=REGISTRY).read_all().entries == [Entry(2)]


def test_an_observer_that_is_an_empty_list_is_notified(backend):
    with wal.open_storage(backend(), observer=(events := Events()))[0] as storage:
        storage.save(None, [Entry(1)])
    assert "committed" in events


@pytest.mark.parametrize("index", [1, NEXT])
def test_the_entries_are_not_tested_for_truth_unless_they_cannot_be_iterated(path, index):
    with wal.WAL.create(path) as log:
        assert log.save(None, Batch([Entry(index)])) == range(1, 2)
        assert not log.save(wal.CommitState(1), False)
        assert log.state == wal.CommitState(1)
