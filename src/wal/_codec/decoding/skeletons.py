# SPDX-License-Identifier: Apache-2.0
"""
Decoding a type that holds a union with names at nearly the speed of msgspec.

msgspec decodes its *skeleton*: the same type, with a Struct in place of each class that leads to such a union. Only
those classes and the members are left to build. This is a shortcut for an ``Adapter`` that has no converter to run.
"""

from collections.abc import Callable, Set
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import EnumType
from functools import partial
from operator import attrgetter
from typing import Any, Literal, Union
from uuid import UUID

from ..classes.contents import DICTS, JSON_TYPES
from ..classes.libraries import import_msgspec, is_pydantic, struct_option
from ..classes.shapes import Shape
from ..classes.stored_names import stored_names
from ..classes.unions import with_args
from ..encoding.envelopes import bodies_of, envelope_type
from ..encoding.union_members import map_column, map_groups, map_instances, read_members
from .adapter import assemble_columns

_SAME_IN_MSGPACK = {*JSON_TYPES, Any, Union, Literal, tuple, set, frozenset, frozendict}
_SAME_IN_MSGPACK |= {date, datetime, time, timedelta, Decimal, UUID}
"""msgspec reads these from their parsed JSON in MessagePack as it does from JSON. ``bytes`` would stay base64."""


class Skeleton:
    """
    The ``annotation`` to decode in place of a type, and how to ``finish`` the results.

    Args:
        root: The type.
        is_current: Whether the data is MessagePack, in which each member is known to have today's name and fields.
            Most members then need nothing of their codec, and msgspec decodes them too.
    """

    def __init__(self, root: Shape, *, is_current: bool = False) -> None:
        self._root, self._is_current = root, is_current
        self._structs: dict[Shape, Any] = {}
        self.annotation = self._annotation(root)

    def _annotation(self, shape: Shape) -> Any:
        if not shape.holds_names:
            return shape.annotation
        if shape in self._structs:
            return self._structs[shape]
        if shape.fields:
            return self._struct(shape)
        if not shape.members:
            args = [self._annotation(each) for each in shape.args]
            return list[args[0]] if _is_set(shape) else with_args(shape, args)  # type: ignore[valid-type]
        if not self._is_current or not all(_needs_no_codec(shape, each) for each in shape.members):
            return dict[str, Any]
        kinds = {stored_names(each.origin)[0]: self._annotation(each) for each in shape.members}
        return self._structs.setdefault(shape, envelope_type(kinds))  # a member may have led back here

    def _struct(self, shape: Shape) -> Any:
        msgspec, fields = import_msgspec(), {f"field{number}": each for number, each in enumerate(shape.fields)}
        declared = [(name, Any, msgspec.UNSET if each.default else msgspec.NODEFAULT) for name, each in fields.items()]
        keys = {name: each.key for name, each in fields.items()}
        msgspec.json.encode(dict.fromkeys(keys.values()))  # see ``prepare_names``
        struct = self._structs[shape] = msgspec.defstruct("Skeleton", declared, rename=keys, kw_only=True, gc=False)
        for name, each in fields.items():  # only now, because the class may contain itself
            struct.__annotations__[name] = self._annotation(each.shape)
        return struct

    def finish(self, decoded: list[Any]) -> list[Any]:
        """Return the values for some decoded skeletons."""
        return self._finish(self._root, decoded)

    def _finish(self, shape: Shape, column: list[Any]) -> list[Any]:
        return map_column(shape, column, self._visit, _restore_type)

    def _visit(self, shape: Shape, column: list[Any]) -> list[Any]:
        if struct := self._structs.get(shape):
            return map_instances(column, struct, partial(self._unwrap if shape.members else self._build, shape))
        return read_members(shape.codec(), column) if shape.codec else column

    def _unwrap(self, union: Shape, envelopes: list[Any]) -> list[Any]:
        bodies = bodies_of(envelopes)
        if not (inner := {self._structs[each]: each for each in union.members if each.holds_names}):
            return bodies
        return map_groups(
            bodies, [*map(type, bodies)], lambda cls, own: self._build(inner[cls], own) if cls in inner else own
        )

    def _build(self, shape: Shape, skeletons: list[Any]) -> list[Any]:
        columns = ([*map(attrgetter(name), skeletons)] for name in skeletons[0].__struct_fields__)
        pairs = zip(shape.fields, columns, strict=True)
        return assemble_columns(shape, {field.name: self._finish(field.shape, column) for field, column in pairs})


def _is_set(shape: Shape) -> bool:
    return shape.origin is not Union and issubclass(shape.origin, Set)


def _restore_type(shape: Shape) -> Callable[[Any], Any] | None:
    """Return what makes the container that msgspec would have made, unless that is a list or a dict."""
    if shape.origin in (tuple, frozenset, frozendict):
        restore: Callable[[Any], Any] = shape.origin
        return restore
    return set if _is_set(shape) else None


def _needs_no_codec(union: Shape, member: Shape) -> bool:
    """Return whether msgspec decodes a member from MessagePack as its codec does from JSON."""
    plan = union.codec()._encoders[member.origin][1]  # type: ignore[misc]
    is_generic = getattr(member.origin, "__parameters__", ())  # its codec does not know the type arguments
    refuses_list = struct_option(member.origin, "forbid_unknown_fields")  # its codec removes ``"__droppable__"`` first
    if plan.adapter.may_change_values or plan.nested.records or is_generic or refuses_list:
        return False
    return all(map(_is_same_in_msgpack, member.walk()))


def _is_same_in_msgpack(shape: Shape) -> bool:
    if shape.origin in DICTS and shape.args and shape.args[0].origin not in (str, UUID):
        return False  # JSON has made strings of keys
    if shape.is_class:
        return not is_pydantic(shape.origin)
    return bool(shape.members) or shape.origin in _SAME_IN_MSGPACK or isinstance(shape.origin, EnumType)
