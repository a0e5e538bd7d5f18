"""A class with fields may inherit from one that is written in C. What that base class holds is never lost."""

import array
import asyncio
import dataclasses
import io
import threading
from collections import deque
from decimal import Decimal
from enum import Enum
from random import Random, SystemRandom
from types import SimpleNamespace
from typing import Generic, TypeVar

import attrs
import pydantic
import pytest

import wal
import wal.aio
from wal._codec.exactness import native_bases
from wal._machine.state.default_codec import StateCodec


@dataclasses.dataclass
class Line(deque):
    name: str = "checkout"


@dataclasses.dataclass
class Dice(Random):
    start: int = 1

    def __post_init__(self):
        self.seed(self.start)


class Shop(pydantic.BaseModel):
    line: Line


def on(base, *arguments, decorate=dataclasses.dataclass):
    cls = decorate(type("Derived", (base,), {"__annotations__": {"name": str}, "name": ""}))
    instance = cls.__new__(cls, *arguments)
    instance.name = "a"
    return instance


def line(*items):
    (found := Line()).extend(items)
    return found


def rolled():
    (dice := Dice()).random()
    return dice


def holding(content, annotation=None):
    return dataclasses.make_dataclass("Holder", [("content", annotation or type(content))])(content)


def behind_a_bound(content):
    variable = TypeVar("variable", bound=type(content))
    return dataclasses.make_dataclass("Box", [("item", variable)], bases=(Generic[variable],))(content)


LOST = {
    "deque": line("ada"),
    "attrs": on(deque, decorate=attrs.define(slots=False)),
    "an unseeded Random": on(Random),
    "a used Random": rolled(),
    "int": on(int, 5),
    "Decimal": on(Decimal, "1.5"),
    "array": on(array.array, "i", [1]),
    "StringIO": on(io.StringIO),
    "local": on(threading.local),
    "nested": holding({"a": [line("ada")]}, dict[str, list[Line]]),
    "bound": behind_a_bound(line("ada")),
    "in a model": Shop.model_construct(line=line("ada")),
}
KEPT = {
    "Exception": on(Exception),
    "OSError": on(OSError),
    "SimpleNamespace": on(SimpleNamespace),
    "SystemRandom": on(SystemRandom),
    "IOBase": on(io.IOBase),
    "an enum": holding(dataclasses.dataclass(frozen=True)(Enum("Color", {"RED": "red"}, type=str)).RED),
    "a seeded Random": Dice(7),
    "an absent deque": holding(None, Line | None),
    "an empty deque in a model": Shop(line=Line("express")),
}


def refusal():
    return pytest.raises(wal.RecordTypeError, match=r"cannot be stored: \w+ would lose what its base class \w+ holds")


@pytest.mark.parametrize("value", LOST.values(), ids=LOST)
def test_what_a_base_class_in_c_would_lose_is_refused(value):
    codec = wal.JSON(type(value))
    with refusal():
        codec.encode(value)
    with refusal():
        codec.encode_many([value] * 5)
    with refusal():
        StateCodec(value).encode(value)


@pytest.mark.parametrize("value", KEPT.values(), ids=KEPT)
def test_a_class_whose_base_in_c_loses_nothing_is_stored(value):
    for codec in wal.JSON(type(value)), StateCodec(value):
        assert codec.decode(codec.encode(value)) == value


@pytest.mark.parametrize(
    ("annotation", "wrap"),
    [(object, lambda x: x), (list[object], lambda x: [x]), (dict[str, list[object]], lambda x: {"a": [x]})],
)
def test_a_field_of_type_object_is_not_searched_but_still_refuses_such_a_class(monkeypatch, annotation, wrap):
    """The search would take several times as long as encoding."""
    monkeypatch.setattr(native_bases, "_native_parts", lambda *_: pytest.fail("the value was searched"))
    cls = type(value := holding(wrap([1, {"b": 2}]), annotation))
    for codec in wal.JSON(cls), StateCodec(value):
        assert codec.decode(codec.encode(value)) == value
        with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
            codec.encode(cls(wrap(line("ada"))))


def test_an_entry_on_a_deque_is_refused_and_the_log_goes_on(path):
    cls = dataclasses.make_dataclass("Queued", [("index", int)], bases=(deque, wal.JSONRecord, wal.LogEntry))

    async def main():
        log, *_ = await wal.aio.read_wal(path, registry=wal.RecordRegistry(entry=cls), create=True)
        async with log:
            for entries in [cls(1)], [cls(wal.NEXT)] * 5, [cls(1), cls(2), cls(3)]:
                entries[0].append("ada")
                with refusal():
                    await log.save(None, entries)
            assert log.last_index == 0

    asyncio.run(main())


def test_a_machine_on_a_deque_is_refused_and_works_with_pickle(path):
    with refusal():
        wal.StateMachine(path, Line.append, Line())
    with wal.StateMachine(path, Line.append, Line("express"), state_codec=wal.Pickle()) as machine:
        machine.update(b"ada")
        machine.snapshot()
    with wal.StateMachine(path, None, Line(), state_codec=wal.Pickle()) as machine:
        assert (machine.state.name, [*machine.state]) == ("express", [b"ada"])


def test_an_upgrade_that_returns_such_an_instance_is_refused():
    state = holding(line("ada"))
    with pytest.raises(wal.RecordTypeError, match="Line would lose what its base class deque holds"):
        StateCodec(state).convert(state)


@dataclasses.dataclass
class Buffer(bytearray):
    name: str = ""


def test_pickle_refuses_a_bytearray_whose_contents_would_go_to_a_field():
    (buffer := Buffer("a")).append(1)
    with pytest.raises(wal.RecordTypeError, match="a Buffer would have 0 items instead of 1"):
        wal.Pickle().encode(buffer)


def test_pickle_refuses_a_random_that_would_lose_its_fields():
    codec = wal.Pickle()
    assert codec.decode(codec.encode(rolled())).random() == rolled().random()
    with pytest.raises(wal.RecordTypeError, match="a Dice would lose its attributes"):
        codec.encode(Dice(7))
