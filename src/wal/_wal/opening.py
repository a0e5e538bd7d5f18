# SPDX-License-Identifier: Apache-2.0
"""
Creating a log, and opening one for appending after whatever happened to it.

Both pass an ``Opened``, which is all that a ``WAL`` needs, to the callback ``make``. So a half-open ``WAL`` never
exists. If ``make`` raises or is interrupted, the log is closed again.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from .._disk.files import (
    OPERATING_SYSTEM,
    FileSystem,
    make_directories,
    remove_directories,
    sync_parent,
)
from .._engine.directory import LogDirectory, SegmentName, list_segments, segments_after
from .._engine.observer import Observer
from .._engine.repair import RepairReport, truncate_tail
from .._engine.saves import SaveReader, read_head
from .._errors import CorruptionError, RecordTypeError, WALExistsError, WALLockedError
from .._locations import check_not_a_store
from .._options import flag
from .._segment.batch import MAKERS
from .._segment.encoder import SegmentWriter, encode, rewrite_unsynced
from .._segment.format import Payload, RecordType
from .marshal import MAX_RECORD_BYTES, LogState, Marshaller
from .records import Snapshot
from .replay import LogContents, Replay

SEGMENT_BYTES = 64_000_000
MIN_SEGMENT_BYTES = 4096

_T = TypeVar("_T")

_CRC, _METADATA = RecordType.CRC.value, RecordType.METADATA.value


@dataclass(frozen=True, slots=True)
class Settings:
    """The values of ``Options``, checked."""

    segment_bytes: int = SEGMENT_BYTES
    max_record_bytes: int = MAX_RECORD_BYTES
    sync: bool = True
    save_marks: bool = True
    observer: Observer | None = None
    fs: FileSystem = OPERATING_SYSTEM

    def __post_init__(self) -> None:
        for option in fields(self):
            value, default = getattr(self, option.name), option.default
            if isinstance(default, bool):
                value = flag(option.name, value, default=default)
            object.__setattr__(self, option.name, default if value is None else value)
        if self.segment_bytes < MIN_SEGMENT_BYTES:
            raise ValueError(f"segment_bytes must be at least {MIN_SEGMENT_BYTES}")
        if not isinstance(self.observer, Observer | None):
            raise TypeError(f"{self.observer!r} is not an Observer")


class Opened(NamedTuple):
    """
    A log that is locked and ready for appending.

    Attributes:
        settings: The options.
        marshaller: Turns records into bytes.
        directory: Its directory, with the locks.
        writer: Appends to the last segment.
        state: What the log holds.
        metadata: The bytes given to ``WAL.create``.
        snapshots: The markers of the snapshots at which it can be opened.
        repaired: What was truncated, or ``None``.
        full_at: The length at which the last segment is full. 0 if it has no save marks, as one from a Go program: a
            torn write after them would look like damage, so the log continues in a new segment.
    """

    settings: Settings
    marshaller: Marshaller
    directory: LogDirectory
    writer: SegmentWriter
    state: LogState
    metadata: bytes
    snapshots: list[Any]
    repaired: RepairReport | None
    full_at: int
    start: Snapshot | None = None
    """The snapshot at which the log was opened."""


def create_log(
    path: Path, metadata: bytes, settings: Settings, marshaller: Marshaller, make: Callable[[Opened], _T]
) -> _T:
    """
    Create a log, and return what ``make`` makes of it. See ``WAL.create``.

    When this returns, the log is durable. If this raises, nothing has changed.
    """
    metadata = marshaller.check_bytes("metadata", metadata)
    nothing = marshaller.registry.snapshot.empty()
    if nothing.index != 0:
        raise RecordTypeError(f"{nothing!r:.80} is not the marker of a snapshot that covers nothing")
    marker = marshaller.marshal_snapshot(nothing)
    fs = settings.fs
    check_not_a_store(path)
    made = make_directories(fs, path)
    try:
        directory = LogDirectory(fs, path)
    except WALLockedError:
        raise  # the directory is in use
    except BaseException:
        remove_directories(fs, made)
        raise
    try:
        if list_segments(fs, path):
            raise WALExistsError(path, "there is a log already. Open it with WAL.open or read_wal")
        directory.remove_temporary_files()
        sync_parent(fs, path)
        writer = create_segment(directory, SegmentName(0, 0), 0, metadata, [marker], marked=settings.save_marks)
        full_at = settings.segment_bytes
        return make(Opened(settings, marshaller, directory, writer, LogState(), metadata, [nothing], None, full_at))
    except BaseException:
        remove_directories(fs, made)
        directory.close()
        raise


def open_log(
    path: Path,
    snapshot: Snapshot | None,
    settings: Settings,
    marshaller: Marshaller,
    make: Callable[[Opened, LogContents[Any]], _T],
    *,
    after: int = 0,
) -> _T:
    """
    Open a log for appending, and return what ``make`` makes of it. See ``WAL.open``.

    When this returns, everything in the log is durable.

    Args:
        path: The directory of the log.
        snapshot: Start at this snapshot; by default at the oldest one in the log.
        settings: The options.
        marshaller: Turns records into bytes.
        make: Is called with the log and what it holds.
        after: Leave out entries up to this index. This saves their memory.
    """
    fs, start = settings.fs, snapshot.index if snapshot else None
    _check_kind(fs, path)
    directory = LogDirectory(fs, path)
    try:
        names = segments_after(fs, path, start)
        directory.open_segments(names)  # from now on, none of them can be purged
        directory.remove_temporary_files()
        directory.sync()
        replay = Replay(fs, path, start, marshaller.registry, reader=SaveReader(fs, path, names))
        contents = replay.contents(after=after)
        segment, file = replay.reader.segment, directory.newest[1]
        repaired = None
        if contents.tail:
            repaired = truncate_tail(file, segment.end.offset, contents.tail.reason)
        rewrite_unsynced(file, segment)
        writer = SegmentWriter(file, segment.end.offset, segment.end.crc or 0, marked=settings.save_marks)
        state = LogState(replay.last_entry, replay.last_snapshot, replay.state_data)
        snapshots = replay.valid_snapshots(replay.snapshots)
        full_at = settings.segment_bytes if segment.marked or not settings.save_marks else 0
        opened = Opened(
            settings, marshaller, directory, writer, state, contents.metadata, snapshots, repaired, full_at, snapshot
        )
        return make(opened, contents)
    except BaseException:
        directory.close()
        raise


def _check_kind(fs: FileSystem, path: Path) -> None:
    """Raise an error if ``wal.open`` has made this log: other processes may append to it."""
    with suppress(FileNotFoundError, CorruptionError):  # which are reported later
        names = list_segments(fs, path)
        if names and (maker := MAKERS.get(read_head(fs, path, names[-1])[1].data)):
            raise WALExistsError(path, f"{maker} has made this log. Open it with {maker}, or use WALReader")


def create_segment(
    directory: LogDirectory, name: SegmentName, crc: int, metadata: bytes, records: list[Payload], *, marked: bool
) -> SegmentWriter:
    """
    Create a segment, and return its writer. When this returns, its head is durable.

    Args:
        directory: The directory of the log.
        name: The name of the segment.
        crc: The CRC of everything before it.
        metadata: The metadata of the log.
        records: What else belongs in the head.
        marked: Whether to write save marks.
    """
    head, crc = encode([[(_CRC, b""), (_METADATA, metadata), *records]], crc, synced=True, marked=marked)
    return SegmentWriter(directory.create_segment(name, head), len(head), crc, marked=marked)
