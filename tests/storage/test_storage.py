"""Behavior that file and remote storage share."""

from __future__ import annotations

import copy
import pickle
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import wal
from support.logs import Disk
from support.processes import refused_in_child
from support.storages import Held, entries, entry, grow, reopened, snapshot
from wal import CommitState, Entry, SnapshotData, SnapshotMarker


def test_numbering_from_1_again_after_a_restart_is_rejected(location):
    """The snapshot covers such entries, so they would be lost. The error says where to continue."""
    with location()[0] as storage:
        grow(storage, 7, 5)
    storage, _ = location()
    with storage:
        for save in (storage.save, storage.submit):
            with pytest.raises(wal.IndexOrderError, match="Continue with index 8") as rejected:
                save(CommitState(8), [entry(1)])
            assert (rejected.value.found, rejected.value.expected) == (1, 8)
        storage.save(CommitState(8), [entry(8)])

    assert Held.of(location.recover()) == Held(snapshot(5), 8, tuple(entries(6, 8)))


def test_a_rejected_snapshot_changes_nothing(location):
    """It must cover more than the last one, and only committed entries, and its marker must fit."""
    rejected: list[tuple[type[Exception], int, Any, Any]] = [
        (ValueError, 0, None, None),
        (wal.IndexOrderError, 2, None, None),
        (wal.IndexOrderError, 3, None, None),
        (wal.IndexOrderError, 6, None, None),
        (wal.IndexOrderError, 6, CommitState(5), None),
        (wal.IndexOrderError, 2**64 - 1, None, None),
        (wal.IndexOrderError, 4, CommitState(2), None),
        (wal.RecordTypeError, 4, Entry(4), None),
        (wal.RecordTypeError, 4, None, SnapshotMarker(5)),
        (wal.RecordTypeError, 4, None, SnapshotMarker(0)),
        (wal.RecordTypeError, 4, None, wal.etcd.Snapshot(index=4)),
        (wal.RecordTypeError, 4, None, SnapshotData(4)),
    ]
    storage, _ = location()
    with storage:
        grow(storage, 5, 3)
        storage.save_entry(entries(6, 7))
        before = location.stored()
        for error, index, state, marker in rejected:
            with pytest.raises(error):
                storage.save_snap(SnapshotData(index), state, marker=marker)
        with pytest.raises(wal.RecordTypeError):
            storage.save_snap(Entry(4))
        with pytest.raises(wal.IndexOrderError):
            storage.save_state(CommitState(2))  # or snapshot 3 would not count any more
        assert location.stored() == before
        storage.save_snap(snapshot(4))

    assert Held.of(location.recover()) == Held(snapshot(4), 5, tuple(entries(5, 7)))


def test_without_states_everything_is_committed(location):
    """Then a snapshot can also cover entries that were never here."""
    storage, _ = location(replace=True)
    with storage:
        storage.save_entry([entry(1)])
        storage.save_snap(snapshot(100))
        storage.save_entry([entry(101)])
        storage.release(snapshot(100))

    assert Held.of(location.recover()) == Held(snapshot(100), 0, (entry(101),))


def test_a_snapshot_from_another_node_cannot_be_replaced_by_an_older_one(location):
    """The entries between them were never here."""
    storage, _ = location(replace=True)
    with storage:
        grow(storage, 5, 3)
        storage.save_snap(snapshot(20), CommitState(20))
    location.damage_newest_snapshot()

    with pytest.raises(wal.CorruptionError, match=Path(str(location.snapshots()[-1])).name):
        location()


@pytest.mark.slow
def test_threads_can_call_everything_at_once(location):
    storage, _ = location()
    done = threading.Event()
    problems: list[BaseException] = []

    def repeat(call: Callable[[], object]) -> None:
        try:
            while not done.is_set():
                with suppress(
                    wal.IndexOrderError, wal.SnapshotNotFoundError, wal.CompactedError
                ):  # another thread was faster
                    call()
        except BaseException as error:
            problems.append(error)

    calls = [
        lambda: storage.save_snap(snapshot(storage.state.committed)),
        lambda: storage.save_snap(snapshot(storage.state.committed)),
        lambda: storage.release(snapshot(storage.state.committed)),
        storage.sync,
        lambda: storage.entry(storage.last_index),
    ]
    grow(storage, 1)
    threads = [threading.Thread(target=repeat, args=(call,)) for call in calls]
    for thread in threads:
        thread.start()
    grow(storage, 200)
    done.set()
    for thread in threads:
        thread.join()
    storage.close()

    assert problems == []
    recovered = location.recover()
    assert recovered.snapshot
    assert Held.of(recovered) == Held(recovered.snapshot, 200, tuple(entries(recovered.snapshot.index + 1, 200)))


