# SPDX-License-Identifier: Apache-2.0
"""Reading a storage in a store without taking it over."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Generic, NoReturn, Self

from ..._errors import CompactedError, CorruptionError
from ..._remote.store import Store
from ..._remote.values import StoredCursor, StoredValues
from ..._segment.format import RecordType
from ..._wal.records import DEFAULT_REGISTRY, EntryT, RecordRegistry
from ..._wal.replay import LogRecord
from ..protocol import Recovered
from .recovery import KIND, Recovery, find_markers, read_records
from .snapshots import StoredSnapshots


class RemoteReader(Generic[EntryT]):
    """
    Reads a storage that another process may be writing to. It changes nothing, and its owner does not notice.

    Only complete and durable saves are visible.
    """

    def __init__(self, store: Store, *, registry: RecordRegistry[EntryT] | None = None) -> None:
        self._values = StoredValues(store, [KIND])
        self._snapshots = StoredSnapshots(store, self._values)
        self._registry: RecordRegistry[EntryT] = (registry or DEFAULT_REGISTRY).copy()

    def read_all(self) -> Recovered[EntryT]:
        """
        Return what the storage holds: the newest snapshot, and the state and the entries after it.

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
                if extent.note == before.note:  # otherwise the owner has released what was being read
                    raise

    def follow(self, index: int | None = None, *, timeout_s: float | None = None) -> Iterator[LogRecord]:
        """
        Yield the records of the storage, and then wait for new ones.

        Entries that replace those that were yielded are yielded, too, in the order in which they were saved.

        Args:
            index: The first entry; by default the first one after the newest snapshot.
            timeout_s: Stop when no record has come for this time. By default, wait forever.

        Raises:
            CompactedError: The entry was deleted, or the owner has deleted entries faster than they were read.
        """
        has_started = False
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
            raise CompactedError(index or 0, "the next entries were deleted; start at the newest snapshot") from error

    def _find_start(self, index: int | None) -> tuple[StoredCursor, int]:
        """Return where to start reading, and the first entry to return."""
        extent = self._values.look()
        for marker in find_markers(self._values, extent):
            index = index or marker.last_entry + 1
            if index > marker.last_entry:
                return self._values.cursor_at(marker.start), index
        return self._values.cursor(1), index or 1

    def close(self) -> None:
        """Close all connections."""
        self._values.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("an open reader cannot be pickled or copied; pass its URL")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
