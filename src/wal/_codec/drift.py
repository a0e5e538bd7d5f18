# SPDX-License-Identifier: Apache-2.0
"""
Noticing that a stored record no longer means what it did, because its class has changed.

Decoders fill in defaults and skip unknown fields without a word. To see that, the JSON must be walked in Python, so
probes first rule it out at the speed of msgspec: a probe is a type that decodes only what cannot deserve a warning.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from datetime import date
from functools import lru_cache
from inspect import signature
from typing import Any, NotRequired, Union, get_origin

from .classes import import_msgspec
from .comparison import same
from .messages import leaves, warn_once
from .shapes import Field, Shape
from .stored_names import stored_names
from .unset import KEY

_NEW_NAME = "a new name and an upgrade with @wal.stored_as"


def warn_about_class(root: Shape) -> None:
    """Warn about changes to a class that could not be noticed later."""
    outer = root.origin.__name__
    for shape in root.walk():
        if shape.is_positional:
            names = ", ".join(each.name for each in shape.fields)
            advice = f"Before you remove, insert or move one, give {outer} {_NEW_NAME}"
            warn_once(shape.origin, "position", f" stores its fields by position ({names}). {advice}")
        if shape.fields and shape is not root and stored_names(shape.origin)[1]:
            warn_once(shape.origin, outer, f" is not upgraded inside {outer}, where it has no name. Upgrade {outer}")


def warn_about_record(shape: Shape, stored: dict[str, Any]) -> None:
    """Warn if a stored object lacks fields, and that may change its meaning."""
    if not _missing(shape, stored) or not (missing := _missing(shape, stored := _as_validated(shape, stored))):
        return
    if unknown := stored.keys() - {KEY, *shape.tags(), *(key for f in shape.fields for key in (f.key, *f.aliases))}:
        lacks, has = ", ".join(each.name for each in missing), ", ".join(sorted(unknown))
        fate = "gets its default" if missing[0].default else "stays absent"
        message = f" was stored with {has}, which is ignored, and without {lacks}, which {fate}"
        warn_once(shape.origin, "renamed", f"{message}. If a field was renamed, give the class {_NEW_NAME}")
    if names := ", ".join(each.name for each in missing if _is_volatile(each)):
        message = f" was stored without {names}, whose default differs on each restart"
        warn_once(shape.origin, "volatile", f"{message}. Use a constant default, or give the class {_NEW_NAME}")


def _missing(shape: Shape, stored: dict[str, Any]) -> list[Field]:
    return [each for each in _expected(shape) if stored.keys().isdisjoint((each.key, *each.aliases))]


def _as_validated(shape: Shape, stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored object as pydantic's fields will see it: the model's validators may rename them first."""
    if decorators := getattr(shape.origin, "__pydantic_decorators__", None):
        for each in reversed([*decorators.root_validators.values(), *decorators.model_validators.values()]):
            if each.info.mode != "after":
                with suppress(Exception):  # in place of the handler and the info, it gets `dict`
                    stored = {**each.func(deepcopy(stored), *[dict] * (len(signature(each.func).parameters) - 1))}
    return stored


@lru_cache(maxsize=1024)
def _expected(shape: Shape) -> list[Field]:
    """Return the fields that a record may lack, although the class stores them."""
    if (optional := getattr(shape.origin, "__optional_keys__", None)) is not None:  # it misses postponed annotations
        return [f for f in shape.fields if f.name in optional or get_origin(f.shape.annotation) is NotRequired]
    if getattr(getattr(shape.origin, "__pydantic_decorators__", None), "model_serializers", None):
        return []
    fields = [each for each in shape.fields if each.default and (each.has_factory or each.is_argument)]
    return [f for f in fields if not any(getattr(f.declaration, name, None) for name in ("exclude", "exclude_if"))]


def _may_be_volatile(field: Field) -> bool:
    """A factory may have side effects, so it is called only once a record needs it."""
    return field.default not in (list, dict, set, tuple, frozenset) if field.has_factory else _is_volatile(field)


@lru_cache(maxsize=1024)
def _is_volatile(field: Field) -> bool:
    with suppress(TypeError):  # it depends on other fields
        if field.default:
            value = field.default()
            return not same(value, field.default()) or any(map(_is_now, leaves(value)))
    return False


def _is_now(value: Any) -> bool:
    if isinstance(value, date):
        return abs(value.toordinal() - date.today().toordinal()) <= 1
    if isinstance(value, str):
        return value.startswith(date.today().isoformat())
    return type(value) in (int, float) and any(abs(value // unit - int(time.time())) < 3600 for unit in (1, 1000))


def may_drift(root: Shape) -> bool:
    """Return whether a class has an optional field at any depth. If not, a missing field is an error anyway."""
    return any(_expected(each) or any(field.is_foreign for field in each.fields) for each in root.walk())


def make_probe(roots: list[Shape], decoder: Callable[..., Any] | None = None) -> Callable[[bytes], bool]:
    """Return a function that says whether a record is known to need no walk. ``decoder`` gets a type for each root."""
    try:
        msgspec = import_msgspec()
        decoder = decoder or (lambda kind: msgspec.json.Decoder(kind).decode)
        kinds = ([_probe(root, allows_unknown, ()) for root in roots] for allows_unknown in (False, True))
        decoders = [decoder(*(msgspec.Raw if kind is Any else kind for kind in each)) for each in kinds]
    except (ModuleNotFoundError, TypeError, ValueError):  # msgspec cannot tell the members of a union apart
        decoders = []

    def is_harmless(body: bytes) -> bool:
        for decode in decoders:
            try:
                decode(body)
            except msgspec.DecodeError:
                continue
            return True
        return False

    return is_harmless


def _probe(shape: Shape, allows_unknown: bool, outer: tuple[Shape, ...]) -> Any:
    """Return a type that accepts either no missing fields, or no unknown ones and only harmless defaults."""
    if shape in outer or not may_drift(shape):  # within a record, all objects of a class have the same version
        return Any
    args = [_probe(each, allows_unknown, (*outer, shape)) for each in shape.args]
    if shape.is_choice:
        members = [each for each in args if each is not Any]
        return Union[*members, str, float, bool, None] if members else Any
    if args:
        return (dict[str, args[1]] if len(args) == 2 else list[args[0]]) if shape.is_variadic else tuple[*args]  # type: ignore[valid-type]
    msgspec, fields, expected = import_msgspec(), [], _expected(shape)
    for number, each in enumerate(shape.fields):
        kind = _probe(each.shape, allows_unknown, (*outer, shape))
        is_required = each.is_foreign or (each in expected and (allows_unknown or _may_be_volatile(each)))
        declaration = msgspec.field(name=each.key, default=msgspec.NODEFAULT if is_required else None)
        fields.append((f"field{number}", msgspec.Raw if kind is Any else kind, declaration))
    fields.append(("unset", msgspec.Raw, msgspec.field(name=KEY, default=None)))
    config = getattr(shape.origin, "__struct_config__", None)
    options = {"tag": config.tag, "tag_field": config.tag_field} if config else {}
    options |= {"array_like": shape.is_positional, "forbid_unknown_fields": not allows_unknown}
    return msgspec.defstruct("Probe", fields, kw_only=True, gc=False, **options)
