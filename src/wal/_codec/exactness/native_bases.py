# SPDX-License-Identifier: Apache-2.0
"""Classes with fields that inherit from a class written in C, such as ``deque``. Only their fields are stored."""

from collections.abc import Callable, Iterator
from enum import Enum
from functools import lru_cache
from inspect import isbuiltin
from typing import Any

from ..._runtime.interrupts import suppress_unless_interrupt
from ..classes.contents import DICTS, SIMPLE, parts
from ..classes.libraries import field_names, is_model
from ..classes.shapes import Shape
from .comparison import same


class LostContentsError(TypeError):
    def __str__(self) -> str:
        cls = self.args[0]
        problem = f"{cls.__name__} would lose what its base class {native_base(cls).__name__} holds"
        return f"{problem}, since only fields are stored. Remove that base class, and keep the contents in a field"


@lru_cache(maxsize=1024)
def native_base(cls: Any) -> Any:
    """Return the base of a class with fields that is written in C and holds more than attributes, or ``None``."""
    if field_names(cls) is None or issubclass(cls, (BaseException, Enum)) or hasattr(cls, "_fields"):
        return None  # an exception works with its fields alone. Enums and named tuples are stored as such
    for base in cls.__mro__:
        if (base.__module__, base.__name__) == ("random", "SystemRandom"):  # it never uses the state of its base
            return None
        pointers = (base.__dictoffset__ > 0) + (base.__weakrefoffset__ > 0)
        has_contents = base.__basicsize__ > object.__basicsize__ + pointers * tuple.__itemsize__
        if has_contents and isbuiltin(vars(base).get("__new__")) and field_names(base) is None:
            return base
    return None


def may_have_native_parts(shape: Shape) -> bool:
    """A type that we know nothing about may hide one. A field that is annotated ``object`` is decoded as plain data."""
    shapes = (each for each in shape.walk(members=True) if each.annotation is not object and not each.members)
    return any(each.origin is object or native_base(each.origin) for each in shapes)


def decode_whole(value: Any, decode: Callable[[], Any]) -> Any:
    """
    Return the decoded copy of a value, or raise ``LostContentsError``.

    msgspec does not call ``__new__``, so touching its copy of such an instance can crash the interpreter. Only two
    kinds are decoded and compared: those that pydantic builds, and a ``Random``, which ``__post_init__`` may seed.
    """
    found = [*_native_parts(value, False)]
    for part, in_model in found:
        if not in_model and native_base(part.__class__).__module__ != "_random":
            raise LostContentsError(type(part))
    for (part, _), (copy, _) in zip(found, _native_parts(back := decode(), False), strict=False):
        contents = None
        with suppress_unless_interrupt(Exception):
            contents = _contents(part), _contents(copy)
        if contents is None or not same(*contents):
            raise LostContentsError(type(part))
    return back


def _native_parts(value: Any, in_model: bool) -> Iterator[tuple[Any, bool]]:
    if native_base(value.__class__):
        yield value, in_model
    if type(value) in (dict, list):  # ``parts`` would format a path for each item
        items = value.values() if type(value) is dict else value
    else:
        items = [part for _, part in parts(value)]
    for part in (*items, *value) if isinstance(value, DICTS) else items:
        if type(part) not in SIMPLE:
            yield from _native_parts(part, in_model or is_model(type(value)))


def _contents(value: Any) -> list[Any]:
    """Return what pickle would store. This raises for an instance that was never initialized."""
    return [[*each] if isinstance(each, Iterator) else each for each in value.__reduce_ex__(4)[1:]]