def test_many_threads_save_at_once(location):
    lock, indexes = threading.Lock(), count(1)
    with location()[0] as storage, ThreadPoolExecutor(8) as pool:

        def save(_: int) -> None:
            with lock:
                pending = storage.submit(None, [Entry(next(indexes))])
            pending.wait()

        list(pool.map(save, range(400)))
    assert location.recover().entries == [Entry(index) for index in range(1, 401)]


def test_close_completes_pending_saves(location):
    storage = location()[0]
    storage.submit(None, entries(1, 3))
    storage.close()
    assert location.recover().entries == entries(1, 3)


@pytest.mark.one_quick_case
def test_a_forked_child_cannot_use_the_storage(location):
    with location()[0] as storage:
        storage.save_entry(entries(1, 1))
        calls: list[Callable[[], object]] = [
            lambda: storage.save_entry(entries(2, 2)),
            lambda: storage.save_snap(SnapshotData(1)),
            lambda: storage.release(SnapshotData(1)),
            lambda: storage.entry(1),
            lambda: storage.reset(5),
        ]
        assert refused_in_child(calls, storage.close)
        storage.save_entry(entries(2, 2))


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    size: int


@dataclass
class Clear(wal.JSONRecord, wal.LogEntry):
    index: int


def test_custom_records_are_recovered(location):
    registry = wal.RecordRegistry(entry=Put | Clear, state=wal.etcd.HardState, snapshot=wal.etcd.Snapshot)
    state, marker = wal.etcd.HardState(term=2, commit=3), wal.etcd.Snapshot(index=1, term=2, conf_state=b"voters")
    with location(registry=registry)[0] as storage:
        storage.save(state, [Put(1, 5), Clear(2), Put(3, 7)])
        assert storage.entries(1, 4, max_size=1) == [Put(1, 5)]
        storage.save_snap(snapshot(1), marker=marker)
    recovered = location.recover(registry=registry)
    assert tuple(recovered) == (snapshot(1), b"node", state, [Clear(2), Put(3, 7)], None, ())
    assert recovered.marker == pickle.loads(pickle.dumps(recovered))._replace(entries=[]).marker == marker
    with pytest.raises(wal.RecordDecodeError):
        location()
    with location(registry=registry)[0] as storage:
        storage.save_snap(snapshot(2), marker=wal.etcd.Snapshot(index=2))
    assert location.recover(registry=registry).marker == wal.etcd.Snapshot(index=2)


def test_a_storage_cannot_be_copied(location):
    with location()[0] as storage:
        assert isinstance(storage, wal.WAL)
        for duplicate in copy.copy, copy.deepcopy, pickle.dumps:
            with pytest.raises(TypeError, match="URL"):
                duplicate(storage)
        storage.save_entry([entry(1)])
    assert location.recover().entries == [entry(1)]


def test_none_selects_the_default_of_every_option(location):
    fs = None if location.is_remote else Disk()
    with location(**dict.fromkeys(wal.Options.__annotations__) | {"fs": fs})[0] as storage:
        before = len(fs.of("fdatasync")) if fs else location.path.requests
        storage.save_entry([entry(1)])
        assert (len(fs.of("fdatasync")) if fs else location.path.requests) > before


@pytest.mark.parametrize("name", ["retention", "registry", "observer", "sync", "lazy", "packed"])
def test_an_invalid_option_creates_nothing(location, name):
    with pytest.raises(TypeError, match=f"(?i){name}"):
        location(**{name: "false"})
    assert not wal.exists(location.path)


def test_snapshot_data_can_be_any_buffer(location):
    with location()[0] as storage:
        with pytest.raises(wal.RecordTypeError, match="must be bytes, not str"):
            storage.save_snap(SnapshotData(1, "text"))
        storage.save_snap(SnapshotData(1, bytearray(b"data"), memoryview(b"more").cast("H")))
    assert location.recover().snapshot == SnapshotData(1, b"data", b"more")


def use_the_protocol(storage):
    assert isinstance(storage, wal.Storage)
    storage.save(CommitState(2), entries(1, 2))
    storage.save_entry([entry(3)])
    storage.save_state(CommitState(3))
    for each in SnapshotMarker(1), snapshot(2):
        storage.save_snap(each)
        storage.release(each)
    with pytest.raises(wal.RecordTypeError):
        storage.save("nonsense", [1])
    storage.sync()
    storage.close()


def test_code_for_the_protocol_runs_on_a_storage(location):
    use_the_protocol(location()[0])
    assert Held.of(location.recover()) == Held(snapshot(2), 3, (entry(3),))


def test_code_for_the_protocol_runs_on_a_log(path):
    use_the_protocol(wal.WAL.create(path, b"node"))
    assert Held.of(reopened(path)) == Held(snapshot(2), 3, (entry(3),))
