"""Large saves and states are not held in more copies than necessary."""

import os

import pytest

import wal
from support.costs import measure
from wal._backup.replication import replica_writer
from wal._disk.files import OPERATING_SYSTEM
from wal._remote.values import writer
from wal.stores import DirectoryStore

SIZE = 16_000_000


@pytest.fixture
def values():
    return [b"%10000d" % number for number in range(SIZE // 10_000)]


@pytest.fixture
def source(memory, values):
    with wal.open(memory / "log") as log:
        log.extend(values)
    return log.path


@pytest.fixture
def small_objects(monkeypatch):
    monkeypatch.setattr(replica_writer, "BLOB_BYTES", 500_000)
    monkeypatch.setattr(writer, "RECENT_BYTES", 1_000_000)


@pytest.mark.parametrize("index", [1, 500])
def test_reading_a_value_holds_its_save_once(source, values, index):
    with wal.open(source, "r") as log:
        assert measure(lambda: log[index])["memory"] < 1.3 * SIZE
        assert log[index:] == values[index - 1 :]


@pytest.mark.slow(everywhere=True)
def test_a_replicator_holds_a_large_save_once(source, memory, values, small_objects):
    store = DirectoryStore(memory / "replica")
    assert measure(replica_writer.ReplicaWriter(OPERATING_SYSTEM, source, store, None).copy)["memory"] < 1.5 * SIZE
    wal.restore(store, memory / "restored")
    with wal.open(memory / "restored", "r") as log:
        assert log[:] == values


@pytest.mark.posix("truncates an open file")
def test_a_save_that_is_truncated_during_its_upload_is_not_restored(source, memory, small_objects):
    store = DirectoryStore(memory / "replica")
    with pytest.raises(wal.CorruptionError, match="truncated while it was copied"):
        replica_writer.ReplicaWriter(OPERATING_SYSTEM, source, store, None).copy(
            lambda done, total: os.truncate(next(source.glob("*.wal")), SIZE // 2)
        )
    with pytest.raises(wal.WALNotFoundError):
        wal.restore(store, memory / "restored")


def test_a_snapshot_is_replicated_and_restored_in_pieces(memory, small_objects):
    store = DirectoryStore(memory / "replica")
    with wal.open_storage(memory / "log")[0] as storage:
        storage.save_snap(snapshot := wal.SnapshotData(1, os.urandom(SIZE)), wal.CommitState(1))
    upload = replica_writer.ReplicaWriter(OPERATING_SYSTEM, storage.path, store, None).copy
    for step in upload, lambda: wal.restore(store, memory / "restored"):
        assert measure(step)["memory"] < SIZE / 2
    assert wal.Snapshotter(memory / "restored").read(1) == snapshot


def test_a_snapshot_is_not_verified_next_to_a_copy_of_itself(memory, values):
    with wal.StateMachine(memory / "log", lambda state, event: None, {"values": values}, snapshot_every=1) as machine:
        assert measure(lambda: machine.update(b""))["memory"] < 4.25 * SIZE  # msgspec overallocates by half
    assert wal.Snapshotter(memory / "log").indexes() == [1]
