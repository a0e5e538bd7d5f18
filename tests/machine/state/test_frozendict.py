"""The ``frozendict`` of Python 3.15 is checked like a dict."""

import dataclasses
from collections import Counter
from typing import Any

import attrs
import msgspec.inspect
import pydantic
import pytest

import wal
from wal._machine.state.default_codec import StateCodec
from wal._machine.state.differences import describe_difference


@dataclasses.dataclass
class Account:
    balance: int = 0


@dataclasses.dataclass(eq=False)
class Member:
    name: str = "ada"


@attrs.define
class Card:
    _pin: int = 0


class Note(pydantic.BaseModel):
    text: str = ""
    pinned: bool = False


class Doubling(frozendict):
    def __new__(cls, items):
        return super().__new__(cls, {key: 2 * item for key, item in items.items()})


def holding(annotation, content):
    return dataclasses.make_dataclass("Holder", [("content", annotation)])(content)


def test_a_state_that_shares_an_object_through_it_is_replayed_instead(path):
    def apply(bank, cents):
        if not bank.content[0]:
            bank.content = {1: (account := Account())}, frozendict(ada=account)
        bank.content[0][1].balance += cents

    initial = holding(tuple[dict[int, Account], frozendict[str, Account]], ({}, frozendict()))
    with wal.StateMachine(path, apply, initial, codec=wal.JSON(int)) as machine:
        machine.update(100)
        with pytest.raises(wal.RecordTypeError, match=r"referenced twice.*content\[\.\.\.\]\[\.\.\.\]"):
            machine.snapshot()
    with wal.StateMachine(path, apply, initial, codec=wal.JSON(int)) as machine:
        machine.update(50)
        assert machine.state.content[1]["ada"].balance == 150


def test_a_key_that_is_referenced_twice_is_refused():
    state = holding(tuple[Member, frozendict[Member, int]], (member := Member(), frozendict({member: 1})))
    with pytest.raises(wal.RecordTypeError, match=r"referenced twice.*a key of"):
        StateCodec(state).encode(state)


def test_one_that_is_referenced_twice_is_stored_unless_it_holds_a_mutable_object():
    state = holding(list[frozendict[str, int]], [frozendict(a=1)] * 2)
    assert StateCodec(state).decode(StateCodec(state).encode(state)) == state
    state = holding(list[frozendict[str, list[int]]], [frozendict(a=[1])] * 2)
    with pytest.raises(wal.RecordTypeError, match="referenced twice"):
        StateCodec(state).encode(state)


@pytest.mark.parametrize(("annotation", "item"), [(dict[str, int], Counter("a")), (int, True), (Any, Counter("a"))])
def test_an_item_that_would_change_its_type_is_refused(annotation, item):
    value = holding(frozendict[str, annotation], frozendict(a=item))
    for codec in wal.JSON(type(value)), StateCodec(value):
        with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
            codec.encode(value)


@pytest.mark.parametrize(
    "item", [Account(5), Member(), Card(7), Note(text="a"), [1.5]], ids=lambda each: type(each).__name__
)
def test_what_a_dict_may_hold_comes_back(item):
    value = holding(frozendict[str, type(item)], frozendict(b=item))
    for codec in wal.JSON(type(value)), StateCodec(value):
        back = codec.decode(codec.encode(value)).content
        assert (type(back), repr(back)) == (frozendict, repr(value.content))


def test_the_unset_fields_of_a_model_in_it_stay_unset():
    value = holding(frozendict[str, Note], frozendict(a=Note(text="a")))
    codec = wal.JSON(type(value))
    assert codec.decode(codec.encode(value)).content["a"].model_fields_set == {"text"}


def test_an_upgrade_may_not_lose_a_field_in_it():
    codec = StateCodec(holding(frozendict[str, Account], frozendict()))
    for kind in dict, frozendict:
        assert codec.convert({"content": kind(ada={"balance": 5})}).content == {"ada": Account(5)}
        with pytest.raises(wal.RecordTypeError, match="cents is not a field"):
            codec.convert({"content": kind(ada={"cents": 5})})


def test_a_field_that_was_dropped_from_a_class_in_it_is_reported():
    codec = StateCodec(holding(frozendict[str, Account], frozendict()))
    data = msgspec.msgpack.encode({"content": {"ada": {"balance": 5, "cents": 1}}})
    assert codec.load(data)[1] == ["Account.cents is dropped"]


def test_verify_names_a_difference_in_it():
    assert describe_difference([frozendict(a=Member())], [frozendict(a=Member())], None, shows_contents=True) is None
    assert "['a']" in describe_difference(
        [frozendict(a=Counter("a"))], [frozendict(a={"a": 1})], None, shows_contents=True
    )
    assert "another order" in describe_difference(
        [frozendict(a=1, b=2)], [frozendict(b=2, a=1)], None, shows_contents=True
    )
    assert "lack the key 'a'" in describe_difference([frozendict(a=1)], [frozendict(b=1)], None, shows_contents=True)


def test_pickle_keeps_what_it_shares_and_refuses_a_subclass_that_converts_twice():
    codec = wal.Pickle()
    account, accounts = codec.decode(codec.encode([account := Account(), frozendict(ada=account)]))
    assert accounts["ada"] is account
    with pytest.raises(wal.RecordTypeError, match="a Doubling would have other contents"):
        codec.encode([Doubling({"a": 1})])
