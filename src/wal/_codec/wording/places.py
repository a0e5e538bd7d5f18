# SPDX-License-Identifier: Apache-2.0
"""
Speaking of a state in a message, without its contents.

Errors get logged, and a key or a value may be a token. So a message names only classes and fields, and does not chain
an exception that shows more. The exception is ``verify``, which is called to show a difference.
"""

import re
from collections import deque
from collections.abc import Iterator
from typing import Any

from ..._errors import RecordTypeError
from ..._runtime.interrupts import causes
from ..classes.contents import DICTS, extras_of, parts
from ..classes.shapes import shape_of
from .messages import LOST, Difference, pydantic_details

_SUBSCRIPT = re.compile(r"""\[(?:'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+"|#?-?\d+)]""")
_INVALID_VALUE = re.compile(r"(Invalid (?:enum )?value|Input tag) .*?(?= - at `| found using |$)", re.DOTALL)
"""How msgspec and pydantic quote a value or a key that an enum, a literal or a tagged union lacks."""
_READ_BACK = re.compile(r"(would be read back) as .*, not as .*", re.DOTALL)
_LOCATION = re.compile(r"(?<= - at `\$)\.[^`]*")
"""How ``wal.JSON``, which may be the ``state_codec``, quotes a changed value and pydantic's path to an invalid one."""


def place_in(state: Any, path: str) -> str:
    return type(state).__name__ + _SUBSCRIPT.sub("[...]", path)


def places_of(state: Any, wanted: Any) -> Iterator[str]:
    """Yield each way to an object, also through a frozen one that is shared. The state must have no cycle."""
    waiting = deque([("", state)])
    while waiting:
        path, value = waiting.popleft()
        if value is wanted:
            yield place_in(state, path)
        if isinstance(value, DICTS) and any(each is wanted for _, each in walk([*value])):
            yield f"a key of {place_in(state, path)}"
        waiting += ((path + step, part) for step, part in parts(value))
        waiting += ((f"{path}.model_extra[...]", part) for part in extras_of(value).values())


def walk(state: Any) -> Iterator[tuple[str, Any]]:
    """Yield each part of a state with its path. A part that recurs is not entered again."""
    waiting, entered = deque([("", state)]), set()
    while waiting:
        path, value = waiting.popleft()
        yield path, value
        if id(value) not in entered:
            entered.add(id(value))
            waiting += ((path + step, part) for step, part in parts(value))


def explain_in(state: Any, difference: Difference) -> str:
    """Like ``Difference.explain``, but name only the types of the two values."""
    return difference.explain(state, [LOST], place_in(state, difference.path))


def reason_of(error: BaseException, cls: type) -> str:
    """Return the text of an error from encoding or decoding a state of this class, without what libraries quote."""
    if details := pydantic_details(error) or pydantic_details(error.__cause__):
        text = f"{details[0]['msg']} - at `${_only_fields(details[0]['loc'], cls)}`"
    elif isinstance(error, RecordTypeError):
        text = _READ_BACK.sub(r"\1 changed", _SUBSCRIPT.sub("[...]", str(error)))
        text = _LOCATION.sub(lambda path: _only_fields(path[0].split(".")[1:], cls), text)
    else:
        text = str(error)
    return _INVALID_VALUE.sub(r"\1", text)


def _only_fields(steps: Any, cls: type) -> str:
    names = {name for each in shape_of(cls, []).walk() for field in each.fields for name in (field.name, field.key)}
    fields = (str(step).partition("[") for step in steps)  # msgspec writes ``name[...]``
    return "".join(f".{name}{'[...]' if bracket else ''}" if name in names else "[...]" for name, bracket, _ in fields)


def cause_of(error: Exception, cls: type) -> Exception | None:
    """Return an error as the cause of another, or ``None`` if its traceback would quote the state."""
    return error if all(reason_of(each, cls) == str(each) for each in causes(error)) else None


def summary_of(error: Exception, cls: type) -> str:
    """Take the place of ``repr``, which shows all the data for a ``UnicodeError``."""
    reason = reason_of(error, cls)
    is_plain = reason == str(error) and not isinstance(error, UnicodeError)
    return repr(error) if is_plain else f"{type(error).__name__}({reason!r})"
