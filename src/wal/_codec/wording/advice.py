# SPDX-License-Identifier: Apache-2.0
"""The ways out of common mistakes in a class."""

from collections.abc import Iterable
from typing import Any

from ..._errors import RecordTypeError
from ..classes.libraries import field_names, is_model, own_annotations

SENTINEL_ADVICE = (
    "In place of a sentinel, write `| msgspec.UnsetType = msgspec.UNSET`, or in a pydantic model,"
    " `| pydantic.MISSING = pydantic.MISSING`"
)


def missing_decorator(cls: type, base: type | None = None) -> str | None:
    """Return the decorator that a class, or one of its bases, must get before its annotations become fields."""
    if is_model(cls) or field_names(cls) is None or hasattr(cls, "__struct_fields__"):
        return None
    if hasattr(cls, "__attrs_attrs__"):
        return None if "__attrs_attrs__" in vars(base or cls) else "@attrs.define"
    if "__dataclass_fields__" in vars(base or cls):
        return None
    return "@pydantic.dataclasses.dataclass" if hasattr(cls, "__pydantic_validator__") else "@dataclass"


def how_to_declare(cls: type, name: str) -> str:
    """Return the advice that turns an attribute of a class into a field."""
    bases = (base for base in cls.__mro__ if not base.__module__.startswith("wal."))
    owner = next((base for base in bases if name in own_annotations(base)), None)
    decorator = missing_decorator(cls)
    if owner is None:
        return "Give it an annotation" + (f", and decorate {cls.__name__} with {decorator}" if decorator else "")
    if needed := missing_decorator(cls, owner):
        names = [owner.__name__, cls.__name__] if decorator and owner is not cls else [owner.__name__]
        return f"Decorate {' and '.join(names)} with {needed}"
    how = "with attrs.field()" if hasattr(cls, "__attrs_attrs__") else "and not as a ClassVar or an InitVar"
    return f"Declare it as a field of {cls.__name__}, {how}"


def undecorated_attrs_class(cls: type) -> str | None:
    """Return the advice for an undecorated subclass of an attrs class, which msgspec cannot encode."""
    decorator = missing_decorator(cls) if hasattr(cls, "__attrs_attrs__") else None
    return decorator and f"Decorate {cls.__name__} with {decorator}, like its base class"


def use_plain(classes: Iterable[Any]) -> str | None:
    """Return the advice for a subclass of ``dict`` or ``list`` among some classes, such as ``Counter``."""
    bases = (base for cls in classes for base in getattr(cls, "__mro__", ())[1:] if base in (dict, list))
    return next((f"Use a plain {base.__name__}" for base in bases), None)


def check_not_a_class(value: object) -> None:
    if isinstance(value, type):
        raise RecordTypeError(f"{value.__name__} is a class. Pass an instance of it: {value.__name__}(...)")
