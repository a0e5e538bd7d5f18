# SPDX-License-Identifier: Apache-2.0
"""
Unset fields of pydantic models, which decide what a partial update does.

A record stores all its fields, so that a later default cannot change it, and then the paths of those that were not set:
``{"name":"b","email":null,"__unset__":["email"]}``.
"""

from __future__ import annotations

import json
import re
from ast import literal_eval
from collections.abc import Callable, Iterator
from functools import lru_cache
from operator import attrgetter, itemgetter
from typing import Any

from .classes import field_names, parts
from .comparison import SIMPLE

KEY = "__unset__"
MARK = b'"__unset__"'

_STEP = re.compile(r"""\.([^.[]+)|\[#(\d+)\]|\[(-?\d+|'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")\]""")
_fields_set = attrgetter("__pydantic_fields_set__")


def add_unset(body: bytes, value: Any, is_nested: bool) -> bytes:
    """Return the JSON of a value with its unset fields. ``is_nested`` says whether it may contain other models."""
    paths: list[str] = []
    for path, model in _models(value, "") if is_nested else [("", value)]:
        given = _fields_set(model)
        paths += [path + name for name in field_names(model.__class__) or () if name not in given]
    if not paths or body[-1:] != b"}":
        return body
    ending = b"%b:%b}" % (MARK, json.dumps(paths, separators=(",", ":")).encode())
    return body[:-1] + (b"" if body == b"{}" else b",") + ending


def split_unset(body: bytes) -> tuple[bytes, frozenset[str]]:
    """Undo ``add_unset``."""
    start, mark, ending = body.rpartition(MARK)
    if mark and (paths := _parse_ending(ending)) is not None and start[-1] == 44:  # a comma
        return start[:-1] + b"}", paths
    fields = json.loads(body) if mark else None
    if not isinstance(fields, dict) or not isinstance(paths := fields.pop(KEY, None), list):
        return body, frozenset()
    return json.dumps(fields).encode(), frozenset(paths)


@lru_cache(maxsize=1024)
def _parse_ending(ending: bytes) -> frozenset[str] | None:
    try:
        return frozenset(json.loads(ending[1:-1])) if ending[:2] == b":[" and ending[-1:] == b"}" else None
    except (ValueError, TypeError):  # the key is that of something nested
        return None


def steps_of(path: str) -> list[tuple[str, str, str]]:
    """Split a path into steps, each of which is an attribute, the number of a dict's item, or a key as Python code."""
    return _STEP.findall(path if path.startswith("[") else f".{path}")


def restore_unset(value: Any, paths: frozenset[str]) -> None:
    """Mark fields of a decoded value as unset."""
    for getters, keys in _by_model(paths):
        model = value
        try:
            for get in getters:
                model = get(model)
            given = model.__pydantic_fields_set__
            given -= keys if keys <= given else _names(model.__class__, keys)
        except (AttributeError, LookupError, TypeError):  # the class has changed
            pass


@lru_cache(maxsize=1024)
def _by_model(paths: frozenset[str]) -> list[tuple[list[Callable[[Any], Any]], frozenset[str]]]:
    keys: dict[str, set[str]] = {}
    for path in paths:
        model, _, key = path.rpartition(".")
        keys.setdefault(model, set()).add(key)
    return [([_getter(*step) for step in steps_of(model)], frozenset(each)) for model, each in keys.items()]


def _getter(name: str, number: str, key: str) -> Callable[[Any], Any]:
    if number:
        return lambda value: [*value.values()][int(number)]
    return attrgetter(name) if name else itemgetter(literal_eval(key))


@lru_cache(maxsize=1024)
def _names(cls: Any, keys: frozenset[str]) -> set[str]:
    """Return the fields for some stored keys. One that was renamed is found by its alias."""
    aliases = ((each.validation_alias, name) for name, each in cls.model_fields.items())
    names = {key: name for alias, name in aliases for key in getattr(alias, "choices", [alias]) if isinstance(key, str)}
    return {key if key in cls.model_fields else names.get(key, "") for key in keys}


def copy_unset(value: Any, back: Any) -> None:
    """Mark the fields of a decoded value as unset that are unset in the original."""
    for (_, model), (_, decoded) in zip(_models(value, ""), _models(back, ""), strict=False):
        _fields_set(decoded).intersection_update(_fields_set(model))


def _models(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    if hasattr(value, "__pydantic_fields_set__"):
        yield f"{path}.".lstrip("."), value
    if not isinstance(value, (set, frozenset)):  # their items have no path
        for step, part in parts(value):
            if type(part) not in SIMPLE:
                yield from _models(part, path + step)
