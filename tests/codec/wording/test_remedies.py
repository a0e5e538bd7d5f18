"""These refusals name their cause, and a way out that works."""

from abc import ABC
from dataclasses import InitVar, dataclass, make_dataclass
from typing import Protocol

import msgspec
import pydantic
import pytest

import wal


def round_trip(value):
    codec = wal.JSON(type(value))
    return codec.decode(codec.encode(value))


def holder(annotation):
    return make_dataclass("Paid", [("method", annotation)])


class Payable(Protocol):
    def pay(self): ...


class Plain(ABC):  # noqa: B024
    pass


BASES = {
    "dataclass": make_dataclass("Payment", [("cents", int)]),
    "Struct": msgspec.defstruct("Payment", [("cents", int)], tag=True),
    "model": pydantic.create_model("Payment", cents=int),
    "ABC": Plain,
    "protocol": Payable,
}


def subclass(kind, name):
    if kind == "model":
        return pydantic.create_model(name, __base__=BASES[kind], number=str)
    if kind == "Struct":
        return msgspec.defstruct(name, [("number", str)], bases=(BASES[kind],))
    return make_dataclass(name, [("cents", int), ("number", str)], bases=() if kind == "protocol" else (BASES[kind],))


@pytest.mark.parametrize("kind", BASES)
def test_a_subclass_in_a_field_of_its_base_is_told_to_use_a_union(kind):
    card, cheque = subclass(kind, "Card"), subclass(kind, "Cheque")
    methods = [card(cents=5, number="4242")]
    with pytest.raises(wal.RecordTypeError, match=r"Paid\.method\[.*Card.* Annotate the field with a union"):
        round_trip(holder(list[BASES[kind]])(methods))
    assert round_trip(holder(list[card | cheque])(methods)).method == methods


CARDS = {
    "dataclass": make_dataclass("Card", [("number", str, "")]),
    "required": make_dataclass("Card", [("number", str)]),
    "model": pydantic.create_model("Card", number=(str, "")),
}
Cheque = make_dataclass("Cheque", [("number", str)])


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("kind", CARDS)
def test_a_union_that_is_left_with_one_class_is_not_told_to_drop_the_name(kind, is_removed):
    card = CARDS[kind]
    old = holder(card | Cheque)((Cheque if is_removed else card)(number="4242"))
    data = wal.JSON(type(old)).encode(old)
    with pytest.raises(wal.RecordTypeError, match=r"saved in a union of classes.* let an upgrade replace") as caught:
        wal.JSON(holder(card)).decode(data)
    assert "droppable" not in str(caught.value)
    upgrades = {"Paid": lambda old: {"method": old["method"].popitem()[1]}}
    new = wal.stored_as("Paid.2", upgrades=upgrades)(holder(card))
    assert wal.JSON(new).decode(data).method == card(number="4242")


def test_a_removed_field_that_holds_an_object_is_not_taken_for_a_union():
    with pytest.raises(wal.RecordTypeError, match=r'droppable=\["bank"\]') as caught:
        wal.JSON(holder(CARDS["dataclass"])).decode(b'{"Paid":{"method":{"bank":{"code":1},"number":""}} }')
    assert "union" not in str(caught.value)


def with_init_var(decorate=dataclass, annotation=str):
    @decorate
    class Login:
        user: annotation
        password: InitVar[str]

        def __post_init__(self, password):
            pass

    return Login


LOGIN = with_init_var()


@pytest.mark.parametrize(
    "value",
    [
        LOGIN("ada", "secret"),
        holder(LOGIN)(LOGIN("ada", "secret")),
        with_init_var(annotation=CARDS["required"] | Cheque)(Cheque("1"), "secret"),
        with_init_var(pydantic.dataclasses.dataclass)("ada", "secret"),
        pydantic.create_model("Session", login=LOGIN).model_construct(login=LOGIN("ada", "secret")),
    ],
    ids=["alone", "nested", "beside a union", "pydantic dataclass", "in a model"],
)
def test_an_init_var_is_named(value):
    with pytest.raises(wal.RecordTypeError, match=r"An InitVar is not stored.* Make it a field"):
        round_trip(value)


def test_two_members_of_one_name_are_told_apart():
    one, other = (make_dataclass("Created", [("id", int)], module=each) for each in ("orders", "users"))
    with pytest.raises(wal.RecordTypeError, match=r"orders\.Created and users\.Created.* @wal\.stored_as"):
        wal.JSON(holder(one | other))
    other = wal.stored_as("UserCreated")(make_dataclass("Created", [("id", int)]))
    assert round_trip(value := holder(list[one | other])([one(1), other(2)])) == value
