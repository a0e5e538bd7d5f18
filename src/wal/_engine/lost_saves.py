# SPDX-License-Identifier: Apache-2.0
"""
Detecting that a ``WAL`` has lost its end.

A ``WAL`` has no tail, but its file ``live`` is written after each sync, and shows how far the log once reached. The
file is disposable, and may be left from an earlier log. So it never keeps a log from opening, and the next writer
overwrites it.
"""

from __future__ import annotations

import logging
from pathlib import Path

from .._disk.files import OPERATING_SYSTEM, READ, File, FileSystem, is_from_handler
from .._errors import CorruptionError
from .._segment.decoder import Decoder, Position
from .directory import SegmentName, list_segments
from .tail import FAILED, LIVE, TAIL, UNSYNCED, Tail, read_tail

_logger = logging.getLogger("wal")


def find_lost_segments(fs: FileSystem, last: Path, end: int) -> CorruptionError | None:
    """Return an error if a ``WAL`` once had segments after the one that now ends it at offset ``end``."""
    live = _read_live(fs, last.parent)
    if live is None or live.sequence <= SegmentName.parse(last.name).sequence:
        return None
    if any(name.sequence >= live.sequence for name in list_segments(fs, last.parent)):
        return None  # a writer has just started it
    newest = SegmentName(live.sequence, live.first_entry)
    reason = f"the segments after this one are missing: the log had reached index {live.value} in {newest}"
    return CorruptionError(last, end, reason)


def find_lost_saves(fs: FileSystem, last: Path, end: int) -> CorruptionError | None:
    """Like ``find_lost_segments``, but also for a last segment that was cut short, which looks like a torn write."""
    live = _read_live(fs, last.parent)
    if live is None:
        return None
    if live.sequence != SegmentName.parse(last.name).sequence:
        return find_lost_segments(fs, last, end)
    if live.end <= end or live.flags & (FAILED | UNSYNCED):
        return None
    try:
        with File(fs, last, READ) as file:
            if next(Decoder(file.read, file.size(), Position(end, None)).blocks(), None):
                return None  # a writer has appended it since
    except FileNotFoundError:
        return None
    return CorruptionError(last, end, f"acknowledged saves are missing here: the log had reached index {live.value}")


def log_lost_saves(fs: FileSystem, last: Path, end: int) -> bool:
    """Log what ``find_lost_saves`` finds, and return whether it found anything."""
    if lost := find_lost_saves(fs, last, end):
        _logger.error("%s", lost, extra={"wal_event": "lost_saves", "wal_path": str(last.parent)})
    return lost is not None


def _read_live(fs: FileSystem, path: Path) -> Tail | None:
    """Unlike ``live.read_live``, this accepts a stale file, which is still a lower bound. A value log has none."""
    try:
        live = read_tail(path / LIVE) if fs is OPERATING_SYSTEM else None
        return None if live is None or read_tail(path / TAIL) else live
    except OSError as error:  # the log works without it
        if is_from_handler(error):
            raise
        return None
