"""Classes on which msgspec or pydantic would hang, crash, leak or lose data."""

import gc
import weakref
from collections.abc import Iterable
from dataclasses import make_dataclass
from typing import Annotated, Any

import msgspec
import pydantic
import pytest

import wal

type Growing[T] = tuple[T, list[Growing[list[T]]]]
type Stopped[T] = tuple[T, list[Any]]
type Count = Annotated[int, msgspec.Meta(ge=0)]

Other = make_dataclass("Other", [])


def holder(kind):
    return make_dataclass("Holder", [("held", kind | None, None)])


@pytest.fixture(params=["record", "state", "member of a record", "member of a state"])
def accept(request, memory):
    def accept(kind):
        cls = make_dataclass("Outer", [("member", holder(kind) | Other | None, None)])
        cls = cls if "member" in request.param else holder(kind)
        if "record" in request.param:
            wal.JSON(cls)
        else:
            wal.StateMachine(memory, lambda state, event: None, cls()).close()

    return accept


@pytest.mark.parametrize(
    ("kind", "advice", "corrected"),
    [
        (Growing[int], "Write typing.Any where it does", Stopped[int]),
        (tuple[int, int] | Count, "Drop the bound", tuple[int, int] | int),
        (list[tuple[int, int] | Count], "a tuple of any length", list[tuple[int, ...] | Count]),
    ],
    ids=["alias", "bound", "bound in a list"],
)
def test_an_annotation_that_msgspec_does_not_survive_is_refused_until_it_is_corrected(accept, kind, advice, corrected):
    with pytest.raises(wal.RecordTypeError, match=advice):
        accept(kind)
    accept(corrected)


def test_a_model_whose_new_needs_an_argument_is_refused():
    class Visit(pydantic.BaseModel):
        page: str

        def __new__(cls, *, page):
            return super().__new__(cls)

    with pytest.raises(wal.RecordTypeError, match="__new__"):
        wal.JSON(Visit).encode(Visit(page="/"))


def test_a_model_that_was_rebuilt_without_a_field_is_refused():
    class User(pydantic.BaseModel):
        email: str = ""

    codec = wal.JSON(User)
    User.model_fields["email"].exclude = True
    User.model_rebuild(force=True)
    with pytest.raises(wal.RecordTypeError, match=r"User.email"):
        codec.encode(User(email="ada@example.org"))


def test_the_check_of_an_upgrade_does_not_consume_an_iterable():
    series = pydantic.create_model("Series", numbers=(Iterable[int], ...))
    cls = make_dataclass("New", [("payload", Any)])
    wal.stored_as("New", upgrades={"Old": lambda old: cls([series(**old)])})(cls)
    assert [*wal.JSON(cls).decode(b'{"Old":{"numbers":[1,2]} }').payload[0].numbers] == [1, 2]


def test_a_cycle_through_a_list_that_post_init_has_given_a_struct_is_collected():
    class Node(msgspec.Struct, weakref=True):
        links: list | None = None

        def __post_init__(self):
            self.links = self.links or []

    nodes = wal.JSON(Node).decode_many([b'{"Node":{"links":null} }'] * 5)
    references = [weakref.ref(each) for each in nodes if not each.links.append(each)]
    del nodes
    gc.collect()
    assert [each() for each in references] == [None] * 5
