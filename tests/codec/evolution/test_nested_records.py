"""A record within another, outside a union with names, is not read as another version or class."""

from dataclasses import make_dataclass
from typing import Annotated, Literal

import pydantic
import pytest

import wal


def record(name, **fields):
    return make_dataclass(name, (fields or {"amount": int}).items(), bases=(wal.JSONRecord,))


def to_cents(old):
    return {"amount": old["amount"] * 100}


@pytest.fixture
def cents():
    """A class warns only once, so each test has its own."""
    return wal.stored_as("Deposit.2", upgrades={"Deposit": to_cents})(record("Deposit"))


@pytest.fixture(params=["dataclass", "model"])
def outer(request):
    def define(kind, upgrade=None):
        is_model = request.param == "model"
        cls = pydantic.create_model("Marker", held=(kind, ...)) if is_model else record("Marker", held=kind)
        return wal.stored_as("Marker.2", upgrades={"Marker": upgrade})(cls) if upgrade else cls

    return define


Dollars, Closed = record("Deposit"), record("Closed")


def saved(cls, held):
    return wal.JSON(cls).encode(cls(held=held))


def read(cls, data):
    return wal.JSON(cls).decode(data).held


def test_only_a_class_that_nests_a_record_lists_its_classes(outer):
    line = make_dataclass("Line", [])
    assert saved(outer(list[line]), []) == b'{"Marker":{"held":[]} }'
    assert saved(outer(dict[str, tuple[Dollars, line]]), {}) == (
        b'{"Marker":{"held":{},"__droppable__":["class Deposit","class Line"]} }'
    )


def test_another_version_is_refused_until_the_outer_upgrade_converts_it(outer, cents):
    data = saved(outer(list[Dollars]), [Dollars(5)])
    for decode in (codec := wal.JSON(outer(list[cents]))).decode, lambda data: codec.decode_many([data] * 5):
        with pytest.raises(wal.RecordTypeError, match=r'holds Deposit, and not Deposit.2.*stored_as\("Marker.2"'):
            decode(data)
    assert read(outer(list[cents], lambda old: {"held": [*map(to_cents, old["held"])]}), data) == [cents(500)]


def test_a_later_version_is_refused_after_a_rollback(outer, cents):
    with pytest.raises(wal.RecordTypeError, match=r"holds Deposit.2, and not Deposit"):
        read(outer(Dollars), saved(outer(cents), cents(500)))


def test_a_record_that_holds_no_such_object_is_read(outer, cents):
    assert read(outer(list[cents]), saved(outer(list[Dollars]), [])) == []


def test_a_member_of_a_union_does_not_count_as_a_nested_record(cents):
    def marker(deposit):
        return record("Marker", last=deposit | None, history=list[deposit | Closed])

    data = marker(Dollars)(None, [Dollars(5)]).marshal()
    assert wal.JSON(marker(cents)).decode(data).history == [cents(500)]
    upgraded = wal.stored_as("Marker.2", upgrades={"Marker": dict})(marker(cents))
    assert wal.JSON(upgraded).decode(data).history == [cents(500)]


def test_a_record_that_is_nested_in_a_member_is_checked(cents):
    def marker(deposit):
        return record("Marker", held=record("Paid", deposit=deposit) | Closed)

    data = b'{"Marker":{"held":{"Paid":{"deposit":{"amount":5},"__droppable__":["class Deposit"]}}} }'
    assert marker(Dollars).unmarshal(data).marshal() == data
    with pytest.raises(wal.RecordTypeError, match=r"the stored Paid holds Deposit, and not Deposit.2"):
        read(marker(cents), data)


def test_an_outer_upgrade_that_leaves_an_old_version_warns(outer, cents):
    with pytest.warns(RuntimeWarning, match="Deposit is not upgraded inside Marker, whose upgrade leaves it as it is"):
        read(outer(list[cents], dict), saved(outer(list[Dollars]), [Dollars(5)]))


def test_an_outer_upgrade_may_pass_on_the_current_version(outer, cents):
    assert read(outer(list[cents], dict), saved(outer(list[cents]), [cents(5)])) == [cents(5)]


def test_a_record_of_release_3_is_read_with_a_warning(outer, cents):
    with pytest.warns(RuntimeWarning, match="Deposit is not upgraded inside Marker, which was saved without names"):
        assert read(outer(cents), b'{"Marker":{"held":{"amount":5}} }') == cents(5)


def model(kind):
    return pydantic.create_model("Marker", held=(kind, ...))


@pytest.mark.parametrize("define", [record, lambda name: make_dataclass(name, [("amount", int)])])
def test_a_new_class_in_a_models_union_does_not_take_the_objects_of_another(define):
    data = saved(model(Dollars), Dollars(5))
    with pytest.raises(wal.RecordTypeError, match=r"would be read as Refund. Give Refund a field that the others lack"):
        read(model(define("Refund") | Dollars), data)
    assert read(model(record("Refund", amount=int, reason=str) | Dollars), data) == Dollars(5)


def test_a_renamed_class_in_a_models_union_keeps_its_stored_name():
    other = record("Other", text=str)
    data, renamed = saved(model(Dollars | other), Dollars(5)), record("Payment")
    with pytest.raises(wal.RecordTypeError, match="If you have only renamed it, keep its stored name"):
        read(model(renamed | other), data)
    renamed = wal.stored_as("Deposit")(record("Payment"))
    assert read(model(renamed | other), data) == renamed(5)


def test_a_class_with_a_tag_may_be_renamed():
    def union(name):
        classes = record(name, kind=Literal["in"]), record("Out", kind=Literal["out"])
        return classes[0], model(Annotated[classes[0] | classes[1], pydantic.Field(discriminator="kind")])

    (earlier, first), (later, second) = union("In"), union("Incoming")
    assert read(second, saved(first, earlier("in"))) == later("in")
