# SPDX-License-Identifier: Apache-2.0
"""
Logs in stores. Looking at one never takes it over.

A store has a log of ``wal.open`` or a similar one, a storage of ``wal.open_storage``, or the copy of a directory that
``wal replicate`` has made.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import wal

from .._backup import replica as copy
from .._backup.salvage import save_values
from .._log.remote.registry import Registry
from .._remote.log import LogObject, LogObjects
from .._remote.store import Store
from .._remote.urls import open_store
from .._remote.values import KINDS, StoredCursor, StoredValues
from .._segment.batch import MAKERS, QUEUE, unpack
from .._segment.format import RecordType
from .._storage.remote import recovery
from .._storage.remote.snapshots import StoredSnapshots
from .._wal.snapshots import Snapshotter
from .rows import Row, fields, value_row

TIMEOUT_S = 10.0
"""Nobody wants to wait longer for a command."""


class ReadOnlyStore:
    """A store that nobody can change through this object."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.name, self.close = store.name, store.close
        self.timeout_s = min(store.timeout_s, TIMEOUT_S)

    def series(self, name: str) -> Any:
        """See ``Store``."""
        return _ReadOnlySeries(self._store.series(name))


class _ReadOnlySeries:
    def __init__(self, series: Any) -> None:
        self._series = series

    def __getattr__(self, name: str) -> Any:
        return getattr(self._series, name)

    def create(self, number: int, data: bytes, after: bytes = b"") -> NoReturn:
        raise AssertionError("this command must not change anything")

    def delete(self, numbers: Sequence[int]) -> None:
        """Leave old objects to the owner."""


@dataclass(slots=True)
class StoredStatus:
    """How a log in a store is doing. What a few requests do not show is ``None``."""

    path: str
    kind: str
    owner: str
    first_index: int | None = None
    last_index: int | None = None
    bytes: int | None = None
    appended_s: float | None = None
    lags: dict[str, int] = field(default_factory=dict)


