# SPDX-License-Identifier: Apache-2.0
"""
Which snapshots of a log are uploaded, and when.

After a failover, the log continues from wherever the replica ends. So a snapshot that is ahead of the replica may
belong to a history that is never replicated, and a restore must not use it.

* A ``WAL`` opens only with a snapshot that has a marker, and may not open without it. So the snapshot is uploaded
  before its marker, and replaces any other with its index. If the log has already deleted the file, the one in the
  replica may be of another history, and is deleted before the marker makes it count.
* A state machine has no markers, and trusts any snapshot up to its last event. So the snapshot is uploaded after the
  events that it covers.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from .._disk.files import FileSystem
from .._errors import CorruptionError
from .._log.local.cursor import last_index
from .._storage.log_start import LogStart
from .._wal.snapshots import SnapshotData, Snapshotter
from .record_indexes import RecordIndexes
from .replica_snapshots import ReplicaSnapshots


class SnapshotUploads:
    """
    Keeps the snapshots of a replica up to date.

    Args:
        fs, path: Where the segments of the log are.
        local: Its snapshots.
        replica: Those of the replica.
    """

    def __init__(self, fs: FileSystem, path: Path, local: Snapshotter, replica: ReplicaSnapshots) -> None:
        self._fs, self._path, self._local, self._replica = fs, path, local, replica
        self._is_start_checked = False
        self._fingerprints: dict[int, bytes] = {}  # of the snapshot files that are uploaded or deferred
        self._replicated: set[int] = set()
        self._confirmed: set[int] = set()  # those that were found equal to their files in this pass
        self._deferred: dict[int, SnapshotData] = {}  # in memory, since the log may soon delete their files

    def start_pass(self) -> None:
        """Start to copy what the log has now. A file that was read earlier may have been replaced before its marker."""
        self._confirmed.clear()

    def copy(self, first_index: int, last_value: int | None) -> None:
        """
        Copy new snapshots, and recent ones that the log has replaced.

        If the snapshot that the log needs is lost, this raises, and replication pauses until there is a new one.

        Args:
            first_index: The first index of the segment that is being copied.
            last_value: The last value that the replica has, or ``None`` for a ``WAL``.
        """
        replicated, local = {*self._replica.indexes(), *self._deferred}, self._local.indexes()
        newest = max(replicated, default=0)
        recent = max((index for index in local if index < first_index), default=0)
        known, self._fingerprints = self._fingerprints, {}
        for index in reversed(local):
            if index > newest or index >= recent:  # retention may have removed older ones from the replica
                try:
                    fingerprint = self._local._fingerprint(index)
                    if last_value is not None and index > last_value:
                        if index > last_index(self._path, fs=self._fs):
                            continue  # a forced repair has cut its events
                        self._deferred[index] = self._local.read(index)
                    elif index not in replicated:
                        self._replica.add(self._local.read(index))
                    elif fingerprint != known.get(index):
                        self._replica.replace(self._local.read(index))
                    replicated.add(index)
                    self._confirmed.add(index)
                    self._fingerprints[index] = fingerprint
                except FileNotFoundError:
                    continue  # it was released just now
                except CorruptionError:
                    self._is_start_checked = False
        if not self._is_start_checked:
            # A WAL may keep its snapshots elsewhere. But a truncation invalidates the older ones in the replica.
            start = LogStart.read(self._path, self._fs)
            is_elsewhere = not local and not start.is_truncated and last_value is None
            start.check(self._local, () if is_elsewhere else replicated)
        self._is_start_checked, self._replicated = True, replicated

    def confirm(self, markers: Iterable[bytes]) -> None:
        """Before these markers are uploaded, see that the replica has no foreign snapshot for them."""
        for index in map(RecordIndexes().marker, markers):
            if index is not None and index in self._replicated and index not in self._confirmed:
                try:
                    self._replica.replace(self._local.read(index))
                except (FileNotFoundError, CorruptionError):
                    if max(self._fingerprints, default=0) > index:  # otherwise, the replica may have the only copy
                        self._replica.remove(index)
                        self._replicated.remove(index)

    def copy_deferred(self, last_value: int) -> None:
        """Upload the snapshots whose events the replica now has."""
        for index in sorted(self._deferred):
            if index <= last_value:
                self._replica.add(self._deferred.pop(index))
