# SPDX-License-Identifier: Apache-2.0
"""
Decoding what a library's decoder would get wrong, by walking the parsed JSON first.

msgspec takes attrs classes and pydantic dataclasses for plain dataclasses, so it ignores their converters, validators
and aliases. Such instances are built here. Converters and validators have already run once on a stored value, so if it
fits its field's type, their result counts only if it rebuilds a type that JSON lacks. No annotation rules that out, as
``path: str = field(converter=lambda p: Path(p))`` shows.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from .._engine.calls import raise_interrupt
from .classes import JSON_TYPES, import_msgspec, is_model, is_pydantic
from .comparison import SIMPLE, find_difference, same
from .messages import warn_once
from .serializers import reads_names
from .shapes import Field, Shape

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
        is_needed: Whether any record may have to be adapted.
        can_finish: Whether a record that has all its fields needs only msgspec, and then ``finish``.
    """

    def __init__(self, root: Shape, convert: Callable[[Any, Any], Any], lower: Callable[[Any], Any]) -> None:
        self._root, self._convert, self._lower = root, convert, lower
        shapes = root.walk()
        self.built = set() if is_model(root.origin) else set(filter(_has_own_code, shapes))
        # A model's own __init__ validates again, and there pydantic knows only the aliases.
        has_init = any(getattr(each.origin, "__pydantic_custom_init__", False) for each in shapes)
        self._uses_aliases = has_init and any(field.aliases for each in shapes for field in each.fields)
        is_foreign = any(field.is_foreign for each in shapes for field in each.fields)
        self.is_needed = self._uses_aliases or is_foreign or bool(self.built)
        changed = {each for each in self.built if _changes_instance(each)}
        is_nested = any(changed.intersection(each.parts) for each in shapes)
        has_hook = is_pydantic(root.origin) or hasattr(root.origin, "__attrs_post_init__")
        self.can_finish = not (self._uses_aliases or is_nested or (changed and has_hook))

    def finish(self, instances: list[Any]) -> None:
        """Complete the instances that msgspec has decoded."""
        _, converted, caches_hash = _steps(self._root)
        for instance in instances:
            for field in converted:
                if (value := _convert_again(field, stored := getattr(instance, field.name), instance)) is not stored:
                    object.__setattr__(instance, field.name, value)
            if caches_hash:
                object.__setattr__(instance, _CACHED_HASH, None)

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


def _has_own_code(shape: Shape) -> bool:
    if hasattr(cls := shape.origin, "__attrs_attrs__"):
        return _changes_instance(shape) or any(field.converter for field in shape.fields)
    if is_model(cls) or not is_pydantic(cls):
        return False
    own = cls.__pydantic_decorators__
    has_validators = own.model_validators or own.field_validators or own.root_validators or own.validators
    has_declarations = any(hasattr(each.default, "validation_alias") for each in cls.__dataclass_fields__.values())
    has_options = getattr(cls, "__pydantic_config__", None) or any(each.metadata for each in shape.walk())
    return bool(has_validators or has_declarations or has_options)


def _changes_instance(shape: Shape) -> bool:
    """Return whether a class's own code may make something of stored values that the types of its fields do not."""
    takes_self = (getattr(each.declaration.default, "takes_self", False) for each in shape.fields)
    return is_pydantic(shape.origin) or any(_steps(shape)[1:]) or any(takes_self)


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
    except Exception as error:  # validators need not take their own results
        raise_interrupt(error)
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
    """Return the declarations with validators, the fields that a converter may retype, and if a hash is cached."""
    validated = [each.declaration for each in shape.fields if getattr(each.declaration, "validator", None)]
    converted = [each for each in shape.fields if each.converter not in (None, each.shape.origin)]
    return validated, converted, _caches_hash(shape.origin)


def _convert(field: Field, value: Any, instance: Any) -> Any:
    if hasattr(field.converter, "takes_field"):
        return field.converter(value, instance, field.declaration)
    return field.converter(value) if field.converter else value


def _convert_again(field: Field, value: Any, instance: Any) -> Any:
    """Return a stored value, unless its converter rebuilds a type, and would leave that result alone."""
    try:
        result = _convert(field, value, instance)
        if (type(result) is type(value) and type(value) in SIMPLE) or _keep(value, result) is value:
            return value
        return result if same(result, _convert(field, result, instance)) else value
    except Exception as error:  # a converter need not take its own results
        raise_interrupt(error)
        return value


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
