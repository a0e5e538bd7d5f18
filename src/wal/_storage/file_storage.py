# SPDX-License-Identifier: Apache-2.0
"""
A log and its snapshots in one directory.

A log has only the markers of snapshots. A storage keeps the snapshots, too, and is recovered from the newest one::

    0000000000000003-00000000000003e9.wal     segments
    0000000000000004-000000000000060f.wal
    00000000000003e8.snap                     snapshots
    00000000000005dc.snap

The order of the steps makes it safe. A snapshot is durable before its marker, and the marker before anything older is
removed. Snapshots are removed before the segments that only they need. So after a crash between any two steps, there
are all segments after each snapshot that the log knows.
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Unpack

from .._deprecation import legacy
from .._disk.files import real_path
from .._engine.directory import exists
from .._engine.observer import notify
from .._engine.removal import remove_segments
from .._errors import (
    CorruptionError,
    IndexOrderError,
    SnapshotNotFoundError,
    WALExistsError,
    WALNotFoundError,
)
from .._wal.local import LocalBackend
from .._wal.opening import Opened, create_log, open_log
from .._wal.options import Options, Settings
from .._wal.records import DEFAULT_REGISTRY, EntryT, HardState, RecordRegistry, Snapshot, SnapshotMarker
from .._wal.replay import Replay
from .._wal.runs import EntryList
from .._wal.snapshots import SnapshotData, Snapshotter, marker_of
from .._wal.wal import WAL
from .layout import find_layout
from .marshal import StorageMarshaller
from .protocol import Recovered, Retention

DEFAULT_RETENTION = Retention()


def open_file_storage(
    path: str | os.PathLike[str],
    metadata: bytes = b"",
    *,
    registry: RecordRegistry[EntryT] | None = None,
    retention: Retention | None = DEFAULT_RETENTION,
    **options: Unpack[Options],
) -> tuple[FileStorage[EntryT], Recovered[EntryT]]:
    """
    Open the storage in a directory after whatever happened to it, or create it.

    A log that ``WAL.create`` has created is a storage without snapshots. See ``wal.open_storage`` for the arguments and
    the errors.
    """
    settings = Settings(**options)
    directory, snapshots = find_layout(real_path(path), settings.fs)
    if not isinstance(retention, Retention | None):
        raise TypeError(f"{retention!r} is not a Retention")
    marshaller = StorageMarshaller((registry or DEFAULT_REGISTRY).copy(), settings.max_record_bytes)
    snapshotter = Snapshotter(snapshots, observer=settings.observer, fs=settings.fs)

    def new(opened: Opened) -> tuple[FileStorage[EntryT], Recovered[EntryT]]:
        storage: FileStorage[EntryT] = FileStorage(opened, snapshotter, retention)
        return storage, Recovered(None, storage.metadata, storage.state, [], None, ())

    def recover(opened: Opened, entries: list[EntryT]) -> tuple[FileStorage[EntryT], Recovered[EntryT]]:
        snapshotter.remove_temporary_files()
        known = {marker.index for marker in opened.snapshots}
        snapshot = _newest_snapshot(directory, snapshotter, known)
        start = snapshot.index if snapshot else 0
        if start != newest:  # the newest file is damaged, or its marker is missing
            entries = Replay(settings.fs, directory, start, marshaller.registry).contents().entries
        # A marker that is not committed covers nothing. A crash of etcd can leave one.
        opened = opened._replace(state=opened.state._replace(last_snapshot=max(known)))
        storage: FileStorage[EntryT] = FileStorage(opened, snapshotter, retention)
        metadata, state = storage.metadata, storage.state
        return storage, Recovered(snapshot, metadata, state, entries, opened.repaired, snapshotter.skipped)

    if not exists(directory, fs=settings.fs):
        _check_that_it_is_new(directory, snapshotter)
        # Another process may have been faster, and have closed it again.
        with suppress(WALExistsError), create_log(directory, metadata, settings, marshaller) as opened:
            return new(opened)
    newest = max(snapshotter.indexes(), default=0)
    collected = EntryList(after=newest)
    with open_log(directory, None, settings, marshaller, collected) as opened:
        return recover(opened, collected.after(opened.covered))


def _check_that_it_is_new(path: Path, snapshotter: Snapshotter) -> None:
    """Raise an error if a new log would hide older data."""
    if snapshotter.indexes():
        raise WALNotFoundError(path, "there are snapshots, but the log that belongs to them is missing")


def _newest_snapshot(path: Path, snapshotter: Snapshotter, known: set[int]) -> SnapshotData | None:
    """Return the newest intact snapshot that the log knows, or ``None`` if the log has everything."""
    try:
        snapshot = snapshotter.load(known)
    except CorruptionError:
        if 0 not in known:
            raise
        return None
    if snapshot is None and 0 not in known:
        newest = max(known, default=0)
        reason = (
            f"{path}: the log has no entries from before snapshot {newest}, and that snapshot is missing. If you keep"
            " snapshots elsewhere, open the log with read_wal"
        )
        raise SnapshotNotFoundError(newest, reason)
    return snapshot


@legacy
class FileStorage(WAL[EntryT]):
    """
    A log that keeps its snapshots, too. ``wal.open_storage`` returns one for a directory.

    It is a ``WAL`` with one difference besides: what the newest snapshot covers can no longer be replaced, since it
    would be lost when the storage is opened again.

    Attributes:
        snapshotter: The snapshot files.
    """

    _marshaller: StorageMarshaller

    def __init__(self, opened: Opened, snapshotter: Snapshotter, retention: Retention | None) -> None:
        super().__init__(LocalBackend(opened))
        self._settings = opened.settings
        self.snapshotter = snapshotter
        self._retention = retention
        self._known = {marker.index for marker in opened.snapshots}  # the snapshots at which the log can be opened
        self._snapshot_lock = threading.RLock()  # reentrant, for a signal handler that interrupts its owner

    def save_snap(
        self, snapshot: Snapshot | SnapshotData, state: HardState | None = None, *, marker: Snapshot | None = None
    ) -> None:
        """
        Save a snapshot. When this returns, it is durable, and the storage is recovered from it.

        Args:
            snapshot: The snapshot.
            state: Save this hard state, too, all or nothing. Pass it with a snapshot that came from another node and
                covers entries that were not committed here. It then replaces all entries that the storage has.
            marker: The marker for the log; by default one of the registered class, made from the index.

        Raises:
            IndexOrderError: The storage has a snapshot that covers as much, or the snapshot covers entries that are not
                committed. Nothing has changed.
            OSError: The snapshot could not be written. Nothing has changed.
            WALFailedError: The marker could not be written. The log has stopped.
        """
        self._commits.call(self._commits.check_open)
        marker, index = marker_of(self.registry, snapshot, marker), snapshot.index
        snapshot = snapshot if isinstance(snapshot, SnapshotData) else SnapshotData(index)
        with self._snapshot_lock:
            self._marshaller.check_snapshot(self._commits.saves[-1].state, marker, state)
            newer = [known for known in sorted(self._known) if known >= index]
            if any(map(self.snapshotter.is_intact, newer)):
                raise IndexOrderError(index, newer[-1] + 1, f"snapshot {newer[-1]} covers as much as snapshot {index}")
            self.snapshotter.save(snapshot)
            super().save_snap(marker, state)
            self.sync()  # in case saves are not synced
            restarted_at = self._commits.state.restarted_at  # older snapshots are of no use then
            self._known = {index, *(known for known in self._known if known >= restarted_at)}

    def release(self, snapshot: Snapshot | SnapshotData) -> None:
        """
        Remove what is older than a snapshot, as far as the retention allows. When this returns, that is durable.

        The snapshots to keep are read before anything is removed. A damaged one does not count: an older one is kept in
        its place.

        Args:
            snapshot: A snapshot that was saved, or its marker.

        Raises:
            OSError: A file could not be read or removed. The storage is intact.
        """
        self._commits.call(self._commits.check_open)
        retention = self._retention
        with self._snapshot_lock:
            older = (known for known in sorted(self._known, reverse=True) if 0 < known <= snapshot.index)
            kept = list(islice(filter(self.snapshotter.is_intact, older), retention.snapshots if retention else 1))
            if not kept:
                return
            oldest = kept[-1]
            super().release(SnapshotMarker(oldest))
            if retention is None:
                return
            self.snapshotter.remove_before(oldest)
            removed = remove_segments(self._settings.fs, self.path, oldest)
            self._known = {known for known in self._known if known >= oldest}
        if removed and self._settings.observer:
            notify(self._settings.observer.purged, removed)
