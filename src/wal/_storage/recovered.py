# SPDX-License-Identifier: Apache-2.0
"""``Recovered``: what ``open_storage`` returns with the storage."""

from __future__ import annotations

from typing import Any, Generic, NamedTuple, Self

from .._core.engine.repair import RepairReport
from .._core.records import EntriesT, EntryT, MarkerT, StateT
from .._core.snapshots import SnapshotData
from .._deprecation import legacy
from .._errors import CorruptionError


class _RecoveredItems(NamedTuple, Generic[EntryT, StateT, EntriesT, MarkerT]):
    snapshot: SnapshotData | None
    metadata: bytes
    state: StateT
    entries: EntriesT
    repaired: RepairReport | None
    skipped: tuple[CorruptionError, ...]


@legacy
class Recovered(_RecoveredItems[EntryT, StateT, EntriesT, MarkerT]):
    """
    The contents of a storage when it was opened: a named tuple of the first six attributes.

    Attributes:
        snapshot: The newest intact snapshot, or ``None``. If it was saved as a marker alone, its data is empty.
        metadata: The bytes that the storage was created with.
        state: The last hard state, or the registered class's ``empty()``.
        entries: The entries after the snapshot: a list, or a read-only sequence with ``lazy=True``.
        repaired: The torn write that was removed, or ``None``.
        skipped: The errors for newer snapshots that are damaged, newest first.
        marker: The snapshot's marker, an instance of the registered class, or ``None`` without a snapshot.
    """

    # With ``None`` in place of ``Any``, type checkers would reject ``marker.term`` after a test of ``snapshot``.
    marker: MarkerT | Any = None
    _marker_data: bytes | None = None  # the marker as it is stored

    def _with_marker(self, marker: object, data: bytes | None) -> Self:
        self.marker, self._marker_data = marker, data
        return self

    def _replace(self, **changes: Any) -> Self:
        marker = changes.pop("marker", self.marker)
        return super()._replace(**changes)._with_marker(marker, self._marker_data)

    def __repr__(self) -> str:
        items = super().__repr__()
        return items if self.marker is None else f"{items[:-1]}, marker={self.marker!r})"
