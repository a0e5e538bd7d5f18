# SPDX-License-Identifier: Apache-2.0
"""
Finding what decoding loses of a record, by walking its JSON beside the annotations of its class.

That is exact for msgspec, which runs no validators, and allows only one member of a union to fit. What pydantic decodes
is left to ``strict_models``, and walked here only if pydantic cannot decode it.
"""

import json
from contextlib import suppress
from functools import partial
from itertools import chain, count, repeat
from typing import Any, Union

from ..classes.libraries import is_model, is_pydantic, tag_key
from ..classes.shapes import Field, Shape
from ..encoding.record_endings import split_droppable
from ..encoding.unset_fields import split_unset
from .probes import Expected, Loss
from .strict_models import ask_pydantic


def find_losses(expected: Expected, body: bytes) -> set[Loss]:
    """Return some of the losses of a record, if it has any. If it cannot be decoded, they are a guess."""
    try:
        stored = json.loads(split_droppable(split_unset(body)[0])[0])
    except ValueError, RecursionError:  # Python's parser has lower limits than the decoder
        return set()
    return _walk(expected, expected.root, stored)


def _walk(expected: Expected, root: Shape, parsed: Any) -> set[Loss]:
    found: set[Loss] = set()
    pending = [(root, parsed, False)]
    for declared, stored, in_pydantic in pending:
        if type(stored) is str and declared.is_json_text:
            with suppress(ValueError, RecursionError):
                stored = json.loads(stored)
        members = _members(declared, stored, in_pydantic)
        if any(is_model(each.origin) for each in members) or (in_pydantic and len(members) > 1):
            asked = declared if len(members) > 1 else members[0]
            if (losses := ask_pydantic(expected, asked, stored, partial(_walk, expected))) is not None:
                found |= losses
                continue
        if not members or type(stored) not in (dict, list):
            continue
        shape = min(members, key=lambda each: each.misfit(stored))
        if shape.is_class:
            if type(stored) is list and not shape.is_positional:
                continue
            fields = _by_key(shape, stored) if type(stored) is list else stored
            missing = [each for each in expected.required(shape) if each.key_in(fields) is None]
            found |= expected.losses(shape, fields.keys(), missing)
            parts = [
                (each.shape, fields[key]) for each in shape.fields if (key := _plain_key(each, fields)) is not None
            ]
        elif shape.is_choice:  # a ``RootModel``
            parts = [(shape.args[0], stored)]
        elif shape.origin is Any:
            continue
        else:
            items = stored.values() if type(stored) is dict else stored
            parts = [*zip(repeat(shape.args[-1]) if shape.is_variadic else shape.args, items, strict=False)]
        in_pydantic = in_pydantic or is_pydantic(shape.origin)
        pending += ((kind, part, in_pydantic) for kind, part in parts if kind.args or kind.implied or kind.is_class)
    return found


def _members(shape: Shape, stored: Any, in_pydantic: bool) -> list[Shape]:
    """Return the classes and containers that a type allows for parsed JSON. A model's validator may take any."""
    if shape.origin is Union:
        if not in_pydantic and any(each.origin is Any for each in shape.args):
            return []
        return [member for each in shape.args for member in _members(each, stored, in_pydantic)]
    if shape.origin is object:
        kinds = shape.implied if in_pydantic else filter(None, [shape.bound])
        return [member for each in kinds for member in _members(each, stored, in_pydantic)]
    if is_model(shape.origin):
        return [shape] if stored is not None else []
    if shape.origin is Any:  # pydantic may prefer it to another member of its union
        return [shape] if type(stored) in (dict, list) else []
    is_object = not shape.is_positional if shape.is_class else len(shape.args) == 2 and shape.is_variadic
    return [shape] if (shape.is_class or shape.args) and type(stored) is (dict if is_object else list) else []


def _plain_key(field: Field, stored: dict[Any, Any]) -> str | None:
    """Return the key under which an object has a field, unless it only starts the path of an alias."""
    key = field.key_in(stored)
    return key if key == field.key or key in field.choices else None


def _by_key(shape: Shape, items: list[Any]) -> dict[Any, Any]:
    """Return the fields of a class that is stored by position. Surplus items get numbers."""
    has_tag = tag_key(shape.origin) is not None
    return dict(zip(chain((each.key for each in shape.fields), count()), items[has_tag:], strict=False))
