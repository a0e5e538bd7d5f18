# SPDX-License-Identifier: Apache-2.0
"""
Decoding what a library's decoder would get wrong, by walking the parsed JSON first.

msgspec takes attrs classes and pydantic dataclasses for plain dataclasses, so it ignores their converters, validators
and aliases. That is right for a stored value that fits its field's type: they have run on it already. Instances are
built here if a value is missing or does not fit, or if only a converter can rebuild a type that JSON lacks.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from inspect import isabstract
from typing import Any, Union, get_type_hints

from .classes import JSON_TYPES, import_msgspec, is_model, is_pydantic
from .comparison import find_difference, same
from .messages import warn_once
from .serializers import reads_names
from .shapes import Field, Shape, shape_of

_REJECTIONS = TypeError, ValueError, AttributeError, ArithmeticError, LookupError, AssertionError
_CACHED_HASH = "_attrs_cached_hash"


class Adapter:
    """
    Prepares parsed JSON for its decoder.

    Args:
        root: The class.
        convert: Converts parsed JSON to a type, with msgspec.
        lower: Converts a value to parsed JSON.

    Attributes:
        built: The classes that msgspec may decode differently from their own library.
        is_needed: Whether even a complete record of today's class must be adapted.
        finishes: Whether ``finish`` can take the place of that.
    """

    def __init__(self, root: Shape, convert: Callable[[Any, Any], Any], lower: Callable[[Any], Any]) -> None:
        self._root, self._convert, self._lower = root, convert, lower
        shapes = root.walk()
        self.built = set() if is_model(root.origin) else set(filter(_has_own_code, shapes))
        # A model's own __init__ validates again, and there pydantic knows only the aliases.
        has_init = any(getattr(each.origin, "__pydantic_custom_init__", False) for each in shapes)
        self._uses_aliases = has_init and any(field.aliases for each in shapes for field in each.fields)
        always = [each for each in self.built if _is_always_built(each)]
        self.is_needed = self._uses_aliases or bool(always)
        is_only_root = always == [root] and not self._uses_aliases and not any(root in each.parts for each in shapes)
        self.finishes = is_only_root and not (is_pydantic(root.origin) or hasattr(root.origin, "__attrs_post_init__"))

    def required(self, shape: Shape) -> list[Field]:
        """Return the fields for which the decoder would not fill in the default that their own library does."""
        return [
            each for each in shape.fields if each.is_foreign or (shape in self.built and _needs_default(shape, each))
        ]

    def finish(self, instance: Any) -> Any:
        """Complete an attrs instance that msgspec has decoded."""
        _, rebuilt, caches_hash = _steps(self._root)
        for field in rebuilt:
            object.__setattr__(instance, field.name, _convert_again(field, getattr(instance, field.name), instance))
        if caches_hash:
            object.__setattr__(instance, _CACHED_HASH, None)
        return instance

    def adapt(self, stored: Any) -> Any:
        """Return parsed JSON as its decoder needs it. What does not fit its shape is left for the decoder to report."""
        return self._root.rewrite(stored, self._adapt_object)

    def build(self, stored: Any) -> Any:
        """Return the value for parsed JSON, unless the class is a pydantic model."""
        return self._finish(self._root, self.adapt(stored))

    def _finish(self, shape: Shape, adapted: Any) -> Any:
        is_done = type(adapted) is shape.origin and not shape.args and (shape in self.built or not shape.fields)
        return adapted if is_done else self._convert(adapted, shape.annotation)

    def _adapt_object(self, shape: Shape, stored: Any, in_model: bool) -> Any:
        if shape.is_raw and self.built:
            return shape.origin(json.dumps(stored, separators=(",", ":"), ensure_ascii=False))
        for field in shape.fields:
            if (key := field.key_in(stored)) is None and field.is_foreign:
                if field.default is None:
                    raise ValueError(f"{shape.origin.__name__} is missing required field `{field.name}`")
                stored[field.key] = self._lower(field.default())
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
                    values[field.name] = self._finish(field.shape, stored[field.key])
                except (TypeError, import_msgspec().ValidationError) as error:
                    if not is_pydantic(shape.origin) and not field.converter:
                        raise ValueError(f"{error} - in `{shape.origin.__name__}.{field.name}`") from error
                    unfit[field.name] = stored[field.key]
            else:  # an AliasPath
                unfit |= {key: stored[key] for key in field.aliases if key in stored}
        return (_validate if is_pydantic(shape.origin) else _assemble)(shape, values, unfit)


def _needs_default(shape: Shape, field: Field) -> bool:
    """msgspec neither converts a default nor knows aliases, and it takes ``pydantic.Field`` for the default itself."""
    declared = getattr(shape.origin, "__dataclass_fields__", {}).get(field.name)
    is_declared = field.aliases or (declared and hasattr(declared.default, "validation_alias"))
    return bool(is_declared or (field.default and _converters(shape, field)))


def _has_own_code(shape: Shape) -> bool:
    if is_model(cls := shape.origin) or not (is_pydantic(cls) or hasattr(cls, "__attrs_attrs__")):
        return False
    if is_pydantic(cls) and (getattr(cls, "__pydantic_config__", None) or any(each.metadata for each in shape.walk())):
        return True
    return _is_always_built(shape) or any(_converters(shape, f) or _needs_default(shape, f) for f in shape.fields)


def _is_always_built(shape: Shape) -> bool:
    """Return whether a class's own code makes something of a stored value that the field's type does not."""
    if is_pydantic(cls := shape.origin):  # a model validator may set other attributes
        config = getattr(cls, "__pydantic_config__", {})
        is_needed = cls.__pydantic_decorators__.model_validators or config.get("use_enum_values")
    else:
        is_needed = any(getattr(f.declaration.default, "takes_self", False) for f in shape.fields)
    return bool(is_needed or any(_steps(shape)[1:]))


def _rebuilds(shape: Shape, convert: Any) -> bool:
    """Return whether a converter declares another type than its field, or the field leaves the type open."""
    made, declared = set(), {each.origin for each in shape.walk()} - {Union}
    with suppress(TypeError, NameError, KeyError):
        result = convert if isinstance(convert, type) else get_type_hints(convert)["return"]
        made = {each.origin for each in shape_of(result, []).walk()} - {Union, Any, object}
    is_bare = any(each.origin in (list, dict, tuple, set, frozenset) and not each.args for each in shape.walk())
    is_open = is_bare or any(each in (Any, object) or isabstract(each) for each in declared)
    is_other = not (made <= declared or made | declared <= {*JSON_TYPES, Any})
    return is_other or (is_open and not isinstance(convert, type))


def _converters(shape: Shape, field: Field) -> list[Any]:
    """Return the converter of an attrs field, or the validators of a pydantic one."""
    if not is_pydantic(shape.origin):
        return [field.converter] if field.converter else []
    validators = shape.origin.__pydantic_decorators__.field_validators.values()
    own = [each for each in validators if {field.name, "*"} & {*each.info.fields}]
    return [each.func for each in (*field.declaration.metadata, *own) if hasattr(each, "func")]


def _caches_hash(cls: type) -> bool:
    """attrs has no flag for that in all its versions, but the hash of an empty instance misses the cache first."""
    try:
        hash(object.__new__(cls))
    except Exception as error:
        return isinstance(error, AttributeError) and error.name == _CACHED_HASH
    return False


def _validate(shape: Shape, values: dict[str, Any], unfit: dict[str, Any]) -> Any:
    """Have pydantic build one of its dataclasses, and put back the stored values that its validators have changed."""
    from pydantic import BaseModel
    from pydantic_core import ArgsKwargs, ValidationError

    cls, instance = shape.origin, object.__new__(shape.origin)
    later = {f.name: values[f.name] for f in shape.fields if not f.is_argument and f.name in values}
    by_name, keywords = reads_names(BaseModel), {k: v for k, v in (values | unfit).items() if k not in later}
    for field in () if by_name else shape.fields:
        if field.name in keywords and isinstance(field.choices[0], str):
            keywords[field.choices[0]] = keywords.pop(field.name)
    for name, value in later.items():  # __post_init__ may need it, or compute it
        object.__setattr__(instance, name, value)
    try:
        options = {"by_name": True} if by_name else {}
        cls.__pydantic_validator__.validate_python(ArgsKwargs((), keywords), self_instance=instance, **options)
    except (TypeError, AttributeError, ValidationError) as error:  # validators need not take their own results
        if unfit:
            raise
        instance = _assemble(shape, values, {})
        if isinstance(error, ValidationError):  # assignments are not validated, so such a record can exist
            names = ", ".join(str(each["loc"][0]) for each in error.errors() if each["loc"]) or "its fields"
            warn_once(cls, "invalid", f" does not pass its validation of {names}, and is read back as it was saved")
        return instance
    results = {each.name: getattr(instance, each.name) for each in shape.fields if hasattr(instance, each.name)}
    kept = {name: _keep(value, results[name]) for name, value in values.items()} | later
    return instance if all(same(kept[name], results[name]) for name in kept) else _assemble(shape, results | kept, {})


def _assemble(shape: Shape, values: dict[str, Any], unfit: dict[str, Any]) -> Any:
    """Do what the generated ``__init__`` does. The class may have another one, and some fields are no arguments."""
    instance, (validated, _, caches_hash) = object.__new__(shape.origin), _steps(shape)
    if hook := getattr(instance, "__attrs_pre_init__", None):
        hook()
    for field in shape.fields:
        if (name := field.name) in values:
            value = _convert_again(field, values[name], instance) if field.converter else values[name]
        else:
            value = _convert(field, unfit[name] if name in unfit else _default(field, instance), instance)
        object.__setattr__(instance, name, value)
    for each in validated:
        each.validator(instance, each, getattr(instance, each.name))
    if caches_hash:
        object.__setattr__(instance, _CACHED_HASH, None)
    if hook := getattr(instance, "__post_init__" if is_pydantic(shape.origin) else "__attrs_post_init__", None):
        hook()
    return instance


@lru_cache(maxsize=1024)
def _steps(shape: Shape) -> tuple[list[Any], list[Field], bool]:
    """Return the declarations with validators, the fields that need their converter, and whether a hash is cached."""
    validated = [each.declaration for each in shape.fields if getattr(each.declaration, "validator", None)]
    rebuilt = [f for f in shape.fields if any(_rebuilds(f.shape, each) for each in _converters(shape, f))]
    return validated, rebuilt, _caches_hash(shape.origin)


def _convert(field: Field, value: Any, instance: Any) -> Any:
    if hasattr(field.converter, "takes_field"):
        return field.converter(value, instance, field.declaration)
    return field.converter(value) if field.converter else value


def _convert_again(field: Field, value: Any, instance: Any) -> Any:
    try:
        result = _convert(field, value, instance)
    except _REJECTIONS:  # a converter need not take its own results
        return value
    return value if type(result) is type(value) is str else _keep(value, result)


def _default(field: Field, instance: Any) -> Any:
    if not field.default:
        raise ValueError(f"{type(instance).__name__} is missing required field `{field.name}`")
    return field.default(instance) if getattr(field.declaration.default, "takes_self", False) else field.default()


def _keep(stored: Any, result: Any) -> Any:
    """Return a stored value, unless a converter's result has rebuilt a type that JSON lacks."""
    if found := find_difference(stored, result):
        kinds = [{type(each), *map(type, each if isinstance(each, dict) else ())} for each in found[1:]]
        has_other_keys = type(found.back) is dict and kinds[0] != kinds[1] and found.value and found.back
        return result if has_other_keys or not kinds[0] ^ kinds[1] <= JSON_TYPES else stored
    return stored
