# SPDX-License-Identifier: Apache-2.0
"""
A new log with what is intact of a damaged one.

The values keep their indexes, so that what refers to them remains true: the positions of consumers, the snapshots of a
state machine, and the records that say which jobs of a queue are done. Where values are lost, the new log has a gap.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from pathlib import Path

from .._disk.files import OPERATING_SYSTEM
from .._engine.inspection import RawRecord, salvage
from .._engine.tail import TAIL, read_tail, retention_lock
from .._log.local.position import committed_positions
from .._log.local.retention import trim
from .._log.local.shared_writer import SharedWriter, read_metadata
from .._log.log import SEGMENT_BYTES
from .._queue.jobs import is_record
from .._segment.batch import LOG, MAKERS, QUEUE, STATE_MACHINE
from .._wal.snapshots import Snapshotter
from .copy import copy_other_files

_FS = OPERATING_SYSTEM
_GROUP_BYTES = 4096
"""Save about this much together. If the new log is damaged one day, all of it is lost at once."""


def maker_metadata(path: Path) -> bytes | None:
    """
    Return the metadata of a log of batches, also if it is damaged, or ``None`` if this is a log of ``WAL.create``.

    If the heads of all segments are damaged, the values show who has written them.
    """
    metadata = read_metadata(_FS, path)
    if metadata is not None:
        return metadata if metadata in MAKERS else None
    for found in salvage(path):
        if isinstance(found, RawRecord) and found.values:
            if is_record(found.values[0][1]):
                return QUEUE
            return STATE_MACHINE if Snapshotter(path).indexes() else LOG
    return None


def save_salvaged(source: Path, target: Path, first: int, values: Iterable[tuple[int, int, bytes]]) -> list[range]:
    """
    Write the values of a damaged log to a new one, and copy the snapshots and the positions of consumers.

    See ``save_values``.
    """
    saved = save_values(target, maker_metadata(source) or LOG, first, values, first_unused_index(source))
    copy_other_files(source, target)
    return saved


def save_values(
    target: Path, metadata: bytes, first: int, values: Iterable[tuple[int, int, bytes]], unused: int = 1
) -> list[range]:
    """
    Write values to a new log, with the indexes that they have.

    When this returns, the files are durable, but not yet their names.

    Args:
        target: The directory of the new log.
        metadata: Says who makes it, as in ``MAKERS``.
        first: The index at which it starts.
        values: The index of each value, when it was appended (0 if that is not known), and the value.
        unused: Values that are appended later get this index or a later one.

    Returns:
        The indexes of the values. Between two ranges, some are lost.
    """
    saved: list[range] = []
    group: list[bytes] = []
    size, next_index, group_time_ns = 0, 1, 0

    def commit() -> None:
        if group:
            start = writer.commit(group, size, group_time_ns).first
            if saved and saved[-1].stop == start:
                start = saved.pop().start
            saved.append(range(start, next_index))
            group.clear()

    writer = SharedWriter(_FS, target, segment_bytes=SEGMENT_BYTES, sync=False, metadata=metadata)
    try:
        values = iter(values)
        start = next(values, None)
        if start is not None:
            first, values = min(first, start[0]), chain([start], values)
        if first > 1:
            writer.rotate(next_index := first)
            with retention_lock(target):
                trim(_FS, target, first)  # as it was in the damaged log
        for index, time_ns, value in values:
            if index < next_index:
                continue  # a piece of another log, which was stored as a value
            if index != next_index or time_ns != group_time_ns or size > _GROUP_BYTES:
                commit()
                size, group_time_ns = 0, time_ns
            if index != next_index:
                writer.rotate(index)
            group.append(value)
            size += len(value)
            next_index = index + 1
        commit()
        # Values that are lost at the end had indexes, too. If new ones got these, consumers would skip them.
        if unused > next_index:
            writer.rotate(unused)
    finally:
        writer.close()
    return saved


def first_unused_index(source: Path) -> int:
    """Return the index after all that the damaged log has had, as far as other files show."""
    used = [*committed_positions(source).values(), *Snapshotter(source).indexes()]
    if tail := read_tail(source / TAIL):  # also one from before the last start of the machine: this was durable once
        used.append(tail.value)
    return max(used, default=0) + 1
