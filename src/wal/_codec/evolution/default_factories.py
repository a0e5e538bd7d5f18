# SPDX-License-Identifier: Apache-2.0
"""
Whether a default factory is constant, so that an old record may take its result.

No result can show that: the year and the name of the host look like any other number and text. So this watches two
calls of the factory. It varies if their results differ, or if both read the clock or anything else outside the program.
What the program has cached or keeps in a variable counts as data, as it does in a plain default.
"""

import re
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import date
from functools import partial
from types import FrameType
from typing import Any
from weakref import WeakKeyDictionary

from ..classes.contents import leaves, parts
from ..classes.shapes import Field
from ..exactness.comparison import same

_OUTSIDE = re.compile(
    r"""
    (posix|nt)\.(?!fspath|_path_).*                             # the system, except for what only parses a path
    | time\.(?!strptime).* | .*\.date(time)?\.(now|utcnow|today)
    | os\._Environ\..* | .*\.ContextVar\.get
    | (pwd|_uuid|platform|getpass)\..*
    | _socket\.(?!inet_|hton|ntoh).*                            # except for what only converts an address
    | _io\.open
    | (random|secrets)\..* | .*\.Random\.\w+                    # two draws may be equal by chance
    """,
    re.VERBOSE,
)
"""The qualified names of the functions that read something outside the program."""

_UNWATCHED = "logging", "pydantic.plugin._loader"
"""The first reads the clock for each line, and the second the environment for each ``TypeAdapter``."""

_verdicts = WeakKeyDictionary[Field, str | None]()


def why_varies(cls: type, field: Field, record: Any = None) -> str | None:
    """Return why the default of a field is not constant. It may be computed from a ``cls`` in a decoded record."""
    if field not in _verdicts and field.has_factory:
        with suppress(TypeError, RecursionError):  # the factory lacks its argument, or a value has a cycle
            _verdicts[field] = _judge(_bound_factory(cls, field, record), field.takes_record)
    return _verdicts.get(field)


def _bound_factory(cls: type, field: Field, record: Any) -> partial[Any]:
    factory: Any = field.default
    if field.takes_record:
        for owner in _within(record):
            if type(owner) is cls:
                return partial(factory, owner if field.takes_self else dict(vars(owner)))
    return partial(factory)


def _within(value: Any) -> Iterator[Any]:
    yield value
    for _, part in parts(value):
        yield from _within(part)


def _judge(factory: partial[Any], takes_record: bool) -> str | None:
    """Only what both calls do counts, because the first may import a module or fill a cache."""
    (first, first_calls), (second, second_calls) = _watch(factory), _watch(factory)
    for name in first_calls:
        if name in second_calls and _OUTSIDE.fullmatch(name):
            return f"it calls {name.lstrip('.')}"
    # A clock that is read from C cannot be watched. But the present time may also come from a recent record.
    if not takes_record and any(map(is_now, leaves(first))):
        return "it returns the present time"
    return None if same(first, second) else "two calls differ"


def is_now(value: Any) -> bool:
    if isinstance(value, date):
        return abs(value.toordinal() - date.today().toordinal()) <= 1
    if isinstance(value, str):
        return value.startswith(date.today().isoformat())
    return type(value) in (int, float) and any(abs(value // unit - int(time.time())) < 3600 for unit in (1, 1000))


def _watch(factory: partial[Any]) -> tuple[Any, dict[str, None]]:
    """Return the result of a call, and the names of the functions that it ran in this thread."""
    if sys.getprofile() is not None:  # a thread has one profiler, and one that is written in C cannot be put back
        return factory(), {}
    calls = _Calls()
    try:
        sys.setprofile(calls.note)
        return factory.func(*factory.args, **factory.keywords), calls.names  # ``partial`` would hide a C function
    finally:
        sys.setprofile(None)


class _Calls:
    """Collects the names of called functions, except within ``_UNWATCHED``, or a ``Random`` with a given seed."""

    def __init__(self) -> None:
        self.names: dict[str, None] = {}
        self._skipped: FrameType | None = None
        self._seeded: list[Any] = []

    def note(self, frame: FrameType, event: str, called: Any) -> None:
        module = frame.f_globals.get("__name__")
        owner = getattr(called, "__self__", None) if event == "c_call" else None
        if event == "call" and module == "random":
            owner = frame.f_locals.get("self")
            if frame.f_code.co_qualname == "Random.__init__" and frame.f_locals.get("x") is not None:
                self._seeded.append(owner)
        is_seeded = any(owner is each for each in self._seeded)
        if self._skipped is not None:
            if event == "return" and frame is self._skipped:
                self._skipped = None
        elif event == "call" and (module in _UNWATCHED or is_seeded):
            self._skipped = frame
        elif event == "call":
            self.names[f"{module}.{frame.f_code.co_qualname}"] = None
        elif event == "c_call" and not is_seeded:
            self.names[f"{called.__module__ or ''}.{called.__qualname__}"] = None
