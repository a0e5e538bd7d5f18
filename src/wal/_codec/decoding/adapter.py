# SPDX-License-Identifier: Apache-2.0
"""
Decoding the classes that have code of their own.

msgspec takes attrs classes and pydantic dataclasses for plain dataclasses, so it ignores their converters, validators
and aliases. Converters and validators have already run once on a stored value, so if it fits its field's type, their
result counts only if it rebuilds a type that JSON lacks. No annotation rules that out, as
``path: str = field(converter=lambda p: Path(p))`` shows.

Usually they rebuild nothing. So msgspec decodes first, and ``Adapter.finish`` checks its result. Where that is not
enough, ``Adapter.build`` walks the parsed JSON, and builds each instance here. It can also build the classes that lead
to a union with names, which msgspec refuses. Without converters, ``skeletons`` does that faster.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from functools import lru_cache, partial
from itertools import chain, repeat
from pathlib import PurePath
from typing import Any

lazy from pydantic import TypeAdapter
lazy from pydantic_core import ArgsKwargs, ValidationError

from ..._runtime.interrupts import raise_interrupt
from ..classes.contents import ARRAYS, DICTS, JSON_TYPES, SIMPLE, extra_slots, item_reader
from ..classes.libraries import field_names, import_msgspec, is_model, is_pydantic
from ..classes.models import find_in
from ..classes.shapes import Field, Shape
from ..classes.support import why_unsupported
from ..encoding.bulk import convert_run
from ..encoding.serializers import encoder
from ..encoding.union_members import map_column, map_instances, map_key, read_members
from ..evolution.probes import Expected, make_probe
from ..exactness.comparison import find_difference, same
from ..exactness.cycles import allows_cycle, check_tree
from ..wording.messages import checks_all, warn_once

_CACHED_HASH = "_attrs_cached_hash"

# With only these in its schema, pydantic runs no validator, and builds the types that msgspec builds.
_PLAIN_SCHEMAS = ["dataclass", "dataclass-args", "dataclass-field", "default", "nullable", "any", "literal", "enum"]
_PLAIN_SCHEMAS += ["str", "int", "float", "bool", "list", "dict", "tuple", "date", "datetime", "decimal", "uuid"]

_item_reader = lru_cache(maxsize=1024)(partial(item_reader, keys=False, arrays=ARRAYS))  # keywords are slow to look up


class Adapter:
    """
    Decodes a class for which its decoder alone may not be enough.

    Args:
        root: The class.
        convert: Converts parsed JSON to a type, with msgspec.
        lower: Converts a value to parsed JSON.

    Attributes:
        built: The classes that msgspec may decode differently from their own library.
        may_change_values: Whether it may run a converter or a validator, or read a field from elsewhere.
        is_needed: Whether any record may have to be adapted.
    """

    def __init__(self, root: Shape, convert: Callable[[Any, Any], Any], lower: Callable[[Any], Any]) -> None:
        self._root, self._convert, self._lower = root, convert, lower
        shapes = root.walk()
        self.built = set() if is_model(root.origin) else set(filter(_has_own_code, shapes))
        # A model's own __init__ validates again, and there pydantic knows only the aliases.
        has_init = any(getattr(each.origin, "__pydantic_custom_init__", False) for each in shapes)
        self._uses_aliases = has_init and any(field.aliases for each in shapes for field in each.fields)
        is_foreign = any(field.is_foreign for each in shapes for field in each.fields)
        self.may_change_values = self._uses_aliases or is_foreign or bool(self.built)
        self.built |= {each for each in shapes if each.holds_names and each.fields}
        self.is_needed = self.may_change_values or root.holds_names
        owners = (each for each in shapes if field_names(each.origin) and not is_model(each.origin))
        self._ways = {(each.origin, f.name) for each in owners for f in each.fields if self.built & {*f.shape.walk()}}
        self._may_gather_forever = bool(self._ways) and allows_cycle(root)
        self._is_complete = make_probe({"body": Expected(root, own_defaults)}) if self.built else bool

    def read(self, parse: Callable[[bytes], Any] | None, body: bytes) -> Any:
        """Decode a stored value. ``parse`` is the decoder of the class, unless msgspec does not support it."""
        if parse and not self.built:
            return parse(json.dumps(self._root.rewrite(json.loads(body), self._adapt_object)).encode())
        is_complete = parse and not self._uses_aliases and self._is_complete(b'{"body":%b}' % body)
        values = convert_run(lambda data: self.finish([parse(data)]), body) if parse and is_complete else None
        return values[0] if values else self.build(json.loads(body))

    def finish(self, decoded: Iterable[Any]) -> list[Any] | None:
        """Complete what msgspec has decoded from records with all ``own_defaults``, unless that is not enough."""
        values = [*decoded]
        if self._may_gather_forever:  # a hook may have added a back reference
            check_tree(values)
        for shape, instances in self._gather(values):
            check = _is_left_alone if is_pydantic(shape.origin) else self._finish_attrs
            exposed = [_column(instances, name) for name in _steps(shape)[1]]
            before = exposed and _fingerprint(exposed)
            if not check(shape, instances) or (exposed and _fingerprint(exposed) != before):
                return None
        return values

    def _finish_attrs(self, shape: Shape, instances: list[Any]) -> bool:
        converted, _, caches_hash = _steps(shape)
        for field in converted:
            stored = _column(instances, field.name)
            if _is_retyped(stored, convert_run(list, (field.converter(value) for value in stored)) or []):
                for instance, value in zip(instances, stored, strict=True):
                    if (result := _convert_again(field, value, value, instance)) is not value:
                        if self._ways or shape is not self._root or hasattr(instance, "__attrs_post_init__"):
                            return False  # other code may have seen the stored value
                        object.__setattr__(instance, field.name, result)
        for instance in instances if caches_hash else ():
            object.__setattr__(instance, _CACHED_HASH, None)
        return True

    def _gather(self, values: list[Any]) -> Iterator[tuple[Shape, list[Any]]]:
        """Yield the instances of each built class among some values, and then those further in."""
        while values:  # for the few values of one record, ``by_class`` would be slower
            kinds, inner = {*map(type, values)}, list[Any]()
            for cls in kinds - SIMPLE:
                own: list[Any] = values if len(kinds) == 1 else [each for each in values if type(each) is cls]
                yield from ((shape, own) for shape in self.built if shape.origin is cls)
                inner += chain.from_iterable(_column(own, name) for owner, name in self._ways if owner is cls)
                if read := _item_reader(cls):
                    inner += read(own)
            values = inner

    def build(self, stored: Any) -> Any:
        """Return the value for parsed JSON. What does not fit its shape is left for msgspec to report."""
        if self._root.holds_names:
            return self._typed(self._root, map_column(self._root, [stored], self._adapt_column)[0])
        return self._typed(self._root, self._root.rewrite(stored, self._adapt_object))

    def _adapt_column(self, shape: Shape, column: list[Any]) -> list[Any]:
        if shape.codec:
            return read_members(shape.codec(), column)
        if shape.holds_names:
            return map_instances(column, dict, partial(self._build_column, shape))
        return [shape.rewrite(each, self._adapt_object) for each in column]

    def _build_column(self, shape: Shape, objects: list[dict[str, Any]]) -> list[Any]:
        """Build the instances of a class that holds names."""
        for field in shape.fields:
            map_key(objects, field.key, partial(map_column, field.shape, visit=self._adapt_column))
        return [self._adapt_object(shape, each, False) for each in objects]

    def _typed(self, shape: Shape, adapted: Any) -> Any:
        is_done = type(adapted) is shape.origin and not shape.args and (shape in self.built or not shape.fields)
        return adapted if is_done else self._convert(adapted, shape.annotation)

    def _adapt_object(self, shape: Shape, stored: Any, in_model: bool) -> Any:
        if shape.is_raw and self.built:
            return shape.origin(json.dumps(stored, separators=(",", ":"), ensure_ascii=False))
        for field in shape.fields:
            if (key := field.key_in(stored)) is None and field.is_foreign:
                stored[field.key] = self._lower(_default(shape, field, None))
            elif key is not None and field.aliases and (new_key := self._key_to_decode(field, key, in_model)) != key:
                stored[new_key] = stored.pop(key)
        return self._build(shape, stored) if shape in self.built and not in_model else stored

    def _key_to_decode(self, field: Field, key: str, in_model: bool) -> str:
        if field.is_foreign or (not in_model and key in field.choices):
            return field.key
        return field.choices[0] if self._uses_aliases and in_model and isinstance(field.choices[0], str) else key

    def _build(self, shape: Shape, stored: dict[str, Any]) -> Any:
        values, unfit = {}, {}
        for field in shape.fields:
            if field.key in stored:
                try:
                    values[field.name] = self._typed(field.shape, stored[field.key])
                except (TypeError, import_msgspec().ValidationError) as error:
                    if not is_pydantic(shape.origin) and not field.converter:
                        raise ValueError(f"{error} - in `{shape.origin.__name__}.{field.name}`") from error
                    unfit[field.name] = stored[field.key]
            else:  # an AliasPath
                unfit |= {key: stored[key] for key in field.aliases if key in stored}
        copies = {name: deepcopy(values[name]) for name in _steps(shape)[1] if name in values}
        return (_validate if is_pydantic(shape.origin) else _assemble)(shape, values, values | copies | unfit)


def _fingerprint(columns: list[list[Any]]) -> bytes:
    """Encode some fields, to notice a change. That is much cheaper than a copy."""
    check_tree(columns)
    return bytes(encoder().encode(columns))


def _column(instances: list[Any], name: str) -> list[Any]:
    """Return a field of each instance. It may be a property, whose ``StopIteration`` would silently end a ``map``."""
    return [getattr(instance, name) for instance in instances]


@lru_cache(maxsize=1024)
def _has_own_code(shape: Shape) -> bool:
    if hasattr(cls := shape.origin, "__attrs_attrs__"):
        return any(field.converter or field.takes_self for field in shape.fields) or _caches_hash(cls)
    if is_model(cls) or not is_pydantic(cls):
        return False
    own = cls.__pydantic_decorators__
    has_validators = own.model_validators or own.field_validators or own.root_validators or own.validators
    has_declarations = any(hasattr(each.default, "validation_alias") for each in cls.__dataclass_fields__.values())
    has_options = getattr(cls, "__pydantic_config__", None) or any(each.metadata for each in shape.walk())
    origins = (each.origin for each in shape.walk() if not each.is_generic_alias)
    kinds = {each for each in origins if isinstance(each, type) and not is_model(each)}
    has_own_types = any(why_unsupported(kind) for kind in kinds - {object} if PurePath not in kind.__mro__)
    return bool(has_validators or has_declarations or has_options or has_own_types)


def own_defaults(shape: Shape) -> list[Field]:
    """Return the fields that msgspec would fill in if they were missing, but not as their own library does."""
    if is_pydantic(shape.origin) and _has_own_code(shape):  # all but the constants of a plain class
        raw, is_plain = shape.origin.__dataclass_fields__, _pydantic(shape)[-1]
        constants = [f for f in shape.fields if type(raw[f.name].default) in (type(None), f.shape.origin)]
        return [each for each in shape.fields if not is_plain or each.aliases or each not in constants]
    return [each for each in shape.fields if each.is_foreign or each.takes_self or (each.default and each.converter)]


def _caches_hash(cls: type) -> bool:
    """attrs has no flag for that in all its versions, but the hash of an empty instance misses the cache first."""
    try:
        hash(object.__new__(cls))
    except Exception as error:
        return isinstance(error, AttributeError) and error.name == _CACHED_HASH
    return False


@lru_cache(maxsize=1024)
def _pydantic(shape: Shape) -> tuple[Any, bool]:
    """Return a dataclass's validator for lists, and whether it is plain."""
    adapter = TypeAdapter(list[shape.origin])  # type: ignore[name-defined]
    return adapter, all(each in _PLAIN_SCHEMAS for each in find_in(adapter.core_schema, "type"))


