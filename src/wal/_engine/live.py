# SPDX-License-Identifier: Apache-2.0
"""
The file ``live``: the statistics of a ``WAL`` for ``wal ls`` and ``wal top``, in the format of ``tail``.

It also shows whether the log has lost its end: see ``lost_saves``. The log works without it, so errors are ignored,
and a simulated disk does not get one.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from struct import Struct
from zlib import crc32

from .._disk import processes
from .._disk.files import OPERATING_SYSTEM, READ_WRITE, File, FileSystem, is_from_handler
from .directory import has_exclusive_writer
from .tail import (
    FAILED,
    FIELDS,
    LATENCIES,
    LIVE,
    NOTHING,
    NUMBER,
    OWNED,
    UNSYNCED,
    Tail,
    encode_tail,
    is_from_this_boot,
    read_tail,
)

_pack_segment, _pack_end, _pack_check = Struct("<2Q").pack_into, Struct("<8Q").pack_into, Struct("<I").pack_into
_SEGMENT_AT, _END_AT, _LATENCIES_AT, _CHECK_AT = 8, 24, 96, FIELDS.size


def read_live(path: Path) -> Tail | None:
    """Return the statistics of a ``WAL``, unless a power cut may have left them stale."""
    tail = read_tail(path / LIVE)
    return tail if tail and (is_from_this_boot(tail) or has_exclusive_writer(OPERATING_SYSTEM, path)) else None


class LiveNumbers:
    """Keeps the file up to date. One thread at a time may call it."""

    def __init__(self, fs: FileSystem, path: Path, segment: tuple[int, int], end: int, index: int) -> None:
        self._file: File | None = None
        self._process, old = os.getpid(), NOTHING
        if fs is OPERATING_SYSTEM:
            with suppress(OSError):
                old = read_tail(path / LIVE) or NOTHING
                self._file = File(fs, path / LIVE, os.O_CREAT | READ_WRITE)
        boot = processes.boot_id()
        time_ns = old.time_ns or time.time_ns()
        new = Tail(*segment, end, 0, index, index, end, OWNED, self._process, time_ns, boot, old.latencies)
        self._counts = [count for (count,) in NUMBER.iter_unpack(old.latencies)]
        self._data = memoryview(bytearray(encode_tail(new)))
        self._fields = self._data[:_CHECK_AT]
        self._write(new)

    def rotate(self, segment: tuple[int, int]) -> None:
        """Publish the next commit with another segment."""
        _pack_segment(self._data, _SEGMENT_AT, *segment)

    def commit(self, end: int, index: int, sync_s: float) -> None:
        """Publish a commit; ``sync_s`` is 0 without a sync. This is part of each save, so it encodes in place."""
        file, data, bucket = self._file, self._data, int(sync_s * 1e6).bit_length()
        if file is None:
            return
        if bucket >= LATENCIES:
            bucket = LATENCIES - 1
        self._counts[bucket] = count = self._counts[bucket] + 1
        NUMBER.pack_into(data, _LATENCIES_AT + 8 * bucket, count)
        flags = OWNED if sync_s else OWNED | UNSYNCED
        _pack_end(data, _END_AT, end, 0, index, index, end, flags, self._process, time.time_ns())
        _pack_check(data, _CHECK_AT, crc32(self._fields))
        try:
            file.fs.pwrite(file.fd, data, 0)
        except OSError as error:
            if is_from_handler(error):
                raise

    def fail(self) -> None:
        """Publish that the log has stopped."""
        self._write(Tail._make(FIELDS.unpack(self._fields)[1:])._replace(flags=OWNED | FAILED))

    def _write(self, tail: Tail) -> None:
        if self._file:
            with suppress(OSError):
                self._file.write(encode_tail(tail), 0)

    def close(self) -> None:
        """Close the file. A second call does nothing."""
        file, self._file = self._file, None
        if file:
            file.close()
