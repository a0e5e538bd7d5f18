# SPDX-License-Identifier: Apache-2.0
"""
``NEXT``, and giving records the indexes that it stands for.

Only copies are numbered. An entry that kept its index would replace itself, and drop its successors, if it were saved
again. The copies bypass the class's constructor, whose converters and ``__post_init__`` have run once already.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from inspect import getattr_static
from types import MemberDescriptorType
from typing import Any, Final

from ..._codec.classes import import_msgspec
from ..._codec.messages import warn_caller
from ..._errors import IndexOrderError, RecordTypeError
from ..records import Entry
from ..segment.format import Records


class _Next(int):
    """The type of ``wal.NEXT``, which stands for an index that the log assigns."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "wal.NEXT"

    def __reduce__(self) -> str:
        return "NEXT"


NEXT: Final[int] = _Next(2**64 - 1)
"""As an entry's ``index``: the log assigns the next one. As a state's ``committed``: the last index after the save."""

_Copy = Callable[[Any, int], Any]


def is_next(record: object, name: str) -> bool:
    """Return whether an attribute is ``NEXT``. Validators and protobuf messages turn that into a plain ``int``."""
    value = getattr(record, name, None)
    return isinstance(value, int) and value == NEXT


def numbered(entries: Iterable[Any], index: int) -> Iterator[Any]:
    """Yield copies of entries that have ``NEXT``, numbered from this index on."""
    cls: Any = None
    for entry in entries:
        if getattr(entry, "index", None) is not NEXT and not is_next(entry, "index"):
            raise mixed_indexes(entry)
        if type(entry) is not cls:
            cls = type(entry)
            duplicate = _copy_function(cls, "index", "index" in getattr(entry, "__dict__", ()))
        yield duplicate(entry, index)
        index += 1


def copy_with(record: Any, name: str, index: int) -> Any:
    """Return a copy of a record, with another value for ``index`` or ``committed``."""
    cls: Any = type(record)
    return _copy_function(cls, name, name in getattr(record, "__dict__", ()))(record, index)


def warn_if_leaked(records: Records, state_data: bytes | None) -> None:
    """Warn if a numbered save still shows the placeholder, or a number near it, as text."""
    texts = [state_data] if state_data else []
    for _, data in records:
        texts.append(b"".join(data) if isinstance(data, list) else data)
    for text in texts:
        if text.find(b"wal.NEXT") >= 0 or text.find(b"18446744073709") >= 0:  # ``in`` first tries them as ints
            warn_caller(
                "a record is saved with wal.NEXT in it. The log replaces that only in an entry's index and a state's"
                " committed, not in other fields or in values that were derived from these two"
            )
            return


def mixed_indexes(entry: Any) -> Exception:
    """Return the error for an entry that has ``NEXT`` although the first one of its save has not, or the reverse."""
    if not isinstance(index := getattr(entry, "index", None), int):
        return RecordTypeError(f"expected an entry whose index is wal.NEXT, not {entry!r:.80}")
    return IndexOrderError(index, NEXT, "either all entries of a save have the index wal.NEXT, or none")


@lru_cache(maxsize=1024)
def _copy_function(cls: Any, name: str, is_in_dict: bool) -> _Copy:
    """Return the function that copies a record and sets an attribute of the copy, even if it is frozen."""
    if cls is Entry:
        return lambda entry, index: Entry(index, entry.data, entry.type)
    if name in getattr(cls, "__struct_fields__", ()):
        return partial(_copy_struct, import_msgspec("wal.NEXT").structs.force_setattr, name)
    attribute = getattr_static(cls, name, None)
    if isinstance(attribute, MemberDescriptorType) or (is_in_dict and not hasattr(attribute, "__set__")):
        with suppress(TypeError):  # a base class that is written in C may have more than slots and a __dict__
            object.__new__(cls)
            return _shallow_copier(cls, name)
    return partial(_copy_deeply, name)  # the attribute may be kept in an object that a shallow copy would share


def _copy_struct(assign: Callable[[Any, str, int], None], name: str, record: Any, index: int) -> Any:
    assign(result := record.__copy__(), name, index)
    return result


def _shallow_copier(cls: Any, name: str) -> _Copy:
    slots = [slot for base in cls.__mro__ for slot in vars(base).values() if isinstance(slot, MemberDescriptorType)]
    has_dict, new = bool(cls.__dictoffset__), object.__new__
    assign: Any = setattr if cls.__setattr__ is object.__setattr__ else object.__setattr__

    def duplicate(record: Any, index: int) -> Any:
        result: Any = new(cls)
        if has_dict:
            assign(result, "__dict__", record.__dict__.copy())
        for slot in slots:
            try:
                value = slot.__get__(record)
            except AttributeError:
                continue  # the slot is empty
            slot.__set__(result, value)
        assign(result, name, index)
        return result

    return duplicate


def _copy_deeply(name: str, record: Any, index: int) -> Any:
    try:
        if (result := copy.deepcopy(record)) is record:
            raise TypeError("its copy is the object itself")
    except Exception as error:
        raise RecordTypeError(f"{type(record).__name__} cannot be copied, which wal.NEXT needs: {error}") from error
    try:
        setattr(result, name, index)
        if getattr(result, name) != index:
            raise AttributeError("assigning to it has no effect")
    except (AttributeError, TypeError) as error:
        reason = f"{type(record).__name__}.{name} cannot be set, which wal.NEXT needs ({error})"
        raise RecordTypeError(f"{reason}. Make it a field, or a property with a setter") from error
    return result
