# SPDX-License-Identifier: Apache-2.0
"""
Numbering JSON entries in their bytes, since copying a record costs more than encoding it.

The entries are encoded with ``NEXT`` as their index, and its digits are replaced later. The result is what encoding
numbered copies would give, because:

* Only the codec's short path is taken, so no code of the class sees the index, and any ``int`` is as good as ``NEXT``.
* Each entry stores ``NEXT`` in a field ``index: int``, and the digits occur nowhere else.
* No index is longer than ``NEXT``, so the size limits hold for the result, too.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from .._codec.bulk import encode_run
from .numbering import NEXT

_DIGITS = b"%d" % NEXT


class Stencil(NamedTuple):
    """Marshalled entries that wait for their indexes: lines with one ``%d`` each. Compact JSON has no newline."""

    lines: bytes
    length: int

    def numbered(self, first: int) -> list[bytes]:
        """Return the marshalled entries, numbered consecutively."""
        return (self.lines % tuple(range(first, first + self.length))).split(b"\n")


def make_stencil(
    encode: Callable[[Sequence[Any]], list[bytes] | None], entries: list[Any], max_bytes: int, max_total: int
) -> Stencil | None:
    """Return the stencil of some entries, or ``None`` if they must be copied, which also words any error."""
    run, count = encode_run(encode, entries, max_bytes, max_total), len(entries)
    if not run or [entry.index for entry in entries].count(NEXT) < count:
        return None
    escaped = b"\n".join(run[0]).replace(b"%", b"%%")
    lines = escaped.replace(_DIGITS, b"%d")
    replacements = (len(escaped) - len(lines)) // (len(_DIGITS) - len(b"%d"))
    return Stencil(lines, count) if replacements == count else None
