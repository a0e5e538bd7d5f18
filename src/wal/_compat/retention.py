# SPDX-License-Identifier: Apache-2.0
"""Keeping extra segments, or those that are not archived yet."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

import wal

from .._core.engine.directory import first_needed, list_segments
from .._core.engine.observer import notify
from .._core.engine.removal import remove_before
from .._core.records import snapshot_index
from .._deprecation import warn
from .._disk.files import OPERATING_SYSTEM
from .._storage.purge import prepare_purge
from .snapshots import files, release_dbs

Archived = Callable[[Path], bool]
_ADVICE = "keep more snapshots, or use wal.Replicator, which protects the segments it has yet to copy"


@dataclass(frozen=True)
class SegmentRetention(wal.Retention):
    segments: int = 0
    archived: Archived | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.segments < 0:
            raise ValueError(f"segments must be 0 or more, not {self.segments}")


def new(_: object, cls: type, /, *args: Any, **kwargs: Any) -> object:
    if cls is wal.Retention:
        warn("Retention(segments=, archived=)", _ADVICE)
        cls = SegmentRetention
    return object.__new__(cls)


def purge(_: object, /, *args: Any, **kwargs: Any) -> list[str]:
    warn("purge(keep=, archived=)", _ADVICE)
    return _purge(*args, **kwargs)


def release(storage: Any, retention: SegmentRetention, observer: wal.Observer | None, snapshot: Any) -> None:
    """Apply ``retention`` to a storage that was opened with none, and therefore removes nothing itself."""
    snapshotter, archived = storage.snapshotter, retention.archived
    reading = {"registry": storage.registry, "fs": snapshotter._fs}
    known = {marker.index for marker in wal.valid_snapshots(storage.path, **reading)}
    older = sorted((index for index in known if 0 < index <= snapshot.index), reverse=True)
    kept = list(islice(filter(snapshotter.is_intact, older), retention.snapshots))
    if not kept:
        return
    if archived:
        for index, name in [*files(snapshotter, ".snap").items(), *files(snapshotter, ".snap.db").items()]:
            if index in older and not archived(snapshotter.path / name) and snapshotter.is_intact(index):
                kept.append(index)
    oldest = wal.SnapshotMarker(min(kept))
    wal.FileStorage.release(storage, oldest)
    release_dbs(snapshotter, oldest.index)
    snapshotter.remove_before(oldest.index)
    removed = _purge(storage.path, oldest, keep=retention.segments, archived=archived, **reading)
    if removed and observer is not None:
        notify(observer.purged, removed)


def _purge(
    path: Any,
    snapshot: wal.Snapshot,
    *,
    keep: int = 0,
    archived: Archived | None = None,
    registry: Any = None,
    fs: wal.FileSystem = OPERATING_SYSTEM,
) -> list[str]:
    if keep < 0:
        raise ValueError(f"keep must be 0 or more, not {keep}")
    directory, index = wal.WALReader(path, fs=fs).path, snapshot_index(snapshot)
    names = list_segments(fs, directory)
    prepare_purge(fs, directory, index, registry)
    count, limit = 0, (first_needed(names, index) or 0) - keep
    with suppress(FileNotFoundError):  # ``archived`` may look for a file that is not there
        while count < limit and (not archived or archived(directory / str(names[count]))):
            count += 1
    return remove_before(fs, directory, names[count])
