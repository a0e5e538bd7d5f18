# SPDX-License-Identifier: Apache-2.0
"""What a writer must know about its log to validate the next save."""

from __future__ import annotations

from typing import NamedTuple

from .segment.format import Payload, RecordType
from .segment.truncation import Truncation, encode_truncation

MAX_INDEX = 2**64 - 2


class LogState(NamedTuple):
    """
    The state of a log after a save.

    Attributes:
        last_snapshot: The greatest index of a snapshot marker.
        state_data: The last hard state, if there is one.
        restarted_at: The snapshot that has restarted the log since it was opened, or 0 (see ``restart``).
        first_entry: The first index that truncation has left, or 0 if the log has no ``TRUNCATE`` record.
        marker: The marshalled marker of ``last_snapshot``.
        generation: Counts the saves that replaced or dropped entries.
        appended_to: The last entry, since the log was opened, of a save that was meant to append (see ``races``).
    """

    last_entry: int = 0
    last_snapshot: int = 0
    state_data: bytes | None = None
    restarted_at: int = 0
    first_entry: int = 0
    marker: bytes = b""
    generation: int = 0
    appended_to: int = 0

    @property
    def last_index(self) -> int:
        """The index of the last entry or of the newest snapshot, whichever is greater."""
        return self.last_entry if self.last_entry > self.last_snapshot else self.last_snapshot

    @property
    def is_emptied(self) -> bool:
        """Whether truncation has left no entry, and no snapshot covers a later one."""
        return self.first_entry > self.last_index

    def truncation_record(self) -> Payload:
        """Return the record that states the bounds of a truncated log."""
        return RecordType.TRUNCATE, encode_truncation(Truncation(self.first_entry, self.last_entry), self.marker)
