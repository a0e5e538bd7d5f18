# SPDX-License-Identifier: Apache-2.0
"""
Check that a value survives a round trip.

JSON has one kind of list and no NaN: a tuple in a field of type ``Any`` is decoded as a list, a ``Counter`` as a
``dict``, and NaN as ``None``. A class's own ``==`` cannot detect that, since it may ignore fields or compare identity.

The library has three comparers of values, since they answer different questions:

* This one: does a codec give a value back exactly, with its types? The class's ``==`` has no say.
* ``_core.save.round_trip``: does a record's own ``marshal`` lose information? The format is the user's choice, so a
  tuple may become a list, and what ``==`` ignores is exempt.
* ``_machine.state.differences``: where do two states differ? They may hold objects of any class, and cycles.
"""

import sys
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import datetime, time
from enum import Enum
from typing import Any

from ..classes.contents import DICTS, SIMPLE, Fields, fields_of, parts, was_given
from ..classes.libraries import is_unbound, real_class
from ..wording.culprits import READ_ONLY
from ..wording.messages import LOST, Difference, warn_once
from .time_zones import report_lost_zone

Compare = Callable[[Any, Any], Difference | None]


needs_writable = ContextVar("needs_writable", default=False)
"""Whether a writable array must come back writable, as in a snapshot: the next event may change it in place."""

is_strict = ContextVar("is_strict", default=False)


@contextmanager
def strict_comparison() -> Iterator[None]:
    """
    Count two more losses as differences: a model's undeclared underscore attribute, and the ``fold`` of a naive time.

    This is for the state of a state machine, where ``apply`` has set them, and they are part of the state. It is a
    context variable, so that it also applies to a ``wal.JSON`` that another codec calls.
    """
    with is_strict.set(True):
        yield


def same(value: Any, back: Any) -> bool:
    """Return whether a decoded value is the same as the original."""
    return find_difference(value, back) is None


def find_difference(value: Any, back: Any, inner: Compare | None = None) -> Difference | None:
    """
    Compare a decoded value with the original: in all fields, at any depth, and with their types.

    Four changes of type are accepted: from an ``int`` to an equal ``float``, as is common in a field annotated
    ``float``; from a date of freezegun to a real one; from a generic pydantic model to the same with type arguments;
    and, except in a state, from a NumPy scalar that is a model's default to the equal one of Python.

    With ``inner``, this compares one level only, and calls that function for the items and the attributes.

    Raises:
        ValueError: A part cannot be compared, such as a data frame or a masked array.
    """
    kind: type = type(back)
    if kind in SIMPLE and type(value) is kind and value == back:
        return None
    if type(value) is not kind:
        if kind is float and type(value) is int and value == back:
            return None
        if real_class(type(value)) is not real_class(kind) and not is_unbound(type(value), kind):
            return Difference("", value, back)
    if fields := fields_of(kind):
        found = _compare_items(fields.get(value), fields.get(back), inner)
        if found and fields.given and not found[1].path and array_class() and not is_strict.get():
            found = _compare_items(_with_plain_defaults(value, fields), fields.get(back), inner)
        if found:
            return found[1].below(f".{fields.names[found[0]]}")
        return _compare_attributes(value, back, fields, inner or find_difference)
    if isinstance(back, (list, tuple, deque, DICTS)):
        if setting := _lost_setting(value, back):
            return Difference(f".{setting}", getattr(value, setting), getattr(back, setting))
        # The keys of a dict must also keep their order.
        if len(value) != len(back) or (isinstance(back, DICTS) and _compare_items([*value], [*back], inner)):
            return Difference("", value, back)
        others: Any
        items, others = ([*value.values()], [*back.values()]) if isinstance(back, DICTS) else (value, back)
        found = _compare_items(items, others, inner)
        return found and found[1].below([step for step, _ in parts(value)][found[0]])
    if isinstance(back, (set, frozenset)):
        originals = {each: each for each in value}
        is_same = value == back and not _compare_items([originals[each] for each in back], [*back], inner)
    elif isinstance(back, (datetime, time)):
        is_same = _is_same_time(value, back)
        if is_same and isinstance(back, datetime) and value.tzinfo is not back.tzinfo and is_strict.get():
            report_lost_zone(value, back.tzinfo)
    elif isinstance(back, Enum):  # members that are a str or an int may be equal, whatever their values
        is_same = value is back or (value == back and value._value_ == back._value_)
    elif isinstance(back, array_class()):
        if kind is not array_class():
            raise ValueError(f"a {kind.__name__} may hold more than its items, such as a mask or a unit")
        if needs_writable.get() and value.flags.writeable and not back.flags.writeable:
            return Difference(READ_ONLY, True, False)
        is_same = is_same_array(value, back, inner)
    else:
        is_same = value == back or (value != value and back != back)  # NaN is not equal to itself
    return None if is_same else Difference("", value, back)


