"""The advice for an attribute that is not a field names what the class really lacks."""

from dataclasses import dataclass, make_dataclass
from typing import ClassVar

import attr
import attrs
import pydantic
import pytest

import wal

DECORATORS = {
    "@dataclass": dataclass,
    "@attrs.define": attrs.define,
    "@pydantic.dataclasses.dataclass": pydantic.dataclasses.dataclass,
}


def sale_class(decorator):
    @decorator
    class Sale(wal.JSONRecord, wal.LogEntry):
        index: int = 1

    return Sale


def with_discount(cls):
    sale = cls()
    sale.percent = 10
    return sale


def as_entry(path, sale):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=type(sale))) as log:
        log.save(None, [sale])
        return log.entry(1)


def as_nested_value(path, sale):
    day = make_dataclass("Day", [("sales", dict[str, list[type(sale)]])])
    with wal.open(path, codec=wal.JSON(day)) as log:
        return log[log.append(day({"a.m.": [sale]}))].sales["a.m."][0]


def as_state(path, sale):
    with wal.StateMachine(path, lambda state, event: None, sale) as machine:
        return machine.state


@pytest.mark.parametrize("store", [as_entry, as_nested_value, as_state])
@pytest.mark.parametrize("name", DECORATORS)
def test_an_undecorated_subclass_is_told_its_decorator(memory, name, store):
    class Discounted(sale_class(DECORATORS[name])):
        percent: int = 0

    with pytest.raises(wal.RecordTypeError, match=f"Decorate Discounted with {name}") as caught:
        store(memory / "refused", with_discount(Discounted))
    assert "annotation" not in str(caught.value)

    @DECORATORS[name]
    class Corrected(sale_class(DECORATORS[name])):
        percent: int = 0

    assert store(memory / "saved", with_discount(Corrected)).percent == 10


def test_the_advice_names_the_base_that_has_the_annotation(memory):
    class Discount:
        percent: int = 0

    class Discounted(Discount, sale_class(dataclass)):
        pass

    with pytest.raises(wal.RecordTypeError, match="Decorate Discount and Discounted with @dataclass"):
        as_entry(memory / "both", with_discount(Discounted))
    with pytest.raises(wal.RecordTypeError, match="Decorate Discount with @dataclass"):
        as_entry(memory / "base", with_discount(dataclass(type("Sub", (Discounted,), {}))))


def test_an_attribute_without_an_annotation_is_told_to_get_one(memory):
    with pytest.raises(wal.RecordTypeError, match=r"Give it an annotation$"):
        as_entry(memory / "decorated", with_discount(sale_class(dataclass)))
    with pytest.raises(wal.RecordTypeError, match="Give it an annotation, and decorate Sub with @dataclass"):
        as_entry(memory / "undecorated", with_discount(type("Sub", (sale_class(dataclass),), {})))


def test_an_annotation_that_declares_no_field_is_explained(memory):
    @dataclass
    class Shared(sale_class(dataclass)):
        percent: ClassVar[int] = 0

    @attr.s
    class Classic(sale_class(attrs.define)):
        percent: int = 0

    for cls, advice in (Shared, "not as a ClassVar"), (Classic, r"with attrs\.field"):
        with pytest.raises(wal.RecordTypeError, match=advice):
            as_entry(memory / cls.__name__, with_discount(cls))


def test_a_slot_of_an_undecorated_subclass_is_told_its_decorator(memory):
    class Discounted(sale_class(dataclass)):
        __slots__ = ("percent",)
        percent: int

    with pytest.raises(wal.RecordTypeError, match="Decorate Discounted with @dataclass"):
        as_entry(memory, with_discount(Discounted))
