# SPDX-License-Identifier: Apache-2.0
"""Reading one entry without decoding the frames around it."""

from __future__ import annotations

from bisect import bisect_right
from struct import Struct, error

from .checksum import extend
from .decoder import FRAME_START_BYTES, LONGEST_CHUNK, Position, Read, parse_frame
from .entries import BATCH_HEADER, batch_record
from .format import RecordType

_ENTRY, _BATCH = RecordType.ENTRY.value, RecordType.BATCH.value
_HEADER_BYTES = FRAME_START_BYTES + BATCH_HEADER.size
_size_and_type = Struct("<I5xB").unpack_from


def read_entry(read: Read, start: Position, end: int, first: int, index: int) -> bytes | None:
    """
    Return a marshalled entry, or ``None`` if something is wrong, which takes the decoder to explain.

    The frames that start between ``start`` and ``end`` must hold consecutive entries, from ``first`` on. Only the one
    with the entry is verified, against the CRC in the frame before it. The caller must check the entry's index.
    """
    chunk = read(start.offset, end - start.offset + _HEADER_BYTES)
    try:
        is_packed = _size_and_type(chunk)[1] == _BATCH
        previous, at = _find_batch(chunk, end - start.offset, index) if is_packed else _find_entry(chunk, index - first)
        frame, before = parse_frame(chunk, at), parse_frame(chunk, previous) if at else start
        # Its size may be damaged, so make sure that a long frame exists before allocating memory for it.
        if frame and frame.end > len(chunk) and (frame.end < LONGEST_CHUNK or read(start.offset + frame.end - 1, 1)):
            frame = parse_frame(read(start.offset + at, frame.end - at), 0)
        if frame and before and extend(before.crc or 0, frame.data) == frame.crc:
            return batch_record(frame.data, index) if is_packed else frame.data
    except (error, IndexError, ValueError):
        pass
    return None


def _find_entry(chunk: bytes, skipped: int) -> tuple[int, int]:
    """Return where the frame before an entry starts, and its own, given the number of entries before it."""
    previous = at = 0
    while (skipped := skipped - (chunk[at + 9] == _ENTRY)) >= 0:
        previous = at
        at += chunk[at] + (chunk[at + 1] << 8) + 15 & -8  # a frame that ends within the span is shorter than 64 KiB
    return previous, at


def _find_batch(chunk: bytes, end: int, index: int) -> tuple[int, int]:
    """The same for the batch that holds an entry."""
    places = []
    previous = at = 0
    while at < end:
        size, type = _size_and_type(chunk, at)
        if type == _BATCH:
            places.append((previous, at))
        previous = at
        at += size + 15 & -8
    return places[bisect_right(places, index, 1, key=lambda place: _first_index(chunk, place[1])) - 1]


def _first_index(chunk: bytes, at: int) -> int:
    frame = parse_frame(chunk[at : at + _HEADER_BYTES], 0)
    return int.from_bytes(frame.data[:8], "little") if frame else 0
