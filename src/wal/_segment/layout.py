# SPDX-License-Identifier: Apache-2.0
"""
Precompiled frame layouts: the fast path of the encoder and the decoder.

Fifteen CRCs in sixteen take five bytes as a varint. Such frames, if they agree in type, save mark, and data length,
differ only in their CRC and their data, so a single ``struct`` call packs or unpacks one::

    prefix: 11 bytes | CRC bits 0-13 | bits 14-27 | bits 28-31 | tag and length of the data | data | padding
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from struct import Struct
from typing import Any

from .format import ALIGNMENT, FRAME_KINDS, SaveMark, frame_start, save_mark
from .protobuf import VARINT_DIGITS, data_field

MIN_CRC = 1 << 28
"""The smallest CRC that takes five bytes."""

PREFIX_BYTES = 11
"""The part of a frame before its CRC."""

CRC_DIGITS = [low + high for high in VARINT_DIGITS for low in VARINT_DIGITS]
"""The two varint bytes for any 14 bits that are followed by more."""

_FIXED_BYTES = 8  # the type and the CRC, with their tags


@lru_cache(4096)
def packer(
    type: int, length: int, synced: bool, ends_save: bool, marked: bool
) -> tuple[Callable[..., bytes], bytes, bytes]:
    """Return ``pack``, ``prefix``, and ``field`` for the call ``pack(prefix, low, middle, high, field, data)``."""
    field = data_field(length)
    size = _FIXED_BYTES + len(field) + length
    layout = Struct(f"<{PREFIX_BYTES}s2s2sB{len(field)}s{length}s{-size % ALIGNMENT}x")
    return layout.pack, frame_start(size, type, save_mark(synced, ends_save, marked)) + b"\x10", field


@lru_cache(4096)
def unpacker(prefix: bytes) -> tuple[Callable[[bytes, int], tuple[Any, ...]], bytes, int, SaveMark, int] | None:
    """
    Return ``unpack``, the expected ``field``, the type, the mark, and the length of a frame that has this prefix.

    ``unpack(chunk, at)`` returns ``low, middle, high, field, data``. The prefix does not reveal whether the CRC takes
    five bytes, so the caller must verify the first four. ``None`` means that no layout applies.
    """
    size, kind = int.from_bytes(prefix[:4], "little"), FRAME_KINDS.get(prefix[4:10])
    if kind is None or prefix[10:] != b"\x10":
        return None
    type, mark, padding = kind
    for field_bytes in range(2, 6):
        length = size - _FIXED_BYTES - field_bytes
        if length > 0 and len(field := data_field(length)) == field_bytes and padding == -size % ALIGNMENT:
            layout = Struct(f"<{PREFIX_BYTES}x2s2sB{field_bytes}s{length}s{padding}x")
            return layout.unpack_from, field, type, mark, layout.size
    return None
