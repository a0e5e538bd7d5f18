# SPDX-License-Identifier: Apache-2.0
"""Finding the fields in which a snapshot differs from today's classes, by encoding the loaded state again."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from types import GenericAlias
from typing import Any

from ..._codec.classes import field_names, import_msgspec
from ..._codec.shapes import shape_of
from ..._codec.unset import KEY

_ARRAYS = {*range(0x90, 0xA0), 0xDC, 0xDD}
_MAPS = {**dict.fromkeys(range(0x80, 0x90), 0), 0xDE: 2, 0xDF: 4}
"""The first bytes of MessagePack's arrays and maps. For a map, how many bytes of length follow."""


def changed_fields(stored: bytes, current: bytes, value: Any) -> Iterator[str]:
    """Describe each field that is in only one of two MessagePack forms of a value."""
    if stored == current:
        return
    cls: type = type(value)
    old, new, fields = split(stored), split(current), field_names(cls)
    if isinstance(old, list) and isinstance(new, list):
        if fields := fields or getattr(cls, "_fields", None):  # it is stored as an array
            if len(old) != len(new):
                yield f"{cls.__name__} has {len(new) - len(old):+} fields"
            value = [None] * (len(new) - len(fields)) + [getattr(value, name) for name in fields]
        if isinstance(value, (list, tuple, set, frozenset)):
            for parts in zip(old, new, value, strict=False):
                yield from changed_fields(*parts)
    elif isinstance(old, dict) and isinstance(new, dict):
        if fields is not None:
            decode = import_msgspec().msgpack.decode
            old, new = ({decode(key): part for key, part in each.items()} for each in (old, new))
            yield from (f"{cls.__name__}.{key} is dropped" for key in old.keys() - new.keys() - {KEY})
            yield from (f"{cls.__name__}.{key} gets its default" for key in new.keys() - old.keys() - {KEY})
            names = dict(zip(getattr(cls, "__struct_encode_fields__", ()), fields, strict=False))
            for key in old.keys() & new.keys():
                yield from changed_fields(old[key], new[key], getattr(value, names.get(key) or key, None))
        elif isinstance(value, dict):
            for old_key, new_key, (key, item) in zip(old, new, value.items(), strict=False):
                old_key = new_key if new_key in old else old_key  # a key whose class has changed keeps its position
                yield from changed_fields(old_key, new_key, key)
                yield from changed_fields(old[old_key], new[new_key], item)


@lru_cache(maxsize=1024)
def attributes_by_key(cls: type) -> dict[str, str]:
    """Return the attribute for each key that a class reads."""
    return {key: field.name for field in shape_of(cls, []).fields for key in (*field.aliases, field.key)}


def split(data: bytes) -> Any:
    """Return an array or a map with its items still encoded. A key may be an instance, which needs its class."""
    if (size := _MAPS.get(data[0])) is not None:
        count = int.from_bytes(data[1 : 1 + size]) if size else data[0] & 0x0F
        items = split(b"\xdd" + (2 * count).to_bytes(4) + data[1 + size :])  # keys and values, as one array
        return dict(zip(items[::2], items[1::2], strict=True))
    if data[0] in _ARRAYS:
        msgspec = import_msgspec()
        return [*map(bytes, msgspec.msgpack.decode(data, type=GenericAlias(list, msgspec.Raw)))]
    return None
