# SPDX-License-Identifier: Apache-2.0
"""What every storage has in common, wherever it keeps its data."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, Protocol, TypeVar, runtime_checkable

from .._deprecation import legacy
from .._engine.repair import RepairReport
from .._errors import CorruptionError
from .._wal.records import EntryT, HardState, LogEntry
from .._wal.snapshots import SnapshotData as SnapshotData

EntryT_co = TypeVar("EntryT_co", bound=LogEntry, covariant=True)


@legacy
@runtime_checkable
class Storage(Protocol):
    """
    What an application saves to. When a method returns, what it has saved must be durable.

    ``save_snap`` takes what the storage can keep: a ``WAL`` takes markers, and the others take ``SnapshotData``.
    """

    def save(self, state: Any, entries: Iterable[Any] | None) -> None:
        """Save entries and the hard state, all or nothing."""

    def save_state(self, state: Any) -> None:
        """Save the hard state."""

    def save_entry(self, entries: Iterable[Any]) -> None:
        """Save entries."""

    def save_snap(self, snapshot: Any, state: Any = None) -> None:
        """
        Save a snapshot, and perhaps a hard state with it, all or nothing.

        If the state commits entries that were not committed before, the snapshot came from another node. It then
        replaces all entries.
        """

    def release(self, snapshot: Any) -> None:
        """Delete what is older than a snapshot that was saved."""

    def sync(self) -> None:
        """Make everything durable that was saved so far."""

    def close(self) -> None:
        """Sync, and close everything."""


@runtime_checkable
class EntrySource(Protocol[EntryT_co]):
    """Where a Raft library reads entries from. There must be no gap between their indexes."""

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
            max_size: Stop before the sum of their ``size()`` exceeds this many bytes. Return one at least.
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
        if self.snapshots < 1:
            raise ValueError(f"{self} must keep at least one snapshot")


@legacy
class Recovered(NamedTuple, Generic[EntryT]):
    """
    What a storage held when it was opened.

    Attributes:
        snapshot: The newest intact snapshot, or ``None``.
        metadata: The bytes given when the storage was created.
        state: The last hard state, or the registered class's ``empty()``.
        entries: The entries after the snapshot.
        repaired: The torn write that was truncated, or ``None``.
        skipped: What is wrong with newer snapshots, the newest first.
    """

    snapshot: SnapshotData | None
    metadata: bytes
    state: HardState
    entries: list[EntryT]
    repaired: RepairReport | None
    skipped: tuple[CorruptionError, ...]


def limited(entries: Iterable[EntryT], max_size: int | None) -> list[EntryT]:
    """Return the first entries, up to this many bytes in total, but at least one."""
    if max_size is None:
        return list(entries)
    found: list[EntryT] = []
    size = 0
    for entry in entries:
        size += entry.size()
        if size > max_size and found:
            break
        found.append(entry)
    return found
