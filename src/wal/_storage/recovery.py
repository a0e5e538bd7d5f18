# SPDX-License-Identifier: Apache-2.0
"""
Recovering a storage in a directory from its newest intact snapshot.

The log is read from that snapshot on. Earlier segments are read only to fall back to an older one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from .._core.engine.saves import retry_if_purged
from .._core.records import RecordRegistry
from .._core.recovery.head import start_reading
from .._core.recovery.replay import Replay
from .._core.recovery.runs import EntryList
from .._core.snapshots import SnapshotData, Snapshotter, log_damage
from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._errors import CorruptionError, SnapshotNotFoundError
from .layout import find_files
from .recovered import Recovered

Scan = Callable[[int | None, EntryList | None], Replay]
"""``scan(start, entries)`` reads the log from a snapshot on, or all of it, and returns the finished replay."""


def recover(
    snapshotter: Snapshotter, scan: Scan, *, lazy_entries: bool, lazy_snapshot: bool
) -> tuple[Recovered[Any, Any, Any], Replay]:
    """
    Return what a storage holds, and the scan that it comes from. Lazy entries are left to the caller.

    Each snapshot file is tried in turn, newest first, and finally the log without any. A caller that holds the log's
    lock gets the newest usable snapshot. One that runs in parallel with a writer may get an older one.
    """
    tried: set[int] = set()
    skipped: list[CorruptionError] = []
    while True:
        start = max(set(snapshotter.indexes()) - tried, default=None)  # a writer may have added one meanwhile
        tried.add(start or 0)
        entries = None if lazy_entries else EntryList(after=start or 0)
        try:
            replay = scan(start, entries)
        except SnapshotNotFoundError:
            if start is None:
                raise
            continue  # a crash has left the file without its marker, or the log has dropped what follows it
        markers = {marker.index: marker for marker in replay.valid_snapshots()}
        snapshot: SnapshotData | None = None
        if start is None:
            # The whole log needs no snapshot, unless a damaged one at index 0 held the state before the first entry.
            if 0 in markers and not (skipped and 0 in snapshotter.indexes()):
                break
            if set(snapshotter.indexes()) - tried:
                continue  # a writer has just saved a snapshot, and released the entries that it covers
            raise skipped[0] if skipped else _missing_snapshot(replay.reader.directory, max(markers, default=0))
        try:
            if start in markers:
                snapshot = snapshotter._read(start, lazy=lazy_snapshot)
                break
        except FileNotFoundError:
            pass  # it has just been released
        except CorruptionError as error:
            log_damage(error)
            skipped.append(error)
    snapshotter.skipped = tuple(skipped)
    found = entries.after(replay.find_start()) if entries else []
    recovered = Recovered(
        snapshot, replay.state.metadata or b"", replay.state.hard_state, found, None, snapshotter.skipped
    )
    return recovered._with_marker(markers[start] if snapshot else None, replay.state.start_marker), replay


def scan_log(
    fs: FileSystem, path: Path, registry: RecordRegistry[Any, Any] | None, start: int | None, entries: EntryList | None
) -> Replay:
    """A ``Scan`` that changes nothing."""
    replay = Replay(*start_reading(fs, path, start, registry))
    replay.scan_to_end(entries)
    replay.find_start()
    return replay


def read_file_storage(
    path: Path, registry: RecordRegistry[Any, Any] | None, fs: FileSystem = OPERATING_SYSTEM
) -> Recovered[Any, Any, Any]:
    """Return what ``open_storage`` would recover, without a lock or a write. A large snapshot is not loaded."""
    segments, snapshotter = find_files(path, fs)
    scan = partial(scan_log, fs, segments, registry)
    return retry_if_purged(partial(recover, snapshotter, scan, lazy_entries=False, lazy_snapshot=True))[0]


def _missing_snapshot(path: Path, index: int) -> SnapshotNotFoundError:
    reason = (
        f"{path}: the log has no entries from before snapshot {index}, and the file of that snapshot is missing. If"
        " the log was written through read_wal or WAL, which save a marker without a file, pass the marker to read_wal:"
        " read_wal(path, wal.valid_snapshots(path, registry=registry)[-1], registry=registry)"
    )
    return SnapshotNotFoundError(index, reason)
