# SPDX-License-Identifier: Apache-2.0
"""
Converting a run of values with a few calls of the codec instead of one for each.

These are shortcuts. Where they return ``None``, the caller converts the values one by one, and words the error.

Never run the user's code under ``map``, not even a property or ``==``. If that code raises ``StopIteration``, ``map``
ends silently, and the remaining values are lost. A comprehension or a generator expression raises an error instead.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from ..._runtime.interrupts import raise_interrupt

RUN_VALUES = 1024
"""At most this many values are converted ahead of a size check, or of the reader that asks for them."""

RUN_VALUE_BYTES = 1 << 17
"""A longer value ends a run at once. Otherwise a run could exhaust the memory before its size is checked."""

RUN_BYTES = 1 << 20
"""A run to decode ends once it has this size, because decoding needs about three times as much memory."""

JOINED_BYTES = 1 << 16
"""Values are joined up to this size for one call of a decoder. Copying a longer one would cost more than the call."""


def take_run(found: Iterator[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
    """Return the next values to decode together, with their indexes."""
    run, size = [], 0
    for pair in islice(found, RUN_VALUES):
        run.append(pair)
        size += len(pair[1])
        if size >= RUN_BYTES:
            break
    return run


def slice_run(datas: Sequence[bytes]) -> list[slice]:
    """Divide a run into parts of ``JOINED_BYTES``, judging by its first value."""
    step = JOINED_BYTES // (len(datas[0]) + 1) + 1
    return [slice(start, start + step) for start in range(0, len(datas), step)]


def dump_run(dump: Callable[[Any], bytes], values: Sequence[Any]) -> list[bytes]:
    """Return the encoded values. Raise ``ValueError`` at the first one that is too long for a run."""
    return [data if len(data := dump(value)) <= RUN_VALUE_BYTES else _too_long() for value in values]


def _too_long() -> bytes:
    raise ValueError("the value is too long for a run")


def encode_run(
    encode_many: Callable[[Sequence[Any]], list[bytes] | None], values: Sequence[Any], max_bytes: int, max_total: int
) -> tuple[list[bytes], int] | None:
    """Return the encoded values and their size, unless one is rejected, or one or all of them are too large."""
    data: list[bytes] = []
    total = 0
    for start in range(0, len(values), RUN_VALUES):
        if (part := convert_run(encode_many, values[start : start + RUN_VALUES])) is None:
            return None
        size = sum(map(len, part))
        total += size
        if total > max_total or (size > max_bytes and max(map(len, part)) > max_bytes):
            return None
        data += part
    return data, total


def convert_run(convert_many: Callable[[Any], list[Any] | None], values: Iterable[Any]) -> list[Any] | None:
    """Return the converted values, unless one is rejected."""
    try:
        return convert_many(values)
    except Exception as error:
        raise_interrupt(error)
        return None
