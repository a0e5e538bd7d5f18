# SPDX-License-Identifier: Apache-2.0
"""
Finding a cycle before msgspec does, which would write the data again and again until the C stack or the memory ends.

A value reaches msgspec only after ``check_tree``, or after the check of ``type_check`` has vouched for it, which has a
limit on the depth. Annotations alone rule out no cycle, since nothing enforces them. They are trusted only for a large
state, whose updates would wait for the walk: see ``allows_cycle`` and ``estimate_bytes``.

The checks raise ``CycleError``, or ``RecursionError`` at a depth that no comparison could follow. Sharing is no cycle.
"""

import gc
import graphlib
import sys
from collections import deque
from collections.abc import Callable, Iterable
from functools import lru_cache
from inspect import isabstract
from itertools import chain
from typing import Any

from ..classes.contents import ARRAYS, DICTS, SIMPLE, Read, attribute_reader, field_reader, item_reader
from ..classes.libraries import field_names
from ..classes.shapes import Shape

_Readers = Callable[[type], Read | None]
"""Returns the function that reads the instances of a class, or ``None`` if the walk ends at them."""

_CONTAINERS = *DICTS, *ARRAYS, deque
_FEW_PARTS = 200


class CycleError(RecursionError):
    """An object contains itself."""


def check_tree(value: Any, fields_only: bool = False) -> None:
    """Check all that an encoder would visit, or with ``fields_only``, no other attributes than fields."""
    readers = _reader_of_fields if fields_only else _reader
    found = [value]
    for each in found:  # most records end here, which a cycle never does
        kind: type = type(each)
        if kind not in SIMPLE and (read := readers(kind)):
            found += read([each])
            if len(found) > _FEW_PARTS:
                found.clear()  # it may be large
                return _check_levels(value, readers)


def check_containers(value: Any) -> None:
    """Check what ``msgspec.convert`` would visit. It does not look into instances."""
    _check_levels(value, _container_reader)


def allows_cycle(root: Shape) -> bool:
    """Return whether a value can contain a cycle without contradicting its annotations."""
    shapes = root.walk()
    try:
        graphlib.TopologicalSorter({each: each.parts for each in shapes}).prepare()
    except graphlib.CycleError:
        return True
    return any(map(_holds_anything, shapes))


def estimate_bytes(value: Any, fields_only: bool) -> int:
    """
    Return roughly how long a value is when encoded, judging each container by the shorter of its first and last item.

    This is also a spot check of the annotations. If a program stores a parent where they declare its key, the oldest or
    the newest child leads into that cycle, and this raises ``RecursionError``.
    """
    if isinstance(value, (str, bytes)):
        return len(value) + 1
    if isinstance(value, _CONTAINERS) and value:
        ends = [next(iter(value))]
        if len(value) > 1 and isinstance(value, (DICTS, list, tuple, deque)):
            ends.append(next(reversed(value)))
        items = [(each, value[each]) if isinstance(value, DICTS) else (each,) for each in ends]
        return len(value) * min([sum([estimate_bytes(part, fields_only) for part in item]) for item in items])
    kind: type = type(value)
    if (read := (_reader_of_fields if fields_only else _reader)(kind)) is None:
        return 3  # as for most numbers
    return sum(map(len, field_names(kind) or ())) + sum([estimate_bytes(part, fields_only) for part in read([value])])


def _holds_anything(shape: Shape) -> bool:
    cls = shape.origin
    if not isinstance(cls, type):  # a union or a literal
        return False
    return not shape.parts and (cls in (Any, object) or issubclass(cls, _CONTAINERS) or isabstract(cls))


def _check_levels(value: Any, readers: _Readers) -> None:
    """Take the objects of one class and depth together, so that the loops over them run in C."""
    level, classes, seen = [value], {type(value)}, set[int]()
    heights: dict[int, tuple[int | None, Any]] = {}
    for _ in range(sys.getrecursionlimit()):
        below, classes_below = list[Any](), set[type]()
        for cls in classes:
            if not (read := readers(cls)):
                continue
            objects = level if len(classes) == 1 else [each for each in level if type(each) is cls]
            if not (inner := {*map(type, read(objects))} - SIMPLE):
                continue
            by_id = dict(zip(map(id, objects), objects, strict=True))
            for number in seen.intersection(by_id):  # it is shared, or part of a cycle
                _measure(by_id.pop(number), readers, heights)
            seen.update(by_id)
            below += [each for each in read([*by_id.values()]) if type(each) in inner]
            classes_below |= inner
        if not below:
            return
        level, classes = below, classes_below
    raise RecursionError("it is nested too deeply")


def _measure(value: Any, readers: _Readers, heights: dict[int, tuple[int | None, Any]]) -> int:
    """
    Return how many levels an object has. Shared objects can form a long chain, although each is also near the top.

    ``heights`` has the results so far, and ``None`` for the objects around this one. It keeps their ids in use.
    """
    if (read := readers(type(value))) is None:
        return 0
    heights[id(value)], height = (None, value), 0
    for part in read([value]):
        below = heights[id(part)][0] if id(part) in heights else _measure(part, readers, heights)
        if below is None:
            raise CycleError(f"one {type(value).__name__} refers back to the {type(part).__name__} around it")
        height = max(height, below + 1)
    if height > sys.getrecursionlimit():
        raise RecursionError("it is nested too deeply")
    heights[id(value)] = height, value
    return height


@lru_cache(maxsize=1024)
def _reader(cls: type) -> Read | None:
    """Follow all that an encoder may find in an instance."""
    return attribute_reader(cls) or _container_reader(cls) or field_reader(cls, enums=True)


@lru_cache(maxsize=1024)
def _reader_of_fields(cls: Any) -> Read | None:
    """Follow only the fields of an instance."""
    return _values_of_dicts if issubclass(cls, DICTS) else item_reader(cls) or field_reader(cls, enums=True)


def _container_reader(cls: type) -> Read | None:
    if cls is dict:  # this is faster, and omits the keys only if they are all strings
        return lambda dicts: gc.get_referents(*dicts)
    return item_reader(cls)


def _values_of_dicts(dicts: list[Any]) -> Iterable[Any]:
    """``expose_fields`` leaves keys as they are, so they get a check of their own."""
    if not SIMPLE.issuperset(map(type, chain.from_iterable(dicts))):
        check_tree([*chain.from_iterable(dicts)])
    return chain.from_iterable([each.values() for each in dicts])
