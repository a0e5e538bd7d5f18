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
from collections.abc import Iterable, Iterator
from functools import lru_cache
from operator import attrgetter
from typing import Any

from .classes import field_names, parts
from .comparison import SIMPLE

KEY = "__unset__"
MARK = b'"__unset__"'

_STEP = re.compile(r"""\.([^.[]+)|\[#(\d+)\]|\[(-?\d+|'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")\]""")
_parse_at = json.JSONDecoder().raw_decode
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


def _parse_ending(ending: bytes) -> frozenset[str] | None:
    """Return the paths in what follows the key, unless the key is that of something nested."""
    try:
        paths, end = _parse_at(text := ending.decode(), 1)
        return frozenset(paths) if text[:2] == ":[" and text[end:] == "}" else None
    except (ValueError, TypeError):
        return None


def steps_of(path: str) -> list[tuple[str, str, str]]:
    """Split a path into steps, each of which is an attribute, the number of a dict's item, or a key as Python code."""
    return _STEP.findall(path if path.startswith("[") else f".{path}")


def restore_unset(value: Any, paths: Iterable[str]) -> None:
    """Mark fields of a decoded value as unset."""
    found = {"": value}
    for path in paths:
        owner, _, key = path.rpartition(".")
        try:
            model = found[owner] if owner in found else _find(owner, found)
            given = model.__pydantic_fields_set__
            given.remove(key if key in given else _names_by_alias(model.__class__)[key])
        except (AttributeError, LookupError, TypeError, ValueError):  # the class has changed
            pass


def _find(path: str, found: dict[str, Any]) -> Any:
    """Return the part of a value at a path. ``found`` collects the parts by their paths, so no step is taken twice."""
    key: Any
    if path[-1] != "]":
        start, _, name = path.rpartition(".")
        parent = found[start] if start in found else _find(start, found)
        part = found[path] = [*parent.values()] if name == "#" else getattr(parent, name)
        return part
    if path[-2] in "'\"":  # inside the literal, a backslash precedes any such quote
        start, _, key = path[:-2].rpartition("[" + path[-2])
        key = literal_eval(path[len(start) + 1 : -1]) if "\\" in key else key
    else:
        start, _, key = path[:-1].rpartition("[")
        if key[0] == "#":  # the number of a dict's item: list them first, in a step of its own
            start, key = start + ".#", key[1:]
        key = int(key)
    part = found[path] = (found[start] if start in found else _find(start, found))[key]
    return part


@lru_cache(maxsize=1024)
def _names_by_alias(cls: Any) -> dict[str, str]:
    """Return the fields that may have been renamed, by the keys under which they were stored."""
    aliases = ((each.validation_alias, name) for name, each in cls.model_fields.items())
    names = {key: name for alias, name in aliases for key in getattr(alias, "choices", [alias]) if isinstance(key, str)}
    return {key: name for key, name in names.items() if key not in cls.model_fields}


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
