# SPDX-License-Identifier: Apache-2.0
"""
Where the entries of a ``WAL`` are on disk.

Each checkpoint stands for a *span*: the frames that start within ``CHECKPOINT_BYTES`` of it. To find an entry, decode
its span::

    checkpoints                  1                     130                     255
    segment     [CRC][METADATA] | [1][2] ... [129]    | [130][131] ... [254]  | [255] ...

An entry that replaces others removes their checkpoints. Within a span, the last entry with an index wins. So the number
of checkpoints depends on the size of the log, and not on the number of entries or replacements.
"""

from __future__ import annotations

from bisect import bisect_left
from pathlib import Path
from typing import NamedTuple

from .._segment.decoder import Position
from .._segment.index import CHECKPOINT_BYTES, SegmentIndex
from .runs import EntryRun


class Span(NamedTuple):
    """The frames that start from ``start`` up to offset ``end``. Entries from ``next_index`` on are elsewhere."""

    path: Path
    start: Position
    end: int
    next_index: int


class EntryIndex:
    """The spans of a log. Not thread-safe."""

    def __init__(self, last_index: int) -> None:
        self.last_index = last_index
        self._floor = 0
        self._checkpoints = SegmentIndex()
        self._segments: dict[int, tuple[Path, int]] = {}  # with the offset at which their last entry ends

    @property
    def first_index(self) -> int:
        """The index of the first entry, or of the next one if there is none."""
        return max(self._checkpoints[0].first_index, self._floor) if self._checkpoints else self.last_index + 1

    def add(self, run: EntryRun, sequence: int) -> None:
        """Add the next run of the log, which is in the segment with this sequence number."""
        checkpoints, offsets, numbers = self._checkpoints, run.block.offsets, run.numbers
        if run.first > self.last_index + 1:  # a snapshot covers the gap, and so everything before it
            self.truncate(run.first, run.first - 1)
        span_end = 0
        if checkpoints and (current := checkpoints[-1]).segment == sequence:
            span_end = current.offset + CHECKPOINT_BYTES
            if offsets[numbers[0]] < span_end and run.first < current.first_index:
                checkpoints.add(run.first, *current[1:])
        while (count := bisect_left(numbers, span_end, key=offsets.__getitem__)) < len(numbers):
            number = numbers[count]
            checkpoints.add(run.starts[count], sequence, offsets[number], run.block.crcs[number])
            span_end = offsets[number] + CHECKPOINT_BYTES
        self._segments[sequence] = run.path, offsets[numbers[-1] + 1]
        self._floor, self.last_index = min(self._floor, run.first), run.stop - 1

    def truncate(self, first: int, last: int) -> None:
        """Drop the entries outside a range."""
        self._checkpoints.drop_after(last if first <= last else 0)
        self._checkpoints.drop_before(first)
        self._floor, self.last_index = first, last
        self._prune_segments()

    def forget(self, path: Path) -> None:
        """Drop the entries in a segment that was purged, and all before them."""
        self._checkpoints.drop_segments(next(key for key, (found, _) in self._segments.items() if found == path))
        self._prune_segments()

    def _prune_segments(self) -> None:
        if not self._checkpoints:
            self._segments.clear()
        while self._segments and (oldest := next(iter(self._segments))) < self._checkpoints[0].segment:
            del self._segments[oldest]

    def find(self, index: int) -> Span:
        """Return the span that holds an entry."""
        (_, sequence, offset, crc), next_index = self._checkpoints.find(index)
        path, end = self._segments[sequence]
        return Span(path, Position(offset, crc), min(offset + CHECKPOINT_BYTES, end), next_index or self.last_index + 1)
