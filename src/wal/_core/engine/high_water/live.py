# SPDX-License-Identifier: Apache-2.0
"""
The file ``live``: the statistics of a ``WAL`` for ``wal ls`` and ``wal top``, in the format of ``tail``.

Its ``crc`` is 0, and its ``entry`` is the inode number of the file itself, or up to 0.2 the same as ``value``. It also
shows whether the log has lost its end: see ``findings``. The log works without it, so errors are ignored, and a
simulated disk does not get one.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from ...._disk.files import OPERATING_SYSTEM, READ_WRITE, File, FileSystem, is_from_handler
from ...._disk.system import status
from ..directory import has_exclusive_writer
from .format import (
    LIVE,
    NOTHING,
    OPEN,
    OWNED,
    HighWaterMark,
    HighWaterWriter,
    decode_high_water_mark,
    is_from_this_boot,
    publish_failure,
    read_high_water_mark,
)


def read_live(path: Path) -> HighWaterMark | None:
    """Return the statistics of a ``WAL``, unless a power cut may have left them stale."""
    tail = read_high_water_mark(path / LIVE)
    return tail if tail and (is_from_this_boot(tail) or has_exclusive_writer(OPERATING_SYSTEM, path)) else None


def is_original(path: Path, live: HighWaterMark) -> bool:
    """Return whether ``live`` is the very file that its writer had open, and not a copy."""
    with suppress(FileNotFoundError):
        return live.entry == _inode(path)
    return False


def _inode(path: Path) -> int:
    return status(path / LIVE).st_ino % 2**64


class LiveFileWriter(HighWaterWriter):
    """Keeps the file up to date. One thread at a time may call it."""

    is_optional = True

    def __init__(self, fs: FileSystem, path: Path, segment: tuple[int, int], end: int, index: int) -> None:
        super().__init__()
        self.segment, self.flags, old = segment, OWNED | OPEN, NOTHING
        if fs is OPERATING_SYSTEM:
            with suppress(OSError):
                old = read_high_water_mark(path / LIVE) or NOTHING
                self.file = File(fs, path / LIVE, os.O_CREAT | READ_WRITE)
                self.entry = _inode(path)
        self.latencies[:] = old.latencies
        self.publish(end, index, None, old.time_ns)

    def fail(self) -> None:
        """Publish that the log has stopped."""
        if self.file:
            publish_failure(self.file, bytes(self.data), OWNED)

    def publish_closed(self) -> None:
        """Publish that the segment has got its footer."""
        if last := decode_high_water_mark(bytes(self.data)):
            self.flags &= ~OPEN
            self.publish(last.end, last.value, None, last.time_ns)

    def close(self) -> None:
        """Close the file. A second call does nothing."""
        file, self.file = self.file, None
        if file:
            file.close()


def read_live_mark(fs: FileSystem, path: Path) -> HighWaterMark | None:
    try:
        live = read_high_water_mark(path / LIVE) if fs is OPERATING_SYSTEM else None
    except OSError as error:  # the log works without it
        if is_from_handler(error):
            raise
        return None
    if live and live.entry == live.value and any(live.latencies[:8]) and not is_from_this_boot(live):
        return live._replace(synced_end=0)  # 0.1 counted commits without a sync, but set no flag
    return live
