# SPDX-License-Identifier: Apache-2.0
"""
The short path: knowing from its types that a record or a state will come back unchanged, without decoding it.

A check is generated from the annotations, as dataclasses generate their methods. It only ever vouches for a value, and
only for the types that ``tests/support/random_classes.py`` generates: add a type there before you add it here. Anything
else takes the full round trip, which also words the errors. A wrong yes loses data, so this is what the check assumes:

1. msgspec encodes by the class of a value, and decodes by the annotation. The two must be the same class.
2. The encoder raises for what it cannot write, such as a lone surrogate, or an int beyond 64 bits in MessagePack. Any
   other scalar comes back if it passes its test in ``_SCALARS`` or ``_MSGPACK_SCALARS``.
3. An enum member that is a str or an int is written as that, but looked up by its value, which ``__new__`` may have set
   to something else. So nothing is assumed about an enum: its members take the round trip when the check is generated.
4. A container comes back if its items do. Keys and the items of a set must also keep their equality, which a class
   may define as it likes, and JSON must be able to write a key as a string.
5. The decoder picks the member of a union by the stored type, by a tag, or by the stored name (see ``union_members``).
6. msgspec finds the same fields as ``shapes``, unless a class is of two kinds, such as a model and a dataclass.
7. A field is written from its slot or from ``__dict__``, and other attributes are lost. What the class serves in its
   place, through a default, a descriptor or ``__getattr__``, says nothing about what is written.
8. An instance is decoded by setting its fields, without ``__new__``, ``__init__`` or ``__setattr__``. Only validators,
   descriptors and hooks run code of the class. The caller must rule out the classes that need an ``Adapter``. A base
   class that is written in C may hold more than the fields; see ``native_bases``.
9. pydantic follows a model's schema instead of its annotations, as does the check; see ``model_schemas``. In JSON, the
   model must be the whole record, or its unset fields may have no place. Unlike msgspec, pydantic does not raise for a
   lone surrogate in a key, but replaces it.
"""

from collections.abc import Callable, Iterable
from datetime import UTC, timedelta
from enum import EnumType
from inspect import getattr_static, isdatadescriptor, ismemberdescriptor
from keyword import iskeyword
from math import isfinite
from types import NoneType
from typing import Any, Generic, Literal, Union

from ..._runtime.interrupts import suppress_unless_interrupt
from ..classes.contents import JSON_TYPES, extra_slots
from ..classes.libraries import field_names, import_msgspec, is_model, is_pydantic, struct_option
from ..classes.models import model_parser
from ..classes.shapes import ANY, Field, Shape, shape_of
from .comparison import is_strict
from .model_schemas import Bounded, shape_of_schema
from .native_bases import native_base
from .time_zones import report_lost_zone

_MAX_DEPTH = 40  # parsers limit the depth, as they do the digits of an int

_SCALARS = {  # by name, because freezegun replaces the classes
    "builtins.NoneType": "",
    "builtins.bool": "",
    "builtins.str": "",
    "builtins.int": "{0}.bit_length() < 2000",
    "builtins.float": "isfinite({0})",
    "builtins.bytes": "",
    "decimal.Decimal": "{0}.is_finite()",
    "uuid.UUID": "",
    "wal._core.save.numbering._Next": "",  # only in the shapes that ``lines`` makes
    "datetime.date": "",
    "datetime.timedelta": "abs({0}.days) < 100_000",
    "datetime.datetime": "({0}.tzinfo is UTC or has_exact_offset({0}))",
}
_MSGPACK_SCALARS = _SCALARS | {
    "builtins.int": "",
    "builtins.float": "{0} == {0}",  # a set would not find its NaN again
    "datetime.datetime": "({0}.tzinfo is UTC or {0}.tzinfo is None and not {0}.fold)",  # no offset is stored
}
_JSON_KEYS = {"builtins.str", "builtins.int", "uuid.UUID", "datetime.date"}
_JSON = shape_of(str | int | float | bool | list[Any] | dict | None, [])
_STR = shape_of(str, [])
_MSGPACK_KEY = shape_of(str | int | tuple[str | int, ...], [])  # an array without a type is a tuple if it is a key

