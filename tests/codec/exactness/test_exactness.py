"""A value that looks right by its types, but that msgspec would not bring back, is refused."""

import asyncio
import dataclasses
from enum import Enum

import attrs
import msgspec
import pydantic
import pytest

import wal
import wal.aio
from support.random_classes import DataclassBase, Disguised, Lookalike, Served, Undeletable, labeled
from wal._codec.json import plan_of

Blank = labeled(str, lambda value: "", "open", "closed")
Zero = labeled(int, lambda value: 0, 0, 1)
Swapped = labeled(int, lambda value: 1 - value, 0, 1)


@dataclasses.dataclass
class Account:
    balance: int


@attrs.define
class Mixed(DataclassBase):
    balance: int


class Lenient(Account):
    def __getattr__(self, name):
        if name != "balance":
            raise AttributeError(name)
        return 0


@attrs.define
class Proxy:
    account: Account

    def __getattr__(self, name):
        return getattr(object.__getattribute__(self, "account"), name)


class Described(Account):
    balance = Served(0)


class Guarded(Account):
    balance = Undeletable(0)


class Struct(msgspec.Struct):
    balance: int


class Shadowed(Struct):
    balance = 0


def holding(cls, **attributes):
    instance = object.__new__(cls)
    vars(instance).update(attributes)
    return instance


def entry_class(annotation):
    fields = [("index", int), ("content", annotation)]
    return dataclasses.make_dataclass("Item", fields, bases=(wal.JSONRecord, wal.LogEntry))


CASES = {
    "a blank enum": (Blank, Blank("open")),
    "a blank enum as a key": (dict[Blank, int], {Blank("open"): 1}),
    "a blank enum in a set": (set[Blank], {Blank("open")}),
    "an enum that is read as another member": (Swapped, Swapped(1)),
    "an enum that is read as an equal member": (Zero, Zero(1)),
    "a key that is read as an equal member": (dict[Zero, int], {Zero(1): 1}),
    "attrs with a dataclass base": (Mixed, Mixed(7)),
    "a field from __getattr__": (Lenient, holding(Lenient, stray=1)),
    "a field from a descriptor": (Described, holding(Described, stray=1)),
    "a descriptor without a setter": (Guarded, holding(Guarded, balance=0)),
    "a slot behind a class attribute": (Shadowed, Shadowed("text")),
    "a class named UUID in a set": (set[Lookalike], {Lookalike(1)}),
}
EACH_CASE = pytest.mark.parametrize(("annotation", "content"), CASES.values(), ids=CASES)


def refusal():
    return pytest.raises(wal.RecordTypeError, match="cannot be stored")


@pytest.mark.one_quick_case
@EACH_CASE
def test_an_entry_that_would_not_come_back_is_refused(path, annotation, content):
    cls = entry_class(annotation | None)
    registry = wal.RecordRegistry(entry=cls)
    saves = [cls(2, content)], [cls(wal.NEXT, content)] * 20, [cls(index, content) for index in range(2, 22)]
    log, *_ = wal.read_wal(path, registry=registry, create=True)
    with log:
        log.save(None, [cls(1, None)])
        for entries in saves:
            with refusal():
                log.save(None, entries)

    async def reopen():
        log, *_, recovered = await wal.aio.read_wal(path, registry=registry)
        async with log:
            assert recovered == [cls(1, None)]
            for entries in saves:
                with refusal():
                    await log.save(None, entries)

    asyncio.run(reopen())


@EACH_CASE
def test_a_value_that_would_not_come_back_is_refused(path, annotation, content):
    cls = dataclasses.make_dataclass("Item", [("content", annotation | None)])

    async def write():
        async with await wal.aio.open(path, codec=wal.JSON(cls)) as log:
            await log.append(cls(None))
            with refusal():
                await log.append(cls(content))

    asyncio.run(write())
    with wal.open(path, codec=wal.JSON(cls)) as log:
        with refusal():
            log.append(cls(content))
        with refusal():
            log.extend([cls(content)] * 20)
        assert [*log.read()] == [(1, cls(None))]


def test_an_attrs_class_that_forwards_to_a_dataclass_comes_back_or_is_refused():
    codec = wal.JSON(Proxy)
    try:
        data = codec.encode(Proxy(Account(7)))
    except wal.RecordTypeError as error:  # msgspec 0.19 takes it for the dataclass
        assert "missing required field `account`" in str(error)
    else:
        assert codec.decode(data) == Proxy(Account(7))


def test_an_enum_that_pydantic_reads_as_a_str_is_refused():
    class Model(pydantic.BaseModel):
        content: Disguised

    with refusal():
        wal.JSON(Model).encode(Model(content=Disguised.ONE))


def test_an_enum_whose_members_are_their_values_needs_no_round_trip():
    status = labeled(str, str, "open", "closed")
    cls = entry_class(dict[status, set[status]])
    assert plan_of(cls).is_exact([cls(1, {status("open"): {*status}})])


def test_the_members_of_an_enum_that_do_come_back_are_stored():
    codec = wal.JSON(cls := entry_class(Zero))
    assert codec.decode(codec.encode(cls(1, Zero(0)))).content is Zero(0)


@pytest.mark.parametrize("find", [dict.get, dict.__getitem__])
@pytest.mark.parametrize("slots", [False, True])
def test_a_class_whose_getattr_answers_for_any_name_is_stored(find, slots):
    @dataclasses.dataclass(slots=slots)
    class Settings:
        items: dict[str, int]

        def __getattr__(self, name):
            return find(self.items, name)

    @dataclasses.dataclass
    class Changed:
        settings: Settings
        note: str = ""

    codec, value = wal.JSON(Changed), Changed(Settings({"size": 1}))
    assert codec.decode(codec.encode(value)) == value


def reopened(path, stored, cls, new):
    """Write a log whose entries hold these contents, add an entry of today's class, and return what is recovered."""
    old = entry_class(type(stored[0]))
    log, *_ = wal.read_wal(path, registry=wal.RecordRegistry(entry=old), create=True)
    with log:
        log.save(None, [old(wal.NEXT, each) for each in stored])
    log, *_ = wal.read_wal(path, registry=wal.RecordRegistry(entry=cls))
    with log:
        log.save(None, [cls(wal.NEXT, new)])
    log, *_, recovered = wal.read_wal(path, registry=wal.RecordRegistry(entry=cls))
    with log:
        return [each.content.name for each in recovered]


def test_a_log_that_holds_labels_or_blanks_opens_with_missing(path):
    class Status(str, Enum):
        def __new__(cls, value, label):
            member = str.__new__(cls, value)
            member._value_, member.label = value, label
            return member

        @classmethod
        def _missing_(cls, stored):
            return {"Still open": cls.OPEN, "": cls.UNKNOWN}.get(stored)

        OPEN = "open", "Still open"
        UNKNOWN = "unknown", "Not recorded"

    assert reopened(path, ["Still open", ""], entry_class(Status), Status.OPEN) == ["OPEN", "UNKNOWN", "OPEN"]


def test_a_log_that_holds_the_values_of_other_members_opens_with_an_upgrade(path):
    level = Enum("Level", {"LOW": 0, "HIGH": 1}, type=int)
    upgraded = wal.stored_as("Item.2", upgrades={"Item": lambda old: old | {"content": 1 - old["content"]}})
    assert reopened(path, [1, 0], upgraded(entry_class(level)), level.LOW) == ["LOW", "HIGH", "LOW"]
