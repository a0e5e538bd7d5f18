"""An attrs class whose default comes from ``self`` can be nested, although msgspec refuses it."""

from dataclasses import dataclass, make_dataclass
from typing import NamedTuple

import attrs
import msgspec
import pytest

import wal


@attrs.frozen
class Signup:
    name: str
    login: str = attrs.Factory(lambda self: self.name.lower(), takes_self=True)


@dataclass
class Logout:
    login: str


ROOT, ADA = Signup("Root", "admin"), Signup("Ada")
FIELDS = [
    (list[Signup], [ROOT, ADA]),
    (Signup, ROOT),
    (Signup | None, None),
    (dict[int, tuple[Signup, int]], {1: (ROOT, 2)}),
    (frozenset[Signup], frozenset([ROOT, ADA])),
    (list[Signup | Logout], [ROOT, Logout("ada")]),
]


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("annotation", "value"), FIELDS)
@pytest.mark.parametrize("define", [make_dataclass, msgspec.defstruct])
def test_it_keeps_its_stored_value_in_a_record_and_in_a_state(memory, define, annotation, value):
    codec = wal.JSON(cls := define("Users", [("users", annotation)]))
    assert codec.decode_many(codec.encode_many([cls(value)] * 3)) == [codec.decode(codec.encode(cls(value)))] * 3
    assert codec.decode(codec.encode(cls(value))) == cls(value)
    for apply in lambda state, event: None, pytest.fail:
        with wal.StateMachine(memory, apply, cls(value), codec=wal.JSON(int)) as machine:
            if apply is not pytest.fail:
                machine.update(1)
                machine.snapshot()
            assert machine.state == cls(value)


def test_an_old_record_gets_the_computed_default_but_loses_no_field():
    codec = wal.JSON(cls := make_dataclass("Users", [("users", list[Signup])]))
    assert codec.encode(cls([ROOT])) == b'{"Users":{"users":[{"name":"Root","login":"admin"}]} }'
    assert codec.decode(b'{"Users":{"users":[{"name":"Ada"}]} }') == cls([Signup("Ada", "ada")])
    with pytest.raises(wal.RecordTypeError, match="has age, which is no field of Signup"):
        codec.decode(b'{"Users":{"users":[{"name":"Ada","login":"ada","age":36}]} }')


def test_a_place_that_cannot_hold_it_gets_advice():
    class Row(NamedTuple):
        signup: Signup

    with pytest.raises(wal.RecordTypeError, match=r"NamedTuple.* Compute that default in __attrs_post_init__"):
        wal.JSON(make_dataclass("Users", [("row", Row)]))
