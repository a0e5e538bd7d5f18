# SPDX-License-Identifier: Apache-2.0
"""
Decoding what a library's decoder would get wrong, by walking the parsed JSON first.

msgspec takes attrs classes and pydantic dataclasses for plain dataclasses, so it ignores their converters, validators
and aliases. Those are built here, and msgspec accepts the instances. Converters and validators have already run once
on a stored value. So their result is taken only if another run would leave it alone, and never if it is another number:
``ms // 1000`` would soon reach 0, and stay there.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from itertools import chain, repeat
from numbers import Number
from typing import Any, TypedDict

from .classes import import_msgspec, is_model, is_pydantic
from .comparison import same
from .drift import may_drift, warn_about_record
from .exactness import is_plain_schema
from .messages import warn_once
from .serializers import decode_other
from .shapes import Field, Shape

_REJECTIONS = TypeError, ValueError, AttributeError, ArithmeticError, LookupError, AssertionError

_Converter = Callable[[Any, Any], Any]
"""Takes a value and the instance that it is for."""


def needs_building(shape: Shape) -> bool:
    """Return whether msgspec would decode a class differently from its own library."""
    cls = shape.origin
    if attributes := getattr(cls, "__attrs_attrs__", None):
        has_own_code = any(each.converter or getattr(each.default, "takes_self", False) for each in attributes)
        return has_own_code or _caches_hash(cls)
    if not is_pydantic(cls) or is_model(cls):
        return False
    has_declarations = any(hasattr(each.default, "validation_alias") for each in cls.__dataclass_fields__.values())
    return has_declarations or not (cls.__pydantic_complete__ and is_plain_schema(cls.__pydantic_core_schema__))


@lru_cache(maxsize=1024)
def _caches_hash(cls: type) -> bool:
    return "_attrs_cached_hash" in getattr(getattr(cls.__hash__, "__code__", None), "co_names", ())


class Adapter:
    """
    Prepares parsed JSON for its decoder, and warns if it has drifted from its class.

    Args:
        root: The class.
        convert: Converts parsed JSON to a type, with msgspec.
        lower: Converts a value to parsed JSON.

    Attributes:
        is_needed: Whether even the records of today's class must be adapted.
    """

    def __init__(self, root: Shape, convert: Callable[[Any, Any], Any], lower: Callable[[Any], Any]) -> None:
        self._convert, self._lower = convert, lower
        shapes = root.walk()
        self._built = set() if is_model(root.origin) else set(filter(needs_building, shapes))
        # A model's own __init__ validates again, and there pydantic knows only the aliases.
        has_init = any(getattr(each.origin, "__pydantic_custom_init__", False) for each in shapes)
        self._uses_aliases = has_init and any(field.aliases for each in shapes for field in each.fields)
        self._models = {each for each in shapes if is_model(each.origin)}
        self.builds = bool(self._built)
        self.is_needed = self.builds or self._uses_aliases
        self._root = root
        self._decode_fields = _fields_decoder(root) if self._built == {root} and not self._uses_aliases else None

    def build_directly(self, body: bytes) -> Any:
        """Return the value of a record that needs no walk, or else ``None``."""
        try:
            values = self._decode_fields and self._decode_fields(body)
        except import_msgspec().DecodeError:  # a field is missing, or needs its converter first
            return None
        return _assemble(self._root, values, {}) if values else None

    def finish(self, shape: Shape, adapted: Any) -> Any:
        """Return the value for what ``adapt`` has returned, outside any pydantic model."""
        is_done = type(adapted) is shape.origin and not shape.args and (shape in self._built or not shape.fields)
        return adapted if is_done else self._convert(adapted, shape.annotation)

    def adapt(self, shape: Shape, stored: Any, in_model: bool, warns: bool) -> Any:
        """Return parsed JSON as its decoder needs it. What does not fit its shape is left for the decoder to report."""
        if self.builds and shape.origin.__module__ == "msgspec" and shape.origin.__name__ == "Raw":
            return shape.origin(json.dumps(stored, separators=(",", ":"), ensure_ascii=False))
        if type(stored) not in (dict, list):
            return stored
        in_model = in_model or shape in self._models
        if shape.is_choice:
            return self.adapt(min(shape.args, key=lambda each: _misfit(each, stored)), stored, in_model, warns)
        if type(stored) is list:
            shapes = [each.shape for each in shape.fields] or shape.args
            if shape.args and shape.is_variadic:
                shapes = shapes[:1] * len(stored)
            elif getattr(getattr(shape.origin, "__struct_config__", None), "tag_field", None):
                shapes = [Shape(Any, Any), *shapes]
            return [*map(self.adapt, chain(shapes, repeat(Shape(Any, Any))), stored, repeat(in_model), repeat(warns))]
        if len(shape.args) == 2:
            return {key: self.adapt(shape.args[1], item, in_model, warns) for key, item in stored.items()}
        if warns:
            warn_about_record(shape, stored)
        for field in shape.fields:
            key = field.key if field.key in stored else next(filter(stored.__contains__, field.aliases), None)
            if key is not None:
                stored[key] = self.adapt(field.shape, stored[key], in_model, warns)
                if field.aliases and (new_key := self._key_to_decode(field, key, in_model)) != key:
                    stored[new_key] = stored.pop(key)
            elif field.is_foreign:
                if field.default is None:
                    raise ValueError(f"{shape.origin.__name__} is missing required field `{field.name}`")
                stored[field.key] = self._lower(field.default())
        return self._build(shape, stored) if shape in self._built and not in_model else stored

    def _key_to_decode(self, field: Field, key: str, in_model: bool) -> str:
        alias = getattr(field.declaration, "validation_alias", None)
        choices = getattr(alias, "choices", [alias])
        if field.is_foreign or (not in_model and key in choices):
            return field.key
        return choices[0] if self._uses_aliases and in_model and isinstance(choices[0], str) else key

    def _build(self, shape: Shape, stored: dict[str, Any]) -> Any:
        values, unfit = {}, {}
        for field in shape.fields:
            if field.key in stored:
                try:
                    values[field.name] = self.finish(field.shape, stored[field.key])
                except (TypeError, import_msgspec().ValidationError) as error:
                    if not is_pydantic(shape.origin) and not field.declaration.converter:
                        raise ValueError(f"{error} - in `{shape.origin.__name__}.{field.name}`") from error
                    unfit[field.name] = stored[field.key]
            else:  # an AliasPath
                unfit |= {key: stored[key] for key in field.aliases if key in stored}
        if not hasattr(shape.origin, "__attrs_attrs__") and (instance := _validate(shape, values, unfit)) is not None:
            return instance
        return _assemble(shape, values, unfit)


def _fields_decoder(root: Shape) -> Callable[[bytes], dict[str, Any]] | None:
    """Return a decoder for all the fields of an attrs class, unless one of them needs adapting itself."""
    if hasattr(root.origin, "__attrs_attrs__") and not any(root in p.walk() or may_drift(p) for p in root.parts):
        with suppress(TypeError, NameError, NotImplementedError):  # a type that only the converter understands
            fields = TypedDict("fields", {each.name: each.shape.annotation for each in root.fields})  # type: ignore[misc]
            return import_msgspec().json.Decoder(fields, dec_hook=decode_other).decode  # type: ignore[no-any-return]
    return None


def _misfit(shape: Shape, stored: Any) -> float:
    """Return how badly parsed JSON fits a member of a union."""
    if shape.is_choice:
        return min(_misfit(each, stored) for each in shape.args)
    if not shape.fields:
        is_mapping = len(shape.args) == 2 and shape.is_variadic
        return 0.5 if shape.args and is_mapping == (type(stored) is dict) else 1e3
    if shape.is_positional != (type(stored) is list):
        return 1e4
    if shape.is_positional:
        return getattr(getattr(shape.origin, "__struct_config__", None), "tag", None) not in stored[:1]
    if any(key in stored and stored[key] not in values for key, values in shape.tags().items()):
        return 1e4
    return len(stored.keys() ^ {*shape.tags(), *(each.key for each in shape.fields)})


def _validate(shape: Shape, values: dict[str, Any], unfit: dict[str, Any]) -> Any:
    """Have pydantic build one of its dataclasses. Return ``None`` if its validators cannot take their own results."""
    from pydantic_core import ArgsKwargs, ValidationError

    cls, later = shape.origin, {each.name for each in shape.fields if not each.is_argument}

    def build(arguments: dict[str, Any]) -> Any:
        instance, keywords = object.__new__(cls), {name: arguments[name] for name in arguments.keys() - later}
        for name in later & values.keys():  # __post_init__ may need it, or compute it
            object.__setattr__(instance, name, values[name])
        cls.__pydantic_validator__.validate_python(ArgsKwargs((), keywords), self_instance=instance, by_name=True)
        return instance

    try:
        instance = build(values | unfit)
    except (TypeError, AttributeError, ValidationError) as error:
        if unfit:
            raise
        if isinstance(error, ValidationError):  # assignments are not validated, so such a record can exist
            if any(each["type"] == "missing" for each in error.errors()):
                raise
            names = ", ".join(str(each["loc"][0]) for each in error.errors() if each["loc"]) or "its fields"
            warn_once(cls, "invalid", f" does not pass its validation of {names}, and is read back as it was saved")
        return None
    if not hasattr(cls, "__post_init__"):
        for name in later & values.keys():
            object.__setattr__(instance, name, values[name])
    if unfit or all(same(value, getattr(instance, name)) for name, value in values.items()):
        return instance
    if any(_is_other_number(value, getattr(instance, name)) for name, value in values.items()):
        return None
    with suppress(*_REJECTIONS):
        if same(instance, build({each.name: getattr(instance, each.name) for each in shape.fields})):
            return instance
    return None


def _assemble(shape: Shape, values: dict[str, Any], unfit: dict[str, Any]) -> Any:
    """Do what the generated ``__init__`` does. The class may have another one, and some fields are no arguments."""
    instance, (fields, validated, post_init) = object.__new__(shape.origin), _steps(shape)
    if hook := getattr(instance, "__attrs_pre_init__", None):
        hook()
    for field, convert in fields:
        if (name := field.name) in values:
            value = _convert_again(convert, values[name], instance) if convert else values[name]
        else:
            value = unfit[name] if name in unfit else _default(field, instance)
            value = convert(value, instance) if convert else value
        object.__setattr__(instance, name, value)
    for each in validated:
        each.validator(instance, each, getattr(instance, each.name))
    if _caches_hash(shape.origin):
        object.__setattr__(instance, "_attrs_cached_hash", None)
    if hook := getattr(instance, post_init, None):
        hook()
    return instance


@lru_cache(maxsize=1024)
def _steps(shape: Shape) -> tuple[list[tuple[Field, _Converter | None]], list[Any], str]:
    """Return each field with its converter, the declarations that have validators, and the name of the last hook."""
    validated = [each.declaration for each in shape.fields if getattr(each.declaration, "validator", None)]
    post_init = "__attrs_post_init__" if hasattr(shape.origin, "__attrs_attrs__") else "__post_init__"
    return [(each, _converter(each.declaration)) for each in shape.fields], validated, post_init


def _default(field: Field, instance: Any) -> Any:
    if not field.default:
        raise ValueError(f"{type(instance).__name__} is missing required field `{field.name}`")
    return field.default(instance) if getattr(field.declaration.default, "takes_self", False) else field.default()


def _convert_again(convert: _Converter, value: Any, instance: Any) -> Any:
    try:
        converted = convert(value, instance)
        if converted is value or (type(converted) is type(value) is str and converted == value):
            return value
        is_stable = not _is_other_number(value, converted) and same(converted, convert(converted, instance))
        return converted if is_stable else value
    except _REJECTIONS:  # the converter does not take its own results
        return value


def _is_other_number(value: Any, result: Any) -> bool:
    return isinstance(value, Number) and isinstance(result, Number) and value != result


def _converter(attribute: Any) -> _Converter | None:
    converter: Any = getattr(attribute, "converter", None)
    if hasattr(converter, "takes_field"):
        return lambda value, instance: converter(value, instance, attribute)
    return (lambda value, instance: converter(value)) if converter else None
