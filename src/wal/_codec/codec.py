# SPDX-License-Identifier: Apache-2.0
"""
Values to bytes and back.

``JSON`` stores a value under the name of its class: ``{"Deposit":{"account":"alice","amount":5}}``. It never accepts a
value that would come back changed. JSON has one kind of list and no NaN, so this is easily possible: a tuple in a field
of type ``Any`` comes back as a list, a ``Counter`` as a ``dict``, and NaN as ``None``. To find that out, ``encode``
decodes what it has encoded, and compares all fields and their types. It does not rely on ``==`` of the classes, which
may leave out fields, or compare identities.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, time
from functools import cached_property
from inspect import getattr_static, isfunction, ismemberdescriptor
from typing import Any, Generic, Protocol, TypeVar, overload

from .._engine.calls import raise_interrupt
from .._errors import RecordTypeError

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

_SIMPLE = frozenset((str, int, float, bool, bytes, type(None)))
"""Types whose instances are the same if they are equal."""


class Codec(Protocol[V]):
    """Turns the values of a log into bytes and back. ``decode(encode(value))`` must equal the value."""

    def encode(self, value: V, /) -> bytes:
        """Return the bytes to store."""

    def decode(self, data: bytes, /) -> V:
        """Return the value with these bytes."""


def check_codec(codec: object) -> None:
    """Raise if this is neither a codec nor ``None``."""
    has_methods = all(callable(getattr(codec, name, None)) for name in ("encode", "decode"))
    if codec is JSON:
        raise TypeError("wal.JSON needs the classes of the values. Write codec=wal.JSON(Deposit, Withdrawal)")
    if isinstance(codec, type):
        if not has_methods:
            raise TypeError(f"the class {codec.__name__} is not a codec. Write codec=wal.JSON({codec.__name__})")
        if isfunction(getattr_static(codec, "encode")):  # neither a static method nor a class method
            raise TypeError(f"the class {codec.__name__} is not a codec. Write codec={codec.__name__}()")
    elif codec is not None and not has_methods:
        raise TypeError(f"a codec must have the methods encode and decode, as wal.JSON(Deposit) has, not {codec!r:.80}")


def check_not_a_class(value: object) -> None:
    """Raise if somebody has passed a class and not an instance."""
    if isinstance(value, type):
        raise RecordTypeError(f"{value.__name__} is a class. Pass an instance of it: {value.__name__}(...)")


class JSON(Generic[V]):
    """
    Stores dataclasses and msgspec Structs as JSON. It needs the extra ``wal[json]``.

    >>> from dataclasses import dataclass
    >>> @dataclass
    ... class Deposit:
    ...     account: str
    ...     amount: int
    >>> codec = JSON(Deposit)
    >>> codec.encode(Deposit("alice", 5))
    b'{"Deposit":{"account":"alice","amount":5}}'

    A class can change while a log has values of it:

    * Give new fields a default. Older values come back with it.
    * You can remove a field. It is ignored in older values.
    * A renamed field is a new one: older values come back with its default, or raise an error if it has none. To keep
      what they have, make the class a Struct, and name the old field: ``total: int = msgspec.field(name="amount")``.
    * Keep the name of the class.

    A datetime comes back with its UTC offset, but without the name of its time zone. An ``int`` comes back as a
    ``float`` if its field is for that.

    Args:
        classes: The classes of the values. Nested ones need not be named. Others that msgspec knows work, too, such as
            ``dict``.

    Raises:
        ModuleNotFoundError: msgspec is not installed.
        RecordTypeError: A class cannot be stored.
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
        msgspec = import_msgspec("wal.JSON")
        if not classes:
            raise RecordTypeError("name the classes of the values, such as wal.JSON(Deposit, Withdrawal)")
        self._names = ", ".join(getattr(cls, "__name__", repr(cls)) for cls in classes)
        self._comparison = Comparison(*classes)
        self._encode = msgspec.json.Encoder().encode
        self._encoders: dict[type, tuple[bytes, Callable[[bytes], Any]]] = {}
        self._decoders: dict[bytes, Callable[[bytes], Any]] = {}
        for cls in classes:
            start = _prefix(cls.__name__)
            if start in self._decoders:
                raise RecordTypeError(f"two classes have the name {cls.__name__}, so the log could not tell them apart")
            decode = msgspec.json.Decoder(cls).decode
            self._encoders[cls] = start + b":", decode
            self._decoders[start] = decode

    def encode(self, value: V, /) -> bytes:
        """
        Return the bytes to store.

        Raises:
            RecordTypeError: The value is of another class, or it would not come back the same.
        """
        if type(value) not in self._encoders:
            check_not_a_class(value)
            name = type(value).__name__
            raise RecordTypeError(f"to store {_describe(value)}, use wal.JSON({self._names}, {name})")
        start, decode = self._encoders[type(value)]
        data = b""
        try:
            data = self._encode(value)
            back = decode(data)
            same = self._comparison.same(value, back)
        except Exception as error:  # also from the class, which can check its fields
            raise_interrupt(error)
            if isinstance(error, RecursionError):
                raise RecordTypeError(f"{_describe(value)} cannot be stored: it is nested too deeply") from error
            is_unfit = data and not isinstance(error, RecordTypeError)
            why = f"as JSON, it is {data.decode():.200}, which does not fit the class: {error}" if is_unfit else error
            raise RecordTypeError(f"{_describe(value)} cannot be stored: {why}") from error
        if not same:
            raise RecordTypeError(f"{_describe(value)} cannot be stored: it would come back as {back!r:.200}")
        stored: bytes = start + data + b"}"
        return stored

    def decode(self, data: bytes, /) -> V:
        """
        Return the value with these bytes.

        Raises:
            RecordTypeError: Its class was not named, or does not fit.
        """
        start, _, rest = (data if type(data) is bytes else bytes(data)).partition(b":")
        decode, body = self._decoders.get(start), rest[:-1]
        if decode is None or rest[-1:] != b"}":  # not the compact form that ``encode`` writes
            name, body = _parse_envelope(data)
            decode = self._decoders.get(_prefix(name))
            if decode is None:
                raise RecordTypeError(f"the log has a value of the class {name}. Use wal.JSON({self._names}, {name})")
        try:
            value: V = decode(body)
        except Exception as error:
            raise_interrupt(error)
            name, _ = _parse_envelope(data)
            advice = ". If this field is new, give it a default" if "missing required field" in str(error) else ""
            raise RecordTypeError(f"the class {name} does not fit a value in the log: {error}{advice}") from error
        return value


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


