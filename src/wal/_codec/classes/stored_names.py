# SPDX-License-Identifier: Apache-2.0
"""``wal.stored_as``: the name under which a class is stored, and how it reads what was stored under earlier ones."""

from collections.abc import Callable, Collection, Mapping
from typing import Any, Literal

Upgrade = Callable[[Any], Any]


def stored_as[ClassT: type](
    name: str, *, upgrades: Mapping[str, Upgrade] | None = None, droppable: Collection[str] | Literal[True] = ()
) -> Callable[[ClassT], ClassT]:
    """
    Store a class under a name other than its own, and read what was stored under earlier names.

    >>> from dataclasses import dataclass
    >>> from wal import JSON
    >>> def from_dollars(old):
    ...     old["cents"] = old.pop("dollars") * 100
    ...     return old
    >>> @stored_as("Deposit.2", upgrades={"Deposit": from_dollars})
    ... @dataclass
    ... class Deposit:
    ...     cents: int
    >>> JSON(Deposit).decode(b'{"Deposit":{"dollars":5}}')
    Deposit(cents=500)

    It applies to a ``JSONRecord`` and to the classes of a ``JSON`` codec. Subclasses do not inherit it.

    If an upgrade returns a dict, decoding must not change any value in it, as it would a tuple in a field of type
    ``Any`` or ``list``. That raises an error; return a finished record instead, and convert all its fields yourself.

    A pydantic field that was unset stays unset if the returned dict passes its value on untouched. The field can become
    set if the upgrade computes with that value, or returns an instance.

    A dict is refused if it has a key that is no field, or if it omits a stored value of a field, so that the default
    would replace it. To reset a field, pop it from the upgrade's argument. An instance is refused if it holds undecoded
    JSON, such as ``"15"`` for a ``Decimal``; for a class with a hook such as ``__post_init__`` or a converter, only
    ``wal verify --registry`` checks that. For a record of wal 1 or another writer, these are warnings.

    Args:
        name: The name to store with new records.
        upgrades: A function for each earlier name. It takes the stored JSON object, and returns either a dict, which
            is decoded as this class, or an instance of any class in the registry or codec. It runs on every read.
        droppable: The fields whose values may be lost: those that this class no longer has, and those that an earlier
            release may ignore after a rollback. On the class of a record, the names apply at any depth, and on a nested
            class, to its own fields. With ``True``, the class drops every field that it lacks, so that it can read a
            part of the records that another program writes.
    """
    is_list = isinstance(droppable, Collection) and not isinstance(droppable, str)
    if droppable is not True and not (is_list and all(isinstance(each, str) for each in droppable)):
        raise TypeError(f'droppable must be a list of names, as in droppable=["comment"], not {droppable!r:.80}')
    functions = dict(upgrades or {})
    for each in name, *functions:
        if not isinstance(each, str) or not each:
            raise TypeError(f'a stored name must be a non-empty string, as in @wal.stored_as("Put"), not {each!r:.80}')
    if not all(map(callable, functions.values())):
        raise TypeError("each upgrade must be a function that takes the stored JSON object")
    if name in functions:
        raise ValueError(f'new records would be upgraded too. Give them a new name, as in stored_as("{name}.2", ...)')

    def decorate(cls: ClassT) -> ClassT:
        if "__wal_stored_as__" in vars(cls):
            raise TypeError(f"{cls.__name__} already has a stored name. List the earlier ones in upgrades=")
        cls.__wal_stored_as__ = name, functions  # type: ignore[attr-defined]
        cls.__wal_droppable__ = droppable is True or frozenset(droppable)  # type: ignore[attr-defined]
        return cls

    return decorate


def stored_names(cls: type) -> tuple[str, dict[str, Upgrade]]:
    """Return the stored name of a class, and its upgrades."""
    found: tuple[str, dict[str, Upgrade]] = vars(cls).get("__wal_stored_as__", (cls.__name__, {}))
    return found


def droppable(cls: type) -> frozenset[str] | Literal[True]:
    """Return the stored fields that may be lost, or ``True`` for all that the class lacks."""
    if "__wal_droppable__" not in vars(cls):  # pydantic makes a subclass of a generic model for its arguments
        cls = vars(cls).get("__pydantic_generic_metadata__", {}).get("origin") or cls
    found: frozenset[str] | Literal[True] = vars(cls).get("__wal_droppable__", frozenset())
    return found


def next_declaration(cls: type) -> str:
    """Return the decorator for the next version of a class, for error messages."""
    stem, _, version = (name := stored_names(cls)[0]).rpartition(".")
    new_name = f"{stem}.{int(version) + 1}" if version.isdecimal() else f"{name}.2"
    return f'@wal.stored_as("{new_name}", upgrades={{"{name}": ...}})'
