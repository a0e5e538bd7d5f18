# SPDX-License-Identifier: Apache-2.0
"""``wal.restore``: a log from its copy, as it was at any index or time."""

from __future__ import annotations

import os
from collections.abc import Collection
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

from .._deprecation import legacy
from .._disk.files import CREATE, OPERATING_SYSTEM, READ_WRITE, File
from .._engine.directory import SegmentName, exists
from .._engine.removal import keep_uncopied
from .._errors import CompactedError, CorruptionError, UnavailableError
from .._log.local.cursor import last_index
from .._remote.store import Store
from .._remote.urls import open_store
from .._segment.batch import MAKERS, STATE_MACHINE, pack, unpack
from .._segment.decoder import FIRST_HEAD, HEAD, Frame, Position, SegmentReader
from .._segment.encoder import SegmentWriter
from .._segment.format import Payload, RecordType
from .._storage.remote.snapshots import StoredSnapshots
from .._times import Time, timestamp
from .._wal.reader import valid_snapshots
from .._wal.records import DEFAULT_REGISTRY, RecordRegistry
from .._wal.snapshots import Snapshotter
from .copy import new_directory
from .replica import CopiedSegment, CopyReader

_FS = OPERATING_SYSTEM

Times = list[tuple[float, int]]
"""When a segment had which length: seconds since 1970, and bytes."""


@legacy
def restore(
    store: str | Store,
    path: str | os.PathLike[str],
    *,
    to_index: int | None = None,
    to_time: Time | None = None,
    registry: RecordRegistry[Any] | None = None,
) -> None:
    """
    Bring back a log that a ``Replicator`` has copied, into a new directory.

    When this returns, the log is complete, verified, and durable. If it raises, the directory does not exist.

    Args:
        store: The URL of the copy, or a store of ``wal.stores``.
        path: The new directory.
        to_index: The last value or entry to bring back; by default everything. A log of ``WAL`` may have replaced
            entries: it is restored as it was before it had any entry after this one.
        to_time: Bring back the log as it was at this time. ``wal.open`` stores the time of each save. For a log of
            ``WAL``, it is the time at which it was copied.
        registry: The record classes of a log of ``WAL``, for ``to_index``.

    Raises:
        WALExistsError: There is something at ``path``, or the store has no copy, but something else.
        WALNotFoundError: The store is empty.
        CorruptionError: Something is damaged or missing in the store. The message says what.
        CompactedError: The copy does not go back that far.
        UnavailableError: The copy does not have this index yet.
    """
    goal = _Goal(to_index, to_time, registry)
    with new_directory(path) as new:
        source = open_store(store) if isinstance(store, str) else store
        try:
            _FS.mkdir(new)
            _restore(CopyReader(source), new, goal)
        finally:
            source.close()


class _Goal:
    """Up to which index or time a log is wanted."""

    def __init__(self, index: int | None, time: Time | None, registry: RecordRegistry[Any] | None) -> None:
        self.index = index
        self.registry = registry or DEFAULT_REGISTRY
        self.last_index = 0
        """The greatest index that was read."""
        self.maker = b""
        """The metadata of the log."""
        self._time = None if time is None else timestamp("to_time", time, inclusive=True)
        self.wants_all = index is None and time is None
        """Whether everything is wanted."""

    @property
    def has_batches(self) -> bool:
        """Whether this is a log of values, as that of ``wal.open``."""
        return self.maker in MAKERS

    def includes(self, index: int, time: float) -> bool:
        """Return whether something with this index, and from this time, is wanted."""
        return (self.index is None or index <= self.index) and (self._time is None or time <= self._time)

    def is_late(self, save: list[Frame], times: Times) -> bool:
        """
        Return whether a save is from a later time than the one that is wanted.

        Args:
            save: The save.
            times: When its segment had which length in the copy.
        """
        if self._time is None:
            return False
        if self.has_batches:
            batches = [unpack(frame.data) for frame in save if frame.type is RecordType.ENTRY]
            return any(batch.time_ns / 1e9 > self._time for batch in batches)
        return next((time for time, size in times if size >= save[-1].end), 0.0) > self._time

    def part(self, save: list[Frame]) -> list[Payload] | None:
        """Return the records that are wanted of a save with too great indexes, or ``None`` if all of it is wanted."""
        if self.index is None:
            return None
        records: list[Payload] = []
        for frame in save:
            data = self._part_of_record(frame, self.index)
            if data is not None:
                records.append((frame.type, data))
            if data != frame.data:
                return records
        return None

    def _part_of_record(self, frame: Frame, last: int) -> bytes | None:
        """Return what a record has up to an index."""
        if self.has_batches and frame.type is RecordType.ENTRY:
            batch = unpack(frame.data)
            values = batch.values[: max(last + 1 - batch.first, 0)]
            if not values:
                return None
            self.last_index = batch.first + len(values) - 1
            if len(values) < len(batch.values):
                return pack(batch.entry, batch.first, batch.time_ns, values)
        elif frame.type in (RecordType.ENTRY, RecordType.SNAPSHOT):
            record = self.registry.entry if frame.type is RecordType.ENTRY else self.registry.snapshot
            index = record.unmarshal(frame.data).index
            if index > last:
                return None
            self.last_index = max(self.last_index, index)
        return frame.data