def import_msgspec(user: str) -> Any:
    """Import msgspec when it is needed, since not everyone has it."""
    try:
        import msgspec.inspect
    except ModuleNotFoundError as missing:
        raise ModuleNotFoundError(f"{user} needs msgspec; install wal[json]", name=missing.name) from missing
    return msgspec


class Comparison:
    """
    Compares decoded values with the originals: in all fields, at any depth, and with their types.

    Only an ``int`` in a field for ``float`` may come back as another type, since Python programs write it so.

    Args:
        classes: The classes of the values.
    """

    def __init__(self, *classes: type[Any]) -> None:
        inspect = import_msgspec("wal.JSON").inspect
        self._fields: dict[type, list[str]] = {}
        self._most_attributes: dict[type, int] = {}  # how many of the fields are in ``__dict__``, and not in slots
        self._nodes = inspect.Type, inspect.Field
        self._class_nodes = inspect.StructType, inspect.DataclassType
        for cls in classes:
            if not isinstance(cls, type):
                raise RecordTypeError(f"{cls!r:.80} is not a class. Write wal.JSON(Deposit, Withdrawal)")
            try:
                info = inspect.type_info(cls)
            except (TypeError, NameError) as error:
                raise RecordTypeError(f"{cls.__name__} cannot be stored: {error}") from error
            if isinstance(info, inspect.CustomType):
                advice = "Use a dict" if issubclass(cls, dict) else "Make it a dataclass or a msgspec Struct"
                raise RecordTypeError(f"{cls.__name__} cannot be stored. {advice}")
            self._find_classes(info)

    def _find_classes(self, node: Any, above: tuple[Any, ...] = ()) -> None:
        """Note the fields of the classes that a type consists of."""
        if not isinstance(node, self._class_nodes):
            if any(node is each for each in above):
                return  # a TypedDict that contains itself
            parts = [getattr(node, name) for name in node.__struct_fields__]
            for part in [part for each in parts for part in (each if isinstance(each, tuple) else (each,))]:
                if isinstance(part, self._nodes):
                    self._find_classes(part, (*above, node))
        elif node.cls not in self._fields:  # a class may contain itself
            names = self._fields[node.cls] = [field.name for field in node.fields]
            in_slots = [name for name in names if ismemberdescriptor(getattr(node.cls, name, None))]
            self._most_attributes[node.cls] = len(names) - len(in_slots)
            for field in node.fields:
                self._find_classes(field)

    def same(self, value: Any, back: Any) -> bool:
        """Return whether a decoded value is the same as the original."""
        kind = type(back)
        if type(value) is not kind:
            return kind is float and type(value) is int and value == back
        if kind in self._fields:
            names = self._fields[kind]
            if len(getattr(value, "__dict__", ())) > self._most_attributes[kind]:
                self._check_attributes(value, names)
            return self._all_same([getattr(value, name) for name in names], [getattr(back, name) for name in names])
        if isinstance(back, (list, tuple)):
            return self._all_same(value, back)
        if isinstance(back, dict):  # its order comes back, too
            return self._all_same([*value], [*back]) and self._all_same([*value.values()], [*back.values()])
        if isinstance(back, (set, frozenset)):
            originals = {each: each for each in value}
            return bool(value == back) and self._all_same([originals[each] for each in back], [*back])
        if isinstance(back, (datetime, time)):
            # In the hour that a change of clocks repeats, datetimes of different time zones are never equal.
            # Without a time zone, only `fold` says which hour it is. A `time` loses a zone that changes its clocks.
            is_same_hour = back.tzinfo or (not value.tzinfo and value.fold == back.fold)
            return bool(value.isoformat() == back.isoformat() and is_same_hour)
        return bool(value == back or (value != value and back != back))  # NaN is not equal to itself

    @staticmethod
    def _check_attributes(value: Any, names: list[str]) -> None:
        """Raise if a value has an attribute that is no field, and so would be lost."""
        for name in value.__dict__.keys() - names:
            if not isinstance(getattr(type(value), name, None), cached_property):
                raise RecordTypeError(f"{type(value).__name__}.{name} is no field of the class. Give it an annotation")

    def shared(self, value: Any, seen: set[int]) -> Any:
        """Return an object that can change and is in two places of a value, or ``None``. It would come back as two."""
        parts: Iterable[Any]
        if type(value) in self._fields:
            parts = [getattr(value, name) for name in self._fields[type(value)]]
        elif isinstance(value, dict):
            parts = value.values()
        elif isinstance(value, (list, tuple, set)):
            parts = value
        elif isinstance(value, bytearray):
            parts = ()
        else:
            return None
        kind = type(value)
        settings = getattr(kind, "__dataclass_params__", None) or getattr(kind, "__struct_config__", None)
        if not isinstance(value, tuple) and not getattr(settings, "frozen", False):
            if id(value) in seen:
                return value
            seen.add(id(value))
        if not _SIMPLE.issuperset(map(type, parts)):
            for part in parts:
                if (found := self.shared(part, seen)) is not None:
                    return found
        return None

    def _all_same(self, values: Sequence[Any], back: Sequence[Any]) -> bool:
        types = [*map(type, back)]
        if _SIMPLE.issuperset(types) and types == [*map(type, values)] and [*values] == [*back]:
            return True  # a shortcut
        return len(values) == len(back) and all(map(self.same, values, back))