def _revalidate(shape: Shape, columns: dict[str, list[Any]]) -> list[Any]:
    """Return the instances that pydantic builds from the values of each field."""
    rows = map(zip, repeat([*columns]), zip(*columns.values(), strict=True))
    return list(_pydantic(shape)[0].validate_python([*map(dict, rows)], strict=False, by_name=True))


def _is_left_alone(shape: Shape, instances: list[Any]) -> bool:
    """Return whether pydantic accepts instances of its dataclass, and neither rebuilds a type nor adds an attribute."""
    if _pydantic(shape)[-1] and not checks_all.get():  # all that could come of it is a warning
        instances = [instances[0], instances[-1]]
    results = _revalidate(shape, columns := {f.name: _column(instances, f.name) for f in shape.fields})
    attributes = {*chain.from_iterable(map(getattr, results, repeat("__dict__"), repeat(())))}
    is_retyped = (_is_retyped(stored, _column(results, name)) for name, stored in columns.items())
    return attributes <= columns.keys() and not extra_slots(shape.origin) and not any(is_retyped)


def _validate(shape: Shape, values: dict[str, Any], inputs: dict[str, Any]) -> Any:
    """Have pydantic build one of its dataclasses, and put back the stored values that its validators have changed."""
    cls, instance = shape.origin, object.__new__(shape.origin)
    later = {f.name: values[f.name] for f in shape.fields if not f.is_argument and f.name in values}
    keywords = {name: value for name, value in inputs.items() if name not in later}
    for name, value in later.items():  # __post_init__ may need it, or compute it
        object.__setattr__(instance, name, value)
    try:
        cls.__pydantic_validator__.validate_python(ArgsKwargs((), keywords), self_instance=instance, by_name=True)
    except Exception as error:  # validators need not take their own results
        raise_interrupt(error)
        if inputs.keys() - values.keys():  # some do not fit their types
            raise
        instance = _assemble(shape, values, {})
        if isinstance(error, ValidationError):  # assignments are not validated, so such a record can exist
            names = ", ".join(str(each["loc"][0]) for each in error.errors() if each["loc"]) or "its fields"
            warn_once(cls, "invalid", f" does not pass its validation of {names}, and is read back as it was saved")
        return instance
    results = {each.name: getattr(instance, each.name) for each in shape.fields if hasattr(instance, each.name)}
    kept = {name: _keep(value, results[name]) for name, value in values.items()} | later
    if any(kept[name] is not value for name, value in values.items()):  # what another run undoes was not rebuilt
        for again in convert_run(partial(_revalidate, shape), {name: [each] for name, each in results.items()}) or ():
            kept |= {name: value for name, value in values.items() if same(value, getattr(again, name, None))}
    return instance if all(same(kept[name], results[name]) for name in kept) else _assemble(shape, results | kept, {})


