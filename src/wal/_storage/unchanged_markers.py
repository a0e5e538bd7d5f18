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
from functools import partial
from typing import Any

from .._core.records import RecordCodec
from .._core.save.round_trip import attributes_of, find_loss


class Change(Enum):
    """Whether a marker differs from the stored one."""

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
    if rewritten == stored:
        return Change.CERTAIN
    if codec.checks_round_trip:  # a ``JSONRecord`` is compared as JSON, which has exactly the stored values
        import json  # imported late, so that logs without JSON never load it

        again = codec.marshal(codec.unmarshal(stored))
        value, one, other = json.loads(new), json.loads(rewritten), json.loads(again)
    else:  # its bytes say nothing, since they may differ in each call, as with encryption
        value, one, other = codec.unmarshal(new), codec.unmarshal(stored), codec.unmarshal(stored)
    return Change.POSSIBLE if _matches(value, one, other, {}) else Change.CERTAIN


def _matches(value: Any, one: Any, other: Any, seen: dict[tuple[int, int], Any]) -> bool:
    """
    Return whether a value equals two decodings of a stored one, apart from generated parts.

    A part counts as generated if it differs between the decodings, or looks like the current time. ``seen`` holds the
    pairs that were already visited, since a state can refer to itself.
    """
    if (pair := (id(value), id(one))) in seen:
        return True
    seen[pair] = value, one  # keeps them alive, so that their ids are not reused
    if isinstance(one, dict) and isinstance(other, dict):
        return isinstance(value, dict) and _matches([*value.items()], [*one.items()], [*other.items()], seen)
    if isinstance(one, list | tuple) and type(other) is type(one):
        if type(value) is not type(one) or len(value) != len(one):
            return False
        return all(map(partial(_matches, seen=seen), value, one, other))
    if find_loss(one, value, {}) is None:
        return True
    if attributes := attributes_of(one):
        return type(value) is type(one) and _matches(attributes_of(value), attributes, attributes_of(other), seen)

    from .._codec.drift import is_now  # imported late, like ``json``

    return find_loss(one, other, {}) is not None or is_now(one)
