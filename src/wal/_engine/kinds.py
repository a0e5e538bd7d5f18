# SPDX-License-Identifier: Apache-2.0
"""
Which kind of log a directory holds.

The metadata in each segment's head decides. ``wal.open``, ``Queue`` and ``StateMachine`` write the reserved values in
``MAKERS``; their logs are *shared* between processes. Any other metadata belongs to a ``WAL``.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._errors import CorruptionError, WALExistsError
from .._segment.advice import salvage_advice
from .._segment.batch import LOG, MAKERS, QUEUE, STATE_MACHINE
from .._segment.format import RecordType
from .._segment.protobuf import read_varint
from .directory import SegmentName, list_segments
from .saves import read_head


def read_metadata(fs: FileSystem, path: Path) -> bytes | None:
    """Return the metadata of a log, or ``None`` if no segment has an intact head."""
    for name in list_segments(fs, path):
        with suppress(CorruptionError, FileNotFoundError):  # it may just have been purged
            return read_head(fs, path, name, 2)[1].data
    return None


def is_shared(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> bool:
    """Return whether a log was created by ``wal.open``, a queue or a state machine."""
    return read_metadata(fs, path) in MAKERS


def check_not_shared(fs: FileSystem, path: Path) -> None:
    """Raise ``WALExistsError`` if a directory holds a log to which a ``WAL`` must not append."""
    with suppress(FileNotFoundError):
        if (found := read_metadata(fs, path)) and found in MAKERS:
            raise wrong_kind(path, found)


def check_not_split(fs: FileSystem, path: Path) -> None:
    """Raise ``WALExistsError`` if a new log in this directory would hide a storage in ``wal/`` and ``snap/``."""
    segments = path / "wal"
    if fs.is_directory(path / "snap") and fs.is_directory(segments) and list_segments(fs, segments):
        reason = "this is a storage with the directories wal/ and snap/. Open it with wal.open_storage"
        raise WALExistsError(path, reason)


def check_appendable(fs: FileSystem, path: Path, wanted: bytes) -> bytes:
    """Return the metadata with which a shared writer continues a log. Raise ``WALExistsError`` for another kind."""
    found = read_metadata(fs, path)
    if found is None:
        check_not_split(fs, path)
        return wanted
    if found != wanted and (found, wanted) != (LOG, STATE_MACHINE):  # any log of events can get a state
        raise wrong_kind(path, found)
    return found


def wrong_kind(path: Path, found: bytes) -> WALExistsError:
    """Return the error for a call that cannot open a log with this metadata."""
    advice = {
        LOG: "Open it with wal.open, or use WALReader",
        QUEUE: "Open it with wal.Queue",
        STATE_MACHINE: 'To read it, call wal.open(path, "r")',
    }.get(found, "Open it with WAL.open or read_wal")
    return WALExistsError(path, f"this log was created by {MAKERS.get(found, 'WAL.create')}. {advice}")


def metadata_differs(path: Path, offset: int, metadata: bytes) -> CorruptionError:
    """Return the error for a segment that has other metadata than the one before."""
    return CorruptionError(path, offset, f"the segment is from another log, with the metadata {metadata!r:.40}")


def value_before(fs: FileSystem, path: Path, name: SegmentName) -> int:
    """
    Return the index of the last value before a segment of a shared log.

    Raises:
        WALExistsError: This is the log of a ``WAL``.
        CorruptionError: The segment's head is damaged.
    """
    _, metadata, *rest = read_head(fs, path, name)
    if metadata.data not in MAKERS:
        raise wrong_kind(path, metadata.data)
    if not name.sequence:
        return 0
    if not rest or rest[0].type is not RecordType.STATE:
        raise CorruptionError(path / str(name), 0, f"the head of the segment is damaged. {salvage_advice(path)}")
    return read_varint(rest[0].data, 1)[0]
