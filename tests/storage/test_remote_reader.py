"""Reading a storage that another process writes to."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

import wal
from wal import CommitState, Entry, RecordType, SnapshotData
from wal._remote.values import StoredCursor
from wal.stores import DirectoryStore, MemoryStore


def followed(store: MemoryStore, index: int | None = None) -> list[tuple[int, bytes]]:
    """Return the entries that a follower gets until nothing new comes."""
    records = wal.open_reader(store).follow(index, timeout_s=0)
    return [(record.value.index, record.value.data) for record in records if record.type is RecordType.ENTRY]


@pytest.fixture
def store() -> MemoryStore:
    """A storage with 10 entries, of which 6 to 8 were replaced, in 4 saves, and a snapshot that covers 3."""
    store = MemoryStore()
    with wal.open_storage(store, b"node", replace=True)[0] as storage:
        storage.save(CommitState(3), [Entry(index, b"old") for index in range(1, 6)])
        storage.save_snap(SnapshotData(3, b"state"))
        storage.save_entry([Entry(index, b"old") for index in range(6, 9)])
        storage.save_entry([Entry(index, b"new") for index in range(6, 11)])
    return store


OLD = [(index, b"old") for index in range(1, 9)]
NEW = [(index, b"new") for index in range(6, 11)]


def test_a_reader_does_not_take_over(store: MemoryStore) -> None:
    with wal.open_storage(store)[0] as storage:
        recovered = wal.open_reader(store).read_all()
        storage.save_entry([Entry(11)])
    assert (recovered.metadata, recovered.state) == (b"node", CommitState(3))
    assert recovered.snapshot == SnapshotData(3, b"state")
    assert [entry.index for entry in recovered.entries] == list(range(4, 11))


def test_following_starts_at_any_entry(store: MemoryStore) -> None:
    assert followed(store, 1) == OLD + NEW
    assert followed(store, 4) == OLD[3:] + NEW
    assert followed(store) == OLD[3:] + NEW
    assert followed(store, 9) == NEW[3:]
    assert followed(store, 11) == []


def test_every_entry_that_replaces_a_seen_one_is_seen(store: MemoryStore) -> None:
    assert followed(store, 7) == OLD[6:] + NEW


def test_a_follower_sees_what_is_saved_later(store: MemoryStore) -> None:
    seen = []
    with wal.open_storage(store)[0] as storage:
        records = wal.open_reader(store).follow(11)

        def save() -> None:
            for index in range(11, 61):
                storage.save_entry([Entry(index)])

        thread = threading.Thread(target=save)
        thread.start()
        for record in records:
            if record.type is RecordType.ENTRY:
                seen.append(record.value.index)
                if record.value.index == 60:
                    break
        thread.join()
    assert seen == list(range(11, 61))


def test_following_deleted_entries_is_an_error(store: MemoryStore) -> None:
    records = wal.open_reader(store).follow(1)
    next(records)
    with wal.open_storage(store, retention=wal.Retention(snapshots=1))[0] as storage:
        storage.save_state(CommitState(10))
        storage.save_snap(SnapshotData(10))
        storage.release(SnapshotData(10))
        with pytest.raises(wal.CompactedError):
            list(wal.open_reader(store).follow(1, timeout_s=0))
        storage.save_entry([Entry(11, b"last")])
    assert followed(store, 11) == [(11, b"last")]
    assert followed(store) == [(11, b"last")]


def test_a_storage_that_does_not_exist_is_not_created(tmp_path: Path) -> None:
    store = DirectoryStore(tmp_path / "store")
    with pytest.raises(wal.WALNotFoundError):
        wal.open_reader(store).read_all()
    with pytest.raises(wal.WALNotFoundError):
        next(wal.open_reader(store).follow())
    assert not list(tmp_path.iterdir())


def test_a_follower_resumes_after_a_timeout(store: MemoryStore) -> None:
    with wal.open_storage(store)[0] as storage, wal.open_reader(store).follow(timeout_s=0) as records:
        list(records)
        storage.save_entry([Entry(11)])
        assert [record.value for record in records] == [Entry(11)]


def test_another_thread_can_close_a_follower(store: MemoryStore) -> None:
    records = wal.open_reader(store).follow(10)
    assert Entry(10, b"new") in (record.value for record in records)
    closer = threading.Timer(0.05, records.close)
    closer.start()
    assert list(records) == []
    closer.join()


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(("timeout_s", "list_s"), [(0, 60), (0.01, 60), (20, 0.2), (None, 0.2)])
def test_a_follower_does_not_mistake_deleted_saves_for_the_end(store, monkeypatch, timeout_s, list_s) -> None:
    def overtake(cursor: StoredCursor, timeout_s: float) -> bool:
        monkeypatch.setattr(StoredCursor, "wait", wait)
        storage.save_entry([Entry(11)])
        storage.reset(20)
        storage.save_entry([Entry(20)])
        assert timeout_s <= list_s
        return wait(cursor, timeout_s)

    wait = StoredCursor.wait
    monkeypatch.setattr("wal._remote.values.cursor.LIST_S", list_s)
    monkeypatch.setattr(StoredCursor, "wait", overtake)
    with wal.open_storage(store)[0] as storage, pytest.raises(wal.CompactedError):
        list(wal.open_reader(store).follow(timeout_s=timeout_s))
