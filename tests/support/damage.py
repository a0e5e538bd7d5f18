"""Damage to a file, as a broken disk, a crash, or a careless hand would do it. Offsets are in bytes."""

from __future__ import annotations

import random
from pathlib import Path

from support.frames import FOOTER

SECTOR = 512
PAGE = 4096


def flip_bit(path: Path, bit: int) -> None:
    """Flip one bit, counted from the start of the file, the lowest of a byte first."""
    path.write_bytes(flipped(path.read_bytes(), bit))


def flipped(data: bytes, bit: int) -> bytes:
    """Return the data with one bit flipped."""
    return data[: bit // 8] + bytes([data[bit // 8] ^ 1 << bit % 8]) + data[bit // 8 + 1 :]


def overwrite(path: Path, offset: int, data: bytes) -> None:
    """Replace the bytes from ``offset`` on."""
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def zero(path: Path, start: int, stop: int) -> None:
    """Zero the bytes from ``start`` up to ``stop``."""
    overwrite(path, start, bytes(stop - start))


def noise(length: int) -> bytes:
    """Return bytes that mean nothing, the same ones for each length."""
    return random.Random(length).randbytes(length)


def truncate(path: Path, size: int) -> None:
    """Shorten the file to ``size`` bytes."""
    with path.open("r+b") as file:
        file.truncate(size)


def append(path: Path, data: bytes) -> None:
    """Add bytes at the end of the file."""
    with path.open("ab") as file:
        file.write(data)


def remove_footer(segment: Path) -> None:
    """Make a closed log look as if its writer had been killed."""
    data = segment.read_bytes()
    place = data.rindex(FOOTER)
    assert place % PAGE == 0
    zero(segment, place, place + 24)
    if place + 24 == len(data):
        truncate(segment, place)
