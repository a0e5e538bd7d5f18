# SPDX-License-Identifier: Apache-2.0
"""
The snapshots of a replica. Unlike those of a remote log, one can be replaced.

A snapshot is uploaded before its marker, so the replica may hold one that the log never adopts: after a crash, a forced
repair or a failover. The log may later save different data under the same index.

Objects are immutable, and the replica may depend on the old snapshot until the new one is complete. So each index has
two slots, the lower and the upper half of its numbers. A replacement goes to the free slot, and then the other is
deleted. Until then either will do, since the new marker has not been uploaded.
"""

from __future__ import annotations

from contextlib import suppress

from .._errors import WALExistsError
from .._storage.remote.snapshots import PART_BITS, StoredSnapshots
from .._wal.snapshots import SnapshotData

_SLOT = 1 << PART_BITS - 1


class ReplicaSnapshots(StoredSnapshots):
    """See ``StoredSnapshots``."""

    def indexes(self) -> list[int]:
        return sorted({number >> PART_BITS for number in self._requests.numbers() if not number % _SLOT}, reverse=True)

    def read(self, index: int) -> SnapshotData:
        with suppress(FileNotFoundError):
            return super().read(index)
        return self._read_at((index << PART_BITS) + _SLOT)

    def add(self, snapshot: SnapshotData) -> None:
        """Upload a snapshot whose index is not listed."""
        try:
            self.save(snapshot)
        except WALExistsError:  # an interrupted upload of other data
            self.replace(snapshot)

    def replace(self, snapshot: SnapshotData) -> None:
        """Upload a snapshot unless the replica has the same data, and delete any other with its index."""
        first = snapshot.index << PART_BITS
        slots = {start: range(start, start + _SLOT) for start in (first, first + _SLOT)}
        listed = self._requests.numbers(first)
        used = {start: [number for number in listed if number in slot] for start, slot in slots.items()}
        kept = next((start for start in slots if start in used[start] and self._is_at(start, snapshot)), None)
        if kept is None:
            kept = first + _SLOT if first in used[first] else first
            self._clear(used[kept])
            self._save_at(kept, snapshot)
        self._clear(used[kept ^ _SLOT])

    def _clear(self, numbers: list[int]) -> None:
        """Delete the objects of a slot. The one that completes it goes first."""
        for some in numbers[:1], numbers[1:]:
            if some:
                self._log.look()  # raises if another replicator has taken over
                self._requests.delete(some)
