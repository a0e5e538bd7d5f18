"""Common mistakes get a message that names the remedy."""

from dataclasses import dataclass

import pytest

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int


def test_a_forgotten_registry(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Put)) as log:
        log.save_entry([Put(1)])
    with pytest.raises(wal.RecordDecodeError, match="Pass the registry"):
        wal.read_wal(path)


@pytest.mark.parametrize("call", [wal.WAL.create, wal.read_wal, wal.open_storage])
def test_a_class_in_place_of_a_registry(path, call):
    with pytest.raises(TypeError, match=r"must be a wal\.RecordRegistry"):
        call(path, registry=Put)
    assert not path.exists()


@pytest.mark.parametrize("call", [wal.read_wal, wal.WAL.open, wal.WALReader, wal.purge])
@pytest.mark.parametrize(
    ("argument", "remedy"),
    [(wal.RecordRegistry(entry=Put), "registry="), (5, "SnapshotMarker"), ("r", "SnapshotMarker")],
)
def test_something_else_in_place_of_a_snapshot(path, call, argument, remedy):
    wal.WAL.create(path).close()
    with pytest.raises(TypeError, match=remedy):
        call(path, argument)
    wal.WAL.open(path).close()


@pytest.mark.parametrize(
    ("call", "remote"), [(wal.WAL.create, False), (wal.open_storage, False), (wal.open_storage, True)]
)
def test_releasing_an_index_in_place_of_a_snapshot(path, call, remote):
    opened = call(path.as_uri() if remote else path)
    with opened if isinstance(opened, wal.WAL) else opened[0] as log:
        log.save_entry([wal.Entry(1)])
        log.save_snap(wal.SnapshotData(1))
        with pytest.raises(TypeError, match="SnapshotMarker"):
            log.release(1)


def test_a_snapshot_of_uncommitted_entries(path):
    with wal.open_storage(path)[0] as storage:
        storage.save(wal.CommitState(5), map(wal.Entry, range(1, 11)))
        with pytest.raises(wal.IndexOrderError, match="save_state"):
            storage.save_snap(wal.SnapshotData(8))
        storage.save_state(wal.CommitState(8))
        storage.save_snap(wal.SnapshotData(8))
        assert storage.last_index == 10