class StoredLog:
    """
    A log in a store, for reading.

    Attributes:
        path: Its URL.
        kind: What it is, such as ``log of wal.open``.
        is_queue: Whether it is a queue.
        unit: What ``verify`` counts.

    Raises:
        WALNotFoundError: There is nothing in the store.
    """

    def __init__(self, url: str) -> None:
        self.path = url
        self._store = ReadOnlyStore(open_store(url))
        self._objects = LogObjects(self._store)
        self.kind = self._objects.read_last().kind
        self.is_queue = self.kind == KINDS[QUEUE]
        self._has_values = self.kind in KINDS.values()
        self.unit = "values" if self._has_values else "files" if self.kind == copy.KIND else "records"
        self._values = StoredValues(self._store, [*KINDS.values(), recovery.KIND])

    def status(self) -> StoredStatus:
        """Return how the log is doing, with about ten requests, and one or two more for each consumer."""
        found = StoredStatus(self.path, self.kind, self._objects.opener(self._objects.read_last()))
        if self._has_values:
            extent = self._values.look()
            found.first_index, found.last_index = extent.first_index, extent.last_index
            found.bytes = extent.written_bytes - extent.trimmed_bytes
            if extent.last_index >= extent.first_index:
                newest = self._values.find(extent.last_index)
                assert isinstance(newest, LogObject)
                if newest.records:  # otherwise the last values were lost before the log was copied to the store
                    found.appended_s = unpack(newest.records).time_ns / 1e9
            registry = Registry(self._store, self._objects.path.parent)
            positions = registry.committed(registry.read())
            found.lags = {name: max(extent.last_index - position, 0) for name, position in positions.items()}
        elif self.kind == copy.KIND:
            with suppress(wal.WALNotFoundError):  # nothing was copied yet
                _, *extents = copy.CopyReader(self._store).look()
                found.appended_s = max(extent.time_s for extent in extents)
                found.bytes = sum(extent.written_bytes - extent.trimmed_bytes for extent in extents)
        return found

    # --------------------------------------------------------------------------------------------------- rows

    def read(self, first: int = 0) -> Iterator[Row]:
        """
        Yield the values from an index on; of a storage, everything since its newest snapshot.

        If the owner deletes what comes next, this continues with what is left.
        """
        is_end = False
        while not is_end:
            with suppress(wal.CompactedError):
                yield from self._reader(first)()
                is_end = True

    def newest(self, count: int) -> list[Row]:
        """Return the last ones."""
        return list(deque(self.read(self._first_of(count)), count))

    def follow(self, count: int) -> Iterator[list[Row]]:
        """Yield the last ones, and then again and again those that were written since."""
        read = self._reader(self._first_of(count))
        yield list(deque(read(), count))
        while True:
            next_look = time.monotonic() + self._values.poll_s
            yield list(read())
            while time.monotonic() < next_look:
                yield []

    def _first_of(self, count: int) -> int:
        return self._values.last_index - count + 1 if self._has_values else 0

    def _reader(self, first: int) -> Callable[[], Iterator[Row]]:
        """Return a function that yields what is new since the last call."""
        self._check_kind()
        if self._has_values:
            return partial(self._value_rows, self._values.cursor(max(first, self._values.first_index)))
        newest = next(recovery.find_markers(self._values, self._values.look()), None)
        return partial(self._records, self._values.cursor_at(newest.start) if newest else self._values.cursor(1))

    def _check_kind(self) -> None:
        if self.kind == copy.KIND:
            reason = "this is the copy of a directory. To look into it, bring it back with wal restore"
            raise wal.WALExistsError(self._objects.path.parent, reason)

    def _value_rows(self, cursor: StoredCursor) -> Iterator[Row]:
        while values := cursor.read_batch(1 << 62):
            for index, value in enumerate(values, cursor.next_index - len(values)):
                yield value_row("", 0, index, value, cursor.time_ns, is_queue=self.is_queue)

    def _records(self, cursor: StoredCursor) -> Iterator[Row]:
        while records := list(recovery.read_payloads(cursor)):
            for offset, (number, data) in records:
                type = RecordType(number)
                yield Row(str(cursor.next_number - 1), offset, type.name, fields(type, data), data)

    # -------------------------------------------------------------------------------------------------- verify

    def verify(self) -> int:
        """
        Read everything, and return how many values or records there are; of a copy, how many files.

        Raises:
            CorruptionError: Something is damaged or missing.
        """
        snapshots = StoredSnapshots(self._store, self._values)
        for index in snapshots.indexes():
            try:
                snapshots.read(index)
            except (FileNotFoundError, wal.CorruptionError):
                if index in snapshots.indexes():  # otherwise the owner has just removed it
                    raise
        if self.kind == copy.KIND:
            pieces = copy.CopyReader(self._store).pieces(lambda segment: True)
            return len({piece.segment.name for piece in pieces}) + len(snapshots.indexes())
        return sum(1 for _ in self.read())

    # ---------------------------------------------------------------------------------------------------- copy

    def copy(self, target: Path) -> None:
        """Write the values to a new log in a directory, with the same indexes, and the snapshot of a state machine."""
        self._check_kind()
        metadata = next((metadata for metadata in MAKERS if KINDS[metadata] == self.kind), None)
        if metadata is None:
            reason = f"this is a {self.kind}, and wal copy cannot copy it"
            raise wal.WALExistsError(self._objects.path.parent, reason)
        snapshot = StoredSnapshots(self._store, self._values).load()
        extent = self._values.look()
        if snapshot and snapshot.index + 1 < extent.first_index:
            raise wal.CompactedError(snapshot.index + 1, "events were removed while the log was copied. Try again")
        rows = self.read(extent.first_index)
        values = ((row.fields["index"], row.time_ns, row.data) for row in rows)
        save_values(target, metadata, extent.first_index, values, extent.last_index + 1)
        if snapshot:
            Snapshotter(target).save(snapshot)
