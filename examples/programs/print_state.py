"""
Prints the state that a release recovers from a log, so that ``diff`` can compare it with that of another release.

Run ``python print_state.py MODULE:FUNCTION DIRECTORY`` beside the module. The function gets a path, and must open no
other log. It returns a ``StateMachine``, or the state itself, such as a tuple of a storage's hard state and your data.

The function opens a temporary copy of the directory, so whatever it saves cannot affect the other release. The log
must not change while it is copied. For a running service, first make a copy with ``wal copy``. Here the running
release is in ``../running``::

    wal copy bank frozen &&
    ../running/.venv/bin/python ../running/print_state.py service:open_bank frozen > before.txt &&
    python print_state.py service:open_bank frozen > after.txt &&
    diff before.txt after.txt

The comparison misses a unit that you forgot to convert, the order of a dict, and entries that a loaded snapshot covers.

Each value gets a line with its path. Sets and dicts are sorted, since their order can differ between processes, but an
``OrderedDict`` keeps its order. An object is printed once for each path to it, which is slow for a dense graph.
"""

import copyreg
import dataclasses
import pkgutil
import shutil
import sys
import tempfile
from collections import OrderedDict, deque
from collections.abc import Awaitable, Iterator, Mapping, Set
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property
from inspect import isbuiltin, isclass, isfunction
from pathlib import Path, PurePath
from typing import Any
from uuid import UUID

import wal


def lines(value: Any, path: str = "state", parents: tuple[int, ...] = ()) -> Iterator[str]:
    """Describe a value and all its parts. A ``repr`` could omit fields, or show an address or the order of a set."""
    if id(value) in parents:
        yield f"{path} = the object {len(parents) - parents.index(id(value))} levels up"
    elif (text := scalar(value)) is not None:
        yield f"{path} = {text}"
    else:
        yield f"{path}: {type(value).__name__}"
        parents = (*parents, id(value))
        yield from contents(value, path, parents)
        for name, each in sorted(attributes(value).items()):
            if not isinstance(getattr(value.__class__, name, None), cached_property):
                yield from lines(each, f"{path}.{name}", parents)


def scalar(value: Any) -> str | None:
    match value:
        case Enum():
            return f"{type(value).__name__}.{value.name or value.value}"  # an empty Flag has no name
        case float() if value.is_integer():
            return repr(int(value))  # a snapshot turns the 0 in a float field into 0.0, and a replay does not
        case date() | time():
            return f"{type(value).__name__}({value.isoformat()})"
        case None | int() | float() | str() | bytes() | Decimal() | timedelta() | UUID() | PurePath():
            return repr(value)
        case _:
            return value.__qualname__ if isclass(value) or isfunction(value) or isbuiltin(value) else None


def contents(value: Any, path: str, parents: tuple[int, ...]) -> Iterator[str]:
    """Describe the items of a container."""

    def label(key: Any) -> str:
        return ", ".join(line.removeprefix(" = ").removeprefix(": ") for line in lines(key, "", parents))

    kind: type = value.__class__
    if issubclass(kind, Mapping):
        items = [(label(key), each) for key, each in value.items()]
        for key, each in items if issubclass(kind, OrderedDict) else sorted(items, key=lambda item: item[0]):
            yield from lines(each, f"{path}[{key}]", parents)
    elif issubclass(kind, Set):
        yield from sorted(f"{path} has {label(each)}" for each in value)
    elif issubclass(kind, (list, tuple, deque)):
        for position, each in enumerate(value):
            yield from lines(each, f"{path}[{position}]", parents)


def attributes(value: Any) -> dict[str, Any]:
    """Return the fields of an object, or else what pickle would store of it."""
    kind: Any = value.__class__
    if dataclasses.is_dataclass(kind):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(kind)}
    if hasattr(kind, "__attrs_attrs__"):
        return {field.name: getattr(value, field.name) for field in value.__attrs_attrs__}
    if hasattr(kind, "__struct_fields__"):
        return {name: getattr(value, name) for name in value.__struct_fields__}
    if hasattr(kind, "__pydantic_fields__"):
        return {**vars(value), **(value.model_extra or {}), **(value.__pydantic_private__ or {})}
    if issubclass(kind, (Mapping, Set, list, tuple, deque)):
        return getattr(value, "__dict__", {})
    reducer: Any = copyreg.dispatch_table.get(kind)
    reduced: Any = value.__reduce_ex__(4) if reducer is None else reducer(value)
    if isinstance(reduced, str):  # the name of a global object
        return {"__name__": reduced}
    arguments = [each for each in reduced[1] if each is not kind]
    stored: Any = reduced[2] if len(reduced) > 2 else None
    has_names = stored.__class__ is dict and all(isinstance(name, str) for name in stored)
    found: dict[str, Any] = stored if has_names else {} if stored is None else {"__state__": stored}
    return found | {"__arguments__": arguments} if arguments else found


def main(function: str, directory: str) -> None:
    if not Path(directory).is_dir() or not wal.exists(directory):  # two initial states would be equal
        sys.exit(f"{directory} is not the directory of a log. Make one with wal copy")
    with tempfile.TemporaryDirectory() as scratch:
        recovered = pkgutil.resolve_name(function)(shutil.copytree(directory, f"{scratch}/log"))
        kind: type = recovered.__class__
        if issubclass(kind, wal.StateMachine):
            with recovered:
                print(*lines(recovered.state), sep="\n")
        elif issubclass(kind, Awaitable):
            sys.exit(f"{function} is asynchronous. Open a wal.StateMachine with the same arguments")
        else:
            print(*lines(recovered), sep="\n")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: python print_state.py MODULE:FUNCTION DIRECTORY")
    main(*sys.argv[1:])
