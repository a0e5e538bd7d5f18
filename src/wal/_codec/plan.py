# SPDX-License-Identifier: Apache-2.0
"""One plan per class: its encoder, its decoder, and how we know that the one undoes the other."""

from __future__ import annotations

import copy
import json
import sys
from collections.abc import Callable, Sequence
from datetime import date
from functools import lru_cache, partial
from inspect import signature
from pathlib import PurePath
from typing import Any

from .._engine.calls import raise_interrupt
from .._errors import RecordTypeError
from .adapting import Adapter, needs_building
from .classes import check_class, field_names, import_msgspec, is_model, parts
from .comparison import find_difference, real_class
from .drift import make_probes, warn_about_class
from .exactness import exactness_check
from .messages import describe, explain_error, hidden_values, mask
from .shapes import shape_of
from .unset import MARK, add_unset, all_set, restore_unset, split_unset


class Plan:
    """
    Converts the instances of one class to JSON and back. The JSON is the body of a record, without the stored name.

    Attributes:
        dump: Encodes a value, without any check.
        read: Decodes a stored value, which an earlier version of the class may have written.
        is_exact: Says whether values are known to come back unchanged; see ``exactness``.
    """

    def __init__(self, cls: Any) -> None:
        self.cls, self.shape = cls, shape_of(cls, [])
        shapes = self.shape.walk()
        inner = {part.origin for each in shapes for part in each.parts}
        self._has_inner_models = any(map(is_model, inner)) or (is_model(cls) and object in inner)
        self.has_models = self._has_inner_models or is_model(cls)
        self._may_lack_defaults = not self.has_models and any(
            field.default and each.origin.__dictoffset__ for each in shapes for field in each.fields
        )
        self.is_exact = exactness_check(self.shape)
        self._dump_lines: Callable[[Sequence[Any]], bytes] | None = None
        self._serialize, self._parse = _model_functions(cls) if is_model(cls) else self._msgspec_functions()
        self._adapter = Adapter(self.shape, _convert, lambda value: json.loads(self.dump_any(value)))
        self._probes = [] if self._adapter.is_needed else make_probes(self.shape)
        self.dump = self._dump_with_unset if self.has_models else self._serialize
        self.read = self._reader(self._parse if self._probes is None else self._probe_and_parse)
        self._read_back = self._reader(partial(self._adapt, warns=False) if self._adapter.is_needed else self._parse)
        warn_about_class(self.shape)

    def _msgspec_functions(self) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
        encode: Callable[[Any], bytes] = _encoder().encode
        attrs_classes = (each for each in self.shape.walk() if hasattr(each.origin, "__attrs_attrs__"))
        if any(field.name.startswith("_") for each in attrs_classes for field in each.fields):
            encode = _encode_with_private
        elif not self.has_models:
            self._dump_lines = _encoder().encode_lines
        try:
            check_class(self.cls)
        except RecordTypeError:
            if not needs_building(self.shape):
                raise
            self.is_exact = lambda values: False  # its own library may support what msgspec does not
            return encode, self._adapt
        return encode, import_msgspec().json.Decoder(self.cls, dec_hook=_decode_other).decode

    def _reader(self, parse: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
        def read(body: bytes) -> Any:
            if MARK not in body:
                return parse(body)
            body, paths = split_unset(body)
            restore_unset(value := parse(body), paths, self._has_inner_models)
            return value

        return read if self.has_models else parse

    def dump_many(self, values: Sequence[Any]) -> bytes:
        """Encode values that are exact, each followed by a newline. Compact JSON has no other."""
        if self._dump_lines:
            return self._dump_lines(values)
        is_all_set = self.has_models and not self._has_inner_models and all_set(values, len(self.shape.fields))
        return b"\n".join([*map(self._serialize if is_all_set else self.dump, values), b""])

    def dump_any(self, value: Any) -> bytes:
        """Encode anything, as it would be encoded within this class."""
        if not is_model(self.cls):
            return self._serialize(value)
        mode = self.cls.model_config.get("ser_json_bytes", "utf8")
        data: bytes = sys.modules["pydantic_core"].to_json(value, by_alias=False, round_trip=True, bytes_mode=mode)
        return data

    def dump_checked(self, value: Any) -> bytes:
        """Encode a value, decode it again, and raise ``RecordTypeError`` unless the two are the same."""
        data = b""
        try:
            data = self.dump(_expose_fields(value) if self._may_lack_defaults and _lacks_default(value) else value)
            if not (difference := find_difference(value, self._read_back(data))):
                return data
        except Warning:
            raise
        except Exception as error:  # also from the class, which can check its fields
            raise_interrupt(error)
            if isinstance(error, RecursionError):
                raise RecordTypeError(f"{describe(value)} cannot be stored: it is nested too deeply") from error
            hidden = hidden_values(value)
            why = explain_error(error)
            if not data:
                why = f"{self.cls.__name__}{self._find_unsupported(value)}: {why}"
            elif not hidden:
                why = f"as JSON, it is {data.decode():.200}, which does not fit the class: {why}"
            raise RecordTypeError(f"{describe(value)} cannot be stored: {mask(why, hidden)}") from (
                None if hidden else error
            )
        raise RecordTypeError(f"{describe(value)} cannot be stored: {difference.explain(value)}")

    def _find_unsupported(self, value: Any) -> str:
        """Return the path of the innermost value that cannot be encoded."""
        for step, part in parts(value):
            try:
                self.dump_any(part)
            except Exception:
                return step + self._find_unsupported(part)
        return ""

    def _dump_with_unset(self, value: Any) -> bytes:
        return add_unset(self._serialize(value), value, self._has_inner_models)

    def _probe_and_parse(self, body: bytes) -> Any:
        for probe in self._probes or ():
            try:
                probe(body)
            except ValueError:
                continue
            return self._parse(body)
        return self._adapt(body)

    def _adapt(self, body: bytes, warns: bool = True) -> Any:
        adapted = self._adapter.adapt(self.shape, json.loads(body), in_model=False, warns=warns)
        return (
            self._adapter.finish(self.shape, adapted)
            if self._adapter.builds
            else self._parse(json.dumps(adapted).encode())
        )


plan_of: Callable[[type], Plan] = lru_cache(maxsize=1024)(Plan)


@lru_cache(maxsize=1024)
def _model_functions(cls: Any) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
    # A field's aliases for input and output can differ, so store its name. Before 2.11, pydantic reads aliases only.
    by_name = "by_name" in signature(cls.model_validate_json).parameters

    def encode(model: Any) -> bytes:
        data: bytes = cls.__pydantic_serializer__.to_json(model, by_alias=not by_name, round_trip=True, warnings=False)
        return data

    decode = cls.model_validate_json
    if cls.__pydantic_complete__ and decode.__module__.startswith("pydantic."):  # skip a call, and an argument
        decode = cls.__pydantic_validator__.validate_json
        if "validation_alias" not in repr(cls.__pydantic_core_schema__):
            return encode, decode
    return encode, partial(decode, by_name=True) if by_name else decode


@lru_cache(maxsize=1)
def _encoder() -> Any:
    return import_msgspec().json.Encoder(enc_hook=_encode_other)


def _encode_other(value: Any) -> Any:
    """Encode what msgspec does not know."""
    if is_model(kind := value.__class__):
        return import_msgspec().Raw(_model_functions(kind)[0](value))
    if isinstance(value, PurePath):
        return str(value)
    if isinstance(value, date) and (real := real_class(kind)) is not kind:
        return real.fromisoformat(value.isoformat())  # type: ignore[attr-defined]
    raise TypeError(f"JSON does not support {kind.__name__}. Store a str or a dataclass, or use a pydantic model")


def _decode_other(cls: Any, value: Any) -> Any:
    """Decode what msgspec does not know. It checks the type of the result."""
    if is_model(cls):
        return _model_functions(cls)[1](_encoder().encode(value))
    if isinstance(value, str) and isinstance(cls, type):
        if issubclass(cls, PurePath):
            return cls(value)
        if real_class(cls) is not cls:
            return cls.fromisoformat(value)  # type: ignore[attr-defined]
    return value


def _convert(stored: Any, annotation: Any) -> Any:
    return import_msgspec().convert(stored, annotation, str_keys=True, dec_hook=_decode_other)


def _encode_with_private(value: Any) -> bytes:
    data: bytes = _encoder().encode(_expose_fields(value))
    return data


def _expose_fields(value: Any) -> Any:
    """Replace instances with dicts at any depth, because msgspec would omit the private fields of attrs classes."""
    kind, msgspec = value.__class__, import_msgspec()
    if isinstance(value, msgspec.Struct):
        value = copy.copy(value)
        for name in kind.__struct_fields__:
            msgspec.structs.force_setattr(value, name, _expose_fields(getattr(value, name)))
    elif isinstance(value, dict):
        return {key: _expose_fields(item) for key, item in value.items()}
    elif isinstance(value, (list, tuple, set, frozenset)):
        return [*map(_expose_fields, value)]
    elif not is_model(kind) and (names := field_names(kind)) is not None:
        return {name: _expose_fields(item) for name in names if (item := getattr(value, name)) is not msgspec.UNSET}
    return value


def _lacks_default(value: Any) -> bool:
    """msgspec leaves a default on the class when it decodes an old record, and would then omit that field."""
    fields = getattr(value, "__dataclass_fields__", {})
    absent = fields.keys() - getattr(value, "__dict__", fields).keys()
    is_lacking = any(fields[name].init and name in (field_names(value.__class__) or ()) for name in absent)
    return is_lacking or any(_lacks_default(part) for _, part in parts(value))
