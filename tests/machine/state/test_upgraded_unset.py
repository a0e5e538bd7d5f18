"""A pydantic model that an upgrade of the state passes on keeps its unset fields."""

from copy import deepcopy
from dataclasses import dataclass, make_dataclass
from decimal import Decimal

import msgspec
import pydantic
import pytest

import wal
from support.machines import nothing
from support.random_classes import assert_same


class Patch(pydantic.BaseModel, frozen=True):
    name: str | None = None
    email: str | None = None
    x: Decimal = Decimal(0)


class Batch(pydantic.BaseModel):
    first: Patch | None = None
    listed: list[Patch] = []
    by_number: dict[int, Patch] = {}
    by_price: dict[Decimal, pydantic.RootModel[list[Patch]]] = {}


@dataclass(frozen=True)
class Waiting:
    patch: Patch


class Row(msgspec.Struct, array_like=True, tag=True):
    patch: Patch


class Renamed(pydantic.BaseModel):
    """Its serializer writes other keys than the paths of its unset fields have."""

    patch: Patch = Patch()
    note: str = ""

    @pydantic.model_serializer(mode="wrap")
    def serialize(self, inner):
        return {key: item for key, item in inner(self).items() if key in self.model_fields_set}


def ada():
    return Patch(name="Ada")


def erase():
    return Patch(email=None)


PLACES = {
    "list": (list[Patch], [ada(), erase()]),
    "dict": (dict[int, Patch | None], {1: ada(), 2: None, 3: erase()}),
    "tuple": (tuple[int, Patch], (1, ada())),
    "set": (set[Patch], {ada(), erase()}),
    "dataclass in a set": (frozenset[Waiting], frozenset({Waiting(ada()), Waiting(erase())})),
    "key": (dict[Patch, int], {ada(): 1, erase(): 2}),
    "tuple in a key": (dict[tuple[int, Waiting], int], {(1, Waiting(ada())): 1}),
    "array-like Struct": (list[Row], [Row(ada())]),
    "union": (list[Patch | Waiting], [ada(), Waiting(erase())]),
    "model": (Batch, Batch(listed=[ada(), erase()], by_number={7: ada()}, by_price={Decimal("1.5"): [erase()]})),
    "serializer": (list[Renamed], [Renamed(note="a"), Renamed(patch=ada())]),
}


def upgraded(path, before, after, upgrade):
    with wal.StateMachine(path, nothing, before) as machine:
        machine.update(b"")
        machine.snapshot()
    with wal.StateMachine(path, nothing, after, version=1, upgrades={0: upgrade}) as machine:
        return machine.state


def state_of(annotation, content):
    return make_dataclass("State", [("content", annotation), ("note", str, "")])(content)


def fields_set(value):
    """Return the fields that are set, for each model in a value."""
    if isinstance(value, (set, frozenset)):
        return sorted(map(fields_set, value), key=repr)
    if isinstance(value, (dict, list, tuple)):
        return [*map(fields_set, value.items() if isinstance(value, dict) else value)]
    if isinstance(value, pydantic.BaseModel):
        return [sorted(value.model_fields_set), fields_set(vars(value))]
    return fields_set(value.patch) if hasattr(value, "patch") else None


@pytest.mark.one_quick_case
@pytest.mark.parametrize("copy", [lambda old: old, deepcopy], ids=["in place", "copied"])
@pytest.mark.parametrize("place", PLACES)
def test_an_upgrade_that_changes_another_field_keeps_what_is_unset(memory, place, copy):
    def upgrade(old):
        (new := copy(old))["note"] = "new"
        return new

    state = state_of(*PLACES[place])
    new = upgraded(memory, state, state, upgrade)
    assert (new.content, new.note) == (state.content, "new")
    assert fields_set(new.content) == fields_set(state.content)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda patch: {**patch, "name": "Bob"}, {"name"}),
        (lambda patch: {key: item for key, item in patch.items() if key != "name"}, set()),
        (lambda patch: {**patch, "email": "ada@example.com"}, {"name", "email"}),
        (lambda patch: {"email": patch.pop("email"), **patch}, {"name", "email"}),
        (lambda patch: {"name": "Ada", "x": "0"}, {"name", "x"}),
        (lambda patch: Patch(**patch), {"name", "email", "x"}),
    ],
)
def test_a_field_becomes_set_only_if_the_upgrade_writes_it(memory, change, expected):
    before, after = state_of(list[Patch], [ada()]), state_of(Batch, Batch())
    new = upgraded(memory, before, after, lambda old: {"content": {"first": change(old["content"][0])}})
    assert new.content.first.model_fields_set == expected


def test_a_state_that_is_a_model_keeps_its_own_unset_fields(memory):
    new = upgraded(memory, Batch(first=ada()), Batch(), lambda old: {**old, "listed": [old["first"]]})
    assert_same(Batch(first=ada(), listed=[ada()]), new)


def test_an_unset_field_keeps_its_value_if_the_default_has_changed(memory):
    before, after = (pydantic.create_model("State", size=(int, size)) for size in (1, 2))
    new = upgraded(memory, before(), after(), dict)
    assert (new.size, new.model_fields_set) == (1, set())


def test_a_serializer_that_omits_unset_fields_loses_no_value_in_an_upgrade(memory):
    new = upgraded(memory, pydantic.create_model("State", note=(str, "old"))(), Renamed(), dict)
    assert new.note == "old"


def test_a_field_that_a_members_own_upgrade_fills_is_set(memory):
    def release(declare):
        member = declare(pydantic.create_model("Member", __base__=Patch))
        return state_of(member | Waiting, member(name="Ada"))

    fill = wal.stored_as("Member.2", upgrades={"Member": lambda old: {**old, "x": "5"}})
    new = upgraded(memory, release(lambda cls: cls), release(fill), dict)
    assert new.content.model_dump(exclude_unset=True) == {"name": "Ada", "x": 5}


@pytest.mark.parametrize("name", ["email", "x"])
def test_a_field_that_is_added_again_in_place_is_set(memory, name):
    def upgrade(old):
        old["content"][name] = old["content"].pop(name)
        return old

    state = state_of(Patch, ada())
    assert upgraded(memory, state, state, upgrade).content.model_fields_set == {"name", name}


def test_a_model_that_becomes_a_dict_has_no_list_of_unset_fields(memory):
    new = upgraded(memory, state_of(list[Patch], [ada()]), state_of(list[dict], []), lambda old: old)
    assert new.content == [{"name": "Ada", "email": None, "x": "0"}]


def test_bytes_are_kept_if_their_class_becomes_a_model(memory):
    before, after = make_dataclass("State", [("token", bytes)]), pydantic.create_model("State", token=(bytes, b""))
    assert upgraded(memory, before(b"abc"), after(), lambda old: old).token == b"abc"
