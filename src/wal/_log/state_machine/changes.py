# SPDX-License-Identifier: Apache-2.0
"""Finding the fields in which a snapshot differs from today's classes, by encoding the loaded state again."""

from __future__ import annotations

from collections.abc import Iterator
from types import GenericAlias
from typing import Any

from ..._codec.classes import field_names, import_msgspec
from ..._codec.unset import KEY


def changed_fields(stored: bytes, current: bytes, state: Any) -> list[str]:
    """Describe each field that is in only one of two MessagePack forms of a state."""
    if stored == current:
        return []
    msgspec = import_msgspec()
    try:
        old, new = msgspec.msgpack.decode(stored), msgspec.msgpack.decode(current)
    except (TypeError, msgspec.DecodeError):  # instances as keys cannot be decoded without their class
        if field_names(state.__class__) is None:
            return []
        shallow = GenericAlias(dict, (str, msgspec.Raw))
        old, new = (msgspec.msgpack.decode(data, type=shallow) for data in (stored, current))
    return sorted({*_compare(old, new, state)})


def _compare(old: Any, new: Any, value: Any) -> Iterator[str]:
    cls: type = type(value)
    if isinstance(old, dict) and isinstance(new, dict) and old != new:
        if field_names(cls) is None:  # its keys are data
            items = value.values() if isinstance(value, dict) else [None] * len(new)
        else:
            yield from (f"{cls.__name__}.{key} is dropped" for key in old.keys() - new.keys() - {KEY})
            yield from (f"{cls.__name__}.{key} gets its default" for key in new.keys() - old.keys() - {KEY})
            names = dict(zip(getattr(cls, "__struct_encode_fields__", ()), field_names(cls) or (), strict=False))
            items = [getattr(value, names.get(key) or key, None) for key in new]
        for (key, part), item in zip(new.items(), items, strict=False):
            yield from _compare(old.get(key), part, item)
    elif isinstance(old, list) and isinstance(new, list) and old != new:
        if fields := field_names(cls) or getattr(cls, "_fields", None):  # it is stored as an array
            if len(old) != len(new):
                yield f"{cls.__name__} has {len(new) - len(old):+} fields"
            value = [None] * (len(new) - len(fields)) + [getattr(value, name) for name in fields]
        if isinstance(value, (list, tuple, set, frozenset)):
            for parts in zip(old, new, value, strict=False):
                yield from _compare(*parts)
