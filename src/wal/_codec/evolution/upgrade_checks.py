# SPDX-License-Identifier: Apache-2.0
"""Checks for two mistakes in the upgrade of a record. They show no value, and do not correct the upgrade's result."""

import json
from collections import Counter, OrderedDict, deque
from collections.abc import Iterator
from decimal import Decimal
from functools import partial
from typing import Any

from ..._runtime.interrupts import suppress_unless_interrupt
from ..classes.contents import JSON_TYPES, parts
from ..classes.libraries import is_model
from ..classes.shapes import Field, shape_of_class
from ..exactness.comparison import find_difference, is_same_array
from ..exactness.native_bases import decode_whole
from ..wording.messages import LOST, Difference, checks_all
from .drift import PlanView, refuse_loss

_PURE_FACTORIES = (*JSON_TYPES, tuple, set, frozenset, bytes, bytearray, Decimal, Counter, OrderedDict, deque)


def check_omitted_fields(plan: PlanView, old: Any, new: Any, record: Any, data: bytes) -> None:
    """
    Refuse a record that has a default in place of a stored value.

    The upgrade has received ``old`` and returned ``new``, from which ``record`` was decoded. A field that it has popped
    is no longer in ``old``, and so counts as dropped on purpose.
    """
    lost = set()
    for owner, field, stored in _omitted(old, new, record):
        with suppress_unless_interrupt(Exception):  # the record is decoded, so only the check can fail
            is_stored = stored not in (None, "") and not getattr(field.declaration, "exclude", None)
            if is_stored and _is_reset(plan, field, stored, getattr(owner, field.name)):
                lost.add(f"{type(owner).__name__}.{field.name}")
    if lost:
        problem = f"has {', '.join(sorted(lost))}, which its upgrade omits, so the default would replace it"
        advice = "Start from {**old}. To reset a field, pop it from the upgrade's argument, or return its default"
        refuse_loss(plan.cls, "omitted by upgrade", f"{problem}. {advice}", data)


def _omitted(old: Any, new: Any, value: Any) -> Iterator[tuple[Any, Field, Any]]:
    """Yield each field that ``old`` has and ``new`` lacks, between its decoded object and what was stored."""
    if old is new or type(old) is not type(new):
        return
    if type(old) is list and isinstance(value, (list, tuple)) and len(old) == len(new) == len(value):
        for each in zip(old, new, value, strict=True):
            yield from _omitted(*each)
    elif type(old) is dict and type(value) is dict and len(new) == len(value):
        for (key, item), decoded in zip(new.items(), value.values(), strict=True):
            yield from _omitted(old.get(key), item, decoded)
    elif type(old) is dict:
        for field in shape_of_class(value.__class__).fields:
            if (key := field.key_in(old)) is not None and (new_key := field.key_in(new)) is None:
                yield value, field, old[key]
            elif key is not None and type(old[key]) in (list, dict):
                yield from _omitted(old[key], new[new_key], getattr(value, field.name, None))


def _is_reset(plan: PlanView, field: Field, stored: Any, value: Any) -> bool:
    """Return whether an omitted field, which now has ``value``, has lost what was stored in it."""
    if not _has_kept_default(field, value):
        return False
    with suppress_unless_interrupt(Exception):
        return bool(stored != json.loads(plan.dump_any(value)))
    return True  # the default has no JSON, like ``msgspec.UNSET``, so it is not what was stored


def _has_kept_default(field: Field, value: Any) -> bool:
    """Return whether an omitted field holds its default, and not a value that the class has derived."""
    if field.default is None or not field.is_argument or field.takes_record:
        return False
    if field.has_factory and field.default not in _PURE_FACTORIES:
        return True  # there is nothing to compare with, since another call could have side effects, as with a counter
    return is_same_array(value, default := field.default()) or bool(value == default)


def check_raw_json(plan: PlanView, record: Any, data: bytes) -> None:
    """Refuse a record that an upgrade has built if it holds parsed JSON where its class declares another type."""
    if is_model(plan.cls):
        return  # its constructor converts the fields
    if plan.decoding_may_run_code and not plan.shape.holds_names and not checks_all.get():
        return  # decoding a copy would repeat the side effects of ``__post_init__`` or a converter
    found = None
    with suppress_unless_interrupt(Exception):  # an old value need not be one that could be saved today
        if not plan.is_exact((record,)) and not _has_iterator(record):
            read = partial(plan.read, plan.dump_whole(record))
            found = _find_raw_json(record, decode_whole(record, read) if plan.may_have_native_parts else read())
    if found:
        place = found.path.partition("[")[0]  # the keys of a dict are data
        advice = "Convert that value. An upgrade to the decorated class can return a dict instead"
        problem = f"holds undecoded JSON in {place[1:]} after its upgrade. {advice}"
        refuse_loss(plan.cls, "raw after upgrade", problem, data)


def _has_iterator(value: Any) -> bool:
    """Return whether encoding a value would consume a part of it, such as the ``Iterable`` field of a model."""
    return isinstance(value, Iterator) or any(_has_iterator(part) for _, part in parts(value))


def _find_raw_json(value: Any, back: Any) -> Difference | None:
    """Compare a value with its decoded copy, and skip other differences, such as a tuple in a field of type ``Any``."""
    found = find_difference(value, back, _find_raw_json)
    return found if found and _is_raw(found.value, found.back) else None


def _is_raw(value: Any, back: Any) -> bool:
    """Return whether decoding has converted one of JSON's types: in a value, a dict's keys, or a set's items."""
    if back is LOST or back is None:
        return False  # JSON cannot store the value, as with an infinite float
    if type(back) is str:
        return False  # JSON has made a string of a key whose type is not declared
    if type(value) is type(back) and isinstance(value, (dict, set, frozenset)):
        converted = {type(key) for key in value} - {type(key) for key in back}
        return bool(converted & JSON_TYPES)
    return type(value) in JSON_TYPES and type(value) is not type(back)
