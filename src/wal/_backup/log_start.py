# SPDX-License-Identifier: Apache-2.0
"""
Check that a log has a snapshot for what it has removed. Without one, it does not open, and neither does its backup.

The check needs no record classes. It cannot tell a storage that has lost every snapshot file from a ``WAL`` whose
application keeps them elsewhere, so both pass.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._engine.directory import SegmentName, list_segments
from .._engine.kinds import value_before
from .._engine.saves import read_head, retry_if_purged
from .._errors import CorruptionError
from .._segment.batch import MAKERS, STATE_MACHINE
from .._segment.decoder import Frame
from .._segment.format import RecordType
from .._wal.head import read_first_entry
from .._wal.snapshots import Snapshotter


class LostSnapshotError(CorruptionError):
    """No intact snapshot covers the start of a log."""


@dataclass
class LogStart:
    """
    Which snapshot a log needs.

    Attributes:
        index: The lowest index that it may have, or 0 if the log needs none.
        metadata: The metadata of the log.
        is_truncated: Whether a truncation has dropped entries. The newest snapshot then stays valid at any index.
    """

    index: int = 0
    metadata: bytes | None = None
    is_truncated: bool = False

    @classmethod
    def read(cls, path: Path, fs: FileSystem = OPERATING_SYSTEM) -> LogStart:
        """Read the segment heads of a local log."""

        def read() -> LogStart:
            start, names = cls(), list_segments(fs, path)
            for name in names:
                head = read_head(fs, path, name, 4)
                if head[1].data in MAKERS:
                    return cls.of_values(head[1].data, value_before(fs, path, name) + 1)
                start.add_head(name, head)
            if first_entry := read_first_entry(fs, path, names[-1]):
                start.index, start.is_truncated = max(start.index, first_entry - 1), True
            return start

        try:
            return retry_if_purged(read)
        except CorruptionError:  # whatever reads that segment reports it
            return cls()

    @classmethod
    def of_values(cls, metadata: bytes, first_index: int) -> LogStart:
        """Return the start of a log of values. Only a state machine depends on its snapshots."""
        return cls(first_index - 1 if metadata == STATE_MACHINE else 0, metadata)

    def add_head(self, name: SegmentName, records: list[Frame]) -> None:
        """Apply the first records of a ``WAL`` segment. Call it for each segment, in order."""
        end = next((count for count, frame in enumerate(records, 1) if frame.mark.ends_save), None)
        head = {frame.type: frame.data for frame in records[:end]}
        is_start = self.metadata is None or RecordType.SNAPSHOT in head  # the first segment, or a restart
        self.index = name.first_index if is_start else min(self.index, name.first_index)
        self.metadata = head.get(RecordType.METADATA, b"")
        self.is_truncated = RecordType.TRUNCATE in head

    def check(self, snapshots: Snapshotter, intact: Collection[int] = ()) -> None:
        """Raise ``LostSnapshotError`` unless the log opens with these snapshots, or with one known to be ``intact``."""
        if not self.index:
            return
        checked, usable = None, []
        # List again after a failure, since the writer may have replaced the snapshots meanwhile.
        while (indexes := sorted({*snapshots.indexes(), *intact}, reverse=True)) != checked:
            if not indexes and self.metadata != STATE_MACHINE:
                return
            usable = indexes[: max(sum(index >= self.index for index in indexes), self.is_truncated)]
            if any(index in intact or snapshots.is_intact(index) for index in usable):
                return
            checked = indexes
        reason = f"the log needs a snapshot at index {self.index} or later, and has no intact one"
        raise LostSnapshotError(snapshots.path / f"{usable[0] if usable else self.index:016x}.snap", 0, reason)
