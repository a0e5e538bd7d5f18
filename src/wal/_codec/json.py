# SPDX-License-Identifier: Apache-2.0
"""
``wal.JSON`` stores a value under the name of its class: ``{"Deposit":{"account":"alice","amount":5}}``.

It never accepts a value that would be read back changed: ``encode`` decodes its own output and compares the two.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar, overload

from .._engine.calls import raise_interrupt
from .._errors import RecordTypeError
from .classes import check_not_a_class, json_functions
from .comparison import Comparison

V = TypeVar("V")
A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")
E = TypeVar("E")
F = TypeVar("F")
G = TypeVar("G")
H = TypeVar("H")

_ENVELOPE = re.compile(r'[ \t\r\n]*\{[ \t\r\n]*("(?:[^"\\]|\\.)*")[ \t\r\n]*:(.*)\}[ \t\r\n]*', re.DOTALL)


class JSON(Generic[V]):
    """
    A codec that stores dataclasses, attrs classes, msgspec Structs, and pydantic models as JSON.

    >>> from dataclasses import dataclass
    >>> @dataclass
    ... class Deposit:
    ...     account: str
    ...     amount: int
    >>> codec = JSON(Deposit)
    >>> codec.encode(Deposit("alice", 5))
    b'{"Deposit":{"account":"alice","amount":5}}'

    A value that would be read back changed, such as NaN or a tuple in a field of type ``Any``, is rejected. There are
    two exceptions: a datetime keeps its UTC offset but loses its zone name, and an ``int`` in a ``float`` field becomes
    a ``float``.

    Classes can evolve while a log holds their values:

    * Give a new field a default, which older values receive.
    * A removed field is ignored in older values.
    * A renamed field counts as new. To keep its data, declare the old name: ``msgspec.field(name="amount")`` in a
      Struct, or ``pydantic.Field(validation_alias="amount")`` in a model.
    * Do not rename the class.

    Args:
        classes: The classes of the values; nested classes need not be listed. Other types that msgspec supports, such
            as ``dict``, also work.

    Raises:
        ModuleNotFoundError: msgspec is not installed. Only pydantic models work without it.
        RecordTypeError: A class is not supported.
    """

    # These are not overloads of __new__, and not `*classes: type[V]`: mypy would infer Never, or object.
    @overload
    def __init__(self: JSON[A], a: type[A], /) -> None: ...
    @overload
    def __init__(self: JSON[A | B], a: type[A], b: type[B], /) -> None: ...
    @overload
    def __init__(self: JSON[A | B | C], a: type[A], b: type[B], c: type[C], /) -> None: ...
    @overload
    def __init__(self: JSON[A | B | C | D], a: type[A], b: type[B], c: type[C], d: type[D], /) -> None: ...
    @overload
    def __init__(
        self: JSON[A | B | C | D | E], a: type[A], b: type[B], c: type[C], d: type[D], e: type[E], /
    ) -> None: ...
    @overload
    def __init__(
        self: JSON[A | B | C | D | E | F], a: type[A], b: type[B], c: type[C], d: type[D], e: type[E], f: type[F], /
    ) -> None: ...
    @overload
    def __init__(
        self: JSON[A | B | C | D | E | F | G],
        a: type[A],
        b: type[B],
        c: type[C],
        d: type[D],
        e: type[E],
        f: type[F],
        g: type[G],
        /,
    ) -> None: ...
    @overload
    def __init__(
        self: JSON[A | B | C | D | E | F | G | H],
        a: type[A],
        b: type[B],
        c: type[C],
        d: type[D],
        e: type[E],
        f: type[F],
        g: type[G],
        h: type[H],
        /,
    ) -> None: ...
    @overload
    def __init__(self: JSON[Any], *classes: type[Any]) -> None: ...
    def __init__(self, *classes: type[Any]) -> None:
        if not classes:
            raise RecordTypeError("at least one class is required, as in wal.JSON(Deposit, Withdrawal)")
        self._names = [getattr(cls, "__name__", repr(cls)) for cls in classes]
        self._same = Comparison().same
        self._encoders: dict[type, tuple[bytes, Callable[[Any], bytes], Callable[[bytes], Any]]] = {}
        self._decoders: dict[bytes, Callable[[bytes], Any]] = {}
        for cls in classes:
            encode, decode = json_functions(cls)
            start = _prefix(cls.__name__)
            if start in self._decoders:
                raise RecordTypeError(
                    f"two classes have the name {cls.__name__}, but stored class names must be unique"
                )
            self._encoders[cls] = start, encode, decode
            self._decoders[start] = decode

    def _declaration(self, name: str) -> str:
        """Return the code that would add a class to this codec, for error messages."""
        return f"wal.JSON({', '.join(self._names)}, {name})"

    def encode(self, value: V, /) -> bytes:
        """
        Serialize a value.

        Raises:
            RecordTypeError: The value's class is not listed, or the value would be read back changed.
        """
        if type(value) not in self._encoders:
            check_not_a_class(value)
            name = type(value).__name__
            raise RecordTypeError(f"to store {_describe(value)}, use {self._declaration(name)}")
        start, encode, decode = self._encoders[type(value)]
        data = b""
        try:
            data = encode(value)
            back = decode(data)
            same = self._same(value, back)
        except Exception as error:  # also from the class, which can check its fields
            raise_interrupt(error)
            if isinstance(error, RecursionError):
                raise RecordTypeError(f"{_describe(value)} cannot be stored: it is nested too deeply") from error
            is_unfit = data and not isinstance(error, RecordTypeError)
            why = f"as JSON, it is {data.decode():.200}, which does not fit the class: {error}" if is_unfit else error
            raise RecordTypeError(f"{_describe(value)} cannot be stored: {why}") from error
        if not same:
            raise RecordTypeError(f"{_describe(value)} cannot be stored: it would be read back as {back!r:.200}")
        return b"%b:%b}" % (start, data)

    def decode(self, data: bytes, /) -> V:
        """
        Deserialize a value. Whitespace and a byte order mark are allowed.

        Raises:
            RecordTypeError: The JSON is invalid, or its class is not listed or does not match the data.
        """
        start, _, rest = (data if type(data) is bytes else bytes(data)).partition(b":")
        decode, body = self._decoders.get(start), rest[:-1]
        if decode is None or rest[-1:] != b"}":  # not the compact form that ``encode`` writes
            name, body = _parse_envelope(data)
            decode = self._decoders.get(_prefix(name))
            if decode is None:
                raise RecordTypeError(f"the log has a value of the class {name}. Use {self._declaration(name)}")
        try:
            value: V = decode(body)
        except Exception as error:
            raise_interrupt(error)
            name, _ = _parse_envelope(data)
            advice = ". If this field is new, give it a default" if "missing required field" in str(error) else ""
            raise RecordTypeError(f"the class {name} does not fit a value in the log: {error}{advice}") from error
        return value

    def encode_many(self, values: Sequence[V], /) -> list[bytes]:
        """Serialize several values, faster than ``encode`` would one by one. Raise what it raises."""
        return [*map(self.encode, values)]

    def decode_many(self, datas: Sequence[bytes], /) -> list[V]:
        """Deserialize several values, faster than ``decode`` would one by one. Raise what it raises."""
        return [*map(self.decode, datas)]


def _prefix(name: str) -> bytes:
    """Return the bytes that precede the colon in the compact form."""
    return b"{" + json.dumps(name, ensure_ascii=False).encode(errors="replace")


def _parse_envelope(data: bytes) -> tuple[str, bytes]:
    """Split any spelling of ``{"Class": body}`` into the class name and the body, which is valid JSON in UTF-8."""
    data = bytes(data)
    try:
        if match := _ENVELOPE.fullmatch(data.decode(json.detect_encoding(data))):
            json.loads(match[2])  # also rejects a second key, even a duplicate
            return json.loads(match[1]), match[2].encode()
    except (ValueError, RecursionError) as error:
        raise_interrupt(error)
    cause = ': it is truncated, or not of the form {"Class": value}' if data.lstrip().startswith(b"{") else ""
    raise RecordTypeError(f"{data[:80]!r} was not written by wal.JSON{cause}")


def _describe(value: object) -> str:
    try:
        return f"{value!r:.200}"
    except (RecursionError, ValueError):  # deep nesting, or an int with too many digits
        return f"this {type(value).__name__}"
