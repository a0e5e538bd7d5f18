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


@dataclass(frozen=True)
class Point:
    x: int


def encode_board(kind, annotation, cells):
    """Encode a class with the field ``cells``. A model also has a valid default, which stays unset."""
    if kind in DEFINITIONS:
        value = DEFINITIONS[kind]("Board", {"cells": annotation})(cells)
    else:
        value = pydantic.create_model("Board", cells=(annotation, ...), turn=(int, 0)).model_construct(cells=cells)
    if kind == "nested model":
        value = make_dataclass("Game", [("board", type(value))])(value)
    return wal.JSON(type(value)).encode(value)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("annotation", "key"),
    [(tuple[int, int], (1, 2)), (frozenset[int], frozenset([1])), (Point, Point(1)), (int | None, None)],
)
@pytest.mark.parametrize("kind", [*DEFINITIONS, "model", "nested model"])
def test_a_key_that_json_lacks_gets_advice_that_works(kind, annotation, key):
    with pytest.raises(wal.RecordTypeError, match=r"(?s)cells.* or a list of \(key, value\) pairs") as caught:
        encode_board(kind, list[dict[annotation, str]], [{key: "x"}])
    assert "pydantic model" not in str(caught.value) and "default" not in str(caught.value)
    assert encode_board(kind, list[tuple[annotation, str]], [(key, "x")])


@pytest.mark.parametrize("kind", ["model", "nested model"])
def test_a_wrong_value_is_not_blamed_on_the_default_of_another_field(kind):
    with pytest.raises(wal.RecordTypeError, match="cells") as caught:
        encode_board(kind, int, "many")
    assert "default" not in str(caught.value)


def test_the_default_of_a_nested_model_is_blamed_only_if_it_is_wrong():
    for default, turn in (None, 1), ("Ann", "first"):
        player = pydantic.create_model("Player", name=(str, default))
        game = make_dataclass("Game", [("players", list[player]), ("turn", int)])
        with pytest.raises(wal.RecordTypeError) as caught:
            wal.JSON(game).encode(game([player()], turn))
        assert ("validate_default" in str(caught.value)) == (default is None)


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


def test_an_undeclared_attribute_in_an_extra_field_of_a_model_is_named():
    @dataclass
    class Item:
        price: int

    class Cart(pydantic.BaseModel, extra="allow"):
        __pydantic_extra__: dict[str, Item]

    cart = Cart(apple=Item(1))
    cart.apple.note = "ripe"
    with pytest.raises(wal.RecordTypeError, match=r"\['apple'\]\.note is not a field.*Give it an annotation"):
        wal.JSON(Cart).encode(cart)
