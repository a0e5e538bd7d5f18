# SPDX-License-Identifier: Apache-2.0
"""Naming a part of a state in a message, also if the state is too large or too tangled to show."""

from __future__ import annotations

from itertools import islice
from typing import Any

from ..._codec.classes import parts
from ..._codec.messages import LOST, hidden_values, mask

_MAX_PARTS = 50_000


def can_show(value: Any) -> bool:
    """
    Return whether ``repr`` can be called on a value.

    It follows every path to an object, which can take hours for a few dozen dataclasses that refer to each other.
    """
    found = [value]
    for each in found:
        found += (part for _, part in islice(parts(each), _MAX_PARTS))
        if len(found) > _MAX_PARTS:
            return False
    return True


def hidden_in(state: Any) -> list[Any]:
    """Like ``hidden_values``, for any state."""
    return hidden_values(state) if can_show(state) else [LOST]


def place_in(state: Any, path: str) -> str:
    return type(state).__name__ + mask(path, hidden_in(state))
