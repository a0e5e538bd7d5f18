# SPDX-License-Identifier: Apache-2.0
"""
Write values that already have indexes to a new log.

Keeping the indexes keeps everything valid that refers to them: consumer positions, the snapshots of a state machine,
and the records that mark jobs as done. Where values are missing, the new log has a gap.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from itertools import chain, islice
from pathlib import Path
from typing import Protocol

from .._disk.files import OPERATING_SYSTEM
from .._engine.locks import retention_lock
from .._log.local.shared_writer import SharedWriter
from .._log.local.trimming import trim
from .._log.log import SEGMENT_BYTES
from .._segment.batch import Batch

_FS = OPERATING_SYSTEM


class IndexedWriter(Protocol):
    """
    A new log, local or remote.

    Attributes:
        group_bytes: The preferred size of one ``add``.
        keeps_times: Whether values with different timestamps must be added separately.
    """

    group_bytes: int
    keeps_times: bool

    def add(self, first: int, time_ns: int, values: Sequence[bytes]) -> None:
        """Append values with consecutive indexes, possibly after a gap."""


def write_indexed(writer: IndexedWriter, batches: Iterable[Batch]) -> list[range]:
    """Regroup batches for a writer, and return the ranges of indexes that were written."""
    written: list[range] = []
    for first, time_ns, values in _regroup(batches, writer.group_bytes, writer.keeps_times):
        writer.add(first, time_ns, values)
        add_range(written, range(first, first + len(values)))
    return written


def _regroup(batches: Iterable[Batch], limit: int, keeps_times: bool) -> Iterator[tuple[int, int, list[bytes]]]:
    group: list[bytes] = []
    next_index = size = time_ns = 0
    for batch in batches:
        for index, value in enumerate(batch.values, batch.first):
            if index < next_index:
                continue  # salvaged from a fragment of another log that was stored as a value
            length = len(value) + 4
            if group and (index != next_index or size + length > limit or (keeps_times and batch.time_ns != time_ns)):
                yield next_index - len(group), time_ns, group
                group, size = [], 0
            group.append(value)
            size += length
            next_index, time_ns = index + 1, batch.time_ns
    if group:
        yield next_index - len(group), time_ns, group


def add_range(ranges: list[range], new: range) -> None:
    """Append a range, or extend the last one if they are adjacent."""
    ranges.append(range(ranges.pop().start, new.stop) if ranges and ranges[-1].stop == new.start else new)


def missing_ranges(present: Sequence[range], expected: range) -> list[range]:
    """Return the parts of ``expected`` that sorted ranges do not cover."""
    stops = [expected.start, *(run.stop for run in present)]
    starts = [*(run.start for run in present), expected.stop]
    return [range(stop, start) for stop, start in zip(stops, starts, strict=True) if stop < start]


def write_local_log(target: Path, metadata: bytes, indexes: range, batches: Iterable[Batch]) -> list[range]:
    """
    Create a log of values in a directory, sync its files, and return the ranges of indexes that were written.

    The log spans at least ``indexes``, even if values are missing at either end. A timestamp of 0 means now.
    """
    batches = iter(batches)
    head = list(islice(batches, 1))
    first = min([indexes.start, *(batch.first for batch in head)])
    with closing(_LocalWriter(target, metadata)) as writer:
        writer.skip_to(first)
        with retention_lock(target):
            trim(_FS, target, first)
        written = write_indexed(writer, chain(head, batches))
        writer.skip_to(indexes.stop)  # consumers would skip new values that reused these indexes
    return written


class _LocalWriter:
    group_bytes = 4096  # future damage costs a whole group
    keeps_times = True

    def __init__(self, path: Path, metadata: bytes) -> None:
        self._writer = SharedWriter(_FS, path, segment_bytes=SEGMENT_BYTES, sync=False, metadata=metadata)
        self._next_index = 1

    def skip_to(self, index: int) -> None:
        if index > self._next_index:
            self._writer.rotate(index)
            self._next_index = index

    def add(self, first: int, time_ns: int, values: Sequence[bytes]) -> None:
        self.skip_to(first)
        self._writer.commit(values, sum(map(len, values)), time_ns)
        self._next_index += len(values)

    def close(self) -> None:
        self._writer.close()
