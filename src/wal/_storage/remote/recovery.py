# SPDX-License-Identifier: Apache-2.0
"""
What a storage in a store holds.

It is a log of values (see ``values``). Each value is a record: one byte for its type, and its data. Snapshots are apart
from it (see ``snapshots``), and the log says which ones there are.
"""

from __future__ import annotations

import threading
from array import array
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Generic, NamedTuple

from ..._errors import CompactedError, CorruptionError, RecordDecodeError, UnavailableError
from ..._remote.values import Extent, StoredCursor, StoredValues
from ..._segment.format import Payload, RecordType
from ..._wal.records import EntryT, HardState, RecordRegistry
from ..._wal.replay import LogRecord
from ..protocol import Recovered, SnapshotData
from .snapshots import StoredSnapshots

KIND = "storage"
"""What a store with a storage contains, for its first object."""


class Marker(NamedTuple):
    """What the log says about a snapshot."""

    last_entry: int
    """The index of the last entry that it covers."""
    number: int
    """Its place among the stored snapshots."""
    start: int = 0
    """The object of the log from which on everything is needed that follows the snapshot."""
    has_restarted: bool = False
    """Whether it has replaced all entries, so that older snapshots are of no use."""
    before: int = 0
    """The last object before it. That one says which snapshot was the newest then."""


def find_markers(values: StoredValues, extent: Extent) -> Iterator[Marker]:
    """Yield the markers of all snapshots that the log still has, the newest first."""
    start = extent.start
    while extent.note:
        marker = Marker(*extent.note)
        if marker.start < start:
            break  # what follows this snapshot was deleted, and it is about to be deleted, too
        yield marker
        if marker.before < start:
            break
        extent = Extent.of(values.read(marker.before))


def read_payloads(cursor: StoredCursor) -> Iterator[tuple[int, Payload]]:
    """Yield the records of the next object, and how many bytes come before each; nothing if there is nothing new."""
    offset = 0
    for value in cursor.read_batch(1 << 62):
        yield offset, (value[0], value[1:])
        offset += len(value)


def read_records(cursor: StoredCursor, registry: RecordRegistry[Any]) -> Iterator[LogRecord]:
    """Yield the records of the next object, or nothing if there is nothing new."""
    classes: dict[int, Any] = {
        RecordType.ENTRY: registry.entry,
        RecordType.STATE: registry.state,
        RecordType.SNAPSHOT: registry.snapshot,
    }
    for offset, (type, data) in read_payloads(cursor):
        try:
            record = classes[type].unmarshal(data)
        except Exception as error:
            reason = f"{classes[type].__qualname__}.unmarshal refused {len(data):,} bytes: {error}"
            raise RecordDecodeError(cursor.path, offset, reason) from error
        yield LogRecord(RecordType(type), record, cursor.path, offset)


def read_up_to(cursor: StoredCursor, number: int, registry: RecordRegistry[Any]) -> Iterator[LogRecord]:
    """Yield the records up to an object, which must exist."""
    is_end = False
    while not is_end:
        records = list(read_records(cursor, registry))
        yield from records
        is_end = cursor.next_number > number
        if not records and not is_end:
            raise CorruptionError(cursor.path, 0, "the objects after this one are missing")


class EntryPlaces:
    """For each entry from ``first_index`` on, the number of its object. Thread-safe."""

    def __init__(self, first_index: int) -> None:
        self.first_index = first_index
        self._numbers = array("Q")
        self._lock = threading.Lock()

    def add(self, first: int, count: int, number: int) -> None:
        """Add the entries of an object. They replace all from index ``first`` on."""
        with self._lock:
            place = first - self.first_index
            del self._numbers[max(place, 0) :]
            self._numbers.extend([number] * min(count, count + place))

    def trim(self, first_index: int) -> None:
        """Forget the entries before an index."""
        with self._lock:
            del self._numbers[: max(first_index - self.first_index, 0)]
            self.first_index = max(first_index, self.first_index)

    def find(self, lo: int, hi: int) -> array[int]:
        """Return the numbers for the entries from ``lo`` up to, but not including, ``hi``."""
        with self._lock:
            first, last = self.first_index, self.first_index + len(self._numbers) - 1
            if lo > hi:
                raise ValueError(f"there are no entries from {lo} to {hi}")
            if lo < first:
                raise CompactedError(lo, f"entry {lo} was deleted; the first one is {first}")
            if hi > last + 1:
                raise UnavailableError(hi - 1, f"entry {hi - 1} has not been saved; the last one is {last}")
            return self._numbers[lo - first : hi - first]


class Recovery(Generic[EntryT]):
    """Reads a storage, from the newest snapshot that is intact."""

    def __init__(
        self, values: StoredValues, extent: Extent, snapshots: StoredSnapshots, registry: RecordRegistry[EntryT]
    ) -> None:
        self.skipped: list[CorruptionError] = []
        self.snapshot: SnapshotData | None = None
        self.state: HardState | None = None
        self._empty_state = registry.state.empty()
        self.metadata = values.objects.read(1).records
        self.entries: list[EntryT] = []
        marker = self._find_snapshot(find_markers(values, extent), snapshots)
        self.last_entry = self.last_snapshot = self.covered = marker.last_entry
        self.places = EntryPlaces(self.covered + 1)
        with values.cursor_at(marker.start) if marker.start else values.cursor(1) as cursor:
            for record in read_up_to(cursor, extent.number, registry):
                if record.type is RecordType.ENTRY:
                    self._add(record, cursor.next_number - 1)
                elif record.type is RecordType.STATE:
                    self.state = record.value
                else:
                    self.last_snapshot = max(self.last_snapshot, record.value.index)

    def _find_snapshot(self, markers: Iterator[Marker], snapshots: StoredSnapshots) -> Marker:
        for marker in markers:
            try:
                self.snapshot = replace(snapshots.read(marker.number), index=marker.last_entry)
                return marker
            except CorruptionError as error:
                self.skipped.append(error)
            except FileNotFoundError:
                self.skipped.append(CorruptionError(snapshots.path, 0, f"snapshot {marker.last_entry} is missing"))
            if marker.has_restarted:
                break
        if self.skipped:
            raise self.skipped[0]
        return Marker(0, 0)

    def _add(self, record: LogRecord, number: int) -> None:
        entry, place = record.value, record.value.index - self.covered - 1
        if place > len(self.entries):
            reason = f"the entries before entry {entry.index} are missing"
            raise CorruptionError(record.path, record.offset, reason)
        del self.entries[max(place, 0) :]
        if place >= 0:
            self.entries.append(entry)
        self.places.add(entry.index, 1, number)
        self.last_entry = entry.index

    def recovered(self) -> Recovered[EntryT]:
        """Return what the storage holds."""
        state = self._empty_state if self.state is None else self.state
        return Recovered(self.snapshot, self.metadata, state, self.entries, None, tuple(self.skipped))
