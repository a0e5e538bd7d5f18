# SPDX-License-Identifier: Apache-2.0
"""
The JSON entries of a save as lines of text (see ``JSON._encode_lines``), which are cheaper than an object for each.

Entries with ``NEXT`` are numbered in those lines, since copying a record costs more than encoding it. The result is
what encoding numbered copies would give, because:

* Only the codec's short path is taken, so no code of the class sees the index, and any ``int`` is as good as ``NEXT``.
* Each entry stores ``NEXT`` in a field ``index: int``, and there is no other trace of ``NEXT``.
* The size limits leave room for the longest index.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from io import BytesIO
from itertools import islice
from typing import Any

from .._codec.bulk import PLACEHOLDER, split_lines
from .._segment.entries import BATCH_HEADER, encode_batch
from .._segment.format import Records, RecordType
from .._segment.values import pack_lengths
from .numbering import NEXT, has_leaked

PART_ENTRIES = 256
"""The lines are made in parts, whose memory the next part can reuse."""

LINES_BATCH_BYTES = 32 << 10
"""A batch ends with the entry that reaches this size, because looking up one entry reads and verifies its batch."""

_ENTRY, _BATCH = RecordType.ENTRY.value, RecordType.BATCH.value
_DIGITS = b"%d" % NEXT

Encode = Callable[[Sequence[Any]], bytes | None]


def encode_lines(encode: Encode, entries: list[Any], max_bytes: int, max_total: int) -> list[bytes] | None:
    """Return the lines of each ``PART_ENTRIES`` entries, or ``None`` if they must be marshalled one by one."""
    if len(entries) == 1:
        return [line] if (line := encode(entries)) and len(line) <= max_bytes else None
    parts, total = [], 0
    for start in range(0, len(entries), PART_ENTRIES):
        if not (part := encode(entries[start : start + PART_ENTRIES])) or (total := total + len(part)) > max_total:
            return None
        if len(part) > max_bytes and max(map(len, BytesIO(part))) > max_bytes:
            return None
        parts.append(part)
    return parts


def records_of(first: int, count: int, parts: list[bytes], packed: bool) -> Records:
    """Return the records of the entries from index ``first`` on. This empties ``parts``, to free their memory."""
    if count == 1:
        value = parts.pop()[:-1] + b"}"
        return [(_BATCH, encode_batch(first, [value], False)) if packed else (_ENTRY, value)]
    records: list[Any] = []
    for index in range(first, first + count, PART_ENTRIES):
        records += _batches(index, parts.pop(0)) if packed else split_lines(parts.pop(0))
    return records if packed else [(_ENTRY, records)]


def _batches(first: int, lines: bytes) -> Records:
    records: Records = []
    stream, end = BytesIO(lines), 0
    while part := stream.readlines(LINES_BATCH_BYTES):
        if len(part[-1]) > LINES_BATCH_BYTES and len(part) > 1:  # a long entry gets a batch of its own
            stream.seek(stream.tell() - len(part.pop()))
        values = lines[end : (end := stream.tell())].replace(b"\n", b"}")
        records.append((_BATCH, BATCH_HEADER.pack(first, False) + pack_lengths(part) + values))
        first += len(part)
    return records


class Stencil:
    """Lines that wait for their indexes, with one ``%d`` each."""

    __slots__ = ("_parts", "length")

    def __init__(self, parts: list[bytes], length: int) -> None:
        self._parts, self.length = parts, length

    def numbered(self, first: int) -> list[bytes]:
        """Return the lines, numbered consecutively."""
        if self.length == 1:
            return [self._parts[0] % first]
        indexes = iter(range(first, first + self.length))
        return [part % tuple(islice(indexes, PART_ENTRIES)) for part in self._parts]


def make_stencil(encode: Encode, entries: list[Any], max_bytes: int, max_total: int) -> Stencil | None:
    """Return the stencil of some entries, or ``None`` if they must be copied, which also words any error."""
    count, room, replaced = len(entries), len(_DIGITS), 0
    if not (parts := encode_lines(encode, entries, max_bytes - room, max_total - count * room)):
        return None
    for entry in entries:
        if entry.index != NEXT:
            return None
    for number, part in enumerate(parts):
        escaped = part.replace(b"%", b"%%")
        placeholder = PLACEHOLDER if PLACEHOLDER[0] in part else _DIGITS  # pydantic turns NEXT into a plain int
        parts[number] = part = escaped.replace(placeholder, b"%d")
        replaced += (len(part) - len(escaped)) // (len(b"%d") - len(placeholder))
        if has_leaked(part):
            return None
    return Stencil(parts, count) if replaced == count else None
