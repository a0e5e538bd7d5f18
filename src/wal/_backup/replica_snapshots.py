# SPDX-License-Identifier: Apache-2.0
"""
The snapshots of a replica. Unlike those of a remote log, one can be replaced.

The replica of a ``WAL`` may hold a snapshot that the log never adopts: after a crash, a forced repair or a failover
(see ``snapshot_uploads``). The log may later save different data under the same index.

Objects are immutable, and the replica may depend on the old snapshot until the new one is complete. So each index has
two slots, the lower and the upper half of its numbers. A replacement goes to the free slot, and then the other is
deleted. Until then either will do, since the new marker has not been uploaded.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from .._errors import WALExistsError
from .._storage.remote.snapshots import PART_BITS, StoredSnapshots
from .._wal.snapshots import SnapshotData

_SLOT = (1 << PART_BITS) // 2
"""How many object numbers a slot has."""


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
        lower = snapshot.index << PART_BITS
        upper, listed = lower + _SLOT, self._requests.numbers(lower)
        objects = {slot: [number for number in listed if slot <= number < slot + _SLOT] for slot in (lower, upper)}
        complete = [slot for slot in (lower, upper) if slot in listed]
        kept = next((slot for slot in complete if self._is_at(slot, snapshot)), None)
        if kept is None:
            kept = upper if lower in complete else lower
            self._clear(objects[kept])
            self._save_at(kept, snapshot)
        self._clear(objects[lower if kept == upper else upper])

    def remove(self, index: int) -> None:
        """Delete a snapshot."""
        self._clear([number for number in self._requests.numbers(index << PART_BITS) if number >> PART_BITS == index])

    def remove_after(self, index: int) -> None:
        """Delete the snapshots that are newer than this index."""
        self._clear(self._requests.numbers((index + 1) << PART_BITS))

    def _save_at(self, number: int, snapshot: SnapshotData) -> Path:
        self._log.look()  # raises if another replicator has taken over
        return super()._save_at(number, snapshot)

    def _clear(self, numbers: list[int]) -> None:
        """Delete objects. The first one, which completes its slot, goes before the others."""
        for some in numbers[:1], numbers[1:]:
            if some:
                self._log.look()  # raises if another replicator has taken over
                self._requests.delete(some)
