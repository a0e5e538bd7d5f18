# SPDX-License-Identifier: Apache-2.0
"""Events that are the entries of a storage in a store, where lookups do not reach behind the newest snapshot."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Any

from ..._errors import CorruptionError
from ..._remote.store import Store
from ..._remote.values import StoredValues
from ..._storage.remote.backend import RemoteBackend
from ..._storage.remote.format import KIND, Marker, find_markers
from ..._storage.remote.recovery import Recovery
from ..._storage.remote.snapshots import PART_BITS, StoredSnapshots
from ..._wal.lazy import LazyEntries
from ..._wal.records import RecordRegistry
from .records import RecordEvents, check_hard_state, first_entries_missing, recovered_start
from .reducer import Start


class RemoteRecordEvents(RecordEvents):
    """``RecordEvents`` in a store."""

    def _find_starts(self, last: int) -> Iterator[Start]:
        return _find_starts(*self._parts(), self._registry, last)

    def _remove_snapshots_before(self, index: int) -> None:
        values, snapshots = self._parts()
        marker = next((each for each in find_markers(values, values.extent()) if each.last_entry == index), None)
        if marker and snapshots.is_intact(marker.number):
            snapshots.remove_before(marker.number)

    def _parts(self) -> tuple[StoredValues, StoredSnapshots]:
        backend = self._storage._backend
        assert isinstance(backend, RemoteBackend)
        return backend._values, backend._snapshots


@contextmanager
def peek_records(store: Store, registry: RecordRegistry[Any, Any]) -> Iterator[tuple[Path, Iterator[Start]]]:
    """Like ``starts``, without taking over the storage."""
    with closing(StoredValues(store, [KIND])) as values:
        snapshots = StoredSnapshots(store, values)
        recovery = Recovery(values, values.look(), snapshots, registry)
        recovered, last = recovery.recovered(), recovery.log_state.last_index
        check_hard_state(path := values.objects.path.parent, registry, recovery.log_state)
        yield path, chain(recovered_start(recovered, last), _find_starts(values, snapshots, registry, last))


def _find_starts(
    values: StoredValues, snapshots: StoredSnapshots, registry: RecordRegistry[Any, Any], last: int
) -> Iterator[Start]:
    def read(marker: Marker) -> Iterator[tuple[int, Any]]:
        class FromMarker(Recovery):
            def _find_snapshot(self, *_: object) -> tuple[Marker, None]:
                return marker, None

        entries = FromMarker(values, extent, snapshots, registry, lazy=True).index
        first = marker.last_entry + 1
        yield from enumerate(LazyEntries(entries.read, range(first, last + 1)), first)

    extent, marker = values.extent(), Marker()
    for marker in find_markers(values, extent):
        with suppress(CorruptionError, FileNotFoundError):
            yield snapshots._read_at(marker.number << PART_BITS, index=marker.last_entry), read(marker)
    if marker.has_restarted or extent.first_index > 1 or Marker.of(extent).first_entry > 1:
        raise first_entries_missing(values.objects.path.parent)
    yield None, read(Marker())
