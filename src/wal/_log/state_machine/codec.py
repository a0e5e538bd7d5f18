# SPDX-License-Identifier: Apache-2.0
"""The default codec for snapshots of a state."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import is_dataclass
from functools import partial
from math import inf
from typing import Any, Generic, TypeVar

from ..._codec.adapting import Adapter
from ..._codec.classes import import_msgspec, is_model, why_unsupported
from ..._codec.comparison import SIMPLE, fields_of, find_difference, same
from ..._codec.serializers import expose_fields, model_functions
from ..._codec.shapes import shape_of
from ..._codec.unset import MARK, add_unset, restore_unset, split_unset
from ..._engine.calls import raise_interrupt
from ..._errors import RecordTypeError
from .changes import changed_fields

S = TypeVar("S")


class StateCodec(Generic[S]):
    """Stores states of one class as MessagePack, which is faster than JSON, and allows numbers as keys."""

    def __init__(self, initial: S) -> None:
        msgspec = import_msgspec("wal.StateMachine")
        msgpack = msgspec.msgpack
        if isinstance(initial, type):
            raise TypeError(f"the initial state is the class {initial.__name__}. Write {initial.__name__}()")
        if not is_model(type(initial)) and (why := why_unsupported(type(initial))):
            raise RecordTypeError(f"{why}, or pass state_codec=")
        self._encode: Callable[[S], bytes] = msgpack.Encoder(enc_hook=_lower_model).encode
        self.decode: Callable[[bytes], S] = msgpack.Decoder(type(initial), dec_hook=_build_model).decode
        self.same = same
        shape = shape_of(type(initial), [])
        fields = [(each.origin, field) for each in shape.walk() for field in each.fields]
        # msgspec leaves the default of a missing field on its dataclass, and would then omit that field.
        self._may_lack_defaults = any(is_dataclass(cls) and hasattr(cls, field.name) for cls, field in fields)
        if any(hasattr(cls, "__attrs_attrs__") and field.name.startswith("_") for cls, field in fields):
            encode = self._encode
            self._encode = lambda state: encode(expose_fields(state))
        adapter = Adapter(shape, partial(msgspec.convert, dec_hook=_build_model), lambda default: default)
        if adapter.built or any(field.is_foreign for _, field in fields):
            self.decode = lambda data: adapter.build(msgpack.decode(data))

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


def _build_model(cls: Any, stored: Any) -> Any:
    if not is_model(cls):
        return stored  # msgspec checks its type
    body, unset = import_msgspec().json.encode(stored), frozenset[str]()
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
