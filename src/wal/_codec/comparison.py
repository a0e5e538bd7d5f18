# SPDX-License-Identifier: Apache-2.0
"""
Check that a value survives a round trip.

JSON has one kind of list and no NaN: a tuple in a field of type ``Any`` is decoded as a list, a ``Counter`` as a
``dict``, and NaN as ``None``. A class's own ``==`` cannot detect that, since it may ignore fields or compare identity.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, time
from functools import cached_property
from inspect import ismemberdescriptor
from operator import attrgetter
from typing import Any, NamedTuple

from .._errors import RecordTypeError
from .classes import check_class, field_names, is_model

_SIMPLE = frozenset((str, int, float, bool, bytes, type(None)))
"""Types whose instances are the same if they are equal."""


class _Fields(NamedTuple):
    names: list[str]
    get: Callable[[Any], Sequence[Any]]
    in_dict: int
    """How many are stored in ``__dict__`` rather than in slots."""


class _FieldCache(dict[type, _Fields | None]):
    def __missing__(self, cls: type) -> _Fields | None:
        names, fields = field_names(cls), None
        if names is not None:
            if is_model(cls):
                names += ["__pydantic_extra__", "__pydantic_private__"]
            get = attrgetter(*names) if len(names) > 1 else lambda value: [getattr(value, name) for name in names]
            fields = _Fields(names, get, sum(not ismemberdescriptor(getattr(cls, name, None)) for name in names))
        self[cls] = fields
        return fields


class Comparison:
    """
    Compares decoded values with the originals: in all fields, at any depth, and with their types.

    The one permitted change is an ``int`` in a ``float`` field, which is common in Python programs.

    Args:
        classes: Classes that msgspec must support, or ``RecordTypeError`` is raised.
    """

    def __init__(self, *classes: type[Any]) -> None:
        for cls in classes:
            check_class(cls)
        self._fields = _FieldCache()

    def same(self, value: Any, back: Any) -> bool:
        """Return whether a decoded value is the same as the original."""
        kind = type(back)
        if type(value) is not kind:
            return kind is float and type(value) is int and value == back
        if fields := self._fields[kind]:
            names, get, in_dict = fields
            if len(getattr(value, "__dict__", ())) > in_dict:
                self._check_attributes(value, names)
            return self._all_same(get(value), get(back))
        if isinstance(back, (list, tuple)):
            return self._all_same(value, back)
        if isinstance(back, dict):  # its order comes back, too
            return self._all_same([*value], [*back]) and self._all_same([*value.values()], [*back.values()])
        if isinstance(back, (set, frozenset)):
            originals = {each: each for each in value}
            return bool(value == back) and self._all_same([originals[each] for each in back], [*back])
        if isinstance(back, (datetime, time)):
            # In the hour that a change of clocks repeats, datetimes of different time zones are never equal.
            # Without a time zone, only `fold` says which hour it is. A `time` loses a zone that changes its clocks.
            is_same_hour = back.tzinfo or (not value.tzinfo and value.fold == back.fold)
            return bool(value.isoformat() == back.isoformat() and is_same_hour)
        return bool(value == back or (value != value and back != back))  # NaN is not equal to itself

    @staticmethod
    def _check_attributes(value: Any, names: list[str]) -> None:
        """Raise if a value has an attribute that is not a field, and so would be lost."""
        for name in value.__dict__.keys() - names:
            if not isinstance(getattr(type(value), name, None), cached_property):
                raise RecordTypeError(f"{type(value).__name__}.{name} is not a field. Give it an annotation")

    def shared(self, value: Any, seen: set[int]) -> Any:
        """Return a mutable object that a value references twice, or ``None``. It would be restored as two."""
        parts: Iterable[Any]
        if fields := self._fields[type(value)]:
            parts = fields.get(value)
        elif isinstance(value, dict):
            parts = value.values()
        elif isinstance(value, (list, tuple, set)):
            parts = value
        elif isinstance(value, bytearray):
            parts = ()
        else:
            return None
        kind = type(value)
        settings = getattr(kind, "__dataclass_params__", None) or getattr(kind, "__struct_config__", None)
        if not isinstance(value, tuple) and not getattr(settings, "frozen", False):
            if id(value) in seen:
                return value
            seen.add(id(value))
        if not _SIMPLE.issuperset(map(type, parts)):
            for part in parts:
                if (found := self.shared(part, seen)) is not None:
                    return found
        return None

    def _all_same(self, values: Sequence[Any], back: Sequence[Any]) -> bool:
        types = [*map(type, back)]
        if _SIMPLE.issuperset(types) and types == [*map(type, values)] and values == back:
            return True
        return len(values) == len(back) and all(map(self.same, values, back))
