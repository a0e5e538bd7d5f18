# SPDX-License-Identifier: Apache-2.0
"""Reading a storage in a store without taking it over."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Generic, Self

from ..._disk.ownership import Uncopyable
from ..._errors import CompactedError, CorruptionError
from ..._remote.store import Store
from ..._remote.values import StoredCursor, StoredValues
from ..._segment.format import RecordType
from ..._times import Duration, timeout
from ..._wal.records import DEFAULT_REGISTRY, EntryT, RecordRegistry, StateT
from ..._wal.replay import LogRecord
from ..protocol import Recovered
from .format import KIND, Marker, find_markers, read_records
from .recovery import Recovery
from .snapshots import StoredSnapshots


class RemoteReader(Uncopyable, Generic[EntryT, StateT]):
    """
    Read-only access to a remote storage, from ``wal.open_reader``. It does not fence the writer.

    Only complete, durable saves are visible.
    """

    def __init__(self, store: Store, *, registry: RecordRegistry[EntryT, StateT] | None = None) -> None:
        self._values = StoredValues(store, [KIND])
        self._snapshots = StoredSnapshots(store, self._values)
        self._registry: RecordRegistry[EntryT, StateT] = (registry or DEFAULT_REGISTRY).copy()

    def read_all(self) -> Recovered[EntryT, StateT]:
        """
        Return the newest snapshot, the hard state, and the entries after the snapshot.

        Raises:
            WALNotFoundError: There is no storage.
            CorruptionError: An object is damaged or missing.
        """
        extent = self._values.look()
        while True:
            try:
                recovery = Recovery(self._values, extent, self._snapshots, self._registry)
                return recovery.recovered()
            except (CorruptionError, CompactedError):
                before, extent = extent, self._values.look()
                if (extent.note, extent.start) == (before.note, before.start):  # otherwise it was just released
                    raise

    def follow(self, index: int | None = None, *, timeout_s: Duration | None = None) -> Iterator[LogRecord]:
        """
        Yield the records of the storage, and then wait for new ones.

        Records come in the order of saving. An entry replaces all earlier ones from its index on, and a ``TRUNCATE``
        record drops those outside its bounds.

        Args:
            index: The first entry; by default the first one after the newest snapshot.
            timeout_s: Stop after this many seconds without a new record. By default, wait forever.

        Raises:
            CompactedError: The entry was deleted, or the owner has deleted entries faster than they were read.
        """
        has_started, timeout_s = False, timeout("timeout_s", timeout_s)
        try:
            cursor, first = self._find_start(index)
            with cursor:
                while True:
                    while found := list(read_records(cursor, self._registry)):
                        for record in found:
                            if record.type is RecordType.ENTRY and not has_started:
                                if record.value.index < first:
                                    continue
                                has_started = True
                            yield record
                    if not cursor.wait(cursor.recheck_s if timeout_s is None else timeout_s) and timeout_s is not None:
                        return
        except CompactedError as error:
            raise CompactedError(index or 0, "the next entries were deleted; start again with read_all()") from error

    def _find_start(self, index: int | None) -> tuple[StoredCursor, int]:
        """Return where to start reading, and the first entry to return."""
        extent = self._values.look()
        newest = Marker.of(extent)
        index = index or newest.next_entry
        if index < newest.first_entry:
            raise CompactedError(index, f"entry {index} was truncated; the first one is {newest.first_entry}")
        for marker in find_markers(self._values, extent):
            if index > marker.last_entry:
                return marker.cursor(self._values), index
        return Marker(start=newest.first_object).cursor(self._values), index

    def close(self) -> None:
        """Close all connections."""
        self._values.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
