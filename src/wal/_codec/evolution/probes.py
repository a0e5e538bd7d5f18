# SPDX-License-Identifier: Apache-2.0
"""
Probes, which check the keys of stored JSON at the speed of msgspec, by decoding it as Structs that mirror its classes.

A probe runs no code of the program. It only ever vouches for records: if it says no, the caller takes a closer look.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from types import GenericAlias
from typing import Any, NamedTuple, TypeVar, Union

from ..classes.libraries import import_msgspec, tag_key
from ..classes.shapes import Field, Shape
from ..classes.stored_names import stored_names
from ..encoding.envelopes import envelope_type, lines_decoder

Probe = Callable[[bytes], bool]


class Loss(NamedTuple):
    """A stored key that a class lacks, which is a number in an array, or else a required field that is ``missing``."""

    cls: type
    key: str | int
    missing: Field | None = None


@dataclass
class Expected:
    """
    The keys that are expected in the objects of one record.

    Attributes:
        root: The class of the record.
        required: Returns the fields that the objects of a class must have.
        others: Returns the keys that they may have besides their fields, or ``None`` for any.
        is_msgpack: Whether it is a machine's state. The keys of a dict can then be anything that is hashable, and the
            members of a union with names are checked too. In a record, their own codec is enough.
    """

    root: Shape
    required: Callable[[Shape], list[Field]]
    others: Callable[[Shape], Collection[str] | None] | None = None
    is_msgpack: bool = False
    _made: dict[tuple[Shape, str], Any] = field(default_factory=dict)

    def is_checked(self, shape: Shape) -> bool:
        """Return whether there is anything to check in a type."""
        shapes = shape.walk(implied=self.others is not None, members=self.is_msgpack)
        return any(self.required(s) or self._is_opaque(s) or self._others(s) is not None for s in shapes)

    def losses(self, shape: Shape, keys: Iterable[Any], missing: Iterable[Field]) -> set[Loss]:
        """Return the losses of an object that has some keys, and lacks some required fields."""
        found = {Loss(shape.origin, each.name, each) for each in missing}
        if (others := self._others(shape)) is None:
            return found
        known = {*others, *(key for each in shape.fields for key in (each.key, *each.aliases))}
        return found | {Loss(shape.origin, key) for key in keys if key not in known}

    def _others(self, shape: Shape) -> Collection[str] | None:
        return self.others(shape) if self.others else None

    def _is_opaque(self, shape: Shape) -> bool:
        """Return whether a type may hide classes with unknown keys, as a type variable with a bound does."""
        if self.others is None or shape.origin is not object or shape.members:
            return False
        if isinstance(kind := shape.annotation, TypeVar):
            return shape.bound is not None or len(shape.implied) > 1
        return kind is not object

    def mirror(self, shape: Shape, tag: str = "") -> Any:
        """Return the type to decode. ``tag`` is the key that tells a class from the other members of its union."""
        msgspec, made = import_msgspec(), self._made
        if (shape, tag) in made or not (tag or self.is_checked(shape)):
            return made.get((shape, tag), msgspec.Raw)
        if shape.is_json_text or self._is_opaque(shape):
            return None
        if self.others is not None and any(map(self.is_checked, shape.implied)):  # a Struct has no type for extras
            return None if shape.is_class else self.mirror(shape.implied[0])
        if shape.members:
            return envelope_type({stored_names(each.origin)[0]: self.mirror(each) for each in shape.members})
        if not shape.args:
            return self._struct(shape, tag)
        made[shape, tag] = None  # an alias that contains itself fails the probe
        args = [self.mirror(each, _tag(shape, each)) for each in shape.args]
        del made[shape, tag]
        if shape.is_choice:
            members = [each for each in args if each is not msgspec.Raw]
            return Union[*members, str, float, bool, None] if members and None not in members else None
        hashable = [Any if self.is_msgpack and each is msgspec.Raw else each for each in args]
        if shape.is_variadic and len(args) == 2:
            return GenericAlias(dict, (hashable[0] if self.is_msgpack else str, args[1]))
        return GenericAlias(tuple, (args[0], ...) if shape.is_variadic else (*hashable,))

    def _struct(self, shape: Shape, tag: str) -> Any:
        msgspec, others = import_msgspec(), self._others(shape)
        options: dict[str, Any] = {"array_like": shape.is_positional, "forbid_unknown_fields": others is not None}
        if key := tag or tag_key(shape.origin):
            options |= {"tag": shape.tags[key][0], "tag_field": key}
        kinds: dict[str, Shape | None] = {each.key: each.shape for each in shape.fields}
        if others is not None and not shape.is_positional:
            aliases = {key: each.shape for each in shape.fields for key in each.aliases}
            kinds |= {key: aliases.get(key) for key in (*aliases, *others) if key not in kinds}
        kinds.pop(options.get("tag_field", ""), None)
        msgspec.json.encode(dict.fromkeys(kinds))  # see ``prepare_names``
        defaults = {each.key: msgspec.NODEFAULT for each in self.required(shape)}
        names = {f"field{number}": key for number, key in enumerate(kinds)}
        fields = [(name, msgspec.Raw, defaults.get(key)) for name, key in names.items()]
        struct = msgspec.defstruct("Probe", fields, rename=names, kw_only=True, gc=False, eq=False, **options)
        self._made[shape, tag] = struct
        for name, key in names.items():  # only now, because the class may contain itself
            if kind := kinds[key]:
                struct.__annotations__[name] = self.mirror(kind)
        return struct


def make_probe(records: Mapping[str, Expected | None]) -> Probe:
    """Return a function that says whether lines are known to be as expected. It skips the names that have ``None``."""
    if not any(each and each.is_checked(each.root) for each in records.values()):
        return bool
    try:
        msgspec = import_msgspec()
    except ModuleNotFoundError:
        return lambda lines: False
    try:
        decode = lines_decoder({name: e.mirror(e.root) if e else msgspec.Raw for name, e in records.items()})
    except TypeError, ValueError, msgspec.EncodeError:  # as for a union of classes without tags
        return lambda lines: False
    errors = msgspec.MsgspecError, RecursionError, UnicodeError

    def passes(lines: bytes) -> bool:
        try:
            decode(lines)
        except errors:
            return False
        return True

    return passes


def _tag(union: Shape, member: Shape) -> str:
    """Return the key for which each class in a union has its own constant, or an empty string."""
    classes = [each for each in union.args if each.fields] if union.is_choice else []
    for key in classes[0].tags if len(classes) > 1 and member in classes else ():
        tags = [each.tags.get(key, ()) for each in classes]
        if all(len(each) == 1 and type(each[0]) is str for each in tags) and len({*tags}) == len(tags):
            return key
    return ""
