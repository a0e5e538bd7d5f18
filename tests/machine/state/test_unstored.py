"""What a snapshot cannot hold: a default stays on its class, and an attribute that is not a field is refused."""

import enum
import logging
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, TypeVar

import attr
import msgspec
import pydantic
import pytest

import wal

T = TypeVar("T")

pytestmark = pytest.mark.filterwarnings("error")


class Status(enum.StrEnum):
    OPEN = "open"


@dataclass(frozen=True)
class Nobody:
    name: str = field(init=False, default=None)


DEFAULTS = {
    "None": (str, None),
    "int for Decimal": (Decimal, 0),
    "enum for str": (str, Status.OPEN),
    "tuple for Any": (Any, (1, 2)),
    "out of range": (Annotated[int, msgspec.Meta(ge=1)], 0),
    "logger": (Any, logging.getLogger("shop")),
    "only for JSON": (Path, Path("a")),
    "nested": (Nobody, Nobody()),
}


def no_argument(hint, default):
    return make_dataclass("Item", [("value", hint, field(init=False, default=default))])


def own_init(hint, default):
    return make_dataclass("Item", [("value", hint, default)], init=False)


def generic(hint, default):
    return make_dataclass("Item", [("value", T, field(init=False, default=default))], bases=(Generic[T],))[hint]


def machine(path, apply, initial, **options):
    return wal.StateMachine(path, apply, initial, codec=wal.JSON(int), **options)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("make", "name"), [*((no_argument, name) for name in DEFAULTS), (own_init, "None"), (generic, "None")]
)
def test_a_default_that_cannot_be_stored_stays_on_its_class(tmp_path, make, name):
    hint, default = DEFAULTS[name]
    item = make(hint, default)
    state = make_dataclass("State", [("items", list[item])])
    upgraded = {"version": 2, "upgrades": {1: lambda old: {"items": [*old["items"], item()]}}}
    for options, count in ({"version": 1}, 1), ({"version": 1}, 2), (upgraded, 4), (upgraded, 5):
        with machine(tmp_path, lambda state, _: state.items.append(item()), state([]), **options) as opened:
            opened.update(1)
            opened.snapshot()
            opened.verify()
            assert [repr(each.value) for each in opened.state.items] == [repr(default)] * count


def test_a_value_that_replaces_such_a_default_is_stored(tmp_path):
    def apply(state, event):
        if event:
            state.value = str(event)

    item = no_argument(str, None)
    for event, before in (0, None), (7, None), (0, "7"):
        with machine(tmp_path, apply, item()) as opened:
            assert opened.state.value == before
            opened.update(event)
            opened.snapshot()


def test_a_default_in_the_initial_state_gets_the_type_of_its_field(tmp_path):
    def add(state, event):
        state.value += event

    for total in 1, 2:
        with machine(tmp_path, add, no_argument(Decimal, 0)()) as opened:
            opened.update(1)
            opened.snapshot()
            opened.verify()
            assert repr(opened.state.value) == repr(Decimal(total))


def test_a_default_that_does_not_fit_is_kept_behind_a_converter(tmp_path):
    item = no_argument(str, None)
    state = attr.make_class("State", {"items": attr.ib(type=list[item], converter=list)})
    with machine(tmp_path, lambda *_: None, state([item()])) as opened:
        assert opened.state.items == [item()]


class Counter(pydantic.BaseModel):
    count: int = 0


def remember(state, event):
    state._seen = getattr(state, "_seen", 0) + event


@pytest.mark.parametrize("codec", [None, wal.JSON(Counter)])
def test_a_snapshot_does_not_lose_an_underscore_attribute(tmp_path, codec):
    with machine(tmp_path, remember, Counter(), state_codec=codec) as opened:
        opened.update(2)
        with pytest.raises(wal.RecordTypeError, match="_seen"):
            opened.snapshot()
    with machine(tmp_path, remember, Counter(), state_codec=codec) as opened:
        assert opened.state._seen == 2


@pytest.mark.parametrize("codec", [None, wal.JSON(Counter)])
def test_an_upgrade_does_not_lose_an_underscore_attribute(tmp_path, codec):
    def upgrade(old):
        remember(new := Counter(), 1)
        return new

    with machine(tmp_path, lambda *_: None, Counter(), state_codec=codec, version=1) as opened:
        opened.update(1)
        opened.snapshot()
    with pytest.raises(wal.RecordTypeError, match="_seen"):
        machine(tmp_path, remember, Counter(), state_codec=codec, version=2, upgrades={1: upgrade})


def test_verify_sees_an_underscore_attribute(tmp_path):
    with machine(tmp_path, remember, Counter()) as opened:
        opened.update(1)
        with pytest.warns(RuntimeWarning, match="can have no snapshot"):
            opened.verify()
        opened.state._seen = 5
        with pytest.raises(wal.WALError, match="_seen"):
            opened.verify()


def test_a_refusal_that_sets_an_underscore_attribute_is_undone(tmp_path):
    def careless(state, event):
        remember(state, event)
        raise ValueError("refused")

    with machine(tmp_path, careless, Counter()) as opened:
        with pytest.raises(ValueError, match="refused"):
            opened.update(1)
        assert not hasattr(opened.state, "_seen")
