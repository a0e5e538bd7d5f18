# SPDX-License-Identifier: Apache-2.0
"""
Finding the instances that a pydantic validator or hook builds, as with ``Card(**stored)``, and the object of each.

pydantic takes such an instance as it is, so it cannot tell whether a stored key was lost on the way.
"""

from collections import deque
from collections.abc import Iterator, ValuesView
from itertools import islice, tee
from typing import Any

from ..classes.libraries import field_names
from ..classes.shapes import Shape, shape_of_class
from ..encoding.record_endings import DROPPABLE
from ..encoding.unset_fields import KEY

_COLLECTIONS = dict, list, tuple, set, frozenset, deque, ValuesView


def call_validator(schema: dict[str, Any], stored: Any, *arguments: Any) -> tuple[Any, list[tuple[Any, Shape]]]:
    """Call the function of a schema. Return its result, and each stored object that it has built, with the class."""
    function, given = schema["function"]["function"], copy_plain(stored)
    handled = []
    if schema["type"] == "function-wrap":
        handler = arguments[0]

        def handle(value: Any, *others: Any, **options: Any) -> Any:
            value, seen = preview(given, value)
            result = handler(value, *others, **options)
            handled.append(seen)
            return result

        arguments = handle, *arguments[1:]
    result, seen = preview(given, function(stored, *arguments))
    outputs = handled or [seen]  # pydantic has checked what a handler returns
    if _converts_fields(schema, given):
        outputs = [each for each in outputs if _is_instance(each)]
    return result, [pair for each in outputs for pair in built_pairs(given, each)]


def preview(stored: Any, value: Any) -> tuple[Any, Any]:
    """
    Return a value for pydantic, and one to look into, which has lists for the iterators that pydantic would use up.

    An iterator may have no end, so such a list is no longer than what was ``stored`` in its place.
    """
    if isinstance(value, Iterator) and type(stored) in (dict, list):
        value, ahead = tee(value)
        return value, [*islice(ahead, len(stored))]
    if type(value) is dict and type(stored) is dict:
        both = {key: preview(stored.get(key), each) for key, each in value.items()}
        return {key: each[0] for key, each in both.items()}, {key: each[1] for key, each in both.items()}
    return value, value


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


def built_pairs(stored: Any, built: Any) -> Iterator[tuple[Any, Shape]]:
    """Yield each instance's class in what was ``built``, with the part of ``stored`` that the instance has replaced."""
    moved = {*map(id, _instances_in(stored))}  # a validator that sorts items has not built them
    return ((part, shape_of_class(each.__class__)) for part, each in _pairs(stored, built) if id(each) not in moved)


def _instances_in(stored: Any) -> list[Any]:
    if type(stored) in (dict, list):
        return [found for each in _items(stored) for found in _instances_in(each)]
    return [stored] if _is_instance(stored) else []


def _pairs(stored: Any, built: Any) -> Iterator[tuple[Any, Any]]:
    if _is_instance(built):
        if type(stored) in (dict, list):
            yield stored, built
    elif type(stored) is dict and isinstance(built, dict) and (keys := [key for key in stored if key in built]):
        for key in keys:
            yield from _pairs(stored[key], built[key])
    elif type(stored) in (dict, list) and isinstance(built, _COLLECTIONS):
        yield from _pair_items(_items(stored), _items(built), is_ordered=not isinstance(built, (set, frozenset)))


def _pair_items(stored: list[Any], built: list[Any], is_ordered: bool) -> Iterator[tuple[Any, Any]]:
    """The validator may have sorted or filtered the items. Then only their keys tell which class each has become."""
    if kept := {id(each) for each in stored if _is_instance(each)}:  # pydantic has decoded these before
        if not kept <= {*map(id, built)}:  # a new instance may be the copy of one
            return
        stored, built = ([each for each in items if id(each) not in kept] for items in (stored, built))
    if sorted(map(_keys, stored)) == sorted(map(_keys, built)):
        stored, built = sorted(stored, key=_keys), sorted(built, key=_keys)
    elif not is_ordered or len(stored) != len(built):
        if built and all(map(_is_instance, built)):
            samples = {each.__class__: each for each in built}.values()
            for item in (each for each in stored if type(each) is dict):
                yield item, min(samples, key=lambda each: shape_of_class(each.__class__).misfit(item))
        return
    for pair in zip(stored, built, strict=True):
        yield from _pairs(*pair)


def _is_instance(value: Any) -> bool:
    return field_names(value.__class__) is not None


def _items(collection: Any) -> list[Any]:
    return [*collection.values()] if isinstance(collection, dict) else [*collection]


def _keys(item: Any) -> list[str]:
    return sorted(map(str, item) if type(item) is dict else field_names(item.__class__) or ())


def copy_plain(stored: Any) -> Any:
    """Copy dicts and lists, from which a validator may pop, but no instances."""
    if type(stored) is dict:
        return {key: copy_plain(each) for key, each in stored.items()}
    return [copy_plain(each) for each in stored] if type(stored) is list else stored
