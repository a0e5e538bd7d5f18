# SPDX-License-Identifier: Apache-2.0
"""
A log in memory: the hard state, the newest snapshot, and the entries after it.

A Raft library reads from it, while a ``WAL`` or a ``FileStorage`` keeps the same on disk.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from itertools import pairwise
from typing import Any, Generic

from .._deprecation import legacy
from .._errors import CompactedError, IndexOrderError, UnavailableError
from .._wal.records import DEFAULT_REGISTRY, EntryT, HardState, RecordRegistry
from .protocol import SnapshotData, limited


@legacy
class MemoryStorage(Generic[EntryT]):
    """
    A log in memory. It is thread-safe, and its entries never have a gap.

    >>> memory = MemoryStorage()
    >>> memory.append([Entry(1, b"one"), Entry(2, b"two")])
    >>> memory.entries(1, 3)
    [Entry(index=1, data=b'one', type=0), Entry(index=2, data=b'two', type=0)]

    Attributes:
        hard_state: The last hard state. It is empty at first.
        snapshot: The newest snapshot. It has index 0 at first.
    """

    def __init__(self, *, registry: RecordRegistry[EntryT] | None = None) -> None:
        classes: RecordRegistry[Any] = registry or DEFAULT_REGISTRY
        self.hard_state: HardState = classes.state.empty()
        self.snapshot = SnapshotData(0)
        self._lock = threading.Lock()
        self._first = 1
        self._entries: list[EntryT] = []

    def set_hard_state(self, state: HardState) -> None:
        """Replace the hard state."""
        self.hard_state = state

    @property
    def first_index(self) -> int:
        """The index of the first entry, or of the next one if there is none."""
        return self._first

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of the last one that was removed if there is none."""
        with self._lock:
            return self._last()

    def _last(self) -> int:
        return self._first + len(self._entries) - 1

    def entry(self, index: int) -> EntryT:
        """Return one entry. See ``entries`` for the errors."""
        return self.entries(index, index + 1)[0]

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> list[EntryT]:
        """
        Return the entries from ``lo`` up to, but not including, ``hi``.

        Args:
            lo: At least ``first_index``.
            hi: At most ``last_index + 1``.
            max_size: Stop before the entries' ``size()`` adds up to more bytes than this, but return at least one.

        Raises:
            CompactedError: Entry ``lo`` was removed.
            UnavailableError: Entry ``hi - 1`` was not appended yet.
        """
        if lo > hi:
            raise ValueError(f"there are no entries from {lo} to {hi}")
        with self._lock:
            self._check(lo, hi - 1)
            return limited(self._entries[lo - self._first : hi - self._first], max_size)

    def _check(self, first: int, last: int) -> None:
        if first < self._first:
            raise CompactedError(first, f"entry {first} was removed; the first one is {self._first}")
        if last > self._last():
            raise UnavailableError(last, f"entry {last} is not there yet; the last one is {self._last()}")

    def append(self, entries: Iterable[EntryT]) -> None:
        """
        Append entries with consecutive indexes. The first one replaces all earlier entries from its index on.

        Entries that were removed by ``compact`` or covered by a snapshot are ignored.

        Raises:
            IndexOrderError: There would be a gap. Nothing has changed.
        """
        new = list(entries)
        for before, after in pairwise(new):
            if after.index != before.index + 1:
                reason = f"entry {after.index} cannot follow entry {before.index}"
                raise IndexOrderError(after.index, before.index + 1, reason)
        with self._lock:
            if new and not 0 < new[0].index <= self._last() + 1:
                reason = f"entry {new[0].index} must have an index from 1 to {self._last() + 1}"
                raise IndexOrderError(new[0].index, self._last() + 1, reason)
            if new and new[-1].index >= self._first:
                place = new[0].index - self._first
                self._entries[max(place, 0) :] = new[max(-place, 0) :]

    def apply_snapshot(self, snapshot: SnapshotData, entries: Iterable[EntryT] = ()) -> None:
        """
        Replace everything by a snapshot that came from another node, and by the entries after it.

        Raises:
            IndexOrderError: The present snapshot covers as much, or there would be a gap. Nothing has changed.
        """
        new: MemoryStorage[EntryT] = MemoryStorage()
        new._first = snapshot.index + 1
        new.append(entries)
        with self._lock:
            self._check_newer(snapshot.index)
            self.snapshot, self._first, self._entries = snapshot, new._first, new._entries

    def create_snapshot(self, index: int, data: bytes, metadata: bytes = b"") -> SnapshotData:
        """
        Keep a snapshot that covers the entries up to ``index``, and return it. The entries stay until ``compact``.

        Raises:
            IndexOrderError: The present snapshot covers as much.
            CompactedError, UnavailableError: There is no such entry.
        """
        with self._lock:
            self._check_newer(index)
            self._check(index + 1, index)
            self.snapshot = SnapshotData(index, data, metadata)
            return self.snapshot

    def _check_newer(self, index: int) -> None:
        newest = self.snapshot.index
        if index <= newest:
            raise IndexOrderError(index, newest + 1, f"snapshot {newest} covers as much as snapshot {index}")

    def compact(self, index: int) -> None:
        """
        Remove the entries up to ``index``. A snapshot should cover them.

        Raises:
            CompactedError, UnavailableError: There is no such entry.
        """
        with self._lock:
            self._check(index, index)
            del self._entries[: index + 1 - self._first]
            self._first = index + 1

    def __repr__(self) -> str:
        return f"<MemoryStorage entries {self._first} to {self.last_index}>"
