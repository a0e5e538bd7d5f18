# SPDX-License-Identifier: Apache-2.0
"""
Unset fields of pydantic models, which decide what a partial update does.

A record stores all its fields, so that a later default cannot change it, and then the paths of those that were not set:
``{"name":"b","email":null,"__unset__":["email"]}``.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from functools import lru_cache
from operator import attrgetter
from typing import Any

from .classes import field_names, parts

KEY = "__unset__"
MARK = b'"__unset__"'

_SCALARS = (str, int, float, bool, type(None))
_fields_set = attrgetter("__pydantic_fields_set__")


def all_set(models: Sequence[Any], count: int) -> bool:
    """Return whether models with this number of fields, and no extra ones, have them all set."""
    return {*map(len, map(_fields_set, models))} == {count}


def add_unset(body: bytes, value: Any, is_nested: bool) -> bytes:
    """Return the JSON of a value with its unset fields. ``is_nested`` says whether it may contain other models."""
    paths: list[str] = []
    for path, model in _models(value, "") if is_nested else [("", value)]:
        given = _fields_set(model)
        paths += [path + name for name in field_names(model.__class__) or () if name not in given]
    if not paths or body[-1:] != b"}":
        return body
    return body[:-1] + (b"" if body == b"{}" else b",") + _ending(*paths)


@lru_cache(maxsize=256)
def _ending(*paths: str) -> bytes:
    return b"%b:%b}" % (MARK, json.dumps(paths, separators=(",", ":")).encode())


def split_unset(body: bytes) -> tuple[bytes, frozenset[str]]:
    """Undo ``add_unset``."""
    start, _, ending = body.rpartition(b"," + MARK + b":")
    if start and ending.endswith(b"]}"):
        try:
            return start + b"}", _parse_paths(ending[:-1])
        except ValueError:
            pass  # it is a key of something nested
    fields = json.loads(body)
    if not isinstance(fields, dict) or not isinstance(paths := fields.pop(KEY, None), list):
        return body, frozenset()
    return json.dumps(fields).encode(), frozenset(paths)


@lru_cache(maxsize=256)
def _parse_paths(data: bytes) -> frozenset[str]:
    return frozenset(json.loads(data))


def restore_unset(value: Any, paths: frozenset[str], is_nested: bool) -> None:
    """Mark fields of a decoded value as unset. One that was renamed is found by its alias."""
    for path, model in _models(value, "") if is_nested else [("", value)]:
        for key, name in _keys(model.__class__).items():
            if path + key in paths:
                _fields_set(model).discard(name)


@lru_cache(maxsize=1024)
def _keys(cls: Any) -> dict[str, str]:
    aliases = ((each.validation_alias, name) for name, each in cls.model_fields.items())
    keys = {key: name for alias, name in aliases for key in getattr(alias, "choices", [alias]) if isinstance(key, str)}
    return keys | {name: name for name in cls.model_fields}


def copy_unset(value: Any, back: Any) -> None:
    """Mark the fields of a decoded value as unset that are unset in the original."""
    for (_, model), (_, decoded) in zip(_models(value, ""), _models(back, ""), strict=False):
        _fields_set(decoded).intersection_update(_fields_set(model))


def _models(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    if hasattr(value, "__pydantic_fields_set__"):
        yield f"{path}.".lstrip("."), value
    if not isinstance(value, (set, frozenset)):  # their items have no path
        for step, part in parts(value):
            if type(part) not in _SCALARS:
                yield from _models(part, path + step)
