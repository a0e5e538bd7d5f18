# SPDX-License-Identifier: Apache-2.0
"""Finding the part of a refused value that is at fault, where the error of a decoder or of ``==`` does not name it."""

from collections.abc import Callable
from dataclasses import MISSING
from typing import Any, is_protocol

from ..classes.libraries import field_names, is_model, is_pydantic
from ..classes.shapes import Shape
from ..classes.support import INIT_VAR_ADVICE
from .messages import succeeds
from .places import place_in, walk

UNION_ADVICE = "Annotate the field with a union of the classes that it may hold. pydantic may need a discriminator"
READ_ONLY = ".flags.writeable"


def is_read_as_base(value: Any, back: Any) -> bool:
    """Return whether an instance has come back as one of its base classes, which its field declares."""
    return field_names(back.__class__) is not None and type(back) in type(value).__mro__[1:]


def blame_subclass(root: Shape, value: Any) -> str | None:
    """Return the cause and its remedy, if an instance in a value is declared only by a base class or a protocol."""
    declared = {each.origin for each in root.walk(members=True, implied=True) if isinstance(each.origin, type)}
    bases = {cls for cls in declared - {object} if not is_model(cls) or any(map(is_model, cls.__bases__))}
    has_protocol = any(map(is_protocol, declared))
    for path, part in walk(value):
        cls = part.__class__
        if cls not in declared and field_names(cls) is not None and (has_protocol or bases.intersection(cls.__mro__)):
            return f"{place_in(value, path)} is a {cls.__name__}, which no annotation names. {UNION_ADVICE}"
    return None


def blame_init_var(root: Shape) -> str | None:
    """Return the cause and its remedy, if pydantic needs an ``InitVar``. It only says that a field is missing."""
    for shape in (part for each in root.walk() if is_pydantic(each.origin) for part in each.walk()):
        for field in getattr(shape.origin, "__dataclass_fields__", {}).values():
            if "InitVar" in str(field.type) and field.default is MISSING:
                return f"{shape.origin.__name__}.{field.name} is an InitVar. {INIT_VAR_ADVICE}"
    return None


def explain_read_only(value: Any, path: str) -> str:
    """Return the cause and its remedy for a difference whose path ends with ``READ_ONLY``."""
    advice = "Let its validator return a copy, as in np.frombuffer(data).copy()"
    return f"{place_in(value, path.removesuffix(READ_ONLY))} would come back read-only. {advice}"


def blame_incomparable(value: Any, same: Callable[[Any, Any], bool]) -> str | None:
    """Return the cause and its remedy, if a value has a kind of array that cannot be compared, such as a data frame."""
    for path, part in walk(value):
        if hasattr(type(part), "__array__") and not succeeds(lambda each: same(each, each), part):
            problem = (
                f"{place_in(value, path)} is a {type(part).__name__}, which cannot be compared with its stored copy"
            )
            return f"{problem}. Keep its data in lists, or in plain NumPy arrays"
    return None