_HOOKS = "__post_init__", "__attrs_pre_init__", "__attrs_post_init__"
_OVERRIDES = {"__getattr__", "__getattribute__", "model_validate_json"}


def exactness_check(shape: Shape, *, is_msgpack: bool = False, ignores_hooks: bool = False) -> Callable[..., bool]:
    """
    Return a function that says whether all of some values are known to come back unchanged. It may raise instead of no.
    Its optional second argument is the depth at which another check has found them.

    The values are stored as JSON, or as MessagePack with ``is_msgpack``. With ``ignores_hooks``, the caller must still
    find out whether ``__post_init__`` or a model's validator changes or refuses what is decoded.
    """
    if is_model(shape.origin):  # in MessagePack too, a model is stored as its JSON
        return _model_check(shape, ignores_hooks)
    generator = _Generator(is_msgpack, False, ignores_hooks)
    check: Callable[..., bool] = generator.scope[generator.function(shape)]
    return check


def _model_check(annotated: Shape, ignores_hooks: bool) -> Callable[..., bool]:
    """The check says no once ``model_rebuild`` has given the class another schema than that of its decoder."""
    cls, generator = annotated.origin, _Generator(False, True, ignores_hooks)
    schema = model_parser(cls)[1]  # ``None`` while an annotation cannot be resolved
    try:
        check = generator.scope[generator.function(shape_of_schema(schema or {}, annotated, ignores_hooks))]
    except RecursionError:  # it leads through a hundred other models
        return lambda *_: False
    return lambda values, depth=0: cls.__pydantic_core_schema__ is schema and check(values, depth)


def _is_exact_member(codec: Callable[[], Any], value: Any, depth: int) -> bool:
    """Return whether a member is known to come back unchanged."""
    found = codec()._encoders.get(type(value))
    return found is not None and found[1].is_exact((value,), depth)


def may_run_code(root: Shape) -> bool:
    """Return whether decoding may run a hook or a validator. That is ruled out only for plain classes (see 8 above)."""
    classes = (each for each in root.walk() if each.origin is object or field_names(each.origin) is not None)
    return any(is_pydantic(each.origin) or _has_hook(each) or not _is_plain(each) for each in classes)


