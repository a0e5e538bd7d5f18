"""A replica belongs to one history and one replicator."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

import wal
from support.logs import SMALL
from support.replicas import open_log, replicator, values
from wal import Entry
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal.stores import MemoryStore


def test_two_histories_do_not_mix(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        log.extend([b"a", b"b", b"c"])
        copier.sync()
        wal.restore(store, tmp_path / "all", take_over=True)
        wal.restore(store, tmp_path / "part", to_index=2, split_save=True, take_over=True)
        for other in ("part", "other"):
            with wal.open(tmp_path / other) as changed:
                changed.extend([b"x"] * 100)
            with pytest.raises(wal.WALExistsError, match="Replicate it to a new location"):
                replicator(tmp_path / other, store)
        log.append(b"d")
        copier.sync()  # the failed attempts have not stopped it
    with wal.open(tmp_path / "all") as log:
        log.append(b"e")
    with pytest.raises(wal.WALExistsError):
        replicator(tmp_path / "all", store)
    wal.restore(store, tmp_path / "again")
    assert list(values(tmp_path / "again").values()) == [b"a", b"b", b"c", b"d"]


def test_a_restored_log_continues_its_copy(tmp_path: Path) -> None:
    """If the old machine comes back, it cannot write to the copy any more."""
    store, old, new = MemoryStore(), tmp_path / "old", tmp_path / "new"
    with open_log(old) as log:
        first = replicator(old, store)
        log.extend([b"a", b"b"])
        first.sync()
        wal.restore(store, new, take_over=True)
        with wal.open(new) as restored, replicator(new, store):
            restored.append(b"c")
        log.append(b"lost")
        with pytest.raises(wal.FencedError):
            first.sync()
        with pytest.raises(wal.FencedError):
            first.close()
        with pytest.raises(wal.WALExistsError):
            replicator(old, store)
    wal.restore(store, tmp_path / "again")
    assert list(values(tmp_path / "again").values()) == [b"a", b"b", b"c"]


def test_a_log_with_another_history_does_not_disturb_its_copy(tmp_path: Path) -> None:
    store, old, new = MemoryStore(), tmp_path / "old", tmp_path / "new"
    with open_log(old) as log, suppress(wal.FencedError), replicator(old, store) as copier:
        log.extend([b"a", b"b"])
        copier.sync()
        wal.restore(store, new, take_over=True)
        with open_log(new) as restored, replicator(new, store) as right:
            restored.append(bytes(SMALL))
            restored.append(b"in a new segment")
            right.sync()
            for _ in range(2):
                with pytest.raises(wal.WALExistsError):
                    replicator(old, store)
            restored.append(b"c")
            right.sync()


def test_after_an_error_nobody_takes_the_copy_back(tmp_path: Path) -> None:
    """Even if both processes have the same id and host name, as in containers."""
    store, path = MemoryStore(), tmp_path / "events"
    with wal.open(path):
        first = ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        again = ReplicaWriter(OPERATING_SYSTEM, path, store, None, first.owner)
        ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        with pytest.raises(wal.FencedError):
            ReplicaWriter(OPERATING_SYSTEM, path, store, None, again.owner)


def test_a_new_log_in_the_same_directory_is_noticed(tmp_path: Path) -> None:
    """Nothing of it can be added to the copy. So ``sync`` must not return."""
    path = tmp_path / "events"
    for count in (1, 10, 50):
        store = MemoryStore()
        with wal.open(path) as log:
            log.extend([b"old"] * 10)
        copier = replicator(path, store)
        copier.sync()
        shutil.rmtree(path)
        with wal.open(path) as log:
            for _ in range(count):
                log.append(b"new")
            with pytest.raises(wal.WALExistsError, match="Replicate it to a new location"):
                copier.sync()
            with pytest.raises(wal.WALExistsError):
                copier.close()
        shutil.rmtree(path)


def test_a_store_with_something_else_is_left_alone(tmp_path: Path) -> None:
    store = MemoryStore()
    with wal.open(tmp_path / "events"), wal.open_storage(store)[0] as storage:
        with pytest.raises(wal.WALExistsError, match="there is a storage here"):
            replicator(tmp_path / "events", store)
        with pytest.raises(wal.WALExistsError, match="there is a storage here"):
            wal.restore(store, tmp_path / "new")
        storage.save_entry([Entry(1)])
    with pytest.raises(wal.WALNotFoundError):
        wal.restore(MemoryStore(), tmp_path / "new")
    with pytest.raises(wal.WALNotFoundError):
        replicator(tmp_path / "nowhere", MemoryStore())
    assert sorted(os.listdir(tmp_path)) == ["events"]