def _assemble(shape: Shape, values: dict[str, Any], inputs: dict[str, Any]) -> Any:
    """Do what the generated ``__init__`` does. The class may have another one, and some fields are no arguments."""
    is_struct, has_pre_init, validated, post_init = _init_steps(shape)
    if is_struct:
        return shape.origin(**values)
    instance = object.__new__(shape.origin)
    if has_pre_init:
        instance.__attrs_pre_init__()
    for field in shape.fields:
        if (name := field.name) in values:
            value = _convert_again(field, values[name], inputs[name], instance) if field.converter else values[name]
        else:
            value = _convert(field, inputs[name] if name in inputs else _default(shape, field, instance), instance)
        object.__setattr__(instance, name, value)
    for field in validated:
        field.declaration.validator(instance, field.declaration, getattr(instance, field.name))
    if _steps(shape)[2]:
        object.__setattr__(instance, _CACHED_HASH, None)
    if post_init:
        getattr(instance, post_init)()
    return instance


def assemble_columns(shape: Shape, columns: dict[str, list[Any]]) -> list[Any]:
    """Build instances of a class without converters, from the values of each field. A missing one is ``UNSET``."""
    unset = import_msgspec().UNSET
    if any(_init_steps(shape)) or any(type(unset) in map(type, column) for column in columns.values()):
        rows = (zip(columns, row, strict=True) for row in zip(*columns.values(), strict=True))
        return [_assemble(shape, {name: value for name, value in row if value is not unset}, {}) for row in rows]
    instances = [*map(object.__new__, repeat(shape.origin, len(columns[shape.fields[0].name])))]
    set_field = object.__setattr__
    for name, column in columns.items():
        for instance, value in zip(instances, column, strict=True):
            set_field(instance, name, value)
    return instances