class _Generator:
    def __init__(self, is_msgpack: bool, is_for_pydantic: bool, ignores_hooks: bool) -> None:
        self._is_msgpack, self._is_for_pydantic, self._ignores_hooks = is_msgpack, is_for_pydantic, ignores_hooks
        self._scalars = _MSGPACK_SCALARS if is_msgpack else _SCALARS
        self.scope: dict[str, Any] = {"isfinite": isfinite, "UTC": UTC, "has_exact_offset": _has_exact_offset}
        self._functions: dict[Shape, str] = {}

    def function(self, shape: Shape) -> str:
        """Define a function that checks values of a shape, and return its name."""
        if shape in self._functions:
            return self._functions[shape]
        if is_model(shape.origin) and self._is_msgpack:
            self._functions[shape] = self._constant(exactness_check(shape))
        else:
            is_unknown = is_model(shape.origin) and not self._is_for_pydantic
            name = self._functions[shape] = self._constant(None)
            source = f"""def {name}(values, depth=0):
                if depth > {_MAX_DEPTH}:
                    return False
                try:
                    for value in values:
                        if not ({"False" if is_unknown else self._expand(shape, "value")}):
                            return False
                except (AttributeError, KeyError):  # an instance lacks a field
                    return False
                return True"""
            exec(source, self.scope)
        return self._functions[shape]

    def _constant(self, value: object) -> str:
        self.scope[name := f"_{len(self.scope)}"] = value
        return name

    def _each(self, shape: Shape, values: str) -> str:
        return f"{self.function(shape)}({values}, depth + 1)"

    def _test(self, shape: Shape, value: str) -> str:
        """Return an expression that checks one value. Classes are not inlined, as they may be recursive."""
        if shape.fields or field_names(shape.origin) is not None:
            return f"type({value}) is {self._constant(shape.origin)} and {self._each(shape, f'({value},)')}"
        return self._expand(shape, value)

    def _expand(self, shape: Shape, value: str) -> str:
        cls, args = shape.origin, shape.args
        if shape.codec:  # a member of a union with names is JSON, in MessagePack too
            return f"{self._constant(_is_exact_member)}({self._constant(shape.codec)}, {value}, depth + 1)"
        if cls is Any:
            return self._expand(_JSON, value)
        if isinstance(shape, Bounded):
            limits = (test.format(value, self._constant(bound)) for test, bound in shape.limits)
            return " and ".join([self._test(args[0], value), *limits])
        if cls is Union:
            tests = [f"({self._test(each, value)})" for each in args] if self._admits_union(shape) else ["False"]
            return f"({' or '.join(tests)})"
        if cls is Literal:
            kinds = {type(each) for each in shape.literals}
            test = f"type({value}) in {self._constant(kinds)} and {value} in {self._constant(set(shape.literals))}"
            return test if kinds <= {str, int, NoneType} else "False"
        tests = [f"type({value}) is {self._constant(cls)}"]
        if (name := _full_name(cls)) in self._scalars:
            tests += [self._scalars[name].format(value)] if self._scalars[name] else []
        elif isinstance(cls, EnumType):
            members: Iterable[Any] = cls if self._is_for_pydantic or self._members_come_back(cls) else ()
            tests.append(f"id({value}) in {self._constant(set(map(id, members)))}")  # _missing_ may create others
        elif cls is dict and (not args or self._is_key(args[0])):
            keys, items = args or (_MSGPACK_KEY if self._is_msgpack else _STR, ANY)
            tests += self._each(keys, value), self._each(items, f"{value}.values()")
            if self._is_for_pydantic and keys.origin is str:
                tests.append(f"''.join({value}).encode() is not None")  # it raises for a lone surrogate
        elif cls is tuple and not shape.is_variadic:
            tests.append(f"len({value}) == {len(args)}")
            tests += (self._test(each, f"{value}[{number}]") for number, each in enumerate(args))
        elif cls in (list, tuple) or (cls in (set, frozenset) and args and self._is_key(args[0])):
            tests.append(self._each(args[0] if args else ANY, value))
        else:
            is_plain = _is_plain(shape) and (self._ignores_hooks or not _has_hook(shape))
            tests += self._class(shape, value) if is_plain else ["False"]
        test = " and ".join(tests)
        # pydantic writes an int in a float field as a float, so the bytes would not show that a validator has made it.
        admits_int = cls is float and not (self._ignores_hooks and self._is_for_pydantic)
        return f"({test} or type({value}) is int and abs({value}) < 2**53)" if admits_int else test

    def _class(self, shape: Shape, value: str) -> list[str]:
        cls, fields, tests = shape.origin, shape.fields, []
        in_dict = [each for each in fields if not _has_slot(cls, each)]
        if cls.__dictoffset__:  # an attribute that is not a field would be lost
            tests.append(f"len(attributes := {value}.__dict__) == {len(in_dict)}")
        if is_model(cls):
            tests.append(f"{value}.__pydantic_private__ is None and {value}.__pydantic_extra__ is None")
        for each in fields:
            # The compiler imports a module for an identifier that is not ASCII, and this may run during a save.
            slot = f"{value}.{each.name}" if each.name.isascii() else f"getattr({value}, {each.name!r})"
            tests.append(self._test(each.shape, f"attributes[{each.name!r}]" if each in in_dict else slot))
        return tests

    def _admits_union(self, shape: Shape) -> bool:
        """Return whether a value that fits one member of a union is decoded as that member."""
        if self._is_for_pydantic:
            return True  # ``model_schemas`` makes no other unions
        # ``Annotated`` is a union of one. msgspec encodes without it, so a constraint or a validator there is a hook.
        has_hook = any(type(each) is not str for each in shape.metadata)
        return _is_plain_union(shape) and (self._ignores_hooks or not has_hook)

    def _is_key(self, shape: Shape) -> bool:
        """Return whether a type is simple enough for the keys of a dict and the items of a set."""
        cls = shape.origin
        if isinstance(cls, EnumType):
            return not self._is_for_pydantic and self._members_come_back(cls, as_keys=True)
        if self._is_msgpack:
            return all(field_names(each.origin) is None for each in shape.walk())
        return _full_name(cls) in _JSON_KEYS

    def _members_come_back(self, cls: Any, *, as_keys: bool = False) -> bool:
        """Return whether each member of an enum is decoded as itself. Members with labels may all be equal."""
        codec = import_msgspec().msgpack if self._is_msgpack else import_msgspec().json
        with suppress_unless_interrupt(Exception):
            stored = [{member: None} if as_keys else [member] for member in cls]
            back = codec.decode(codec.encode(stored), type=list[dict[cls, None]] if as_keys else list[list[cls]])
            return all(decoded is member for (decoded,), member in zip(back, cls, strict=False))
        return False


