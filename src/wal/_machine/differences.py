# SPDX-License-Identifier: Apache-2.0
"""Saying where two states differ. With ``state_codec=``, a state may contain objects of any class."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Hashable, Set
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Any

from .._calls import raise_interrupt
from .._codec.classes import parts
from .._codec.codec import Codec
from .._codec.comparison import SIMPLE, fields_of, find_difference, strict_comparison
from .._codec.messages import LOST, Difference, describe, hidden_values, mask

MAX_MISMATCHES = 10_000
"""Pairing the members of two sets by trial takes quadratic time, so a comparison gives up after this many failures."""


def is_equal(state: Any, other: Any) -> bool:
    """Return whether ``==`` says that two states are equal. It cannot compare all of them, such as arrays."""
    try:
        return bool(state == other)
    except Exception as error:
        raise_interrupt(error)
        return False


@strict_comparison()
def describe_difference(state: Any, back: Any, codec: Codec[Any] | None) -> str | None:
    """
    Name the first difference between a state and the same one as it has come back, or return ``None``.

    States that cannot be compared differ if the codec encodes them differently. That is no proof, so without a codec,
    they count as the same.
    """
    try:
        difference = _Comparison().find(state, back)
    except Exception as error:  # a cycle, or an object that cannot be compared
        raise_interrupt(error)
        return None if codec is None or _is_encoded_alike(state, back, codec) else "it would be encoded differently"
    return None if difference is None else _explain(difference, state)


class _Comparison:
    """
    Continues where ``find_difference`` stops, at objects without an ``__eq__``, which are never equal to their copies.

    Those are compared by their attributes, also as the members of a set, as keys, or inside an object whose ``__eq__``
    relies on theirs. They may refer to each other, so a pair counts as the same while it is being compared.
    """

    def __init__(self) -> None:
        # By their ids. The pairs are kept, or the ids could be reused.
        self._same: dict[tuple[int, int], tuple[Any, Any]] = {}
        self._different: dict[tuple[int, int], tuple[Any, Any, Difference]] = {}

    def find(self, value: Any, back: Any) -> Difference | None:
        ids = id(value), id(back)
        if ids in self._same:
            return None
        if ids in self._different:
            return self._different[ids][2]
        difference = find_difference(value, back)
        if difference is None or not _may_be_by_identity(difference):
            return difference
        count = len(self._same)
        self._same[ids] = value, back
        if (found := self._look_inside(value, back, difference)) is not None:
            while len(self._same) > count:  # the later pairs may have relied on this one
                self._same.popitem()
            self._different[ids] = value, back, found
        return found

    def _look_inside(self, value: Any, back: Any, difference: Difference) -> Difference | None:
        if isinstance(value, (set, frozenset)):
            return None if self._have_same_members(value, back) else difference
        if isinstance(value, dict) and (len(value) != len(back) or any(map(self.find, value, back))):
            return Difference("", value, back)
        if difference.path or isinstance(value, dict):
            return self._find_in_parts(_parts(value), _parts(back))
        if type(value).__eq__ is object.__eq__:  # type: ignore[comparison-overlap]
            return self._find_in_parts(_attributes(value), _attributes(back))
        if not hasattr(value, "__dict__"):
            return difference
        # Pickling may omit attributes, and the attributes omit what a built-in base class holds.
        mine, others = ((vars(each), each.__reduce_ex__(4)[:3]) for each in (value, back))
        return None if self.find(mine, others) is None else difference

    def _find_in_parts(self, mine: dict[str, Any], others: dict[str, Any]) -> Difference | None:
        for step in mine | others:
            if found := self.find(mine.get(step, LOST), others.get(step, LOST)):
                return found.below(step)
        return None

    def _have_same_members(self, members: Set[Any], others: Set[Any]) -> bool:
        """Pair each member with an equal one, or else with one that has the same attributes."""
        equal = {other: other for other in others if other in members}
        unpaired = defaultdict(list)
        for other in others - members:
            unpaired[_outline(other)].append(other)
        for member in members:
            candidates = [equal[member]] if member in equal else unpaired[_outline(member)]
            for position, candidate in enumerate(candidates):
                if self.find(member, candidate) is None:
                    del candidates[position]
                    break
                if len(self._different) > MAX_MISMATCHES:
                    raise ValueError("the members are too much alike to pair them")
            else:
                return False
        return len(members) == len(others)


def _may_be_by_identity(difference: Difference) -> bool:
    """Return whether two objects may be unequal only because they, or some inside them, have no ``__eq__``."""
    cls = type(difference.value)
    return cls is type(difference.back) and cls not in SIMPLE and not issubclass(cls, (Enum, list, tuple, deque))


def _parts(value: Any) -> dict[str, Any]:
    """Return the items or the fields that ``find_difference`` compares, by the step that leads to each."""
    cls: type = type(value)
    if (fields := fields_of(cls)) is None:
        return dict(parts(value))
    return {f".{name}": getattr(value, name) for name in fields.names}


def _attributes(value: Any) -> dict[str, Any]:
    """Return what pickling would store of an object, by the step that leads to it."""
    cls: Any = type(value)
    stored = value.__getstate__()
    if isinstance(stored, tuple) and cls.__getstate__ is object.__getstate__:  # its dict, and its slots
        stored = (stored[0] or {}) | stored[1]
    if not isinstance(stored, dict):
        return {".__getstate__()": stored}
    return {f".{name}": each for name, each in stored.items()}


def _outline(value: Any, depth: int = 3) -> Hashable:
    """Return the plain data near the top of a member of a set. Only members that agree in it need comparing."""
    if type(value) in SIMPLE or isinstance(value, (date, Decimal)):
        return value if value == value else None  # NaN is not equal to itself
    if not depth or isinstance(value, (type, list, dict, set, frozenset, deque)):
        return None
    return frozenset((step, _outline(part, depth - 1)) for step, part in (_parts(value) or _attributes(value)).items())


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