class _Segment(NamedTuple):
    """A segment that was restored, and how much of it is wanted."""

    name: str
    found: SegmentReader
    wanted: Position
    rest: list[Payload] | None
    """What is wanted of the next save, if that goes too far."""
    has_saves: bool
    """Whether any of its saves is wanted, besides its head."""


def _restore(copy: CopyReader, directory: Path, goal: _Goal) -> None:
    """Write the files of a log to a directory, up to the goal."""
    first, last = CopiedSegment(), None
    pieces = copy.pieces(lambda segment: goal.includes(segment.first_index, segment.started))
    for name, some in groupby(pieces, lambda piece: piece.segment.name):
        with File(_FS, directory / name, CREATE) as file:
            times: Times = []
            for piece in some:
                first = first if first.name else piece.segment
                file.write(piece.records, piece.offset)
                times.append((piece.time, piece.offset + len(piece.records)))
            _FS.fsync(file.fd)
            segment = _check(file, copy.path / name, last, times, goal)
        if last and segment.wanted.offset < segment.found.end.offset and not segment.has_saves and not segment.rest:
            _FS.unlink(directory / name)  # this segment and all later ones are too late
            break
        last = segment
        if last.rest is not None:
            break
    assert last is not None
    if last.wanted.offset:
        with File(_FS, directory / last.name, READ_WRITE) as file:
            _FS.truncate(file.fd, last.wanted.offset)
            writer = SegmentWriter(file, last.wanted.offset, last.wanted.crc or 0, marked=last.found.marked)
            writer.write([last.rest or []])
            writer.write_footer()
    else:
        _FS.unlink(directory / last.name)  # the log did not have this segment yet
    if goal.wants_all:
        # This log can continue its copy, so it must not remove what follows.
        keep_uncopied(_FS, directory, SegmentName.parse(last.name), copy.place)
    elif last.rest is None and goal.index is not None and goal.last_index < goal.index:
        raise UnavailableError(goal.index, f"{copy.path}: the copy ends with index {goal.last_index}")
    if not exists(directory) or not _restore_snapshots(copy.snapshots, directory, first, goal):
        reason = (
            "the copy does not go back that far" if not goal.wants_all else "the snapshot that the log needs is missing"
        )
        raise CompactedError(goal.index or 0, f"{copy.path}: {reason}")


def _check(file: File, name: Path, before: _Segment | None, times: Times, goal: _Goal) -> _Segment:
    """Check that a segment continues the one before, and find out how much of it is wanted."""
    is_first = not SegmentName.parse(name.name).sequence
    crc = before.found.end.crc if before else 0 if is_first else None
    segment = SegmentReader(file.read, file.size(), Position(0, crc), FIRST_HEAD if is_first else HEAD)
    wanted, rest, has_saves = segment.end, None, False
    for save in segment:
        if save[0].type is RecordType.CRC:
            goal.maker = save[1].data
        if not goal.is_late(save, times):  # otherwise, a later one may be in time, since clocks are sometimes wrong
            rest = goal.part(save)
            if rest is not None:
                break
            wanted, has_saves = segment.end, save[0].type is not RecordType.CRC
    if rest is None and segment.end.offset < segment.size:
        reason = "the copy is damaged: what is here does not continue what is before it"
        raise CorruptionError(name, segment.end.offset, reason)
    return _Segment(name.name, segment, wanted, rest, has_saves)


def _restore_snapshots(copied: StoredSnapshots, directory: Path, first: CopiedSegment, goal: _Goal) -> bool:
    """
    Restore the snapshots that belong to a log.

    Args:
        copied: The copied snapshots. A log of ``WAL`` may have its snapshots elsewhere.
        directory: Where the log is.
        first: Its first segment.
        goal: What is wanted.

    Returns:
        Whether the log can be opened with them.
    """
    indexes = copied.indexes()
    wanted: Collection[int] = range(first.first_index - 1, 1 << 63)
    if goal.has_batches:  # they may also cover values that were not copied yet
        wanted = range(first.first_index - 1, last_index(directory) + 1)
    elif not goal.wants_all:
        wanted = {snapshot.index for snapshot in valid_snapshots(directory, registry=goal.registry)}
    found = [index for index in indexes if index in wanted]
    for index in found:
        Snapshotter(directory).save(copied.read(index))
    if not SegmentName.parse(first.name).sequence:
        return True
    if goal.has_batches and goal.maker != STATE_MACHINE:
        return goal.wants_all or last_index(directory) >= first.first_index
    return bool(found if indexes else wanted)