def _is_plain_union(shape: Shape) -> bool:
    """Return whether a union is of one type and ``None``, of JSON's own types and tuples, or of tagged Structs."""
    if hasattr(shape.annotation, "__value__"):  # `type X = `
        return False
    kinds = [each.origin for each in shape.args if each.origin is not NoneType]
    are_structs = all(hasattr(each, "__struct_fields__") for each in kinds)
    return len(kinds) == 1 or {*kinds} <= {*JSON_TYPES, tuple} or are_structs


def _has_hook(shape: Shape) -> bool:
    return any(hasattr(shape.origin, hook) for hook in _HOOKS)


def _is_plain(shape: Shape) -> bool:
    """Return whether a class is decoded by setting its fields and calling its hooks, and nothing else."""
    cls, fields = shape.origin, shape.fields
    if field_names(cls) is None or native_base(cls) or any(base.__module__ == "builtins" for base in cls.__mro__[:-1]):
        return False
    if hasattr(cls, "__attrs_attrs__") + hasattr(cls, "__dataclass_fields__") + is_model(cls) > 1:
        return False  # msgspec sees only the fields of one kind
    own = [base for base in cls.__mro__[:-1] if base.__module__.partition(".")[0] != "pydantic"]
    if is_model(cls) and any("__new__" in vars(base) for base in own):
        return False  # unlike msgspec, pydantic calls it, without arguments
    if extra_slots(cls) or any(_OVERRIDES & vars(base).keys() for base in own):
        return False
    if any(base is not Generic and getattr(base, "__parameters__", ()) for base in own[1:]):
        return False  # libraries and their versions differ in how they bind inherited type variables
    keys = [key for each in fields for key in {each.key, *each.aliases}]
    omits_defaults = struct_option(cls, "omit_defaults")
    return len(keys) == len(set(keys)) and not omits_defaults and all(_is_plain_field(cls, each) for each in fields)


def _is_plain_field(cls: type, field: Field) -> bool:
    if type(field.name) is not str:  # msgspec omits a field of a dataclass whose name is of a subclass
        return False
    if not _has_slot(cls, field):
        can_be_in_dict = cls.__dictoffset__ and not hasattr(cls, "__struct_fields__")
        if not can_be_in_dict or isdatadescriptor(getattr_static(cls, field.name, None)):
            return False
    has_validator = getattr(field.declaration, "validator", None) is not None
    return not has_validator and not field.is_foreign and field.name.isidentifier() and not iskeyword(field.name)


def _has_slot(cls: type, field: Field) -> bool:
    return ismemberdescriptor(getattr_static(cls, field.name, None))


def _full_name(cls: Any) -> str:
    return f"{cls.__module__}.{cls.__name__}"


def _has_exact_offset(moment: Any) -> bool:
    if moment.tzinfo is None:
        return not moment.fold
    if is_strict.get():  # wal.JSON is the codec of a state, and no comparison may follow
        report_lost_zone(moment, None)
    offset = moment.utcoffset()
    return offset is not None and not offset % timedelta(minutes=1) and 1 < moment.year < 9999
