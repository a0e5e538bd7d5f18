# SPDX-License-Identifier: Apache-2.0
"""Introspection and JSON conversion of dataclasses, attrs classes, msgspec Structs, and pydantic models."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import lru_cache, partial
from inspect import signature
from typing import Any

from .._errors import RecordTypeError


def import_msgspec(user: str) -> Any:
    """Import msgspec, an optional dependency."""
    try:
        import msgspec.inspect
    except ModuleNotFoundError as missing:
        raise ModuleNotFoundError(f"{user} needs msgspec: pip install msgspec", name=missing.name) from missing
    return msgspec


def is_model(cls: type[Any]) -> bool:
    """Return whether a class is a pydantic model, without importing pydantic."""
    return hasattr(cls, "model_validate_json") and hasattr(cls, "__pydantic_serializer__")


def field_names(cls: type[Any]) -> list[str] | None:
    """Return the fields of a class, or ``None`` if it is none of the four kinds."""
    if is_model(cls):
        return list(cls.model_fields)
    if hasattr(cls, "__struct_fields__"):
        return list(cls.__struct_fields__)
    if hasattr(cls, "__attrs_attrs__"):
        return [field.name for field in cls.__attrs_attrs__]
    return [field.name for field in dataclasses.fields(cls)] if dataclasses.is_dataclass(cls) else None


def check_class(cls: object) -> None:
    """Raise ``RecordTypeError`` unless msgspec supports a class."""
    inspect = import_msgspec("wal.JSON").inspect
    if not isinstance(cls, type):
        raise RecordTypeError(f"{cls!r:.80} is not a class. Write wal.JSON(Deposit, Withdrawal)")
    try:
        info = inspect.type_info(cls)
    except (TypeError, NameError) as error:
        raise RecordTypeError(f"{cls.__name__} cannot be stored: {error}") from error
    if isinstance(info, inspect.CustomType):
        advice = "Use a dict" if issubclass(cls, dict) else "Make it a dataclass or a msgspec Struct"
        raise RecordTypeError(f"{cls.__name__} cannot be stored. {advice}")


def check_not_a_class(value: object) -> None:
    """Raise ``RecordTypeError`` if a class was passed in place of an instance."""
    if isinstance(value, type):
        raise RecordTypeError(f"{value.__name__} is a class. Pass an instance of it: {value.__name__}(...)")


def json_functions(cls: type) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
    """Return the functions that convert instances of a class to JSON and back."""
    if isinstance(cls, type) and is_model(cls):
        return _model_functions(cls)
    check_class(cls)
    json = import_msgspec("wal.JSON").json
    encode, decode = json.Encoder(enc_hook=_encode_nested).encode, json.Decoder(cls, dec_hook=_decode_nested).decode
    names = field_names(cls) or []
    if hasattr(cls, "__attrs_attrs__") and any(name.startswith("_") for name in names):  # msgspec would omit these
        return lambda value: encode({name: getattr(value, name) for name in names}), decode
    return encode, decode


@lru_cache(maxsize=1024)
def _model_functions(cls: Any) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
    # A field's aliases for input and output can differ, so store its name. Before 2.11, pydantic reads aliases only.
    by_name = "by_name" in signature(cls.model_validate_json).parameters

    def encode(model: Any) -> bytes:
        data: bytes = cls.__pydantic_serializer__.to_json(model, by_alias=not by_name, round_trip=True, warnings=False)
        return data

    return encode, partial(cls.model_validate_json, by_name=True) if by_name else cls.model_validate_json


def _encode_nested(value: object) -> Any:
    if not is_model(type(value)):
        raise TypeError(f"JSON does not support {type(value).__name__}")
    encode, _ = json_functions(type(value))
    return import_msgspec("wal.JSON").Raw(encode(value))


def _decode_nested(cls: type[Any], value: object) -> Any:
    if not is_model(cls):
        return value  # msgspec checks its type
    _, decode = json_functions(cls)
    return decode(import_msgspec("wal.JSON").json.encode(value))
