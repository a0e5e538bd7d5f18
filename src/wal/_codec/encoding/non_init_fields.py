# SPDX-License-Identifier: Apache-2.0
"""
Dataclass fields with ``init=False`` inside a pydantic model.

pydantic writes such a field, but ignores it when it reads, so an old record would follow a later default. The stored
value is therefore assigned afterwards, unless ``__post_init__`` may have computed the field.
"""

import json
from collections import deque
from collections.abc import Callable
from dataclasses import is_dataclass
from functools import lru_cache
from typing import Any

lazy from pydantic import TypeAdapter

from ..._runtime.interrupts import raise_interrupt, suppress_unless_interrupt
from ..classes.contents import DICTS
from ..classes.libraries import field_names, has_root
from ..classes.shapes import Field, shape_of
from ..exactness.comparison import same
from ..wording.messages import LOST, warn_once


def read_with_non_arguments(decode: Callable[[bytes], Any], encode: Callable[[Any], bytes], data: bytes) -> Any:
    """Decode a model, and assign the stored values that pydantic has ignored."""
    model = decode(data)
    try:
        current = encode(model)
    except Exception as error:  # an old value need not be one that could be saved today
        raise_interrupt(error)
        return model
    if current != data.rstrip():
        _restore(model, json.loads(data), json.loads(current))
    return model


def _restore(value: Any, stored: Any, current: Any) -> None:
    """Follow the differences between what was stored of a value, and what would be stored now. Both are parsed JSON."""
    if stored == current or type(stored) is not type(current) or not isinstance(stored, (dict, list)):
        return
    if has_root(value):
        _restore(value.root, stored, current)
    elif isinstance(stored, list):
        if isinstance(value, (list, tuple, deque)) and len(value) == len(stored) == len(current):
            for each in zip(value, stored, current, strict=True):
                _restore(*each)
    elif isinstance(value, DICTS):
        for item, key in zip(value.values(), current, strict=True) if len(value) == len(current) else ():
            _restore(item, stored.get(key), current[key])
    else:
        for name in field_names(value.__class__) or ():
            if name not in stored or name not in current or stored[name] == current[name]:
                continue
            if field := _non_arguments(value.__class__).get(name):
                _assign(value, field, stored[name], current[name])
            else:
                _restore(getattr(value, name), stored[name], current[name])


def _assign(instance: Any, field: Field, stored: Any, current: Any) -> None:
    value = getattr(instance, field.name)
    is_default = field.default is not None and not field.has_factory and same(value, field.default())
    if hasattr(instance, "__post_init__") and not is_default:
        return
    if not same(value, _decode(field, current)):  # JSON cannot hold what this field does
        return
    if (value := _decode(field, stored)) is LOST:  # earlier versions have read such a record, so it is not refused
        warn_once(type(instance), field.name, f".{field.name} gets its default: the stored value does not fit its type")
    else:
        object.__setattr__(instance, field.name, value)


def _decode(field: Field, stored: Any) -> Any:
    with suppress_unless_interrupt(Exception):
        return _decoder(field)(json.dumps(stored))
    return LOST


@lru_cache(maxsize=1024)
def _non_arguments(cls: type) -> dict[str, Field]:
    return {each.name: each for each in shape_of(cls, []).fields if not each.is_argument} if is_dataclass(cls) else {}


@lru_cache(maxsize=1024)
def _decoder(field: Field) -> Callable[[str], Any]:
    return TypeAdapter(field.shape.annotation).validate_json
