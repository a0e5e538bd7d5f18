"""A small storage to test with: entries of 820 bytes, five in a segment, and snapshots of some of them."""

from __future__ import annotations

from pathlib import Path
from typing import Any, NamedTuple

import wal
from support.logs import segments
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, FileStorage, Recovered, SnapshotData


class Held(NamedTuple):
    """What an application gets from a storage that it opens."""

    snapshot: SnapshotData | None = None
    committed: int = 0
    entries: tuple[Entry, ...] = ()

    @classmethod
    def of(cls, recovered: Recovered) -> Held:
        assert recovered.metadata == b"node"
        return cls(recovered.snapshot, recovered.state.committed, tuple(recovered.entries))


def entry(index: int) -> Entry:
    return Entry(index, b"%0820d" % index)


def entries(first: int, last: int) -> list[Entry]:
    return [entry(index) for index in range(first, last + 1)]


def snapshot(index: int) -> SnapshotData:
    return SnapshotData(index, b"the state at %d" % index, b"members")


def snapshot_file(path: Path, index: int) -> Path:
    return path / f"{index:016x}.snap"


def snapshot_indexes(path: Path) -> list[int]:
    return sorted(int(file.stem, 16) for file in path.glob("*.snap"))


def first_indexes(path: Path) -> list[int]:
    """Return the first index in the name of each segment."""
    return [int(segment.stem.split("-")[1], 16) for segment in segments(path)]


def open_storage(path: Path, fs: wal.FileSystem = UNSYNCED, **options: Any) -> tuple[FileStorage, Recovered]:
    storage, recovered = wal.open_storage(path, b"node", **{"segment_bytes": 4096, "fs": fs, **options})
    assert isinstance(storage, FileStorage)
    return storage, recovered


def reopened(path: Path, fs: wal.FileSystem = UNSYNCED, **options: Any) -> Recovered:
    """Return what a storage that is not open holds."""
    storage, recovered = open_storage(path, fs, **options)
    storage.close()
    return recovered


def grow(storage: FileStorage, last: int, *snapshots: int, release: bool = False) -> None:
    """Save entries up to ``last``, each of them committed, and snapshots of some."""
    for index in range(storage.last_index + 1, last + 1):
        storage.save(CommitState(index), [entry(index)])
        if index in snapshots:
            storage.save_snap(snapshot(index))
            if release:
                storage.release(snapshot(index))


def grown(path: Path, last: int, *snapshots: int, **options: Any) -> Path:
    """Create a storage, and close it."""
    storage, _ = open_storage(path, **options)
    with storage:
        grow(storage, last, *snapshots)
    return path
