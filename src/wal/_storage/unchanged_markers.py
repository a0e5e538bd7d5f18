# SPDX-License-Identifier: Apache-2.0
"""
Recognizing a marker that a program has recovered and saves again, although its class now writes other bytes.

Opening does not marshal the marker, which may be large. So the stored one is decoded again for the comparison. If its
class has gained a default such as ``uuid4`` or the time, that gives another value than the program got, and nothing
shows whether the program has changed it. Ignoring such a marker could lose a change, and refusing it could fail a
correct shutdown, so a storage saves it again.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Any

from .._core.records import RecordCodec
from .._core.save.round_trip import attributes_of


class Change(Enum):
    """How a snapshot differs from the stored one."""

    NONE = auto()
    POSSIBLE = auto()
    CERTAIN = auto()


def compare_markers(codec: RecordCodec, stored: bytes, new: bytes) -> Change:
    """Compare a marshalled marker with a stored one, and with what its class makes of the stored one today."""
    if new == stored:
        return Change.NONE
    rewritten = codec.marshal(codec.unmarshal(stored))
    if new == rewritten:
        return Change.NONE
    if rewritten != stored and _may_differ_only_in_generated_values(codec, stored, rewritten, new):
        return Change.POSSIBLE
    return Change.CERTAIN


def _may_differ_only_in_generated_values(codec: RecordCodec, stored: bytes, rewritten: bytes, new: bytes) -> bool:
    """A value counts as generated if it differs between two decodings, or looks like the current time."""
    import json  # imported late, like ``drift``, so that opening a log without JSON loads neither

    from .._codec.drift import is_now

    def matches(value: Any, one: Any, other: Any) -> bool:
        if value == one:
            return True
        if isinstance(one, dict) and isinstance(other, dict):
            return isinstance(value, dict) and matches([*value.items()], [*one.items()], [*other.items()])
        if isinstance(one, list | tuple) and type(other) is type(one):
            return type(value) is type(one) and len(value) == len(one) and all(map(matches, value, one, other))
        return one != other or is_now(one)

    marker = codec.unmarshal(stored)
    again = codec.marshal(marker)
    if codec.checks_round_trip:  # it is a ``JSONRecord``, so it can be compared value by value
        return matches(json.loads(new), json.loads(rewritten), json.loads(again))
    attributes = attributes_of(marker) or {}
    return again != rewritten or any(map(is_now, attributes.values()))
