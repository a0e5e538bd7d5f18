# SPDX-License-Identifier: Apache-2.0
"""
Decoding the records of *flat* classes, whose fields contain no other classes with fields.

A record that has exactly the fields of its class needs no ``DriftCheck``, which would scan it a second time. In
msgspec, only a Struct can refuse unknown keys. So a record is decoded as a strict Struct with the same fields, which
``msgspec.convert`` then turns into the class. That costs little more than decoding the class itself.
"""

from collections.abc import Callable, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import EnumType
from functools import partial
from types import GenericAlias
from typing import Any, Literal, Union
from uuid import UUID

from ..classes.contents import JSON_TYPES
from ..classes.libraries import field_names, import_msgspec
from ..classes.shapes import Shape
from ..encoding.envelopes import bodies_of, envelope_type, lines_decoder, read_envelopes

_FLAT_TYPES = {*JSON_TYPES, Any, Union, Literal, tuple, bytes, date, datetime, Decimal, UUID}
"""These have no fields to check, and ``msgspec.convert`` does not change a decoded value of theirs."""


def flat_reader(shapes: dict[str, Shape]) -> Callable[[Sequence[bytes]], list[Any]] | None:
    """
    Return a function that decodes a run, or ``None`` if a class is not flat. ``shapes`` has them by stored name.

    The function raises if a record has an unknown key, or lacks a field, even one with a default.
    """
    if not all(map(_is_flat, shapes.values())):
        return None
    decode = partial(read_envelopes, lines_decoder({name: _strict_copy(shape) for name, shape in shapes.items()}))
    if len(shapes) == 1:
        convert = _converter(*(shape.origin for shape in shapes.values()))
        return lambda datas: convert(bodies_of(decode(datas)))
    # msgspec takes no union of classes without tags, so the envelopes are converted too.
    convert = _converter(envelope_type({name: shape.origin | None for name, shape in shapes.items()}))
    return lambda datas: bodies_of(convert(decode(datas)))


def _strict_copy(shape: Shape) -> Any:
    fields = [(each.name, each.shape.annotation) for each in shape.fields]
    keys = {each.name: each.key for each in shape.fields}
    return import_msgspec().defstruct("Copy", fields, rename=keys, forbid_unknown_fields=True, gc=False)


def _converter(cls: type) -> Callable[[list[Any]], list[Any]]:
    return partial(import_msgspec().convert, type=GenericAlias(list, cls), from_attributes=True)


def _is_flat(shape: Shape) -> bool:
    if field_names(shape.origin) is None or not shape.is_class or shape.is_positional:
        return False
    if hasattr(shape.origin, "__struct_fields__") and hasattr(shape.origin, "__post_init__"):
        return False  # ``convert`` hides it from the garbage collector, even if the hook has stored a list
    if shape.origin.__dictoffset__ and not _keeps_order(shape):
        return False
    kinds = (part.origin for each in shape.fields for part in each.shape.walk())
    return all(kind in _FLAT_TYPES or _is_plain_enum(kind) for kind in kinds)


def _keeps_order(shape: Shape) -> bool:
    """
    Return whether ``convert`` fills a ``__dict__`` in the order in which the class is stored, as the decoder does.

    It sets the fields with defaults last. An attrs class is stored in whatever order its ``__dict__`` had.
    """
    has_defaults = [each.default is not None for each in shape.fields]
    return has_defaults == sorted(has_defaults) and not hasattr(shape.origin, "__attrs_attrs__")


def _is_plain_enum(cls: Any) -> bool:
    """
    Return whether a class is an enum whose members ``convert`` leaves as they are.

    It looks up a member that is a str or an int again, as if it were a value. That goes wrong if ``__new__`` has given
    the member another value, or if the program's ``_missing_`` has created it.
    """
    is_enum: bool = isinstance(cls, EnumType)
    if not is_enum or not issubclass(cls, (str, int)):
        return is_enum
    return cls._missing_.__module__ == "enum" and all(each == each.value for each in cls.__members__.values())
