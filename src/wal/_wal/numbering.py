# SPDX-License-Identifier: Apache-2.0
"""
``NEXT``, and giving records the indexes that it stands for.

Only copies are numbered. An entry that kept its index would replace itself, and drop its successors, if it were saved
again. The copies bypass the class's constructor, whose converters and ``__post_init__`` have run once already.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache
from inspect import getattr_static
from types import MemberDescriptorType
from typing import Any, Final

from .._codec.classes import import_msgspec
from .._codec.messages import warn_caller
from .._errors import IndexOrderError, RecordTypeError
from .._segment.format import Records
from .records import Entry


class _Next(int):
    """The type of ``wal.NEXT``, which stands for an index that the log assigns."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "wal.NEXT"

    def __reduce__(self) -> str:
        return "NEXT"


NEXT: Final[int] = _Next(2**64 - 1)
"""As an entry's ``index``: the log assigns the next one. As a state's ``committed``: the last index after the save."""

_Setter = Callable[[Any, str, int], None]


def is_next(record: object, name: str) -> bool:
    """Return whether an attribute is ``NEXT``. Validators and protobuf messages turn that into a plain ``int``."""
    value = getattr(record, name, None)
    return isinstance(value, int) and value == NEXT


class Unnumbered:
    """
    Copies of records that wait for their indexes.

    Args:
        records: Their attribute ``name`` is to be set.
        name: ``index`` or ``committed``.
        must_be_next: Whether to reject a record whose attribute is not ``NEXT``.
    """

    __slots__ = ("_copies", "_name", "_setters")

    def __init__(self, records: Iterable[Any], name: str, *, must_be_next: bool = True) -> None:
        self._name = name
        self._copies: list[Any] = []
        self._setters: list[_Setter] = []
        cls: Any = None
        for record in records:
            if must_be_next and getattr(record, name, None) is not NEXT and not is_next(record, name):
                raise mixed_indexes(record)
            if type(record) is not cls:
                cls = type(record)
                duplicate, setter = _editor(cls, name, name in getattr(record, "__dict__", ()))
            self._copies.append(duplicate(record))
            self._setters.append(setter)

    def numbered(self, first: int) -> list[Any]:
        """Return the copies, numbered consecutively."""
        name = self._name
        for index, (record, setter) in enumerate(zip(self._copies, self._setters, strict=True), first):
            setter(record, name, index)
        return self._copies


def has_leaked(data: bytes) -> bool:
    """Return whether marshalled records show the placeholder, or a number near it, as text."""
    return data.find(b"wal.NEXT") >= 0 or data.find(b"18446744073709") >= 0  # ``in`` first tries them as ints


def warn_if_leaked(records: Records) -> None:
    """Warn if numbered records still show the placeholder."""
    for _, data in records:
        if has_leaked(b"".join(data) if isinstance(data, list) else bytes(data)):
            warn_caller(
                "a record is saved with wal.NEXT in it. The log replaces that only in an entry's index and a state's"
                " committed, not in other fields or in values that were derived from these two"
            )


def mixed_indexes(entry: Any) -> Exception:
    """Return the error for an entry that has ``NEXT`` although the first one of its save has not, or the reverse."""
    if not isinstance(index := getattr(entry, "index", None), int):
        return RecordTypeError(f"expected an entry whose index is wal.NEXT, not {entry!r:.80}")
    return IndexOrderError(index, NEXT, "either all entries of a save have the index wal.NEXT, or none")


@lru_cache(maxsize=1024)
def _editor(cls: Any, name: str, is_in_dict: bool) -> tuple[Callable[[Any], Any], _Setter]:
    """Return the functions that copy a record, and that set an attribute of the copy, even if it is frozen."""
    if cls is Entry:
        return lambda entry: Entry(0, entry.data, entry.type), setattr
    if name in getattr(cls, "__struct_fields__", ()):
        return cls.__copy__, import_msgspec("wal.NEXT").structs.force_setattr
    attribute = getattr_static(cls, name, None)
    if isinstance(attribute, MemberDescriptorType) or (is_in_dict and not hasattr(attribute, "__set__")):
        with suppress(TypeError):  # a base class that is written in C may have more than slots and a __dict__
            object.__new__(cls)
            return _shallow_copier(cls), setattr if cls.__setattr__ is object.__setattr__ else object.__setattr__
    return _deep_copy, _set_checked  # the attribute may be kept in an object that a shallow copy would share


def _shallow_copier(cls: type) -> Callable[[Any], Any]:
    slots = [slot for base in cls.__mro__ for slot in vars(base).values() if isinstance(slot, MemberDescriptorType)]
    has_dict, new = bool(cls.__dictoffset__), object.__new__

    def duplicate(record: Any) -> Any:
        result: Any = new(cls)
        if has_dict:
            result.__dict__.update(record.__dict__)
        for slot in slots:
            try:
                value = slot.__get__(record)
            except AttributeError:
                continue  # the slot is empty
            slot.__set__(result, value)
        return result

    return duplicate


def _deep_copy(record: Any) -> Any:
    try:
        if (result := copy.deepcopy(record)) is record:
            raise TypeError("its copy is the object itself")
    except Exception as error:
        raise RecordTypeError(f"{type(record).__name__} cannot be copied, which wal.NEXT needs: {error}") from error
    return result


def _set_checked(record: Any, name: str, index: int) -> None:
    try:
        setattr(record, name, index)
        if getattr(record, name) != index:
            raise AttributeError("assigning to it has no effect")
    except (AttributeError, TypeError) as error:
        reason = f"{type(record).__name__}.{name} cannot be set, which wal.NEXT needs ({error})"
        raise RecordTypeError(f"{reason}. Make it a field, or a property with a setter") from error
