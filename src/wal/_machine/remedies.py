# SPDX-License-Identifier: Apache-2.0
"""Saying which part of a state the default codec cannot store, and what to do about it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any

from .._calls import raise_interrupt
from .._codec.classes import field_names, import_msgspec, is_model, parts, use_plain
from .._codec.messages import LOST, Difference, describe, hidden_values, is_redefined, mask, undecorated_attrs_class


def explain_change(state: Any, difference: Difference) -> str:
    """Explain a part that would be read back changed."""
    _, value, back = difference
    if back is LOST or is_redefined(type(value), type(back)):  # these come with their own advice
        return difference.explain(state)
    is_time = isinstance(value, datetime) and isinstance(back, datetime)
    remedy = "Convert it to UTC" if is_time else use_plain([type(value)]) or _how_to_declare(state)
    return f"{difference.explain(state)}. {remedy}, or pass state_codec="


def explain_sharing(state: Any, shared: Any) -> str:
    """Explain a mutable object that the state references twice."""
    paths = (path for path, part in _walk(state) if part is shared)
    places = " and ".join(_place(state, path) for path, _ in zip(paths, range(2), strict=False))
    return (
        f"{describe(shared)} is referenced twice, and would be restored as two objects. Store it once and refer to it"
        f" by key. It is at {places or 'two places'}"
    )


def explain_failure(state: Any, error: Exception, encode: Callable[[Any], bytes]) -> str:
    """Explain an exception from encoding the state, or from decoding it again."""
    if isinstance(error, import_msgspec().ValidationError):  # it names the field
        remedy = use_plain(type(part) for _, part in _walk(state)) or _how_to_declare(state)
        return f"{error}. {remedy}, or pass state_codec="
    for path, part in _walk(state):
        if (advice := undecorated_attrs_class(type(part))) and not _can_encode(part, encode):
            return f"{error}, at {_place(state, path)}. {advice}"
        if (is_model(type(part)) or not any(parts(part))) and not _can_encode(part, encode):
            return f"{error}, at {_place(state, path)}. Store it as a dataclass or as a string, or pass state_codec="
    return f"{error}. Store only dataclasses and plain data, without cycles, or pass state_codec="


def _how_to_declare(state: Any) -> str:
    cls: type = type(state)
    if field_names(cls) is None:
        return f"A bare {cls.__name__} cannot declare the types in it. Make it an annotated field of a dataclass"
    return "Make the annotation of that field match its value"


def _walk(state: Any) -> Iterator[tuple[str, Any]]:
    """Yield each part of a state with its path. A part that recurs is not entered again."""
    waiting, entered = deque([("", state)]), set()
    while waiting:
        path, value = waiting.popleft()
        yield path, value
        if id(value) not in entered:
            entered.add(id(value))
            waiting += ((path + step, part) for step, part in parts(value))


def _place(state: Any, path: str) -> str:
    return type(state).__name__ + mask(path, hidden_values(state))


def _can_encode(value: Any, encode: Callable[[Any], bytes]) -> bool:
    try:
        encode(value)
    except Exception as error:
        raise_interrupt(error)
        return False
    return True