def array_class() -> Any:
    """Return ``numpy.ndarray``, or an empty tuple of classes if the program has not imported NumPy."""
    return getattr(sys.modules.get("numpy"), "ndarray", ())


def is_same_array(value: Any, back: Any, inner: Compare | None = None) -> bool:
    """Return whether both values are plain NumPy arrays, with the same dtype, shape and bytes."""
    if not type(value) is type(back) is array_class() or value.dtype != back.dtype or value.shape != back.shape:
        return False
    if value.dtype.hasobject:  # its bytes are only addresses
        return not (inner or find_difference)(value.tolist(), back.tolist())
    return bool(value.tobytes() == back.tobytes())


def _with_plain_defaults(model: Any, fields: Fields) -> list[Any]:
    """Return the fields of a model, with each unset NumPy scalar as pydantic would have converted an argument."""
    scalar, pairs = sys.modules["numpy"].generic, zip(fields.names, fields.get(model), strict=True)
    return [each.item() if isinstance(each, scalar) and not was_given(model, name) else each for name, each in pairs]


def _is_same_time(value: Any, back: datetime | time) -> bool:
    """Compare two times or datetimes, even in the hour that occurs twice when daylight saving time ends."""
    if back.tzinfo is None:
        if value.tzinfo is not None:  # a ``time`` whose zone has daylight saving time is decoded without a zone
            return False
        # Only ``fold`` tells the two hours apart, and it is not stored. A record may lose it, or programs that save
        # ``datetime.now()`` would fail for that hour. A state may not, because a restart would differ from memory.
        if value.fold != back.fold and is_strict.get():
            return False
    # In that hour, datetimes with different ``tzinfo`` never compare equal, so their text is compared too.
    is_equal = value == back and value.utcoffset() == back.utcoffset()
    return bool(is_equal or value.isoformat() == back.isoformat())


def _compare_items(values: Sequence[Any], back: Sequence[Any], inner: Compare | None) -> tuple[int, Difference] | None:
    types = [*map(type, back)] if len(back) > 8 else None  # fewer items are compared faster one by one
    if types and SIMPLE.issuperset(types) and types == [*map(type, values)] and values == back:
        return None
    others = iter(back)
    for number, value in enumerate(values):
        kind, other = type(value), next(others)
        if kind in SIMPLE and type(other) is kind and value == other:
            continue
        if found := (inner or find_difference)(value, other):
            return number, found
    return None


def _compare_attributes(value: Any, back: Any, fields: Fields, compare: Compare) -> Difference | None:
    """Compare the attributes that are not fields. They match only if the class computes them again."""
    attributes = value.__dict__ if type(value).__dictoffset__ else ()  # ``__getattr__`` may answer for a missing one
    if not fields.known.issuperset(attributes):
        others = sorted({*attributes} - fields.known)
        lost = [name for name in others if compare(getattr(value, name), getattr(back, name, LOST))]
        for name in lost:
            # Libraries set private attributes on their models, where the user cannot declare them.
            if not fields.given or not name.startswith("_") or is_strict.get():
                return Difference(f".{name}", getattr(value, name), LOST)
        if lost:
            message = f" is stored without {', '.join(lost)}. To keep an attribute that is not a field, copy it to one"
            warn_once(type(value), "private", message)
    for name in fields.slots:
        if not same(getattr(value, name, None), getattr(back, name, None)):
            return Difference(f".{name}", getattr(value, name, None), LOST)
    if fields.given and (names := (fields.given(value) ^ fields.given(back)) & fields.known):
        warn_once(type(value), "unset", f" will not remember whether these fields were set: {', '.join(sorted(names))}")
    return None


def _lost_setting(value: Any, back: Any) -> str | None:
    if isinstance(value, defaultdict) and (one := value.default_factory) is not (other := back.default_factory):
        return None if one and other and same(one(), other()) else "default_factory"
    return "maxlen" if isinstance(value, deque) and value.maxlen != back.maxlen else None
