"""
Frames, parsed and built without the package, as docs/format.md describes them.

A record is a type and data, a save is a list of records, and a group is a list of saves that are synced together. The
head of a segment is a group of its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from google_crc32c import extend

METADATA, ENTRY, STATE, CRC, SNAPSHOT, TRUNCATE, BATCH = range(1, 8)
FIRST_HEAD = (CRC, b""), (METADATA, b""), (SNAPSHOT, b"")
FOOTER = b"wal ends"

Save = Sequence[tuple[int, bytes]]

MARKS = {(True, True): 0b1110, (True, False): 0b1101, (False, False): 0b1011, (False, True): 0b0111, (None, None): 0}
"""The bits of a save mark, by ``synced_before`` and ``ends_save``. Types of even parity invert the last one."""


class Frame(NamedTuple):
    """One record on disk. ``synced_before`` and ``ends_save`` are its save mark; both are ``None`` if it has none."""

    type: int
    data: bytes
    crc: int
    synced_before: bool | None
    ends_save: bool | None
    offset: int
    end: int


def mark_bits(type: int, synced_before: bool | None, ends_save: bool | None) -> int:
    bits = MARKS[synced_before, ends_save]
    return bits ^ (type in (STATE, SNAPSHOT, TRUNCATE)) if bits else 0


def frames(segment: Path | bytes) -> list[Frame]:
    """Return the frames of an undamaged segment. After them there are only zeros and perhaps a footer."""
    data = segment if isinstance(segment, bytes) else segment.read_bytes()
    found: list[Frame] = []
    at = crc = 0
    while size := int.from_bytes(data[at : at + 7], "little"):
        flags = data[at + 7]
        padding = flags & 7 if flags & 0x80 else 0
        end = at + 8 + size + padding
        fields = parse_message(data[at + 8 : end - padding])
        type, payload = fields[1], fields.get(3, b"")
        crc = extend(crc, payload) if found else fields.get(2, 0)  # a segment starts with the CRC so far
        assert fields.get(2, 0) == crc, f"the frame at {at} has a wrong CRC"
        [mark] = [mark for mark in MARKS if mark_bits(type, *mark) == flags >> 3 & 15]
        found.append(Frame(type, payload, crc, *mark, at, end))
        at = end
    if FOOTER in data[at:]:
        place = data.rindex(FOOTER)
        data = data[:place] + data[place + 24 :]
    assert not any(data[at:]), f"there is something after the last frame, which ends at {at}"
    return found


def segment(*groups: Sequence[Save], crc: int = 0, has_save_marks: bool = True) -> bytes:
    """Return a segment with these groups of saves, without reserved space."""
    encoded = b""
    for saves in groups:
        synced_before = True
        for save in saves:
            for left, (type, data) in zip(reversed(range(len(save))), save, strict=True):
                crc = extend(crc, data)
                encoded += frame(type, data, crc, *((synced_before, not left) if has_save_marks else (None, None)))
                synced_before = False
    return encoded


def frame(type: int, data: bytes, crc: int, synced_before: bool | None = None, ends_save: bool | None = None) -> bytes:
    """Return one frame, whose ``crc`` need not be right."""
    record = b"\x08" + varint(type) + (b"\x10" + varint(crc) if crc else b"")
    record += b"\x1a" + varint(len(data)) + data if data else b""
    padding = -len(record) % 8
    flags = mark_bits(type, synced_before, ends_save) << 3 | (0x80 | padding if padding else 0)
    return len(record).to_bytes(7, "little") + bytes([flags]) + record + bytes(padding)


def varint(value: int) -> bytes:
    """Encode an integer as protobuf does: seven bits per byte, the lowest first."""
    return bytes([value & 127 | 128]) + varint(value >> 7) if value > 127 else bytes([value])


def parse_message(data: bytes) -> dict[int, Any]:
    """Return the fields of a protobuf message of integers and bytes, by number."""
    fields: dict[int, Any] = {}
    numbers = iter(data)

    def integer() -> int:
        digit = next(numbers)
        return digit & 127 | integer() << 7 if digit > 127 else digit

    for tag in numbers:
        value = integer()
        fields[tag >> 3] = bytes(islice(numbers, value)) if tag & 7 == 2 else value
    return fields


def types(segment: Path | bytes) -> list[int]:
    """Return the record types of a segment's frames."""
    return [frame.type for frame in frames(segment)]


def record_types(segment: Path | bytes) -> list[int]:
    """Like ``types``, but with an ``ENTRY`` for each entry in a batch."""
    found = []
    for frame in frames(segment):
        found += [ENTRY] * int.from_bytes(frame.data[16:20], "little") if frame.type == BATCH else [frame.type]
    return found
