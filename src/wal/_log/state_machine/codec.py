# SPDX-License-Identifier: Apache-2.0
"""The default codec for snapshots of a state."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import Any, Generic, TypeVar

from ..._codec.adapting import Adapter
from ..._codec.classes import check_class, import_msgspec
from ..._codec.comparison import SIMPLE, fields_of, find_difference, same
from ..._codec.shapes import shape_of
from ..._engine.calls import raise_interrupt
from ..._errors import RecordTypeError

S = TypeVar("S")


class StateCodec(Generic[S]):
    """Stores states of one class as MessagePack, which is faster than JSON, and allows numbers as keys."""

    def __init__(self, initial: S) -> None:
        msgspec = import_msgspec("wal.StateMachine")
        msgpack = msgspec.msgpack
        if isinstance(initial, type):
            raise TypeError(f"the initial state is the class {initial.__name__}. Write {initial.__name__}()")
        try:
            check_class(type(initial))
        except RecordTypeError as error:
            raise RecordTypeError(f"{error}, or pass state_codec=") from error
        self._encode: Callable[[S], bytes] = msgpack.Encoder().encode
        self.decode: Callable[[bytes], S] = msgpack.Decoder(type(initial)).decode
        self.same = same
        shape = shape_of(type(initial), [])
        adapter = Adapter(shape, msgspec.convert, lambda default: default)
        if adapter.built or any(field.is_foreign for each in shape.walk() for field in each.fields):
            self.decode = lambda data: adapter.build(msgpack.decode(data))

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
