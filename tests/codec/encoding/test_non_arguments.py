"""A field with ``init=False`` is stored, and does not follow a later default."""

import logging
from dataclasses import dataclass, field, make_dataclass
from typing import Any, Literal

import attrs
import pydantic
import pytest

import wal

DECORATORS = {
    "dataclass": dataclass,
    "frozen": dataclass(frozen=True),
    "slots": dataclass(slots=True),
    "pydantic dataclass": pydantic.dataclasses.dataclass,
    "attrs": attrs.define(slots=False),
}


def sale(default, kind="dataclass", annotation=int, **body):
    declared = (attrs.field if kind == "attrs" else field)(default=default, init=False)
    annotations = {"cents": int, "version": annotation}
    body |= {"__annotations__": annotations, "__module__": __name__, "version": declared}
    return DECORATORS[kind](type("Sale", (), body))


def holding(cls, place):
    """Return a value that has an instance of the class, and a function that finds it again."""
    if place == "alone":
        return cls(5), lambda value: value
    sales, kind = {"a": [cls(5)]}, dict[str, list[cls]]
    if place == "in a model":
        outer = pydantic.create_model("Day", sales=(pydantic.RootModel[kind], ...))
        return outer(sales=sales), lambda value: value.sales.root["a"][0]
    if place == "in a dataclass":
        return make_dataclass("Day", [("sales", kind)])(sales), lambda value: value.sales["a"][0]
    note = pydantic.create_model("Note", text=(str, ""))
    outer = make_dataclass("Day", [("sales", kind), ("note", note)])
    return outer(sales, note()), lambda value: not value.note.model_fields_set and value.sales["a"][0]


def read_later(old, new, place):
    (value, _), (other, find) = holding(old, place), holding(new, place)
    writer, reader = wal.JSON(type(value)), wal.JSON(type(other))
    datas = [writer.encode(value), *writer.encode_many([value] * 3)]
    return [find(each) for each in (reader.decode(datas[0]), *reader.decode_many(datas))]


PLACES = ["alone", "in a dataclass", "in a model", "beside a model"]


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("kind", "place"),
    [(kind, place) for kind in DECORATORS for place in PLACES if (kind, place) != ("attrs", "in a model")],
)
def test_the_stored_value_outlives_the_default(kind, place):
    assert {each.version for each in read_later(sale(1, kind), sale(2, kind), place)} == {1}


def test_a_record_that_was_stored_without_the_field_gets_the_default():
    assert wal.JSON(sale(2)).decode(b'{"Sale":{"cents":5} }').version == 2


@pytest.mark.parametrize("place", ["alone", "in a dataclass", "beside a model"])
@pytest.mark.parametrize(("annotation", "default"), [(Any, (1, 2)), (int, None), (logging.Logger, logging.getLogger())])
def test_a_default_that_cannot_be_stored_does_not_affect_the_other_fields(place, annotation, default):
    def with_helper(version):
        helper = ("helper", annotation, field(default=default, init=False))
        return make_dataclass("Sale", [helper], bases=(sale(version),))

    assert {(each.version, each.helper) for each in read_later(with_helper(1), with_helper(2), place)} == {(1, default)}


@pytest.mark.parametrize("place", PLACES)
def test_post_init_still_computes_its_field(place):
    def times(factor):
        return sale(0, __post_init__=lambda self: setattr(self, "version", self.cents * factor))

    assert {each.version for each in read_later(times(2), times(3), place)} == {15}


def test_a_model_still_reads_a_value_that_no_longer_fits():
    with pytest.warns(RuntimeWarning, match="Sale.version gets its default"):
        found = read_later(sale(1), sale("b", annotation=Literal["b"]), "in a model")
    assert {each.version for each in found} == {"b"}


def test_a_model_keeps_a_default_that_json_cannot_hold():
    found = read_later(sale((1,), annotation=Any), sale((2,), annotation=Any), "in a model")
    assert {each.version for each in found} == {(2,)}
