"""The tests that every storage must pass, and proof that each of them can fail."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, ClassVar

import pytest

import wal
from support.unsynced import UNSYNCED, Unsynced
from wal import CommitState, Entry, HardState, LogEntry, SnapshotData, SnapshotMarker
from wal.testing import StorageConformance

Opened = tuple[wal.Storage, HardState, Sequence[LogEntry]]
OPTIONS: dict[str, Any] = {"segment_bytes": 4096, "replace": True}


def open_log(path: Path, **options: Any) -> Opened:
    """Open a log at its newest snapshot, as an application does that keeps its snapshots elsewhere."""
    if not wal.exists(path):
        log = wal.WAL.create(path, **options)
        return log, log.state, []
    newest = max(wal.valid_snapshots(path), key=lambda marker: marker.index)
    log, _, state, entries = wal.read_wal(path, newest, **options)
    return log, state, entries


def open_storage(path: Path, **options: Any) -> Opened:
    storage, recovered = wal.open_storage(path, **{"fs": UNSYNCED, **OPTIONS, **options})
    return storage, recovered.state, recovered.entries


class TestWAL(StorageConformance):
    options: ClassVar[dict[str, Any]] = {}

    def open(self, path: Path) -> Opened:
        return open_log(path, fs=UNSYNCED, **OPTIONS, **self.options)

    def snapshot(self, index: int) -> SnapshotMarker:
        return SnapshotMarker(index)


class TestWALWithoutMarksAndSyncs(TestWAL):
    options: ClassVar[dict[str, Any]] = {"save_marks": False, "sync": False}


class TestFileStorage(StorageConformance):
    options: ClassVar[dict[str, Any]] = {}

    def open(self, path: Path) -> Opened:
        return open_storage(path, **self.options)

    def snapshot(self, index: int) -> SnapshotData:
        return SnapshotData(index, b"state at %d" % index)


class TestPackedFileStorageWithMarkers(TestFileStorage):
    options: ClassVar = {"packed": True, "lazy": True}
    snapshot = SnapshotMarker


class TestWALWithSnapshotData(TestWAL):
    snapshot = SnapshotData


class TestFileStorageThatKeepsEverything(TestFileStorage):
    options: ClassVar[dict[str, Any]] = {"retention": None}


class TestFileStorageThatKeepsTheLeast(TestFileStorage):
    options: ClassVar[dict[str, Any]] = {"retention": wal.Retention(1), "sync": False}


# ------------------------------------------------------------------------- storages that break the contract


class Faithful:
    """Passes everything on to a storage. Each subclass gets one thing wrong."""

    fs: wal.FileSystem = UNSYNCED

    def __init__(self, path: Path) -> None:
        self.inner: Any
        self.inner, self.state, self.entries = open_storage(path, fs=self.fs)

    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        self.inner.save(state, entries)

    def save_state(self, state: Any) -> None:
        self.save(state, None)

    def save_entry(self, entries: Iterable[Any]) -> None:
        self.save(None, entries)

    def save_snap(self, snapshot: Any, state: Any = None) -> None:
        self.inner.save_snap(snapshot, state)

    def release(self, snapshot: Any) -> None:
        self.inner.release(snapshot)

    def sync(self) -> None:
        self.inner.sync()

    def close(self) -> None:
        self.inner.close()


class HasNoSync(Faithful):
    sync = None  # type: ignore[assignment]


class IsNotEmpty(Faithful):
    def __init__(self, path: Path) -> None:
        super().__init__(path)
        if not self.entries:
            self.inner.save_entry([Entry(self.inner.last_index + 1)])


class LosesTheLastEntry(Faithful):
    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        super().save(state, list(entries or ())[:-1])


class IgnoresLowerStates(Faithful):
    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        super().save(
            max(state, self.inner.state, key=lambda s: s.committed) if type(state) is CommitState else state, entries
        )


class StripsData(Faithful):
    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        super().save(state, [Entry(e.index, e.data.strip(), e.type) if type(e) is Entry else e for e in entries or ()])


class NeedsEntries(Faithful):
    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        if not entries:
            raise ValueError("there is nothing to save")
        super().save(state, entries)


class ReadsEntriesTwice(Faithful):
    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        for _ in entries or ():
            pass
        super().save(state, entries)


class ReplacesNothing(Faithful):
    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        last = self.inner.last_index
        super().save(state, [entry for entry in entries or () if not 0 < getattr(entry, "index", 0) <= last])


class KeepsPartsOfARejectedSave(Faithful):
    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        if type(state) is CommitState:
            self.inner.save_state(state)
        super().save(state, entries)


class IgnoresSnapshots(Faithful):
    def save_snap(self, snapshot: Any, state: Any = None) -> None:
        self.inner.sync()


class KeepsTheFirstSnapshot(Faithful):
    def save_snap(self, snapshot: Any, state: Any = None) -> None:
        self.inner.sync()
        if not self.inner.snapshotter.indexes():
            super().save_snap(snapshot, state)


class RemovesAllSnapshots(Faithful):
    def release(self, snapshot: Any) -> None:
        super().release(snapshot)
        self.inner.snapshotter.remove_before(2**64)


class SavesStateAndSnapshotSeparately(Faithful):
    def save_snap(self, snapshot: Any, state: Any = None) -> None:
        if state:
            self.inner.save_state(state)
        super().save_snap(snapshot)


class Unlocked(Unsynced):
    def lock(self, fd: int) -> None: ...
    def lock_directory(self, fd: int) -> None: ...


class DoesNotLock(Faithful):
    fs = Unlocked()


class SavesAfterClose(Faithful):
    closed = False

    def close(self) -> None:
        self.closed = True
        super().close()

    def sync(self) -> None:
        if not self.closed:
            super().sync()


BROKEN = {
    HasNoSync: "it_is_a_storage",
    IsNotEmpty: "a_new_one_is_empty",
    LosesTheLastEntry: "saves_are_there_after_reopening saving_continues_after_reopening",
    IgnoresLowerStates: "the_last_state_counts",
    StripsData: "data_comes_back_unchanged",
    NeedsEntries: "an_empty_save_changes_nothing",
    ReadsEntriesTwice: "entries_may_come_from_a_generator",
    ReplacesNothing: "an_entry_replaces_all_from_its_index_on covered_entries_cannot_be_replaced",
    KeepsPartsOfARejectedSave: "a_rejected_save_changes_nothing",
    IgnoresSnapshots: "reading_starts_at_the_snapshot a_snapshot_does_not_bring_back_replaced_entries"
    " a_snapshot_may_cover_more_than_the_entries",
    KeepsTheFirstSnapshot: "the_newest_snapshot_counts",
    RemovesAllSnapshots: "release_keeps_everything_after_the_snapshot",
    SavesStateAndSnapshotSeparately: "a_snapshot_from_another_node_replaces_all_entries",
    DoesNotLock: "there_is_one_writer",
    SavesAfterClose: "a_closed_storage_rejects_saves",
}
"""Each broken storage, and tests that it must fail."""


class Attempt(TestFileStorage):
    """Runs the tests with a broken storage, and closes what they leave open."""

    __test__ = False

    def __init__(self, storage: type[Faithful]) -> None:
        self.storage = storage
        self.opened_storages: list[Faithful] = []

    def open(self, path: Path) -> Opened:
        storage = self.storage(path)
        self.opened_storages.append(storage)
        return storage, storage.state, storage.entries

    def fails(self, name: str, path: Path) -> bool:
        path.mkdir(parents=True)
        try:
            getattr(self, f"test_{name}")(path)
        except Exception:
            return True
        finally:
            for storage in self.opened_storages:
                storage.inner.close()
        return False


@pytest.mark.slow
def test_each_conformance_test_can_fail(tmp_path: Path) -> None:
    """A storage with one thing wrong fails the test for it, and a storage without passes."""
    names = {name.removeprefix("test_") for name in vars(StorageConformance) if name.startswith("test_")}
    assert names == {name for tests in BROKEN.values() for name in tests.split()}
    for storage, tests in BROKEN.items():
        for name in tests.split():
            assert Attempt(storage).fails(name, tmp_path / storage.__name__ / name), storage
            assert not Attempt(Faithful).fails(name, tmp_path / name)


@pytest.mark.parametrize("other", [wal.MemoryStorage(), wal.RecordRegistry()], ids=lambda other: type(other).__name__)
def test_other_classes_are_no_storages(other: object) -> None:
    assert not isinstance(other, wal.Storage)
