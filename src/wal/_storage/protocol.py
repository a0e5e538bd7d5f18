# SPDX-License-Identifier: Apache-2.0
"""The protocols and value types that all storages share."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, Protocol, Self, TypeVar, runtime_checkable

from .._deprecation import legacy
from .._engine.repair import RepairReport
from .._errors import CorruptionError
from .._options import integer
from .._wal.protocol import Storage as Storage
from .._wal.records import EntriesT, EntryT, LogEntry, StateT, entry_size
from .._wal.snapshots import SnapshotData as SnapshotData

EntryT_co = TypeVar("EntryT_co", bound=LogEntry, covariant=True)


@runtime_checkable
class EntrySource(Protocol[EntryT_co]):
    """Random access to consecutive entries, as a Raft library needs."""

    @property
    def first_index(self) -> int:
        """The index of the first entry, or of the next one if there is none."""

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of the newest snapshot if no entry follows it."""

    def entry(self, index: int) -> EntryT_co:
        """Return one entry. Raise ``CompactedError`` or ``UnavailableError`` if it is not there."""

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> Sequence[EntryT_co]:
        """
        Return the entries from ``lo`` up to, but not including, ``hi``.

        Args:
            lo: At least ``first_index``, or ``CompactedError`` must be raised.
            hi: At most ``last_index + 1``, or ``UnavailableError`` must be raised.
            max_size: A limit on the total ``size()`` of the entries, in bytes. The first entry is always returned.
        """


@legacy
@dataclass(frozen=True, slots=True)
class Retention:
    """
    What ``release`` keeps.

    Attributes:
        snapshots: How many snapshots to keep, at least 1. The log is kept from the oldest of them on.
    """

    snapshots: int = 2

    def __post_init__(self) -> None:
        object.__setattr__(self, "snapshots", integer("snapshots", self.snapshots))
        if self.snapshots < 1:
            raise ValueError(f"{self} must keep at least one snapshot")


DEFAULT_RETENTION = Retention()


class _RecoveredItems(NamedTuple, Generic[EntryT, StateT, EntriesT]):
    snapshot: SnapshotData | None
    metadata: bytes
    state: StateT
    entries: EntriesT
    repaired: RepairReport | None
    skipped: tuple[CorruptionError, ...]


@legacy
class Recovered(_RecoveredItems[EntryT, StateT, EntriesT]):
    """
    The contents of a storage when it was opened: a named tuple of the first six attributes.

    Attributes:
        snapshot: The newest intact snapshot, or ``None``.
        metadata: The bytes that the storage was created with.
        state: The last hard state, or the registered class's ``empty()``.
        entries: The entries after the snapshot: a list, or a read-only sequence with ``lazy=True``.
        repaired: The torn write that was removed, or ``None``.
        skipped: The errors for newer snapshots that are damaged, newest first.
        marker: The snapshot's marker, an instance of the registered class, or ``None`` without a snapshot.
    """

    marker: Any = None

    def _with_marker(self, marker: object) -> Self:
        self.marker = marker
        return self

    def _replace(self, **changes: Any) -> Self:
        marker = changes.pop("marker", self.marker)
        return super()._replace(**changes)._with_marker(marker)


def limited(entries: Iterable[EntryT], max_size: int | None) -> list[EntryT]:
    """Return the first entries, up to this many bytes in total, but at least one."""
    if max_size is None:
        return list(entries)
    found: list[EntryT] = []
    size = 0
    for entry in entries:
        size += entry_size(entry)
        if size > max_size and found:
            break
        found.append(entry)
    return found
