"""The shortcut for a record without a usable ``==`` accepts, warns and refuses as the full comparison does."""

import warnings
from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from itertools import product
from types import SimpleNamespace

import pytest

import wal
from wal._core.save import round_trip


class Truthy:
    """Like the scalars of NumPy and the expressions of SQLAlchemy, its ``==`` returns no ``bool``."""

    def __eq__(self, other):
        return "yes"


class Incomparable:
    def __eq__(self, other):
        raise ValueError("no truth value")


class Part:
    def __init__(self, value):
        self.value = value


NOON, MISSING = datetime(2025, 1, 1, 12, tzinfo=UTC), object()
VALUES = [
    *(None, MISSING, 0, 1, 1.0, True, Decimal(1), 1.25, 0.0, -0.0, float("nan"), float("nan"), "1", b"1"),
    *(NOON, NOON.astimezone(timezone(timedelta(hours=1))), NOON.replace(tzinfo=None)),
    *([1], [1.0], (1,), deque([1]), {1}, frozenset([1]), {"a": 1}, {"a": True}, {"a": 2}),
    *(Truthy(), Truthy(), [Truthy()], Incomparable(), Part(1), Part(1), Part(2)),
]


class Plain:
    pass


class Slotted:
    __slots__ = ("_value", "index", "value")


class Mixed(Slotted):
    pass


class OwnState:
    def __getstate__(self):
        return dict(enumerate(vars(self).values()))


class Opaque:
    def __getstate__(self):
        return [*vars(self).values()]


class Failing:
    def __getstate__(self):
        raise ValueError("no state")


@dataclass(eq=False, init=False)
class Fields:
    index: int
    value: object
    _value: object = field(compare=False)


class Items(list):
    __eq__ = object.__eq__


class Strict:
    def __eq__(self, other):
        return False


def build(cls, name, value):
    record = cls()
    record.index = 1
    if value is not MISSING and cls is Items:
        record.append(value)
    elif value is not MISSING:
        setattr(record, name, value)
    return record


def outcome(check, record, decoded):
    codec = SimpleNamespace(key="index", name="Record", marshal=lambda _: b"", unmarshal=lambda _: decoded)
    with warnings.catch_warnings(action="error"):
        try:
            return check(record, codec, decoded)
        except (wal.RecordTypeError, Warning) as error:
            return type(error), str(error)


def with_shortcut(record, codec, _):
    round_trip.check_round_trip(record, b"", codec)


def in_full(record, codec, decoded):
    round_trip._judge_difference(record, decoded, b"", codec)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("name", ["value", "_value"])
@pytest.mark.parametrize("cls", [Plain, Slotted, Mixed, OwnState, Opaque, Failing, Fields, Items, Strict, Incomparable])
def test_the_shortcut_agrees_with_the_full_comparison(cls, name, monkeypatch):
    monkeypatch.setattr(round_trip, "warn_once", lambda _, __, message: warnings.warn(message, stacklevel=1))
    for one, other in product(VALUES, VALUES):
        pair = build(cls, name, one), build(cls, name, other)
        assert outcome(with_shortcut, *pair) == outcome(in_full, *pair), (one, other)


def test_a_save_refuses_the_one_entry_that_loses_an_attribute(path):
    class Note(wal.LogEntry):
        def __init__(self, index, text):
            self.index, self.text = index, text

        def marshal(self):
            return f"{self.index} {self.text}".encode()

        @classmethod
        def unmarshal(cls, data):
            index, text, *_ = data.decode().split()
            return cls(int(index), text)

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Note)) as log:
        with pytest.raises(wal.RecordTypeError, match=r"\.text"):
            log.save(None, [Note(wal.NEXT, "one"), Note(wal.NEXT, "two words")])
        assert log.save(None, [Note(wal.NEXT, "one"), Note(wal.NEXT, "two")]) == range(1, 3)
