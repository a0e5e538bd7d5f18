# SPDX-License-Identifier: Apache-2.0
"""Checking that a record can be read back. Without this, a faulty class would only be noticed at recovery."""

from __future__ import annotations

import sys
import warnings
from typing import Any

from .._errors import RecordTypeError
from .records import RecordCodec


def check_round_trip(record: Any, data: bytes, codec: RecordCodec, key: str) -> None:
    """
    Raise ``RecordTypeError`` unless ``data`` decodes to the record. Warn if it decodes to a parent class.

    Args:
        record: The record.
        data: What its ``marshal`` returned.
        codec: The codec of the registered class.
        key: The attribute that the log itself relies on.
    """
    try:
        decoded = codec.unmarshal(data)
        is_same = getattr(decoded, key, 0) == getattr(record, key, 0) and _is_equivalent(record, decoded, data, codec)
    except Exception as error:
        reason = f"{record!r:.80} was not saved: {codec.name}.unmarshal cannot read what marshal returns ({error!r})"
        raise RecordTypeError(reason) from error
    if not is_same:
        raise RecordTypeError(f"{record!r:.80} was not saved: it would be read back as {decoded!r:.80}")
    if not isinstance(decoded, type(record)):
        warn_caller(
            f"{type(record).__name__} will be read back as {type(decoded).__name__}. Register the subclass, use a union"
            f" of JSONRecord classes, or make {codec.name}.unmarshal return the right class"
        )


def _is_equivalent(record: Any, decoded: Any, data: bytes, codec: RecordCodec) -> bool:
    cls: Any = type(record)
    is_comparable = type(decoded) is cls and cls.__eq__ is not vars(object)["__eq__"]
    try:
        if is_comparable and decoded == record:
            return True
    except Exception:  # as with NumPy arrays, whose comparison has no truth value
        is_comparable = False
    if codec.marshal(decoded) == data:
        return True
    # If the bytes differ each time, as with encryption, only ``==`` could have shown a difference.
    return not is_comparable and codec.marshal(record) != data


def warn_caller(message: str) -> None:
    """Issue a ``RuntimeWarning``, attributed to the first caller outside this package."""
    frame, level = sys._getframe(), 1
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] == "wal":
        frame, level = frame.f_back, level + 1
    warnings.warn(message, RuntimeWarning, stacklevel=level)