@lru_cache(maxsize=1024)
def _init_steps(shape: Shape) -> tuple[bool, bool, list[Field], str]:
    """Return whether a class is a Struct, whether it has a first hook, its validated fields, and its last hook."""
    cls = shape.origin
    validated = [each for each in shape.fields if getattr(each.declaration, "validator", None)]
    last = "__attrs_post_init__" if hasattr(cls, "__attrs_attrs__") and not is_pydantic(cls) else "__post_init__"
    is_struct, has_first = hasattr(cls, "__struct_fields__"), bool(getattr(cls, "__attrs_pre_init__", None))
    return is_struct, has_first, validated, last if getattr(cls, last, None) else ""


@lru_cache(maxsize=1024)
def _steps(shape: Shape) -> tuple[list[Field], set[str], bool]:
    """Return the fields that a converter may retype, those that code may change in place, and if a hash is cached."""
    converted = [each for each in shape.fields if each.converter not in (None, each.shape.origin)]
    exposed = shape.fields if is_pydantic(shape.origin) and not _pydantic(shape)[-1] else converted
    return converted, {each.name for each in exposed if each.shape.is_mutable}, _caches_hash(shape.origin)


def _convert(field: Field, value: Any, instance: Any) -> Any:
    if hasattr(field.converter, "takes_field"):
        return field.converter(value, instance, field.declaration)
    return field.converter(value) if field.converter else value


