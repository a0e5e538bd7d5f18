# SPDX-License-Identifier: Apache-2.0
"""
The rules that a storage has besides those of a log.

You can open a log at any snapshot, and a storage is always recovered from the newest one. So an entry that this one
covers would be lost, and if the state committed less, the snapshot itself would not count. Both are rejected.
"""

from __future__ import annotations

from .._errors import IndexOrderError
from .._segment.format import Payload, Records
from .._wal.marshal import Marshaller
from .._wal.records import HardState, Snapshot
from .._wal.state import LogState


class StorageMarshaller(Marshaller):
    """Turns the records of callers into bytes, and refuses what a storage cannot keep."""

    def advance(self, before: LogState, records: Records, indexes: range, state_data: bytes | None) -> LogState:
        """Add the state to a save's records. Return the state of the log after the save."""
        first, covered = indexes.start, before.last_snapshot
        after = super().advance(before, records, indexes, state_data)
        if indexes and first <= covered:
            reason = (
                f"entry {first} was not saved, since snapshot {covered} covers it: it would be lost when the storage is"
                f" opened again. Continue with index {before.last_index + 1}"
            )
            raise IndexOrderError(first, before.last_index + 1, reason)
        if covered and state_data is not None and self.committed(after) < covered:
            reason = f"the state commits entries up to {self.committed(after)}, and snapshot {covered} covers more"
            raise IndexOrderError(self.committed(after), covered, reason)
        return after

    def advance_to_snapshot(
        self, before: LogState, records: Records, marker: Payload, index: int, state_data: bytes | None
    ) -> LogState:
        """Add the records of a snapshot, and perhaps a state. Return the state of the log after them."""
        after = super().advance_to_snapshot(before, records, marker, index, state_data)
        if after.state_data is not None and index > self.committed(after):
            reason = f"entries are committed up to {self.committed(after)}, and snapshot {index} covers more"
            raise IndexOrderError(index, self.committed(after), reason)
        return after

    def check_snapshot(self, before: LogState, marker: Snapshot, state: HardState | None) -> None:
        """Raise what saving a snapshot would raise now."""
        state_data = None if state is None else self.marshal_state(state)
        self.advance_to_snapshot(before, [], self.marshal_snapshot(marker), marker.index, state_data)
