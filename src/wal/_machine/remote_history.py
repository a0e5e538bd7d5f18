# SPDX-License-Identifier: Apache-2.0
"""
Reading any entries of a storage in a store, in bounded memory.

A later object can replace entries, so they must be indexed before they can be read. The storage has an index of those
after the snapshot at which it was opened. The markers of the snapshots divide the earlier entries into parts, which
cannot change, since a snapshot covers them. Each part is indexed when it is first read::

    entries     1 ... 10,000  |  10,001 ... 20,000  |  20,001 ... 30,000  |  30,001 ...
                    a part         a part                 a part            the storage's index
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from .._core.records import RecordRegistry
from .._core.segment.format import Payload
from .._errors import CompactedError, CorruptionError
from .._options import check_range
from .._remote.values import Extent, StoredValues
from .._storage.remote.entries import RemoteEntries
from .._storage.remote.format import Marker, find_markers
from .._storage.remote.recovery import Recovery
from .._storage.remote.snapshots import StoredSnapshots
from .events import Page

KEPT_BYTES = 4_000_000


class BoundedRecovery(Recovery):
    """Keeps the entries that it indexes only if they fit in ``KEPT_BYTES``. Others must be downloaded again."""

    _bytes_left: float = KEPT_BYTES

    def _apply_object(self, payloads: list[tuple[int, Payload]], number: int, path: Path) -> None:
        self._bytes_left -= sum(len(data) for _, (_, data) in payloads)
        if self._bytes_left < 0:
            self._lazy, self.entries = True, []
        super()._apply_object(payloads, number, path)


class RemoteHistory:
    """The entries of a storage, whose own index is ``recent``. Thread-safe: a race only indexes a part twice."""

    def __init__(
        self,
        values: StoredValues,
        snapshots: StoredSnapshots,
        registry: RecordRegistry[Any, Any],
        recent: RemoteEntries,
    ) -> None:
        self._values = values
        self._snapshots = snapshots
        self._registry = registry
        self._recent = recent
        self._known_markers: dict[int, Marker] = {}
        self._indexes: dict[int, RemoteEntries] = {}  # of the parts, by their first entries

    @property
    def first_index(self) -> int:
        return self._first_index(self._markers_back_to(1))

    def read(self, start: int, stop: int) -> Iterator[Page]:
        """See ``Events.read``."""
        if start >= stop:
            return
        try:
            for index, kept in self._parts_from(start):
                end = stop if index is self._recent else min(stop, index.last_index + 1)
                if end <= start:  # a snapshot has skipped entries, which the next part reports
                    continue
                check_range(start, end, index.first_index, index.last_index)
                if kept:
                    yield enumerate(kept[start - index.first_index : end - index.first_index], start)
                    start = end
                for indexes, entries in index.runs(start, end):
                    yield zip(indexes, entries, strict=True)
                    start = indexes.stop
                if start == stop:
                    return
        except (CompactedError, CorruptionError):
            self._values.look()  # raises FencedError if a new owner has deleted the object
            self._check_kept(start, self._markers_back_to(start))  # an object that was just removed looks like damage
            raise

    def _parts_from(self, start: int) -> Iterator[tuple[RemoteEntries, Sequence[Any]]]:
        """Yield the index of each part from the one with an entry on, and its entries if they are in memory."""
        if start < self._recent.first_index:
            markers = self._markers_back_to(start)
            self._check_kept(start, markers)
            for older, newer in pairwise(reversed(markers)):
                if older.next_entry < min(newer.next_entry, self._recent.first_index):
                    yield self._index_part(older, newer)
        yield self._recent, ()

    def _index_part(self, older: Marker, newer: Marker) -> tuple[RemoteEntries, Sequence[Any]]:
        class FromMarker(BoundedRecovery):
            def _find_snapshot(self, *_: object) -> tuple[Marker, None]:
                return older, None

        if (index := self._indexes.get(older.next_entry)) is not None:
            return index, ()
        recovery = FromMarker(self._values, Extent(newer.before), self._snapshots, self._registry)
        recovery.index.keep(older.next_entry, min(newer.last_entry, recovery.index.last_index))
        self._indexes[older.next_entry] = recovery.index
        return recovery.index, recovery.entries

    def _markers_back_to(self, index: int) -> list[Marker]:
        """Return the markers from the newest to the first one before an entry. ``Marker()`` is the beginning."""
        extent, markers = self._values.extent(), []
        for marker in find_markers(self._values, extent, self._known_markers):
            markers.append(marker)
            if marker.next_entry <= index:
                return markers
        return [*markers, Marker()] if has_all_entries(extent, markers) else markers

    def _first_index(self, markers: list[Marker]) -> int:
        return min([self._recent.first_index, *(marker.next_entry for marker in markers)])

    def _check_kept(self, index: int, markers: list[Marker]) -> None:
        check_range(index, index, self._first_index(markers), index)


def has_all_entries(extent: Extent, markers: Sequence[Marker]) -> bool:
    """Return whether a storage with these markers can be replayed from its first entry."""
    has_restarted = any(marker.has_restarted for marker in markers)
    return not has_restarted and extent.first_index <= 1 and Marker.of(extent).first_entry <= 1
