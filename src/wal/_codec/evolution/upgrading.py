# SPDX-License-Identifier: Apache-2.0
"""Decoding what an upgrade returns. It goes through JSON, which knows nothing of its objects or of unset fields."""

import json
import math
from ast import literal_eval
from collections import deque
from collections.abc import Iterator, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ..classes.contents import DICTS, fields_of
from ..classes.libraries import has_root
from ..classes.shapes import names_by_key
from ..classes.stored_names import Upgrade
from ..encoding.unset_fields import copy_unset, restore_unset, steps_of
from ..exactness.comparison import find_difference, same
from ..wording.messages import LOST, Difference
from .drift import PlanView

_Pairs = list[tuple[Any, str, Any]]
"""For each part of a given container: its key, the step to it in the decoded value, and what was decoded there."""


@dataclass
class _Tracer:
    """Stands in for an unset field, to show where an upgrade moves it."""

    path: str
    value: Any


def decode_upgraded(plan: PlanView, upgrade: Upgrade, body: bytes, new: Any, data: bytes, paths: Set[str]) -> Any:
    """Decode ``new``, which ``upgrade`` has made of ``body`` and its unset ``paths``. ``data`` is its JSON."""
    value, unset = plan.read(data), set()
    if paths and plan.has_models:
        old = json.loads(body)
        found = {path: each for path in paths if (each := _locate(old, path))}
        unset = _follow_unset(upgrade, body, new, dict(found.values()))
        restore_unset(value, paths - found.keys())  # those must have stayed where they were
    if difference := _reconcile(new, value, "", unset):
        raise TypeError(f"{difference.explain(value)}. Return an instance of {plan.cls.__name__} instead")
    return value


def _locate(stored: Any, path: str) -> tuple[str, Any] | None:
    """Return the place in parsed JSON for the path of an attribute, and what it holds. A renamed key hides it."""
    place = ""
    with suppress(LookupError, TypeError, ValueError, SyntaxError):
        for name, number, literal in steps_of(path):
            if name != "root" or name in stored:  # a RootModel is stored as its root
                key = name or ([*stored][int(number)] if number else literal_eval(literal))
                stored, place = stored[str(key) if isinstance(stored, dict) else key], f"{place}.{key}"
        return place, stored
    return None


def _places(value: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yield each place in parsed JSON: its path, such as ``.lines.0.price``, its container, and its key."""
    value = value.value if isinstance(value, _Tracer) else value
    for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, (list, tuple)) else ():
        yield f"{path}.{key}", value, key
        yield from _places(value[key], f"{path}.{key}")


def _follow_unset(upgrade: Upgrade, body: bytes, new: Any, unset: dict[str, Any]) -> set[str]:
    """Return the places in ``new`` that hold an unset field of the old record, with its value unchanged."""

    def trace(name: str | None) -> dict[str, str]:
        for place, holder, key in [*_places(old := json.loads(body))]:
            if place in unset and name in (None, key):
                holder[key] = _Tracer(place, holder[key])
        return {to: each.path for to, holder, key in _places(upgrade(old)) if type(each := holder[key]) is _Tracer}

    try:
        moved = trace(None)
    except Exception:  # it computes with one of them, so follow each on its own
        moved = {}
        for name in {place.rpartition(".")[2] for place in unset}:
            with suppress(Exception):
                moved |= trace(name)
    sources = {place: place for place in unset.keys() - moved.values()} | moved
    return {to for to, holder, key in _places(new) if to in sources and holder[key] == unset[sources[to]]}


def _reconcile(given: Any, back: Any, path: str, unset: set[str]) -> Difference | None:
    """Mark the unset fields of a decoded value, and return where an object that was given has not come back."""
    if type(given) in (str, int, bool, type(None)) or (type(given) is float and math.isfinite(given)):
        return None
    if not isinstance(given, dict) and type(given) not in (list, tuple):
        return _reconcile_object(given, back)
    back = back.root if has_root(back) else back
    if _has_lost_a_type(given, back):
        return Difference("", given, back)
    if not isinstance(given, dict):
        pairs = _pair_items(given, back)
    elif isinstance(back, DICTS):
        pairs = _pair_values(given, back)
    else:  # the dict was decoded to an object
        names = names_by_key(back)
        pairs = [(key, f".{names[key]}", getattr(back, names[key], None)) for key in given if key in names]
        if unset and (fields := fields_of(back.__class__)) and fields.given:
            fields.given(back).difference_update(names[key] for key in names if f"{path}.{key}" in unset)
    for key, step, item in pairs:
        if difference := _reconcile(given[key], item, f"{path}.{key}", unset):
            return difference.below(step)
    return None


def _reconcile_object(given: Any, back: Any) -> Difference | None:
    """An object that the upgrade has made knows its own unset fields, and must come back as it is."""
    copy_unset(given, back)
    return None if isinstance(given, set) and given == back else find_difference(given, back)


def _has_lost_a_type(given: Any, back: Any) -> bool:
    """Return whether a container or a key has changed its type. Only JSON's own types are left to the decoder."""
    if type(back) in (list, dict) and type(given) is not type(back):
        return True
    if not isinstance(given, dict) or not isinstance(back, DICTS):
        return False
    decoded = {key: key for key in back}
    return any(type(key) is not str and not same(key, decoded.get(key, LOST)) for key in given)


def _pair_items(given: Sequence[Any], back: Any) -> _Pairs:
    """Pair by position, unless the decoder has made something else of the sequence, such as a set."""
    if isinstance(back, (list, tuple, deque)) and len(back) == len(given):
        return [(number, f"[{number}]", item) for number, item in enumerate(back)]
    return []


def _pair_values(given: dict[Any, Any], back: dict[Any, Any]) -> _Pairs:
    """Pair by key, or by position if the decoder has converted every key."""
    if len(given) == len(back) and not given.keys() & back.keys():
        return [(key, f"[{to!r}]", back[to]) for key, to in zip(given, back, strict=True)]
    return [(key, f"[{key!r}]", back[key]) for key in given if key in back]
