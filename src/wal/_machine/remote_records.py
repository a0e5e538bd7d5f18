# SPDX-License-Identifier: Apache-2.0
"""Events that are the entries of a storage in a store, where lookups do not reach behind the newest snapshot."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from itertools import chain, groupby
from typing import Any

from .._core.engine.observer import Observer
from .._core.options import Settings
from .._core.records import RecordRegistry
from .._core.snapshots import SnapshotData, log_damage
from .._errors import CorruptionError
from .._options import check_range
from .._remote.store import Store
from .._remote.values import Extent, StoredValues
from .._storage.remote.format import KIND, Marker, find_markers
from .._storage.remote.recovery import Recovery
from .._storage.remote.snapshots import PART_BITS, StoredSnapshots
from .._storage.remote.storage import RemoteStorage, open_remote_storage
from .._storage.retention import Retention
from .records import RecordEvents, check_hard_state, first_entries_missing, recovered_start
from .reducer import Reducer, Start


class RemoteRecordEvents(RecordEvents):
    """``RecordEvents`` in a store."""

    _storage: RemoteStorage[Any, Any]
    is_remote = True

    def confirm_owner(self) -> None:
        self._storage._values.confirm_owner(self.commits)

    def starts(self, last: int) -> Iterator[Start]:
        if self._recovered:
            yield from recovered_start(self._recovered.pop(), last)
        yield from _find_starts(self._storage._values, self._storage._snapshots, self._registry, last)

    def _remove_snapshots_before(self, index: int) -> None:
        values, snapshots = self._storage._values, self._storage._snapshots
        marker = next((each for each in find_markers(values, values.extent()) if each.last_entry == index), None)
        if marker and snapshots.is_intact(marker.number):
            snapshots.remove_before(marker.number)


class MachineRecovery(Recovery):
    """Starts with the first entry if no snapshot is intact, since a machine can rebuild its state."""

    def _find_snapshot(
        self, values: StoredValues, extent: Extent, snapshots: StoredSnapshots
    ) -> tuple[Marker, SnapshotData | None]:
        try:
            return super()._find_snapshot(values, extent, snapshots)
        except CorruptionError:
            if not _has_all_entries(values, extent):
                raise
            for error in self._skipped:
                log_damage(error)
            return Marker(), None


def open_records(
    undo: ExitStack, store: Store, registry: RecordRegistry[Any, Any], keep: Retention | None, observer: Observer | None
) -> RemoteRecordEvents:
    """Take over a storage. Reading it lazily would fetch each entry twice."""
    storage, recovered = open_remote_storage(
        store, b"", registry.copy(), keep, Settings(observer=observer), lazy=False, recover=MachineRecovery
    )
    return RemoteRecordEvents(undo.enter_context(storage), recovered)


def rehearse_records(reducer: Reducer[Any], store: Store, registry: RecordRegistry[Any, Any]) -> None:
    """Replay a storage without taking it over."""
    with closing(StoredValues(store, [KIND])) as values:
        snapshots = StoredSnapshots(store, values)
        recovery = MachineRecovery(values, values.look(), snapshots, registry)
        recovered, last = recovery.recovered(), recovery.log_state.last_index
        check_hard_state(path := values.objects.path.parent, registry, recovery.log_state)
        reducer.replay(path, chain(recovered_start(recovered, last), _find_starts(values, snapshots, registry, last)))


def _has_all_entries(values: StoredValues, extent: Extent) -> bool:
    has_restarted = any(marker.has_restarted for marker in find_markers(values, extent))
    return not has_restarted and extent.first_index <= 1 and Marker.of(extent).first_entry <= 1


def _find_starts(
    values: StoredValues, snapshots: StoredSnapshots, registry: RecordRegistry[Any, Any], last: int
) -> Iterator[Start]:
    def read(marker: Marker) -> Iterator[tuple[int, Any]]:
        class FromMarker(Recovery):
            def _find_snapshot(self, *_: object) -> tuple[Marker, None]:
                return marker, None

        first = marker.last_entry + 1
        if first <= last:
            # A later object can replace entries, so all are read first. Reading lazily would fetch each one twice.
            recovery = FromMarker(values, extent, snapshots, registry)
            check_range(first, last + 1, recovery.index.first_index, recovery.index.last_index)
            yield from zip(range(first, last + 1), recovery.entries, strict=False)

    extent = values.extent()
    for _, same_index in groupby(find_markers(values, extent), lambda marker: marker.last_entry):
        marker = next(same_index)  # it has replaced the others, and is the one that a release keeps
        with suppress(CorruptionError, FileNotFoundError):
            yield snapshots._read_at(marker.number << PART_BITS, index=marker.last_entry), read(marker)
    if not _has_all_entries(values, extent):
        raise first_entries_missing(values.objects.path.parent)
    yield None, read(Marker())
