# SPDX-License-Identifier: Apache-2.0
"""
The file ``tail``: where a shared log ends, as its writers have last published it.

Each writer reads it before a commit and writes it after. Followers read it to see what is durable. No commit syncs it,
and nothing is lost with it: the log itself says where it ends.

Releases up to 0.6 read and write the file only as far as its CRC. ``synced_end`` follows that, and then the XOR of the
two. So it does not count once such a release has published another tail.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from ...._disk import processes
from ...._disk.files import OPERATING_SYSTEM, READ, File, FileSystem, is_from_handler
from ..directory import SegmentName

TAIL = "tail"
LIVE = "live"
"""The same for a log that has one writer: see ``live``."""

FAILED = 1
"""A write or a sync has failed. Nobody appends until somebody opens the log."""
UNSYNCED = 2
"""A writer with ``sync=False`` has left something that is not durable."""
OWNED = 4
"""The writer keeps the lock until it closes the log."""
FULL = 8
"""The last append found the log at its limit. Only monitoring uses this."""
OPEN = 16
"""The writer of a ``WAL`` has not closed this segment, so a footer in it is from an earlier time."""
NEEDED_SHIFT = 8
NEEDED = -1 << NEEDED_SHIFT
"""The other bits: the first index that a queue needs, or 0. Writers up to 0.2 clear them, as they do unknown flags."""

LATENCIES = 24

_MAGIC = b"waltail1"
_FIELDS, _COUNT, _CHECK = Struct(f"<8s11Q{8 * LATENCIES}s"), Struct("<Q"), Struct("<IQQ")
_END_AT, _WRITER_AT, _LATENCIES_AT, _CHECK_AT = 8, 64, 96, _FIELDS.size
_pack_end, _pack_writer, _pack_check = Struct("<7Q").pack_into, Struct("<4Q").pack_into, _CHECK.pack_into
MARK_BYTES = _FIELDS.size + _CHECK.size
_SHORT_MARK_BYTES = _FIELDS.size + 4


class HighWaterMark(NamedTuple):
    """
    Where a log ends.

    Attributes:
        sequence: The number of the last segment.
        first_entry: The other number in its name.
        end: Where in it the last save ends.
        crc: The CRC there.
        entry: The index of the last entry, which is a batch.
        value: The index of the last value.
        zeros_end: Up to where the segment has been filled with zeros.
        flags: ``FAILED``, ``UNSYNCED``, ``OWNED``, ``FULL``, ``OPEN``, ``NEEDED``.
        process: Who has published this.
        time_ns: When, in nanoseconds since 1970.
        boot: The publisher's boot id, or 0. It is only a hint: see ``published``.
        latencies: How many syncs took less than 1 µs, 2 µs, 4 µs, and so on: 8 bytes for each number.
        synced_end: Up to where the segment is known to be durable, or 0.
    """

    sequence: int
    first_entry: int
    end: int
    crc: int
    entry: int
    value: int
    zeros_end: int
    flags: int
    process: int
    time_ns: int
    boot: int
    latencies: bytes
    synced_end: int

    @property
    def segment(self) -> SegmentName:
        return SegmentName(self.sequence, self.first_entry)

    @property
    def first_needed(self) -> int:
        """See ``NEEDED``."""
        return self.flags >> NEEDED_SHIFT


NOTHING = HighWaterMark(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, bytes(8 * LATENCIES), 0)


class HighWaterWriter:
    """
    Publishes one tail after another. That is part of each commit, so it encodes them in place.

    Attributes:
        file: Where to write, or ``None``.
        segment, entry, flags: The fields that ``publish`` takes no argument for.
        synced_end: That field, for a tail that is ``UNSYNCED`` or ``FAILED``. Any other tail sets it to its end.
        data: What was published last.
        latencies: A view of that field in ``data``.
    """

    is_optional = False
    """Whether the log works without the file, so that errors are ignored."""

    def __init__(self, file: File | None = None, latencies: bytes = NOTHING.latencies) -> None:
        self.file, self.segment, self.entry, self.flags = file, (0, 0), 0, 0
        self.synced_end = 0
        self.data = bytearray(_MAGIC.ljust(_LATENCIES_AT, b"\0") + latencies + bytes(_CHECK.size))
        self._view = memoryview(self.data)
        self._fields = self._view[:_CHECK_AT]
        self.latencies = self._fields[_LATENCIES_AT:]
        self._process, self._boot = os.getpid(), processes.boot_id()

    def publish(
        self, end: int, value: int, sync_s: float | None, time_ns: int = 0, crc: int = 0, zeros_end: int = 0
    ) -> None:
        """Publish the end of the log. ``sync_s`` is 0 for a commit without a sync, and ``None`` if there was none."""
        file, data, flags, (sequence, first) = self.file, self.data, self.flags, self.segment
        if sync_s is not None:
            bucket = int(sync_s * 1e6).bit_length()
            at = _LATENCIES_AT + 8 * (bucket if bucket < LATENCIES else LATENCIES - 1)
            if data[at] < 0xFF:  # the low byte of the count
                data[at] += 1
            else:
                _COUNT.pack_into(data, at, _COUNT.unpack_from(data, at)[0] + 1)
            flags = flags if sync_s else flags | UNSYNCED
        if not flags & (UNSYNCED | FAILED):
            self.synced_end = end
        _pack_end(data, _END_AT, sequence, first, end, crc, self.entry, value, zeros_end or end)
        _pack_writer(data, _WRITER_AT, flags, self._process, time_ns or time.time_ns(), self._boot)
        check = crc32(self._fields)
        _pack_check(data, _CHECK_AT, check, self.synced_end, check ^ self.synced_end)
        try:
            if file:
                file.fs.pwrite(file.fd, self._view, 0)
        except OSError as error:
            if not self.is_optional or is_from_handler(error):
                raise


def publish_failure(file: File, last: bytes | None, flags: int = 0) -> None:
    """Publish that the log has stopped at the tail ``last``. The disk may have failed, so errors are ignored."""
    tail = decode_high_water_mark(last or b"") or NOTHING
    writer = HighWaterWriter(file, tail.latencies)
    writer.segment, writer.entry, writer.flags = tail[:2], tail.entry, flags | FAILED | tail.flags & NEEDED
    writer.synced_end = tail.synced_end
    with suppress(OSError):
        writer.publish(tail.end, tail.value, None, tail.time_ns, tail.crc, tail.zeros_end)


def decode_high_water_mark(data: bytes) -> HighWaterMark | None:
    """Parse a tail file. Return ``None`` if it is empty or torn."""
    if len(data) < _SHORT_MARK_BYTES:
        return None
    magic, *fields = _FIELDS.unpack_from(data)
    check, synced_end, xor = _CHECK.unpack_from(data.ljust(MARK_BYTES, b"\0"), _CHECK_AT)
    if magic != _MAGIC or check != crc32(data[:_CHECK_AT]):
        return None
    if check ^ synced_end == xor:
        return HighWaterMark._make((*fields, synced_end))
    old = HighWaterMark._make((*fields, 0))
    return old if old.flags & (UNSYNCED | FAILED) else old._replace(synced_end=old.end)


def is_from_this_boot(tail: HighWaterMark) -> bool:
    """Return whether a tail was certainly published since the last boot."""
    return tail.boot == processes.boot_id() != 0


def read_high_water_mark(path: Path, fs: FileSystem = OPERATING_SYSTEM) -> HighWaterMark | None:
    """Return what a file says, whenever that was published, or ``None``."""
    try:
        with File(fs, path, READ) as file:
            for _ in range(3):  # a write may be under way
                if tail := decode_high_water_mark(file.read(0, MARK_BYTES)):
                    return tail
    except (FileNotFoundError, IsADirectoryError):
        pass
    return None