def _convert_again(field: Field, value: Any, copy: Any, instance: Any) -> Any:
    """Return a stored value, unless its converter rebuilds a type from a copy, and would leave that result alone."""
    try:
        result = _keep(value, _convert(field, copy, instance))
        return result if result is value or same(result, _convert(field, result, instance)) else value
    except Exception as error:  # a converter need not take its own results
        raise_interrupt(error)
        return value


def _default(shape: Shape, field: Field, instance: Any) -> Any:
    if not field.default:
        raise ValueError(f"{shape.origin.__name__} is missing required field `{field.name}`")
    return field.default(instance) if field.takes_self else field.default()


def _is_retyped(stored: list[Any], results: list[Any]) -> bool:
    kinds = [*map(type, results)]
    if SIMPLE.issuperset(kinds) and kinds == [*map(type, stored)]:
        return False
    pairs = zip(stored, results, strict=False)
    return len(results) < len(stored) or any(_keep(value, result) is not value for value, result in pairs)


def _keep(stored: Any, result: Any) -> Any:
    """Return a stored value, unless a converter's result has rebuilt a type that JSON lacks."""
    if result is not stored and (found := find_difference(stored, result)):
        _, old, new = found
        if type(old) is not type(new):
            return stored if {type(old), type(new)} <= JSON_TYPES else result
        if isinstance(old, (DICTS, set, frozenset)) and len(old) == len(new):  # their keys are not compared one by one
            return stored if {*map(type, old)} == {*map(type, new)} else result
    return stored
