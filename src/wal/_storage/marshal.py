# SPDX-License-Identifier: Apache-2.0
"""
The rules that a storage adds to those of a log.

A storage is always recovered from its newest snapshot. A new entry that this snapshot covers would be lost, and a state
that commits less than it covers would invalidate it. Both are rejected.
"""

from __future__ import annotations

from .._errors import IndexOrderError
from .._segment.format import Payload, Records
from .._wal.marshal import Marshaller
from .._wal.state import LogState


class StorageMarshaller(Marshaller):
    """Also rejects the saves that a storage would not recover."""

    def advance(
        self,
        before: LogState,
        records: Records,
        indexes: range,
        state_data: bytes | None,
        appends: bool = False,
        committed: int | None = None,
    ) -> LogState:
        after, covered = super().advance(before, records, indexes, state_data, appends), before.last_snapshot
        if indexes and indexes.start <= covered:
            reason = (
                f"entry {indexes.start} was not saved: snapshot {covered} covers it, so recovery would lose it."
                f" Continue with index {before.last_index + 1}"
            )
            raise IndexOrderError(indexes.start, before.last_index + 1, reason)
        if covered and state_data is not None and (committed is None or committed < covered):
            self._check_committed(after, covered, is_new_state=True)
        return after

    def advance_to_snapshot(
        self, before: LogState, records: Records, marker: Payload, index: int, state_data: bytes | None
    ) -> LogState:
        after = super().advance_to_snapshot(before, records, marker, index, state_data)
        if not self.registry.state_codec.is_initial(after.state_data):
            self._check_committed(after, index, is_new_state=False)
        return after

    def _check_committed(self, state: LogState, covered: int, *, is_new_state: bool) -> None:
        if (committed := self.committed(state)) < covered:
            reason = (
                f"entries are committed up to {committed}, but snapshot {covered} covers more."
                f" {self.registry.state_codec.name}.committed must be at least {covered}"
            )
            if not is_new_state:
                reason += ". Save such a state with save_state before the snapshot"
            found, expected = (committed, covered) if is_new_state else (covered, committed)
            raise IndexOrderError(found, expected, self.lacks_committed(state) or reason)
