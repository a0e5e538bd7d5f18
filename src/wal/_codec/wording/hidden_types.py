# SPDX-License-Identifier: Apache-2.0
"""
Explaining a refusal whose cause is something in an annotation that is no type: a sentinel, or a member of the class.

Annotations are evaluated after the whole body of their class, and see its names first. So ``def list(self)`` breaks
``titles: list[str]``, even if the method comes later.
"""

import ast
import builtins
import sys
from annotationlib import Format, get_annotations
from collections.abc import Iterator
from inspect import isdatadescriptor, isroutine
from types import ModuleType
from typing import Any, get_origin

from ..._runtime.interrupts import suppress_unless_interrupt
from ..classes.libraries import field_names, is_model
from ..classes.shapes import Shape
from ..classes.unions import blame_union
from .advice import SENTINEL_ADVICE


def explain_annotations(root: Shape) -> str | None:
    """Return the message for a class that msgspec does not support, if it is for one of these causes."""
    shapes = root.walk()
    fields = (field for each in shapes if not is_model(each.origin) for field in each.fields)
    has_sentinel = any(isinstance(each.annotation, sentinel) for f in fields for each in (f.shape, *f.shape.args))
    cause = blame_hidden_type(root) or (SENTINEL_ADVICE if has_sentinel else blame_union(root))
    return cause and f"{root.annotation.__name__} cannot be stored. {cause}"


def blame_hidden_type(root: Shape) -> str | None:
    """Return the cause and its remedy, if a class within a type hides a name that its annotations need."""
    for shape in root.walk():
        with suppress_unless_interrupt(Exception):  # this must not replace the error that it explains
            for owner, name in _hidden_names(shape):
                return (
                    f"In the annotations of {owner.__name__}, `{name}` means {owner.__name__}.{name}, which hides the"
                    " type. Rename that member, or give the type another name outside the class"
                )
    return None


def _hidden_names(shape: Shape) -> Iterator[tuple[type, str]]:
    """Yield the suspects that are to blame. A field without a default, as in ``date: date``, usually hides nothing."""
    cls = get_origin(shape.annotation) or shape.annotation
    if shape.fields:
        parts = {each.name: each.shape.walk() for each in shape.fields}
        for owner, field, name in _suspects(cls):
            if field in parts and _is_replaced(owner, name, parts[field]):
                yield owner, name
    elif shape.origin is object and isinstance(cls, type):  # its annotations cannot be evaluated
        fields = {*(field_names(cls) or ()), *getattr(cls, "_fields", ())}
        suspects = [(owner, name) for owner, _, name in _suspects(cls)]
        yield from ((owner, name) for owner, name in suspects if name not in fields)
        for owner in cls.__mro__:  # this raises if there is another cause
            for text in get_annotations(owner, format=Format.STRING).values():
                eval(text, _outside(owner), {each.__name__: each for each in owner.__type_params__})
        yield from suspects


def _suspects(cls: type) -> Iterator[tuple[type, str, str]]:
    """Yield each class and field whose annotation uses the name of a member in place of a type, with that name."""
    for owner in cls.__mro__:
        texts, members = get_annotations(owner, format=Format.STRING), vars(owner)
        for field, text in texts.items():
            for name in (node.id for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Name)):
                member = members.get(name)
                if (name in members or name in texts) and not isinstance(member, type):
                    is_type_outside = isinstance(_outside(owner).get(name), (type, ModuleType))
                    if is_type_outside or isroutine(member) or isdatadescriptor(member):
                        yield owner, field, name


def _is_replaced(owner: type, name: str, parts: list[Shape]) -> bool:
    """Return whether the parts of a field's type have a member of its class, or lack the class of that name."""
    member, meant = vars(owner).get(name), _outside(owner).get(name)
    has_member = member is not None and any(each.annotation is member for each in parts)
    return has_member or (isinstance(meant, type) and all(each.origin is not meant for each in parts))


def _outside(cls: type) -> dict[str, Any]:
    return vars(builtins) | vars(sys.modules[cls.__module__])
