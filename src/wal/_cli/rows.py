# SPDX-License-Identifier: Apache-2.0
"""The records of a log, for people. No record classes are needed."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict
from itertools import groupby, pairwise
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

import wal
from wal import RecordType

from .._backup.copy import read_durable
from .._backup.salvage import maker_metadata
from .._disk.files import OPERATING_SYSTEM, real_path
from .._engine.directory import SegmentName, first_needed, list_segments, segments_after
from .._engine.inspection import RawRecord, salvage_segments
from .._engine.saves import SaveReader
from .._engine.tail import published
from .._log.local.shared_writer import value_before
from .._queue import jobs
from .._queue.attempts import Recorded
from .._segment.batch import QUEUE, Batch, unpack
from .._times import format_time

CHECK_S = 1.0


class Row(NamedTuple):
    """
    A value of ``wal.open``, or another record, and where it is: the segment or the object in a store, and the offset.

    ``time_ns`` is when a value was appended. The values of a queue have the types JOB, TRY, DONE, and FAIL.
    """

    segment: str
    offset: int
    type: str
    fields: dict[str, Any]
    data: bytes
    time_ns: int = 0


class LogRows:
    """
    Reads a log from its first to its last record, or only the end.

    Attributes:
        path: Its directory.
        has_values: Whether this is a log of ``wal.open``, or a similar one.
        is_queue: Whether it is a queue.
    """

    def __init__(self, path: Path) -> None:
        self.path = real_path(path)
        self._names = list_segments(OPERATING_SYSTEM, self.path)
        if not self._names:
            raise wal.WALNotFoundError(self.path, "there is no log in this directory")
        maker = maker_metadata(self.path)
        self.has_values = maker is not None
        self.is_queue = maker == QUEUE

    def read(self, first: int = 0) -> Iterator[Row | wal.CorruptionError]:
        """Yield what is intact, and each gap. Segments that end before the index ``first`` may be left out."""
        names = self._names
        with suppress(wal.CorruptionError):  # then nobody knows where the index is
            if self.has_values:
                while len(names) > 1 and value_before(OPERATING_SYSTEM, self.path, names[1]) < first:
                    names = names[1:]
            else:
                names = names[first_needed(names, first - 1) or 0 :]
        return self._read(names)

    def _read(self, names: list[SegmentName]) -> Iterator[Row | wal.CorruptionError]:
        for found in self._records(names):
            if isinstance(found, wal.CorruptionError):
                yield found
            else:
                yield from self._rows(found.path.name, found.offset, found.type, found.data)

    def _records(self, names: list[SegmentName]) -> Iterator[RawRecord | wal.CorruptionError]:
        tail = published(self.path)
        for found in salvage_segments(OPERATING_SYSTEM, self.path, names):
            if tail and (SegmentName.parse(found.path.name).sequence, found.offset) >= (tail.sequence, tail.end):
                return  # this was never acknowledged
            yield found

    def batches(self) -> Iterator[Batch | wal.CorruptionError]:
        """
        Yield the intact values of a log of ``wal.open`` in the order of their indexes, and each gap.

        If a disk has written a part of the log to the wrong place, batches are there twice, or in the wrong order. So
        they are sorted within each segment, and those that do not belong in it are left out.
        """
        ends = {str(name): following.first_index for name, following in pairwise(self._names)}
        for path, records in groupby(self._records(self._names), attrgetter("path")):
            entries = range(SegmentName.parse(path.name).first_index, ends.get(path.name, 1 << 64))
            batches: dict[int, Batch] = {}
            for found in records:
                if isinstance(found, wal.CorruptionError):
                    yield found
                elif found.type is RecordType.ENTRY and (batch := unpack(found.data)).entry in entries:
                    batches[batch.entry] = batch
            for entry in sorted(batches):
                yield batches[entry]

    def read_last_segment(self) -> Iterator[Row | wal.CorruptionError]:
        """Yield what is intact in the last segment, and each gap."""
        return self._read(self._names[-1:])

    def newest(self, count: int) -> list[Row | wal.CorruptionError]:
        """Return the last ones."""
        rows: deque[Row | wal.CorruptionError] = deque()
        for name in reversed(self._names):
            rows.extendleft(reversed(deque(self._read([name]), count - len(rows))))
            if len(rows) == count:
                break
        return list(rows)

    def follow(self, count: int) -> Iterator[list[Row]]:
        """Yield the last ones, and then again and again those that were written since."""
        start = next((row for row in self.newest(count) if isinstance(row, Row)), None)
        names = [name for name in self._names if start and str(name) >= start.segment] or self._names[-1:]
        reader = read_durable(self.path, names)
        rows: deque[Row] = deque(maxlen=count)
        next_check = time.monotonic()
        while True:
            try:
                rows.extend(self._new_rows(reader))
                if not rows and time.monotonic() > next_check:
                    reader.check_end()  # perhaps nothing comes because of damage
                    next_check = time.monotonic() + CHECK_S
            except wal.WALNotFoundError:  # the next segment was purged: continue with the oldest one that is left
                reader = read_durable(self.path, segments_after(OPERATING_SYSTEM, self.path, None))
            yield list(rows)
            rows = deque()

    def first_index(self) -> int:
        """Return the index at which the log starts."""
        with suppress(wal.CorruptionError):
            if self.has_values:
                return value_before(OPERATING_SYSTEM, self.path, self._names[0]) + 1
        return max(self._names[0].first_index, 1)

    def _new_rows(self, reader: SaveReader) -> Iterator[Row]:
        for save in reader:
            for frame in save:
                if frame.type is not RecordType.CRC:
                    yield from self._rows(reader.path.name, frame.offset, RecordType(frame.type), frame.data)

    def _rows(self, segment: str, offset: int, type: RecordType, data: bytes) -> Iterator[Row]:
        if not self.has_values:
            yield Row(segment, offset, type.name, fields(type, data), data)
        elif type is RecordType.ENTRY:
            batch = unpack(data)
            for index, value in enumerate(batch.values, batch.first):
                yield value_row(segment, offset, index, value, batch.time_ns, is_queue=self.is_queue)


def value_row(segment: str, offset: int, index: int, value: bytes, time_ns: int, *, is_queue: bool) -> Row:
    """Return the row for a value of ``wal.open``, or for a record of a queue."""
    saved = format_time(time_ns / 1e9)
    kind, shown = _job(value) if is_queue else ("VALUE", text_or_hex(value))
    return Row(segment, offset, kind, {"index": index, "time": saved} | shown, value, time_ns)


def _job(record: bytes) -> tuple[str, dict[str, Any]]:
    """Return the kind of a record of a queue, and what it says."""
    kind, replaces, data, error, name, _ = jobs.unpack(record)
    if kind == jobs.TRIED:  # in a store, attempts are in the log
        return "TRY", {"job": name, "attempts": Recorded.decode(data).attempts}
    if kind == jobs.DONE and not replaces:  # a process has started to take jobs
        return "START", {}
    found: dict[str, Any] = {"job": replaces} if replaces else {}
    if error:
        found["error"] = error
    return kind.decode().strip().upper(), found | text_or_hex(data) if data or kind == jobs.JOB else found


_CLASSES: dict[RecordType, tuple[Any, ...]] = {
    RecordType.METADATA: (),
    RecordType.ENTRY: (wal.Entry, wal.etcd.Entry),
    RecordType.STATE: (wal.CommitState, wal.etcd.HardState),
    RecordType.SNAPSHOT: (wal.SnapshotMarker, wal.etcd.Snapshot),
}


def fields(type: RecordType, data: bytes) -> dict[str, Any]:
    """Return what a record says: the fields of the classes that come with ``wal``, and data as text or hexadecimal."""
    found: dict[str, Any] = {}
    for cls in _CLASSES[type]:
        with suppress(ValueError):
            record = cls.unmarshal(data)
            if record.marshal() == data:
                found = asdict(record)
                data = found.pop("data", found.pop("conf_state", b""))
                if kind := found.pop("type", 0):
                    found["entry_type"] = kind
                break
    return found | text_or_hex(data) if data or not found else found


def text_or_hex(data: bytes) -> dict[str, str]:
    """Return data as text if most of it is printable, or in hexadecimal."""
    with suppress(UnicodeDecodeError):
        text = data.decode()
        if sum(map(str.isprintable, text)) * 4 >= len(text) * 3:
            return {"text": text}
    return {"hex": data.hex()}
