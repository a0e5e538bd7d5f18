# SPDX-License-Identifier: Apache-2.0
"""Checking that a record can be read back. Without this, a faulty class would only be noticed at recovery."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import Any

from ..._codec.classes import field_names
from ..._codec.messages import Difference, warn_caller, warn_once
from ..._errors import RecordTypeError
from ..records import RecordCodec


def check_round_trip(record: Any, data: bytes, codec: RecordCodec) -> None:
    """Raise ``RecordTypeError`` unless ``data`` decodes to the record. Warn if only its bytes come back whole."""
    try:
        decoded = codec.unmarshal(data)
    except Exception as error:
        raise _unreadable(record, codec, error) from error
    try:
        is_same_class = type(decoded) is type(record)
        if is_same_class and (decoded == record) is True and getattr(decoded, codec.key) == getattr(record, codec.key):
            return
    except Exception:
        pass  # the class cannot compare its records, or lacks the key
    _judge_difference(record, decoded, data, codec)


def _judge_difference(record: Any, decoded: Any, data: bytes, codec: RecordCodec) -> None:
    """Decide about a record that ``==`` has not shown to come back unchanged."""
    try:
        is_equal = _is_equal(record, decoded)
        # If the bytes differ each time, as with encryption, only ``==`` could have shown a difference.
        is_accepted = is_equal or codec.marshal(decoded) == data or (is_equal is None and codec.marshal(record) != data)
        loss = None if is_accepted else _find_loss(record, decoded, {})
        if (before := getattr(record, codec.key, 0)) != (after := getattr(decoded, codec.key, 0)):
            loss = Difference(f".{codec.key}", before, after)
    except Exception as error:
        raise _unreadable(record, codec, error) from error
    if loss:
        raise RecordTypeError(f"{record!r:.80} was not saved: {loss.explain(record)}")
    if not isinstance(decoded, type(record)):
        warn_caller(
            f"{type(record).__name__} will be read back as {type(decoded).__name__}. Register the subclass, use a union"
            f" of JSONRecord classes, or make {codec.name}.unmarshal return the right class"
        )
    elif not is_equal:  # earlier versions have accepted such a loss, so programs may rely on that
        with suppress(Exception):
            loss = _find_loss(record, decoded, {})
        if loss and (is_equal is False or "._" not in loss.path):  # only ``==`` can tell private data from a cache
            warn_once(
                type(record), "loss", f" is not stored whole: {loss.explain(record)}. Check marshal and unmarshal"
            )


def _unreadable(record: Any, codec: RecordCodec, error: Exception) -> RecordTypeError:
    reason = f"{record!r:.80} was not saved: {codec.name}.unmarshal cannot read what marshal returns ({error!r})"
    return RecordTypeError(reason)


def _is_equal(record: Any, decoded: Any) -> bool | None:
    """Return what ``==`` says, or ``None`` if it cannot tell."""
    cls: Any = type(record)
    try:
        return bool(decoded == record) if type(decoded) is cls and cls.__eq__ is not vars(object)["__eq__"] else None
    except Exception:  # as with NumPy arrays, whose comparison has no truth value
        return None


def _find_loss(value: Any, back: Any, seen: dict[int, Any]) -> Difference | None:
    """Look for evidence of a loss. Other bytes are none, since equal sets and pickles can be serialized differently."""
    with suppress(Exception):
        if id(value) in seen or value is back or (value == back) is True or (value != value) is (back != back) is True:
            return None
    pairs: list[tuple[str, Any, Any]]
    if isinstance(value, dict) and isinstance(back, dict) and value.keys() == back.keys():
        pairs = [(f"[{key!r}]", item, back[key]) for key, item in value.items()]
    elif isinstance(value, (list, tuple)) and isinstance(back, (list, tuple)) and len(value) == len(back):
        pairs = [(f"[{number}]", *pair) for number, pair in enumerate(zip(value, back, strict=True))]
    elif isinstance(value, (set, frozenset)) and isinstance(back, (set, frozenset)) and len(value) == len(back):
        is_matched = all(any(not _find_loss(item, other, {**seen}) for other in back - value) for item in value - back)
        return None if is_matched else Difference("", value, back)
    elif type(value) is not type(back) or isinstance(
        value, (str, bytes, int, float, dict, list, tuple, set, frozenset)
    ):
        return Difference("", value, back)
    elif (mine := _attributes(value)) is not None:
        theirs = _attributes(back) or {}
        names = (name for name in mine if not isinstance(getattr(type(value), name, None), cached_property))
        pairs = [(f".{name}", mine[name], theirs.get(name)) for name in sorted(names, key=lambda name: name[:1] == "_")]
    else:  # a class in C, such as an array
        with suppress(TypeError):
            if _find_loss(value.__reduce_ex__(4)[1:3], back.__reduce_ex__(4)[1:3], seen):
                return Difference("", value, back)
        return None
    seen[id(value)] = value
    return next((loss.below(step) for step, one, other in pairs if (loss := _find_loss(one, other, seen))), None)


def _attributes(value: Any) -> dict[str, Any] | None:
    """Return what pickle would store of an object's attributes, or ``None`` if it has none."""
    if (names := field_names(value.__class__)) is not None:
        ignored = [each.name for each in getattr(value, "__dataclass_fields__", {}).values() if not each.compare]
        ignored += [each.name for each in getattr(value, "__attrs_attrs__", ()) if not each.eq]
        return {name: getattr(value, name, None) for name in names if name not in ignored}
    with suppress(TypeError):
        state = value.__getstate__()
        if isinstance(state, tuple) and len(state) == 2 and isinstance(state[1], dict):  # it has slots
            state = {**(state[0] or {}), **state[1]}
        return {str(name): item for name, item in state.items()} if isinstance(state, dict) else None
    return None
