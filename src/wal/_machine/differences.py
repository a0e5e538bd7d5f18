# SPDX-License-Identifier: Apache-2.0
"""Saying where two states differ. With ``state_codec=``, a state may contain objects of any class."""

from __future__ import annotations

from enum import Enum
from typing import Any

from .._calls import raise_interrupt
from .._codec.classes import parts
from .._codec.codec import Codec
from .._codec.comparison import find_difference, strict_comparison
from .._codec.messages import LOST, Difference, describe, hidden_values, mask


def is_equal(state: Any, other: Any) -> bool:
    """Return whether ``==`` says that two states are equal. It cannot compare all of them, such as arrays."""
    try:
        return bool(state == other)
    except Exception as error:
        raise_interrupt(error)
        return False


@strict_comparison()
def describe_difference(state: Any, back: Any, codec: Codec[Any]) -> str | None:
    """Name the first difference between a state and the same one as it has come back, or return ``None``."""
    try:
        difference = _find(state, back)
    except Exception as error:  # a cycle, or an object that cannot be compared
        raise_interrupt(error)
        return None if _is_encoded_alike(state, back, codec) else "it would be encoded differently"
    return None if difference is None else _explain(difference, state)


def _find(value: Any, back: Any) -> Difference | None:
    """Like ``find_difference``, but compare objects without an ``__eq__`` by their attributes."""
    difference = find_difference(value, back)
    if difference is None or not _is_by_identity(difference):
        return difference
    if difference.path:
        mine, others = dict(parts(value)), dict(parts(back))
    else:
        mine, others = _attributes(value), _attributes(back)
    for step in mine | others:
        if found := _find(mine.get(step, LOST), others.get(step, LOST)):
            return found.below(step)
    return None


def _is_by_identity(difference: Difference) -> bool:
    cls = type(difference.value)
    return cls is type(difference.back) and cls.__eq__ is object.__eq__ and not issubclass(cls, Enum)  # type: ignore[comparison-overlap]


def _attributes(value: Any) -> dict[str, Any]:
    """Return what pickling would store of an object, by the step that leads to it."""
    stored = value.__getstate__()
    if not isinstance(stored, dict):
        return {".__getstate__()": stored}
    return {f".{name}": each for name, each in stored.items()}


def _is_encoded_alike(state: Any, back: Any, codec: Codec[Any]) -> bool:
    try:
        return codec.encode(state) == codec.encode(back)
    except Exception as error:
        raise_interrupt(error)
        return False


def _explain(difference: Difference, state: Any) -> str:
    """Describe a difference. In a dict, name the key, since the whole dict may be too long to show."""
    path, value, back = difference
    if isinstance(value, dict) and isinstance(back, dict):
        hidden = hidden_values(state)
        place = mask(type(state).__name__ + path, hidden)
        for key in value:
            if key not in back:
                return f"{place} would lack the key {mask(describe(key), hidden)}"
        for key in back:
            if key not in value:
                return f"{place} would also have the key {mask(describe(key), hidden)}"
    return difference.explain(state)
