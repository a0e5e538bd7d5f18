# SPDX-License-Identifier: Apache-2.0
"""
The file ``tail``: where a shared log ends, as its writers have last published it.

Each writer reads it before a commit and writes it after. Followers read it to see what is durable. It is never synced,
and nothing is lost with it: the log itself says where it ends.
"""

from __future__ import annotations

import errno
from contextlib import suppress
from itertools import islice
from pathlib import Path
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from .._disk import probe, processes
from .._disk.files import OPERATING_SYSTEM, READ, File, FileSystem
from .._errors import CorruptionError, WALFailedError
from .._segment.decoder import Position
from .directory import SegmentName, list_segments
from .saves import SaveReader

TAIL = "tail"
LIVE = "live"
"""The same for a log that has one writer: see ``live``."""
CONSUMERS = "consumers"

FAILED = 1
"""A write or a sync has failed. Nobody appends until somebody opens the log."""
UNSYNCED = 2
"""A writer with ``sync=False`` has left something that is not durable."""
OWNED = 4
"""The writer keeps the lock until it closes the log."""
FULL = 8
"""The last append found the log at its limit. Only monitoring uses this."""

LATENCIES = 24

_MAGIC = b"waltail1"
_FIELDS, _COUNT, _CHECK = Struct(f"<8s11Q{8 * LATENCIES}s"), Struct("<Q"), Struct("<I")
_LATENCIES_AT, _CHECK_AT, TAIL_BYTES = 96, _FIELDS.size, _FIELDS.size + _CHECK.size
_pack_numbers, _pack_check = Struct("<11Q").pack_into, _CHECK.pack_into


class Tail(NamedTuple):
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
        flags: ``FAILED``, ``UNSYNCED``, ``OWNED``, ``FULL``.
        process: Who has published this.
        time_ns: When, in nanoseconds since 1970.
        boot: The publisher's boot id, or 0. It is only a hint: see ``published``.
        latencies: How many syncs took less than 1 µs, 2 µs, 4 µs, and so on: 8 bytes for each number.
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


NOTHING = Tail(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, bytes(8 * LATENCIES))


class TailEncoder:
    """
    Encodes one tail after another in the same buffer, since that is part of each commit.

    Attributes:
        latencies: A view of that field, which carries over from one tail to the next.
    """

    def __init__(self) -> None:
        self._data = bytearray(_MAGIC.ljust(TAIL_BYTES, b"\0"))
        self._fields = memoryview(self._data)[:_CHECK_AT]
        self.latencies = self._fields[_LATENCIES_AT:]

    def encode(self, numbers: tuple[int, ...], sync_s: float | None = None) -> bytearray:
        """Encode the other fields of a ``Tail``. After a commit, pass how long its sync took, or 0 if it had none."""
        data = self._data
        if sync_s is not None:
            bucket = int(sync_s * 1e6).bit_length()
            at = _LATENCIES_AT + 8 * (bucket if bucket < LATENCIES else LATENCIES - 1)
            if data[at] < 0xFF:  # the low byte of the count
                data[at] += 1
            else:
                _COUNT.pack_into(data, at, _COUNT.unpack_from(data, at)[0] + 1)
        _pack_numbers(data, len(_MAGIC), *numbers)
        _pack_check(data, _CHECK_AT, crc32(self._fields))
        return data


def decode_tail(data: bytes) -> Tail | None:
    """Parse a tail file. Return ``None`` if it is empty or torn."""
    if len(data) < TAIL_BYTES or _CHECK.unpack_from(data, _CHECK_AT)[0] != crc32(data[:_CHECK_AT]):
        return None
    magic, *fields = _FIELDS.unpack_from(data)
    return Tail._make(fields) if magic == _MAGIC else None


def published(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> Tail | None:
    """
    Return the end up to which a log may be read, or ``None`` if every complete save in it may be.

    A power cut or a copy can leave any earlier tail behind. So the tail counts only while a writer is alive, or if the
    segments agree with it.
    """
    tail, is_current = check_tail(fs, path)
    return tail if is_current else None


def check_tail(fs: FileSystem, path: Path) -> tuple[Tail | None, bool]:
    """Return what the tail file says, and whether readers must stop there. If not, make the rest durable."""
    while True:
        is_live = has_shared_writer(fs, path)  # first: a writer takes this lock after it has published
        tail = read_tail(path / TAIL, fs)
        if tail is None or is_live or _is_current(fs, path, tail):
            return tail, tail is not None
        if not tail.flags & UNSYNCED:
            _sync_last_segment(fs, path)
        if tail == read_tail(path / TAIL, fs):  # otherwise a writer has opened the log meanwhile
            return tail, False


def has_shared_writer(fs: FileSystem, path: Path) -> bool:
    """Return whether a ``SharedWriter`` has a log open."""
    try:
        return probe.is_locked(fs, path / TAIL)
    except FileNotFoundError:
        return False


def is_from_this_boot(tail: Tail) -> bool:
    """Return whether a tail was certainly published since the last boot."""
    return tail.boot == processes.boot_id() != 0


def _is_current(fs: FileSystem, path: Path, tail: Tail) -> bool:
    """Return whether nothing was acknowledged after the tail of a log that has no writer."""
    name, around = SegmentName(tail.sequence, tail.first_entry), b""
    with suppress(FileNotFoundError), File(fs, path / str(name), READ) as file:
        around = file.read(max(tail.end - 8, 0), 16)
    is_at_end = around[8:] == bytes(8)
    if is_from_this_boot(tail) or (tail.flags & FAILED and tail.boot == processes.boot_id()):
        return is_at_end or not _was_continued(fs, path, name, Position(tail.end, tail.crc))
    return is_at_end and any(around) and not tail.flags & UNSYNCED


def _was_continued(fs: FileSystem, path: Path, name: SegmentName, end: Position) -> bool:
    """Return whether more follows a published end than the one save that a killed or failed writer can leave."""
    names = [later for later in list_segments(fs, path) if later >= name]
    if names[:1] != [name]:
        return bool(names)
    try:
        return len(list(islice(SaveReader(fs, path, names, start=end), 2))) == 2
    except (CorruptionError, FileNotFoundError):
        return len(names) > 1


def _sync_last_segment(fs: FileSystem, path: Path) -> None:
    """Make the last save of a killed writer durable before a reader returns it."""
    for name in list_segments(fs, path)[-1:]:
        try:
            with File(fs, path / str(name), READ) as file:
                file.sync()
        except OSError as error:  # read-only volumes refuse, and have nothing to sync
            if error.errno in (None, errno.EIO):
                raise


def read_tail(path: Path, fs: FileSystem = OPERATING_SYSTEM) -> Tail | None:
    """Return what a file says, whenever that was published, or ``None``."""
    try:
        with File(fs, path, READ) as file:
            for _ in range(3):  # a write may be under way
                if tail := decode_tail(file.read(0, TAIL_BYTES)):
                    return tail
    except FileNotFoundError:
        pass
    return None


def check_failure(path: Path, tail: Tail | None) -> None:
    """
    Check what was published.

    Raises:
        WALFailedError: A write or a sync has failed, and nobody has opened the log since.
    """
    if tail is not None and tail.flags & FAILED:
        reason = f"process {tail.process} could not write or sync. Close the log, and open it again"
        raise WALFailedError(path, reason)
