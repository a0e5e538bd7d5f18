# SPDX-License-Identifier: Apache-2.0
"""The default codec for snapshots of a state."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from dataclasses import is_dataclass
from functools import partial
from math import inf
from typing import Any, Generic, TypeVar

from ..._codec.adapting import Adapter
from ..._codec.classes import import_msgspec, is_model, why_unsupported
from ..._codec.comparison import SIMPLE, fields_of, find_difference, same
from ..._codec.messages import LOST, explain_error
from ..._codec.serializers import expose_fields, model_functions
from ..._codec.shapes import shape_of
from ..._codec.unset import MARK, add_unset, restore_unset, split_unset
from ..._engine.calls import raise_interrupt
from ..._errors import RecordTypeError
from .changes import changed_fields
from .plain import decode_plain, reconcile

S = TypeVar("S")


class StateCodec(Generic[S]):
    """Stores states of one class as MessagePack, which is faster than JSON, and allows numbers as keys."""

    def __init__(self, initial: S) -> None:
        msgspec = import_msgspec("wal.StateMachine")
        if isinstance(initial, type):
            raise TypeError(f"the initial state is the class {initial.__name__}. Write {initial.__name__}()")
        if not is_model(type(initial)) and (why := why_unsupported(type(initial))):
            raise RecordTypeError(f"{why}, or pass state_codec=")
        self.same = same
        self._shape = shape = shape_of(type(initial), [])
        self._fields = fields = [(each.origin, field) for each in shape.walk() for field in each.fields]
        # msgspec leaves the default of a missing field on its dataclass, and would then omit that field.
        self._may_lack_defaults = any(is_dataclass(cls) and hasattr(cls, field.name) for cls, field in fields)
        self._encode = self._encoder(_lower_model)
        self.decode = self._decoder(partial(_build_model, msgspec.json.encode))

    def _encoder(self, hook: Callable[[Any], Any]) -> Callable[[Any], bytes]:
        encode: Callable[[Any], bytes] = import_msgspec().msgpack.Encoder(enc_hook=hook).encode
        if any(hasattr(cls, "__attrs_attrs__") and field.name.startswith("_") for cls, field in self._fields):
            return lambda state: encode(expose_fields(state))
        return encode

    def _decoder(self, hook: Callable[[Any, Any], Any]) -> Callable[[bytes], S]:
        msgspec = import_msgspec()
        adapter = Adapter(self._shape, partial(msgspec.convert, dec_hook=hook), lambda default: default)
        if adapter.built or any(field.is_foreign for _, field in self._fields):
            return lambda data: adapter.build(msgspec.msgpack.decode(data))
        decode: Callable[[bytes], S] = msgspec.msgpack.Decoder(self._shape.annotation, dec_hook=hook).decode
        return decode

    def decode_plain(self, data: bytes) -> Any:
        """
        Decode a snapshot of any class to dicts, lists and scalars.

        Bytes, keys that are numbers, and datetimes with a time zone keep their types. Other times, UUIDs and decimals
        are strings. A key that was an instance is a hashable dict. A pydantic model is its JSON, with strings as keys.
        """
        return decode_plain(data, {field.name for cls, field in self._fields if is_model(cls)})

    def convert(self, value: Any) -> S:
        """
        Return the state for what an upgrade has returned: plain data, instances of today's classes, or a mix of them.

        Raises:
            RecordTypeError: It does not fit the class, or a part of it would be lost or changed.
        """
        name = self._shape.origin.__name__
        try:
            data = self._encoder(_lower_given)(value)
            state = self._decoder(partial(_build_model, _pydantic_json))(data)
            difference = reconcile(value, state)
        except Exception as error:
            raise_interrupt(error)
            raise RecordTypeError(f"the upgraded state does not fit {name}: {explain_error(error)}") from error
        if difference:
            is_unknown = difference.back is LOST
            reason = f"{name}{difference.path} is not a field" if is_unknown else difference.explain(state)
            raise RecordTypeError(f"the upgraded state does not fit {name}: {reason}")
        if self._may_lack_defaults:
            _set_defaults(state)
        return self.decode(self.encode(state))

    def load(self, data: bytes) -> tuple[S, list[str]]:
        """Decode a snapshot that an earlier class may have written. Also return the fields that differ."""
        state = self.decode(data)
        try:
            if self._may_lack_defaults:
                _set_defaults(state)
            current = self._encode(state)
            changes = sorted({*changed_fields(data, current, state)})
            return self.decode(current) if changes and self._may_lack_defaults else state, changes
        except Exception as error:  # the next snapshot reports it
            raise_interrupt(error)
            return state, []

    def encode(self, state: S, /, max_checked: float = inf, expected: bytes = b"") -> bytes:
        """
        Return the bytes to store. If they equal ``expected``, return that object, so that only one copy is in memory.

        Raises:
            RecordTypeError: They would not come back as the same state. If there are more than ``max_checked`` bytes,
                this was not checked.
        """
        try:
            data = self._encode(state)
            if data == expected:
                data = expected
            if len(data) > max_checked:
                return data
            difference = find_difference(state, self.decode(data))
            shared = _find_shared(state, set())
        except Exception as error:
            raise_interrupt(error)
            raise RecordTypeError(f"the state cannot be stored: {error}") from error
        if shared is not None:
            reason = "is referenced twice, and would be restored as two objects. Store it once and refer to it by key"
            raise RecordTypeError(f"the state cannot be stored: {shared!r:.200} {reason}")
        if difference:
            raise RecordTypeError(f"the state cannot be stored: {difference.explain(state)}")
        return data


def _set_defaults(value: Any) -> None:
    """Give each dataclass in a value its own attribute for every field, also where it is the key of a dict."""
    items: Iterable[Any] = ()
    kind: type = type(value)
    if fields := fields_of(kind):
        items = fields.get(value)
        if is_dataclass(value) and hasattr(value, "__dict__"):
            vars(value).update(zip(fields.names, items, strict=True))
    elif isinstance(value, (dict, list, tuple, set, frozenset)):
        items = value.items() if isinstance(value, dict) else value
    for item in items:
        _set_defaults(item)


def _lower_model(value: Any) -> Any:
    """Return a pydantic model as its parsed JSON, which only pydantic can read back."""
    if not is_model(cls := value.__class__):
        raise TypeError(f"Encoding objects of type {cls.__name__} is unsupported")
    return import_msgspec().json.decode(add_unset(model_functions(cls)[0](value), value, True))


def _lower_given(value: Any) -> Any:
    """Lower a part of an upgraded state. It may end up inside a model, where there is no place for unset fields."""
    if is_model(cls := value.__class__):
        return import_msgspec().json.decode(model_functions(cls)[0](value))
    if "pydantic_core" not in sys.modules:
        raise TypeError(f"Encoding objects of type {cls.__name__} is unsupported")
    return import_msgspec().json.decode(_pydantic_json(value))


def _pydantic_json(value: Any) -> bytes:
    """Return JSON in which bytes and infinite numbers are as pydantic reads them."""
    from pydantic_core import to_json

    return to_json(value)


def _build_model(to_json: Callable[[Any], bytes], cls: Any, stored: Any) -> Any:
    if not is_model(cls):
        return stored  # msgspec checks its type
    body, unset = to_json(stored), frozenset[str]()
    if MARK in body:
        body, unset = split_unset(body)
    restore_unset(model := model_functions(cls)[1](body), unset)
    return model


def _find_shared(value: Any, seen: set[int]) -> Any:
    """Return a mutable object that a value references twice, or ``None``. It would be restored as two."""
    items: Iterable[Any]
    kind: type = type(value)
    if fields := fields_of(kind):
        items = fields.get(value)
    elif isinstance(value, dict):
        items = value.values()
    elif isinstance(value, (list, tuple, set)):
        items = value
    elif isinstance(value, bytearray):
        items = ()
    else:
        return None
    settings = getattr(kind, "__dataclass_params__", None) or getattr(kind, "__struct_config__", None)
    is_frozen = getattr(settings, "frozen", False) or kind.__setattr__.__name__ == "_frozen_setattrs"  # attrs
    if not (isinstance(value, tuple) or is_frozen or getattr(kind, "model_config", {}).get("frozen")):
        if id(value) in seen:
            return value
        seen.add(id(value))
    if not SIMPLE.issuperset(map(type, items)):
        for item in items:
            if (found := _find_shared(item, seen)) is not None:
                return found
    return None
