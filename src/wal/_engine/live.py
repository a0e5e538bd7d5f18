# SPDX-License-Identifier: Apache-2.0
"""
The file ``live``: the statistics of a ``WAL`` for ``wal ls`` and ``wal top``, in the format of ``tail``.

Its ``crc`` is 0, and its ``entry`` is the inode number of the file itself, or up to 0.2 the same as ``value``. It also
shows whether the log has lost its end: see ``findings``. The log works without it, so errors are ignored, and a
simulated disk does not get one.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

from .._disk import processes
from .._disk.files import OPERATING_SYSTEM, READ_WRITE, File, FileSystem, is_from_handler
from .directory import has_exclusive_writer
from .tail import FAILED, LIVE, NOTHING, OWNED, UNSYNCED, Tail, TailEncoder, is_from_this_boot, read_tail


def read_live(path: Path) -> Tail | None:
    """Return the statistics of a ``WAL``, unless a power cut may have left them stale."""
    tail = read_tail(path / LIVE)
    return tail if tail and (is_from_this_boot(tail) or has_exclusive_writer(OPERATING_SYSTEM, path)) else None


def is_original(path: Path, live: Tail) -> bool:
    """Return whether ``live`` is the very file that its writer had open, and not a copy."""
    return live.entry == _inode(path)


def _inode(path: Path) -> int:
    return (path / LIVE).stat().st_ino % 2**64


class LiveNumbers:
    """Keeps the file up to date. One thread at a time may call it."""

    def __init__(self, fs: FileSystem, path: Path, segment: tuple[int, int], end: int, index: int) -> None:
        self._file: File | None = None
        self._process, self._boot, self._inode, old = os.getpid(), processes.boot_id(), 0, NOTHING
        if fs is OPERATING_SYSTEM:
            with suppress(OSError):
                old = read_tail(path / LIVE) or NOTHING
                self._file = File(fs, path / LIVE, os.O_CREAT | READ_WRITE)
                self._inode = _inode(path)
        self._encoder = TailEncoder()
        self._encoder.latencies[:] = old.latencies
        self.rotate(segment)
        self.commit(end, index, None, old.time_ns)

    def rotate(self, segment: tuple[int, int]) -> None:
        """Publish the next commit with another segment."""
        self._sequence, self._first = segment

    def commit(self, end: int, index: int, sync_s: float | None, time_ns: int = 0, flags: int = OWNED) -> None:
        """Publish the end of the log. ``sync_s`` is how long the commit's sync took, or 0 if it had none."""
        file = self._file
        self._last = numbers = (
            self._sequence,
            self._first,
            end,
            0,
            self._inode,
            index,
            end,
            flags | UNSYNCED if sync_s == 0.0 else flags,
            self._process,
            time_ns or time.time_ns(),
            self._boot,
        )
        try:
            if file:
                file.fs.pwrite(file.fd, self._encoder.encode(numbers, sync_s), 0)
        except OSError as error:
            if is_from_handler(error):
                raise

    def fail(self) -> None:
        """Publish that the log has stopped."""
        last = Tail._make((*self._last, b""))
        self.commit(last.end, last.value, None, last.time_ns, OWNED | FAILED)

    def close(self) -> None:
        """Close the file. A second call does nothing."""
        file, self._file = self._file, None
        if file:
            file.close()
