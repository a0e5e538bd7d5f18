# SPDX-License-Identifier: Apache-2.0
"""Entries, hard states, and snapshots in a store, with the interface of ``FileStorage``."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from ..._deprecation import legacy
from ..._engine.commit import MOST_BYTES, GroupCommit, PendingSave
from ..._engine.observer import Commit, Observer, notify, report_failure
from ..._errors import (
    CompactedError,
    CorruptionError,
    EntryTooLargeError,
    IndexOrderError,
    WALClosedError,
    WALExistsError,
)
from ..._remote.store import Store
from ..._remote.values import Extent, ValueWriter
from ..._segment.format import RecordType, flatten
from ..._wal.options import MAX_RECORD_BYTES
from ..._wal.records import DEFAULT_REGISTRY, EntryT, HardState, NewEntryT, RecordRegistry, Snapshot
from ..._wal.snapshots import SnapshotData, marker_of
from ..._wal.state import LogState
from ..._wal.wal import WAL
from ..marshal import StorageMarshaller
from ..protocol import Recovered, Retention, limited
from .recovery import KIND, Marker, Recovery, find_markers, read_up_to
from .snapshots import StoredSnapshots

RECORD_BYTES = 5
"""What a record takes up besides its data: its length and its type."""

DEFAULT_RETENTION = Retention()

_ENTRY, _STATE = RecordType.ENTRY.value, RecordType.STATE.value


def open_remote_storage(
    store: Store,
    metadata: bytes = b"",
    *,
    registry: RecordRegistry[NewEntryT] | None = None,
    retention: Retention | None = DEFAULT_RETENTION,
    max_record_bytes: int = MAX_RECORD_BYTES,
    observer: Observer | None = None,
) -> tuple[RemoteStorage[NewEntryT], Recovered[NewEntryT]]:
    """
    Take over the storage in a store, or create it. The previous owner gets ``FencedError`` at its next save.

    See ``wal.open_storage`` for the arguments and ``open_log`` for the errors.
    """
    marshaller = StorageMarshaller((registry or DEFAULT_REGISTRY).copy(), max_record_bytes)
    try:
        values = ValueWriter(store, KIND, marshaller.check_bytes("metadata", metadata))
        snapshots = StoredSnapshots(store, values)
        try:
            recovery: Recovery[NewEntryT] = Recovery(values, values.extent(), snapshots, marshaller.registry)
        except CorruptionError:
            values.look()  # raises FencedError if a new owner has deleted it
            raise
    except BaseException:
        store.close()
        raise
    storage: RemoteStorage[NewEntryT] = RemoteStorage(values, snapshots, marshaller, recovery, retention, observer)
    return storage, recovery.recovered()


@legacy
class RemoteStorage(WAL[EntryT]):
    """
    A log and its snapshots in a store. ``wal.open_storage`` returns one for a URL.

    It works like a ``FileStorage``. But whoever opens the same storage takes it over. From then on, every method of
    this one that saves raises ``FencedError`` and changes nothing.
    """

    def __init__(
        self,
        values: ValueWriter,
        snapshots: StoredSnapshots,
        marshaller: StorageMarshaller,
        recovery: Recovery[EntryT],
        retention: Retention | None,
        observer: Observer | None,
    ) -> None:
        self.path = values.objects.path.parent
        self.registry: RecordRegistry[EntryT] = marshaller.registry
        self.metadata = recovery.metadata
        self.repaired = None
        self._marshaller = marshaller
        self._values = values
        self._snapshots = snapshots
        self._places = recovery.places
        self._covered = recovery.covered  # by the newest snapshot
        self._retention = retention
        self._observer = observer
        self._snapshot_lock = threading.RLock()
        self._most_bytes = values.max_bytes
        state_data = None if recovery.state is None else recovery.state.marshal()
        self._commits = GroupCommit(
            values.objects.name,
            LogState(recovery.last_entry, recovery.last_snapshot, state_data),
            self._write_group,
            values.log.error_after,
            most_bytes=min(MOST_BYTES, self._most_bytes),
        )
        self._process = os.getpid()

    def save(self, state: HardState | None, entries: Iterable[EntryT] | None) -> None:
        """Append entries and the hard state atomically. See ``WAL.save``."""
        self.submit(state, entries).wait()

    def submit(self, state: HardState | None, entries: Iterable[EntryT] | None) -> PendingSave:
        """Start a save, and return without waiting for the store. See ``WAL.submit``."""
        runs, _, indexes, state_data = self._marshaller.marshal_save(state, entries)
        records = flatten(runs)
        size = sum(len(data) for _, data in records)
        size += RECORD_BYTES * (len(records) + 1) + len(state_data or b"")
        if size > self._most_bytes:
            reason = f"a save of {size:,} bytes exceeds the {self._most_bytes:,} that the store accepts; split it"
            raise EntryTooLargeError(size, self._most_bytes, reason)
        return self._commits.submit(records, size, True, self._marshaller.advance, records, indexes, state_data)

    def _write_group(self, group: list[PendingSave]) -> Callable[[], None] | None:
        """Create an object with these saves. Return what to call when they are done."""
        records = [record for save in group for record in save.records]
        if not records:
            return None
        number, marker = self._values.log.next_number, None
        if group[0].alone:
            marker = self._complete(records.pop(), group[0].state, number)
        try:
            written = self._values.commit([bytes([type]) + data for type, data in records], marker)
        except BaseException as error:
            report_failure(self.path, self._observer, error)
            raise
        if marker is None:
            for save in group:
                if count := sum(type == _ENTRY for type, _ in save.records):
                    self._places.add(save.state.last_entry - count + 1, count, number)
        elif marker.has_restarted or marker.last_entry > self._commits.state.last_entry:
            self._places.add(marker.last_entry + 1, 0, number)
            self._places.trim(marker.last_entry + 1)
        if self._observer is None:
            return None
        return partial(notify, self._observer.committed, Commit(len(group), len(records), *written[1:]))

    # -------------------------------------------------------------------------------------------- snapshots

    def save_snap(
        self, snapshot: Snapshot | SnapshotData, state: HardState | None = None, *, marker: Snapshot | None = None
    ) -> None:
        """
        Save a snapshot. When this returns, it is durable, and the storage is recovered from it.

        See ``FileStorage.save_snap`` for the arguments.

        Raises:
            IndexOrderError: The storage has a snapshot that covers as much, or not all entries are committed.
            StoreUnavailableError, StoreRefusedError: It could not be stored. Nothing has changed.
            WALError: As ``save``.
        """
        self._commits.call(self._commits.check_open)
        marker, index = marker_of(self.registry, snapshot, marker), snapshot.index
        snapshot = snapshot if isinstance(snapshot, SnapshotData) else SnapshotData(index)
        record = self._marshaller.marshal_snapshot(marker)
        state_data = None if state is None else self._marshaller.marshal_state(state)
        with self._snapshot_lock:
            last = self._commits.saves[-1].state
            self._marshaller.advance_to_snapshot(last, [], record, index, state_data)  # raises if it is refused
            if index <= self._covered:
                reason = f"the storage has snapshot {self._covered}; a new one must cover more"
                raise IndexOrderError(index, self._covered + 1, reason)
            number = self._store(snapshot)
            records: list[Any] = []

            def advance(before: LogState) -> LogState:
                after = self._marshaller.advance_to_snapshot(before, records, record, index, state_data)
                if len(records) == 1 and after.state_data is not None:  # what is before the snapshot will be deleted
                    records.insert(0, (_STATE, after.state_data))
                records.append(Marker(index, number))
                return after

            size = len(record[1]) + len(state_data or b"") + 2 * RECORD_BYTES
            self._commits.submit(records, size, True, advance, alone=True).wait()
            self._covered = index

    def _store(self, snapshot: SnapshotData) -> int:
        """Store the bytes of a snapshot under the next free number, and return that."""
        number = max(self._snapshots.indexes(), default=0)
        while True:
            number += 1
            with suppress(WALExistsError):  # a previous owner was about to store a snapshot, too
                self._snapshots.save(replace(snapshot, index=number))
                return number

    def _complete(self, marker: Marker, after: LogState, number: int) -> Marker:
        """Return the marker of a snapshot that is about to be written as this object of the log."""
        before: LogState = self._commits.state
        has_restarted = after.restarted_at != before.restarted_at
        if marker.last_entry < before.last_entry and not has_restarted:
            start = self._places.find(marker.last_entry + 1, marker.last_entry + 2)[0]
        else:
            start = number
        return marker._replace(start=start, has_restarted=has_restarted, before=self._values.extent().number)

    def release(self, snapshot: Snapshot | SnapshotData) -> None:
        """
        Delete what is older than a snapshot, as far as the retention allows.

        A damaged snapshot does not count: an older one is kept in its place.

        Args:
            snapshot: A snapshot that was saved, or its marker.
        """
        self._commits.call(self._commits.check_open)
        with self._snapshot_lock:
            if self._retention is None:
                return
            stored, kept = self._snapshots.indexes(), []
            for marker in find_markers(self._values, self._values.extent()):
                is_stored = marker.last_entry <= snapshot.index and marker.number in stored
                if is_stored and self._snapshots.is_intact(marker.number):
                    kept.append(marker)
                if len(kept) == self._retention.snapshots or marker.has_restarted:
                    break
            if kept:
                first = Extent.of(self._values.read(kept[-1].start))
                if first.number > self._values.extent().start or stored[-1] < kept[-1].number:
                    # This fails if another process has taken over, which may want to keep the snapshots.
                    self._commits.between_groups(partial(self._values.trim, first), must_succeed=True)
                self._places.trim(kept[-1].last_entry + 1)
                self._snapshots.remove_before(kept[-1].number)
                self._values.delete_trimmed()

    # ---------------------------------------------------------------------------------------------- entries

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> list[EntryT]:
        """Return the entries from ``lo`` up to, but not including, ``hi``. See ``WAL.entries``."""
        if self.closed:
            raise WALClosedError(f"{self.path} is closed")
        return self._commits.call(self._read_entries, lo, hi, max_size)

    def _read_entries(self, lo: int, hi: int, max_size: int | None) -> list[EntryT]:
        numbers = self._places.find(lo, hi)
        found: dict[int, Any] = {}
        if numbers:
            try:
                with self._values.cursor_at(numbers[0]) as cursor:
                    for record in read_up_to(cursor, numbers[-1], self.registry):
                        if record.type is RecordType.ENTRY:
                            found[record.value.index] = record.value
            except CompactedError:
                self._places.find(lo, hi)  # says which entry was released meanwhile
                raise
        return limited((found[index] for index in range(lo, hi)), max_size)

    @property
    def first_index(self) -> int:
        """The index of the first entry that can be read."""
        return self._places.first_index

    def close(self) -> None:
        """
        Complete what was submitted, and close all connections. A second call does nothing. See ``WAL.close``.

        A storage that has stopped, or that was taken over, is closed without an error.
        """
        self._commits.close(self._values.close)
