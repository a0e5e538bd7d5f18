"""States that need more than msgspec: with frozen keys beside a converter, under freezegun, and with hooks."""

import copy
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from typing import NamedTuple

import attrs
import msgspec
import pydantic
import pytest
from freezegun import freeze_time

import wal
from wal._machine.state.default_codec import StateCodec


def restored(path, initial, **values):
    """Return a state with these values after a snapshot and a restart, which cannot replay the event."""

    def apply(state, event):
        for name, value in values.items():
            setattr(state, name, copy.copy(value))

    with wal.StateMachine(path, apply, initial) as machine:
        machine.update(b"")
        machine.snapshot()
        machine.verify()
    with wal.StateMachine(path, lambda state, event: 1 / 0, initial) as machine:
        return machine.state


@dataclass(frozen=True)
class Cell:
    row: int


@attrs.frozen
class Name:
    text: str = attrs.field(default="", converter=str.lower)


@attrs.frozen
class Route:
    stops: tuple[Name, ...] = attrs.field(converter=tuple)
    start: Cell = Cell(0)


class Move(NamedTuple):
    cell: Cell
    by: Name


class Square(msgspec.Struct, frozen=True):
    row: int


class Seat(pydantic.BaseModel, frozen=True):
    row: int


KEYS = [
    (Cell, Cell(1)),
    (Cell | None, Cell(1)),
    (Name, Name("Ada")),
    (Route, Route([Name("Ada")])),
    (Move, Move(Cell(1), Name("Ada"))),
    (tuple[Cell, Name], (Cell(1), Name("Ada"))),
    (frozenset[Route], frozenset([Route([Name("Ada")])])),
    (Square, Square(1)),
    (Seat, Seat(row=1)),
]


@pytest.mark.parametrize(("kind", "key"), KEYS)
def test_a_frozen_key_beside_a_converter_is_stored(path, kind, key):
    board = make_dataclass("Board", [("stones", dict[kind, Name]), ("player", Name)])
    assert restored(path, board({}, Name()), stones={key: Name("Bo")}).stones == {key: Name("Bo")}


def test_an_undeclared_key_beside_a_converter_is_refused(path):
    board = make_dataclass("Board", [("stones", dict), ("player", Name)])
    with pytest.raises(wal.RecordTypeError, match=r"Board\.stones .* annotation"):
        restored(path, board({}, Name()), stones={Cell(1): 1})


def library(has_converter):
    """Under freezegun, ``date`` and ``datetime`` are its own classes here."""
    fields = [("since", dict[date, datetime]), ("last", datetime | None), ("name", Name if has_converter else str)]
    return make_dataclass("Library", fields)({}, None, Name() if has_converter else "")


@pytest.mark.one_quick_case
@pytest.mark.parametrize("has_converter", [False, True])
@pytest.mark.parametrize("is_defined_before", [False, True])
def test_a_state_has_snapshots_under_freezegun_and_afterwards(tmp_path, is_defined_before, has_converter):
    def check(name):
        values = {"since": {date.today(): datetime.now(UTC)}, "last": datetime.now()}
        state = restored(tmp_path / name, initial, **values)
        assert (state.since, state.last) == (values["since"], values["last"])

    initial = library(has_converter)
    with freeze_time("2024-05-05 12:00:00.25"):
        initial = initial if is_defined_before else library(has_converter)
        check("frozen")
    check("afterwards")


@dataclass
class Shop:
    orders: list[str] = field(default_factory=list)
    note: str | None = None
    opened: datetime = datetime(2020, 1, 1, tzinfo=UTC)

    def __post_init__(self):
        self.orders, self.note, self.opened = [], None, datetime(2020, 1, 1, tzinfo=UTC)


@attrs.define
class Stall:
    visits: int = 0

    def __attrs_post_init__(self):
        self.visits = 0


class Kiosk(pydantic.BaseModel):
    visits: int = 0

    def model_post_init(self, context):
        self.visits = 0


@pytest.mark.parametrize(
    ("initial", "values", "hook"),
    [
        (Shop(), {"orders": ["lamp"]}, "Shop.__post_init__"),
        (Shop(), {"note": "closed"}, "Shop.__post_init__"),
        (Shop(), {"opened": datetime(2024, 5, 5, tzinfo=UTC)}, "Shop.__post_init__"),
        (Stall(), {"visits": 1}, "Stall.__attrs_post_init__"),
        (Kiosk(), {"visits": 1}, "model_post_init of Kiosk"),
    ],
)
def test_a_refusal_names_the_hook_that_changes_the_state(tmp_path, initial, values, hook):
    with pytest.raises(wal.RecordTypeError, match=hook):
        restored(tmp_path / "root", initial, **values)
    inner, town = copy.copy(initial), make_dataclass("Town", [("shops", dict[str, type(initial)])])
    for name, value in values.items():
        setattr(inner, name, value)
    with pytest.raises(wal.RecordTypeError, match=hook):
        restored(tmp_path / "inner", town({}), shops={"corner": inner})


def test_a_refusal_names_no_hook_of_another_field(path):
    town = make_dataclass("Town", [("shop", Shop), ("names", list)])
    with pytest.raises(wal.RecordTypeError, match="annotation") as caught:
        restored(path, town(Shop(), []), names=[(1, 2)])
    assert "post_init" not in str(caught.value)


@pytest.mark.parametrize("data", [b"", b"\xde", b"\xde\x00", b"\x81\xa1n"])
def test_bytes_that_are_no_messagepack_give_no_state_with_a_converter(data):
    @attrs.define
    class Counted:
        count: int = attrs.field(default=0, converter=int)

    with pytest.raises(msgspec.DecodeError):
        StateCodec(Counted()).decode(data)
