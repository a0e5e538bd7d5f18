# SPDX-License-Identifier: Apache-2.0
"""
Noticing that a stored record no longer means what it did, because its class has changed.

Decoders fill in defaults and skip unknown fields without a word. To see that, the JSON must be walked in Python, which
is slow. So a probe first rules out records that lack no field, where there is a cheap one. Of the others in a run, only
the oldest and the newest of each class are walked. The check follows decoding, and never changes its result.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import ContextVar
from copy import deepcopy
from datetime import date
from functools import lru_cache
from inspect import signature
from itertools import filterfalse, islice
from operator import methodcaller
from typing import Any, NotRequired, Union, get_origin

from .._engine.calls import raise_interrupt
from .bulk import convert_run
from .classes import import_msgspec
from .comparison import same
from .messages import leaves, warn_once
from .serializers import decode_other
from .shapes import Field, Shape
from .stored_names import stored_names
from .unset import KEY

checks_all = ContextVar("checks_all", default=False)
"""Whether every record is checked, whatever that costs."""

Required = Callable[[Shape], list[Field]]

_NEW_NAME = "a new name and an upgrade with @wal.stored_as"


def check_run(datas: Sequence[bytes], shapes: dict[bytes, Shape], probe: Callable[[bytes], bool] | None) -> None:
    """
    Warn about stored values.

    Args:
        datas: The values.
        shapes: The classes that have ``expected`` fields, by how their values start.
        probe: Says whether some lines lack none of those fields.
    """
    lacks_nothing = probe if probe and not checks_all.get() else lambda lines: False
    if lacks_nothing(b"\n".join(datas)):
        return
    for start, shape in shapes.items():
        own = methodcaller("startswith", start + b'":')
        oldest, newest = (filterfalse(lacks_nothing, filter(own, map(bytes, each))) for each in (datas, datas[::-1]))
        for data in oldest if checks_all.get() else dict.fromkeys([*islice(oldest, 1), *islice(newest, 1)]):
            try:
                shape.rewrite(json.loads(data[len(start) + 2 : -1]), _warn_about_object)
            except Warning:
                raise
            except Exception as error:  # the decoder has read the value, so only the check has failed
                raise_interrupt(error)


def make_probe(roots: dict[str, Shape], required: Required) -> Callable[[bytes], bool]:
    """Return a function that says whether lines are known to have some fields, by decoding them as types with those."""
    if not any(required(shape) for root in roots.values() for shape in root.walk()):
        return bool
    try:
        decode = lines_decoder({name: _probe(root, required, ()) for name, root in roots.items()})
    except (ModuleNotFoundError, TypeError, ValueError):  # as for a union of classes without msgspec's tags
        return lambda lines: False
    return lambda lines: convert_run(decode, lines) is not None


def lines_decoder(kinds: dict[str, Any]) -> Any:
    """Return a decoder for lines of ``{"Class": body}``, which to msgspec is a Struct with a field for each class."""
    msgspec, rename = import_msgspec(), {f"body{number}": name for number, name in enumerate(kinds)}
    fields = [(field, kinds[name], None) for field, name in rename.items()]
    envelope = msgspec.defstruct("Envelope", fields, rename=rename, forbid_unknown_fields=True, gc=False)
    return msgspec.json.Decoder(envelope, dec_hook=decode_other).decode_lines


def _probe(shape: Shape, required: Required, outer: tuple[Shape, ...]) -> Any:
    msgspec = import_msgspec()
    if shape in outer or not any(map(required, shape.walk())):  # a record has one version of each class
        return msgspec.Raw
    args = [_probe(each, required, (*outer, shape)) for each in shape.args]
    if shape.is_choice:
        members = [each for each in args if each is not msgspec.Raw]
        return Union[*members, str, float, bool, None] if members else msgspec.Raw
    if args:
        return (dict[str, args[1]] if len(args) == 2 else list[args[0]]) if shape.is_variadic else tuple[*args]  # type: ignore[valid-type]
    fields = []
    for number, each in enumerate(shape.fields):
        declaration = msgspec.field(name=each.key, default=msgspec.NODEFAULT if each in required(shape) else None)
        fields.append((f"field{number}", _probe(each.shape, required, (*outer, shape)), declaration))
    config = getattr(shape.origin, "__struct_config__", None)
    options = {"tag": config.tag, "tag_field": config.tag_field} if config else {}
    return msgspec.defstruct("Probe", fields, kw_only=True, gc=False, array_like=shape.is_positional, **options)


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


def _warn_about_object(shape: Shape, stored: Any, in_model: bool) -> Any:
    """Warn if a stored object lacks fields, and that may change its meaning. Return it, for ``Shape.rewrite``."""
    if not _missing(shape, stored) or not (missing := _missing(shape, seen := _as_validated(shape, stored))):
        return stored
    if unknown := seen.keys() - {KEY, *shape.tags, *(key for f in shape.fields for key in (f.key, *f.aliases))}:
        lacks, has = ", ".join(each.name for each in missing), ", ".join(sorted(unknown))
        fate = "gets its default" if missing[0].default else "stays absent"
        message = f" was stored with {has}, which is ignored, and without {lacks}, which {fate}"
        warn_once(shape.origin, "renamed", f"{message}. If a field was renamed, give the class {_NEW_NAME}")
    if names := ", ".join(each.name for each in missing if _is_volatile(each)):
        message = f" was stored without {names}, whose default differs on each restart"
        warn_once(shape.origin, "volatile", f"{message}. Use a constant default, or give the class {_NEW_NAME}")
    return stored


def _missing(shape: Shape, stored: dict[str, Any]) -> list[Field]:
    return [each for each in expected(shape) if each.key_in(stored) is None]


def _as_validated(shape: Shape, stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored object as pydantic's fields will see it: the model's validators may rename them first."""
    if decorators := getattr(shape.origin, "__pydantic_decorators__", None):
        for each in reversed([*decorators.root_validators.values(), *decorators.model_validators.values()]):
            if each.info.mode != "after":
                with suppress(Exception):  # in place of the handler and the info, it gets `dict`
                    stored = {**each.func(deepcopy(stored), *[dict] * (len(signature(each.func).parameters) - 1))}
    return stored


@lru_cache(maxsize=1024)
def expected(shape: Shape) -> list[Field]:
    """Return the fields that a record may lack, although the class stores them."""
    if (optional := getattr(shape.origin, "__optional_keys__", None)) is not None:  # it misses postponed annotations
        return [f for f in shape.fields if f.name in optional or get_origin(f.shape.annotation) is NotRequired]
    if getattr(getattr(shape.origin, "__pydantic_decorators__", None), "model_serializers", None):
        return []
    fields = [each for each in shape.fields if each.default and (each.has_factory or each.is_argument)]
    return [f for f in fields if not any(getattr(f.declaration, name, None) for name in ("exclude", "exclude_if"))]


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
