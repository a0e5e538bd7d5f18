# SPDX-License-Identifier: Apache-2.0
"""Recognizing a marker that a program has recovered and saves again, although its class now writes other bytes."""

from __future__ import annotations

from typing import Any

from .._core.records import RecordCodec


def is_unchanged(codec: RecordCodec, stored: bytes, new: bytes) -> bool:
    """Return whether a marshalled marker equals a stored one, or what its class makes of the stored one today."""
    if new == stored:
        return True
    rewritten = codec.marshal(codec.unmarshal(stored))
    if new == rewritten:
        return True
    if not codec.checks_round_trip:  # it is no ``JSONRecord``, so its fields cannot be compared
        return False

    import json

    # The class may have gained a field with a default such as ``uuid4``, which gets another value in each decoding.
    again = codec.marshal(codec.unmarshal(stored))
    return again != rewritten and _has_common_values(json.loads(new), json.loads(rewritten), json.loads(again))


def _has_common_values(new: Any, one: Any, other: Any) -> bool:
    """Return whether a JSON value equals two others wherever those equal each other."""
    if one == other:
        return bool(new == one)
    if isinstance(one, dict) and isinstance(other, dict):
        return isinstance(new, dict) and _has_common_values([*new.items()], [*one.items()], [*other.items()])
    if isinstance(one, list | tuple) and type(other) is type(one):
        return type(new) is type(one) and len(new) == len(one) and all(map(_has_common_values, new, one, other))
    return True
