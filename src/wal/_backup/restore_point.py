# SPDX-License-Identifier: Apache-2.0
"""Decide where a point-in-time restore ends."""

from __future__ import annotations

from bisect import bisect_left
from typing import Any

from .._errors import RecordTypeError
from .._options import integer
from .._segment.batch import MAKERS, pack, unpack
from .._segment.decoder import Frame
from .._segment.entries import decode_batch, encode_batch
from .._segment.format import Payload, RecordType
from .._segment.truncation import decode_truncation
from .._times import Time, timestamp
from .._wal.records.registry import DEFAULT_REGISTRY, RecordRegistry
from .record_indexes import RecordIndexes, unambiguous_marker

UploadTimes = list[tuple[float, int]]
"""The Unix time of each upload, and the length of the segment after it."""


class RestorePoint:
    """
    The index or time up to which a log is restored. Pass it every save, in order.

    Attributes:
        is_latest: Whether there is no limit.
        metadata: The metadata of the log.
        last_index: The highest index that was included.
        markers: The indexes of the included snapshot markers; ``None`` for those of an unknown class.
        first_entry: The first index that the included truncations have left, or 0 if there was none.
    """

    def __init__(self, index: int | None, time: Time | None, registry: RecordRegistry[Any] | None) -> None:
        self.index = None if index is None else integer("to_index", index, minimum=0)
        self._time = None if time is None else timestamp("to_time", time, inclusive=True)
        if registry is None and RecordRegistry() != DEFAULT_REGISTRY:
            registry = DEFAULT_REGISTRY
        self.indexes = RecordIndexes(registry)
        self.is_latest = index is None and time is None
        self.metadata = b""
        self.last_index = 0
        self.markers: set[int | None] = set()
        self.first_entry = 0

    @property
    def has_values(self) -> bool:
        """Whether this is a log of values, as opposed to a ``WAL`` or a storage."""
        return self.metadata in MAKERS

    def includes(self, index: int, time: float) -> bool:
        """Return whether this index and this time are within the limits."""
        return (self.index is None or index <= self.index) and (self._time is None or time <= self._time)

    def is_late(self, save: list[Frame], uploads: UploadTimes) -> bool:
        """Return whether a save is newer than the time limit."""
        if self._time is None:
            return False
        if self.has_values:
            batches = [unpack(frame.data) for frame in save if frame.type is RecordType.ENTRY]
            return any(batch.time_ns / 1e9 > self._time for batch in batches)
        return uploads[bisect_left(uploads, save[-1].end, key=lambda upload: upload[1])][0] > self._time

    def cut(self, save: list[Frame]) -> list[Payload] | None:
        """Return the records to keep of a save that exceeds the index limit, or ``None`` to keep all of it."""
        records: list[Payload] = []
        for frame in save:
            data = self._cut_values(frame) if self.has_values else self._cut_record(frame)
            if data is not None:
                records.append((frame.type, data))
            if data != frame.data:
                return records
        return None

    def _cut_values(self, frame: Frame) -> bytes | None:
        if self.index is None:
            return frame.data
        if frame.type is RecordType.ENTRY:
            batch = unpack(frame.data)
            count = self._take(range(batch.first, batch.first + len(batch.values)))
            if count < len(batch.values):
                return pack(batch.entry, batch.first, batch.time_ns, batch.values[:count]) if count else None
        return frame.data

    def _cut_record(self, frame: Frame) -> bytes | None:
        if frame.type is RecordType.TRUNCATE:
            (first, last), marker = decode_truncation(frame.data)
            if not self._take(range(last, last + 1)):
                return None
            self.first_entry = first
            self.markers.add(self._marker(marker))
        elif frame.type is RecordType.SNAPSHOT:
            index = self._marker(frame.data)
            if index is not None and not self._take(range(index, index + 1)):
                return None
            if index is None and self.index is not None:
                raise _unknown_class("snapshot markers")
            self.markers.add(index)
        elif frame.type in (RecordType.ENTRY, RecordType.BATCH) and self.index is not None:
            indexes = self.indexes.entries(frame.type, frame.data)
            if indexes is None:
                raise _unknown_class("entries")
            count = self._take(indexes)
            if indexes and not count:
                return None
            if count < len(indexes):
                first, values, plain = decode_batch(frame.data)
                return encode_batch(first, values[:count], plain)
        return frame.data

    def _marker(self, data: bytes) -> int | None:
        """Return the index of a marker. Restoring the latest log must never fail on a wrong guess or registry."""
        return unambiguous_marker(data) if self.is_latest else self.indexes.marker(data)

    def _take(self, indexes: range) -> int:
        """Include the indexes that are within the limit, and return their number."""
        taken = indexes if self.index is None else range(indexes.start, min(indexes.stop, self.index + 1))
        if taken:
            self.last_index = max(self.last_index, taken[-1])
        return len(taken)


def _unknown_class(records: str) -> RecordTypeError:
    return RecordTypeError(
        f"restoring to an index needs the class of the log's {records}. Pass registry=, or --registry MODULE:NAME"
    )
