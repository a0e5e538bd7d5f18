# SPDX-License-Identifier: Apache-2.0
"""
The parts of a log to which its writer has only appended.

The writer knows which entries they hold, so its index need not scan them until an entry in them is read (see
``index``). That makes the first lookup or truncation cheap, however much was saved before it. Stretches are only
hints: whatever lies between them is scanned.
"""

from __future__ import annotations

from bisect import bisect_right
from pathlib import Path
from typing import NamedTuple

from ..._calls import raise_interrupt
from ..._disk.files import FileSystem
from ..engine.directory import list_segments
from ..segment.decoder import Position
from ..state import EMPTY_LOG, LogState

RANGE_BYTES = 1 << 19
MAX_RANGES = 1 << 14
"""They cover 8 GB or more, and take 5 MB. Older saves are scanned."""


class UnindexedRange(NamedTuple):
    """Saves in one segment that neither replace nor drop entries, with their entries and the newest snapshot."""

    sequence: int
    start: Position
    end: Position
    entries: range
    last_snapshot: int


class UnindexedRanges:
    """Finds the stretches between the points that a writer reports. Other threads may read them meanwhile."""

    def __init__(self) -> None:
        self.due = 0  # the offset from which the next point is wanted
        self._found: list[UnindexedRange] = []
        self._last = -1, Position(0, 0), EMPTY_LOG

    def note_end(self, sequence: int, end: Position, after: LogState) -> None:
        """Note where the completed saves end, and the state after them."""
        last_sequence, start, before = self._last
        self._last, self.due = (sequence, end, after), end.offset + RANGE_BYTES
        is_appended = (last_sequence, before.generation) == (sequence, after.generation)
        # Behind a snapshot, a scan that starts in this segment would not know where the entries continue.
        if is_appended and before.last_snapshot <= before.last_entry < after.last_entry:
            if len(self._found) == MAX_RANGES:
                self._found = self._found[MAX_RANGES // 4 :]
            entries = range(before.last_entry + 1, after.last_entry + 1)
            self._found.append(UnindexedRange(sequence, start, end, entries, after.last_snapshot))

    def forget_purged(self, fs: FileSystem, path: Path) -> None:
        """Drop the stretches in segments that no longer exist. If the directory cannot be listed, they stay."""
        try:
            for oldest in list_segments(fs, path)[:1]:
                self._found = self.after(oldest.sequence, 0)
        except OSError as error:
            raise_interrupt(error)

    def after(self, sequence: int, offset: int) -> list[UnindexedRange]:
        """Return the stretches that end after a place in the log."""
        found = self._found
        return found[bisect_right(found, (sequence, offset), key=lambda each: (each.sequence, each.end.offset)) :]
