# SPDX-License-Identifier: Apache-2.0
"""The wording of errors and warnings about values. They end up in logs, so they quote at most the field at fault."""

from collections.abc import Callable, Container, Iterable, Iterator
from contextvars import ContextVar
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from ..._runtime.interrupts import suppress_unless_interrupt
from ..._warnings import warn_caller
from ..classes.contents import leaves, parts
from ..classes.libraries import field_names, package_of
from ..classes.support import INIT_VAR_ADVICE
from .advice import how_to_declare

LOST: Any = sentinel("LOST")


checks_all = ContextVar("checks_all", default=False)
"""Whether every record gets every check, even if that is slow or runs the code of its class again."""

_warned: WeakKeyDictionary[type, set[str]] = WeakKeyDictionary()


class Difference(NamedTuple):
    """Where a decoded value differs from the original, and what each has there. ``back`` may be ``LOST``."""

    path: str
    value: Any
    back: Any

    def below(self, step: str) -> Difference:
        """Return the same difference as seen from the parent."""
        return self._replace(path=step + self.path)

    def explain(self, record: Any, hidden: list[Any] | None = None, place: str = "") -> str:
        """Say what would happen to a record. A caller may have its ``hidden_values``, and words for the place."""
        if hidden is None:
            hidden = hidden_values(record)
        place = (place or type(record).__name__ + shorten(mask(self.path, hidden))) if self.path else "it"
        if self.back is LOST:
            path, _, name = self.path.rpartition(".")
            owner = next((each for each, rest in objects_along(record, path) if not rest), None)
            return f"{place} is not a field, so it would be lost. {how_to_declare(type(owner), name)}"
        if is_redefined(type(self.value), type(self.back)):
            return redefined_part(place, type(self.value), type(record))
        is_one_field = field_names(self.value.__class__) is None and (self.path or not any(parts(self.value)))
        if is_one_field and not hidden:
            return f"{place} would be read back as {describe(self.back)}, not as {describe(self.value)}"
        before, after = type(self.value).__name__, type(self.back).__name__
        return f"{place} would be read back as " + (f"another {after}" if before == after else f"{after}, not {before}")


def objects_along(value: Any, path: str) -> Iterator[tuple[Any, str]]:
    """Yield a value and each part that a path leads through, with what is left of the path there."""
    yield value, path
    for step, part in parts(value) if path else ():
        if path == step or path.startswith((f"{step}.", f"{step}[")):
            yield from objects_along(part, path.removeprefix(step))
            return


def this(record: object) -> str:
    """Name a record, or what was passed in place of one, without its contents."""
    return f"the class {record.__name__}" if isinstance(record, type) else f"this {type(record).__name__}"


def shorten(path: str) -> str:
    """Omit the middle of a long path. In a deep document, it has hundreds of steps."""
    return path if len(path) <= 200 else f"{path[:120]} ... {path[-60:]}"


def describe(value: object) -> str:
    try:
        return f"{value!r:.200}"
    except RecursionError, ValueError, AttributeError:  # deep nesting, an int with too many digits, a missing field
        return this(value)


def hidden_values(record: Any) -> list[Any]:
    """Return what a record contains, but does not show in its ``repr``."""
    try:
        if len(shown := repr(record)) > 50_000:  # too long to search
            return [LOST]
        return [each for each in leaves(record) if repr(each) not in shown]
    except RecursionError, ValueError, AttributeError:
        return [LOST]


def mask(text: str, hidden: Iterable[Any]) -> str:
    """Remove some values from a text. Very short ones would match by chance."""
    for value in hidden:
        if len(shown := repr(value)) > 3:
            text = text.replace(shown, "...")
    return text


def explain_error(error: Exception, names: Container[str] | None = None) -> str:
    """
    Return the message of an error from decoding. That of pydantic would quote the whole input.

    With the ``names`` of all fields, the keys of dicts are left out of pydantic's paths, as they are of msgspec's.
    """

    def explain(detail: dict[str, Any]) -> str:
        steps = (f".{s}" if names is None or type(s) is int or s in names else "[...]" for s in detail["loc"])
        return f"{detail['msg']} - at `${shorten(''.join(steps))}`"

    if isinstance(error, TypeError) and "__post_init__() missing" in str(error):
        return f"{error}. {INIT_VAR_ADVICE}"
    return "; ".join(map(explain, pydantic_details(error)[:5])) or str(error)


def pydantic_details(error: BaseException | None) -> list[dict[str, Any]]:
    """Return what pydantic says about each invalid part of a value, if its error is this one or a cause of it."""
    seen = set()
    while error is not None and id(error) not in seen:
        if type(error).__module__.startswith("pydantic_core") and hasattr(error, "errors"):
            return list(error.errors())
        seen.add(id(error))
        error = error.__cause__
    return []


def safe_cause(error: Exception) -> Exception | None:
    """Return an error for ``raise ... from``, unless its traceback would show pydantic's input."""
    return None if pydantic_details(error) or pydantic_details(error.__context__) else error


def redefinition(value: object, classes: Iterable[type]) -> str | None:
    """Return advice if a value's class is not one of these, but has the same name."""
    namesakes = [cls for cls in classes if cls.__name__ == type(value).__name__]
    if not namesakes or any(package_of(cls) == "wal" for cls in (*namesakes, type(value))):
        return None  # a program may call its own class Entry
    return "reopen the log. It has another class of the same name, which was defined again, as in a notebook"


def is_redefined(cls: type, other: Any) -> bool:
    """Return whether two classes come from the same ``class`` statement, or from one that has replaced it."""
    is_other = isinstance(other, type) and cls is not other
    return is_other and (cls.__module__, cls.__qualname__) == (other.__module__, other.__qualname__)


def redefined_part(place: str, cls: type, outer: type) -> str:
    """Return the advice for a nested value whose class is not the one in the annotation, but has the same name."""
    return (
        f"{place} is not of the annotated class, because {cls.__name__} was defined again, as in a notebook. Run the"
        f" definitions up to that of {outer.__name__} again, reopen the log, and create the value again"
    )


def forget_warnings() -> None:
    """Let ``warn_once`` warn again, for a check whose result must not depend on what this process has read before."""
    _warned.clear()


def warn_once(cls: type, topic: str, message: str) -> None:
    """Warn once per class and topic. The message follows the name of the class."""
    if topic not in _warned.get(cls, ()):
        warn_caller(cls.__name__ + message)  # first, so that it raises each time if warnings are errors
        _warned.setdefault(cls, set()).add(topic)


def has_warned(cls: type, topic: str) -> bool:
    return topic in _warned.get(cls, ())


def succeeds(function: Callable[[Any], object], value: Any) -> bool:
    """Try a part of a value, in the search for the one at fault."""
    with suppress_unless_interrupt(Exception):
        function(value)
        return True
    return False
