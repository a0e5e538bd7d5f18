"""What an upgrade of a snapshot gets, and what it may return."""

import math
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any, NamedTuple, TypedDict
from uuid import UUID

import attrs
import msgspec
import pydantic
import pytest

import wal
from wal._machine.state.default_codec import StateCodec

NOON = datetime(2024, 1, 1, 12, tzinfo=UTC)


@dataclass(frozen=True)
class Place:
    row: int = 0
    path: tuple[int, ...] = ()


class Point(NamedTuple):
    x: int


class Options(TypedDict, total=False):
    color: str


class Cat(msgspec.Struct, tag=True, rename="upper"):
    lives: int = 9


@attrs.define
class Shelf:
    _lent: int = 0


class Seat(pydantic.BaseModel, extra="forbid"):
    guest: str = pydantic.Field("", alias="guestName")
    note: str | None = None


class Hall(pydantic.BaseModel):
    seats: dict[int, Seat] = {}
    logo: bytes = b""
    plan: Path | None = None
    opened: datetime | None = None
    price: float | None = None


@dataclass
class Site:
    places: dict[Place, int] = field(default_factory=dict)
    taken: set[Place] = field(default_factory=set)
    days: dict[UUID, date] = field(default_factory=dict)
    logo: bytearray = field(default_factory=bytearray)
    extras: dict[Any, Any] = field(default_factory=dict)
    options: Options = field(default_factory=dict)
    point: Point | None = None
    cats: list[Cat] = field(default_factory=list)
    seats: list[Seat] = field(default_factory=list)
    visits: int = 0


def plain(state):
    return StateCodec(0).decode_without_class(StateCodec(state).encode(state))


@pytest.mark.parametrize(
    "state",
    [
        Site({Place(1, (2, 3)): 4}, {Place(5), Place(6)}, {UUID(int=1): NOON.date()}, bytearray(b"\xff")),
        Site(extras={1: NOON, (2, 3): b"\xff"}, options={"color": "red"}, point=Point(1), cats=[Cat()]),
        Site(seats=[Seat(guestName="ada")]),
        Hall(seats={7: Seat()}, logo=b"logo", plan=Path("a"), opened=NOON),
        pydantic.RootModel[dict[str, Seat]]({"a": Seat()}),
        Shelf(3),
        {"__unset__": ["b"]},
        5,
    ],
)
def test_a_state_survives_an_upgrade_that_changes_nothing(state):
    codec = StateCodec(state)
    assert codec.convert(plain(state)) == state
    assert codec.convert(state) == state


def test_plain_data_keeps_what_has_no_text_form():
    old = plain(Site({Place(1, (2,)): 4}, days={UUID(int=1): NOON.date()}, extras={1: NOON, 2: b"\xff"}))
    assert [*old["places"].items()] == [({"row": 1, "path": (2,)}, 4)]
    assert old["days"] == {str(UUID(int=1)): "2024-01-01"}
    assert old["extras"] == {1: NOON, 2: b"\xff"}


def test_plain_data_has_no_unset_fields_but_a_key_of_that_name():
    seat = {"guest": "", "note": None}
    assert plain(Hall(seats={7: Seat()})) == {
        "seats": {"7": seat},
        "logo": "",
        "plan": None,
        "opened": None,
        "price": None,
    }
    for extras in {"__unset__": 1}, {"a": 1, "__unset__": ["b"]}, {"__unset__": ["a"], "a": 1}, {"__unset__": []}:
        old = plain(Site(seats=[Seat()], extras=extras))
        assert (old["seats"], old["extras"]) == ([seat], extras)


def test_an_upgrade_may_mix_instances_and_plain_data():
    seats = {1: Seat(guestName="ada"), "2": {"guestName": "bo"}}
    hall = StateCodec(Hall()).convert({"seats": seats, "logo": b"logo", "plan": Path("a"), "opened": NOON})
    assert hall == Hall(seats=seats, logo=b"logo", plan=Path("a"), opened=NOON)
    assert hall.seats[1].model_fields_set == {"guest"}
    site = StateCodec(Site()).convert({"places": {Place(1): 2}, "taken": {Place(3)}, "seats": [Seat(note="x")]})
    assert vars(site) == vars(Site({Place(1): 2}, {Place(3)}, seats=[Seat(note="x")]))
    assert site.seats[0].model_fields_set == {"note"}


@pytest.mark.parametrize(
    ("initial", "value", "message"),
    [
        (Site(), {"vists": 1}, "Site.vists is not a field"),
        (Site(), {"taken": [{"rwo": 1}]}, "rwo is not a field"),
        (Site(), {"options": {"colour": "red"}}, r"Site.options\[\.\.\.\] is not a field"),
        (Site(), {"cats": [{"type": "Cat", "lives": 1}]}, r"Site.cats\[\.\.\.\].lives is not a field"),
        (Site(), {"visits": "many"}, "Expected `int`"),
        (Site(), {"extras": {"place": Place()}}, "would be read back"),
        (Site(), Site(extras={"pair": (1, 2)}), "would be read back"),
        (Site(), None, "Expected `object`"),
        (Site(), Place(), "would be read back"),
        (Hall(), {"saets": {}}, "Hall.saets is not a field"),
        (Hall(), {"price": math.inf}, "would be read back"),
    ],
)
def test_an_upgrade_that_does_not_fit_is_refused(initial, value, message):
    with pytest.raises(wal.RecordTypeError, match=message):
        StateCodec(initial).convert(value)
