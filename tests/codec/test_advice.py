"""The refusal of an ordinary mistake says how to correct it."""

from dataclasses import dataclass, make_dataclass
from enum import Enum

import attrs
import msgspec
import pydantic
import pytest

import wal

DEFINITIONS = {
    "dataclass": lambda name, fields: make_dataclass(name, fields.items()),
    "attrs": lambda name, fields: attrs.define(type(name, (), {"__annotations__": fields})),
    "msgspec": lambda name, fields: msgspec.defstruct(name, [*fields.items()]),
    "pydantic dataclass": lambda name, fields: pydantic.dataclasses.dataclass(
        type(name, (), {"__annotations__": fields})
    ),
}


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize("kind", DEFINITIONS)
def test_a_name_that_only_type_checkers_see(kind, is_nested):
    cls = DEFINITIONS[kind]("Sale", {"price": "Money"})
    with pytest.raises(wal.RecordTypeError, match=r"'Money'.* not under TYPE_CHECKING"):
        wal.JSON(make_dataclass("Day", [("sales", list[cls])]) if is_nested else cls)


@pytest.mark.parametrize("key", ["count", "renamed"])
@pytest.mark.parametrize("kind", [*DEFINITIONS, "pydantic"])
def test_a_nested_class_that_was_defined_again(kind, key):
    define = DEFINITIONS.get(
        kind, lambda name, fields: pydantic.create_model(name, **dict.fromkeys(fields, (int, ...)))
    )
    order = make_dataclass("Order", [("lines", list[define("Line", {"count": int})])])
    with pytest.raises(wal.RecordTypeError, match=r"Order\.lines\[0\] .* Line was defined again"):
        wal.JSON(order).encode(order([define("Line", {key: int})(**{key: 1})]))


def test_an_enum_that_was_defined_again():
    order = make_dataclass("Order", [("size", Enum("Size", "SMALL"))])
    with pytest.raises(wal.RecordTypeError, match="Size was defined again"):
        wal.JSON(order).encode(order(Enum("Size", "SMALL").SMALL))


def entry_class(unmarshal):
    @dataclass
    class Put(wal.LogEntry):
        index: int

        def marshal(self):
            return b"%d" % self.index

    return type("Put", (Put,), {"unmarshal": unmarshal})


@pytest.mark.parametrize(
    ("unmarshal", "advice"),
    [(lambda cls, data: cls(int(data)), "@classmethod"), (classmethod(lambda cls, data: None), "return the record")],
)
def test_a_slip_in_unmarshal(path, unmarshal, advice):
    cls = entry_class(unmarshal)
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=cls)) as log:
        for index in 1, wal.NEXT:
            with pytest.raises(wal.RecordTypeError, match=advice):
                log.save(None, [cls(index)])
        assert log.last_index == 0


@pytest.mark.parametrize(
    ("unmarshal", "advice"),
    [(lambda cls, data: cls(), "@classmethod"), (classmethod(lambda cls, data: None), "return the record")],
)
@pytest.mark.parametrize(("key", "base"), [("state", wal.HardState), ("snapshot", wal.Snapshot)])
def test_a_slip_in_the_unmarshal_of_other_records(path, key, base, unmarshal, advice):
    cls = type("Own", (base,), {"index": 0, "marshal": lambda self: b"x", "unmarshal": unmarshal})
    with (
        pytest.raises(wal.RecordTypeError, match=advice),
        wal.WAL.create(path, registry=wal.RecordRegistry(**{key: cls})) as log,
    ):
        log.save(cls(), [])


def test_unmarshal_may_be_a_function_of_the_data_alone(path):
    cls = entry_class(lambda data, base=10: cls(int(data, base)))
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=cls)) as log:
        log.save(None, [cls(1)])
        assert log.entry(1) == cls(1)


@pytest.mark.parametrize(
    ("unmarshal", "advice"),
    [(lambda cls, data: cls(int(data)), "@classmethod"), (classmethod(lambda cls, data: None), "return the record")],
)
def test_a_slip_in_unmarshal_after_entries_were_saved(path, unmarshal, advice):
    cls = entry_class(classmethod(lambda cls, data: cls(int(data))))
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=cls)) as log:
        log.save(None, [cls(1), cls(2)])
    with pytest.raises(wal.RecordDecodeError, match=advice):
        wal.read_wal(path, registry=wal.RecordRegistry(entry=entry_class(unmarshal)))


def test_reading_with_a_model_whose_annotation_only_type_checkers_see():
    cls = pydantic.create_model("Sale", price=("Money", ...))
    with pytest.raises(wal.RecordTypeError, match=r"Money.* not under TYPE_CHECKING$"):
        wal.JSON(cls).decode(b'{"Sale":{"price":1}}')
