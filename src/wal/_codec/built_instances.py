# SPDX-License-Identifier: Apache-2.0
"""
Finding the instances that a pydantic validator builds itself, as with ``Card(**stored)``, and the object of each.

pydantic takes such an instance as it is, so it cannot tell whether a stored key was lost on the way.
"""

from collections.abc import Iterator
from typing import Any

from .classes import field_names
from .marks import DROPPABLE
from .shapes import Shape, shape_of_class
from .unset import KEY

_COLLECTIONS = dict, list, tuple, set, frozenset


def call_validator(schema: dict[str, Any], stored: Any, *arguments: Any) -> tuple[Any, list[tuple[Any, Shape]]]:
    """Call the function of a schema. Return its result, and each stored object that it has built, with the class."""
    function, given = schema["function"]["function"], _copy(stored)
    handled = []
    if schema["type"] == "function-wrap":
        handler = arguments[0]

        def handle(value: Any, *others: Any, **options: Any) -> Any:
            result = handler(value, *others, **options)
            handled.append(value)
            return result

        arguments = handle, *arguments[1:]
    result = function(stored, *arguments)
    outputs = handled or [result]  # pydantic has checked what a handler returns
    if schema["type"] == "function-after" or _converts_fields(schema, given):
        outputs = [each for each in outputs if _is_instance(each)]
    return result, [pair for each in outputs for pair in _pairs(given, each)]


def _converts_fields(schema: dict[str, Any], stored: Any) -> bool:
    """Return whether a class's own validator gets other keys than its fields. It then converts an earlier format."""
    classes = ("model", "dataclass") if schema["type"] == "function-wrap" else ()  # the others are inside their class
    while schema["type"].startswith("function-") or schema["type"] in classes:
        if schema.get("root_model") or "schema" not in schema:
            return False
        schema = schema["schema"]
    if type(stored) is not dict or schema["type"] not in ("model-fields", "dataclass-args"):
        return False
    names = schema["fields"] if type(schema["fields"]) is dict else [each["name"] for each in schema["fields"]]
    return bool(stored.keys() - {KEY, DROPPABLE} != {*names})


def _pairs(stored: Any, built: Any) -> Iterator[tuple[Any, Shape]]:
    if _is_instance(built):
        if type(stored) in (dict, list):
            yield stored, shape_of_class(built.__class__)
    elif type(stored) is dict and isinstance(built, dict) and (keys := [key for key in stored if key in built]):
        for key in keys:
            yield from _pairs(stored[key], built[key])
    elif type(stored) in (dict, list) and isinstance(built, _COLLECTIONS):
        yield from _pair_items(_items(stored), _items(built), is_ordered=not isinstance(built, (set, frozenset)))


def _pair_items(stored: list[Any], built: list[Any], is_ordered: bool) -> Iterator[tuple[Any, Shape]]:
    """The validator may have sorted or filtered the items. Then only their keys tell which class each has become."""
    if sorted(map(_keys, stored)) == sorted(map(_keys, built)):
        stored, built = sorted(stored, key=_keys), sorted(built, key=_keys)
    elif not is_ordered or len(stored) != len(built):
        if built and all(map(_is_instance, built)):
            shapes = [shape_of_class(cls) for cls in dict.fromkeys(each.__class__ for each in built)]
            for item in (each for each in stored if type(each) is dict):
                yield item, min(shapes, key=lambda shape: shape.misfit(item))
        return
    for pair in zip(stored, built, strict=True):
        yield from _pairs(*pair)


def _is_instance(value: Any) -> bool:
    return field_names(value.__class__) is not None


def _items(collection: Any) -> list[Any]:
    return [*collection.values()] if isinstance(collection, dict) else [*collection]


def _keys(item: Any) -> list[str]:
    return sorted(map(str, item) if type(item) is dict else field_names(item.__class__) or ())


def _copy(stored: Any) -> Any:
    """Copy dicts and lists, from which a validator may pop, but no instances."""
    if type(stored) is dict:
        return {key: _copy(each) for key, each in stored.items()}
    return [_copy(each) for each in stored] if type(stored) is list else stored
