"""What ``apply`` may return, and that a result which may be an accident never replaces the state."""

import json
from abc import ABC
from collections import Counter, OrderedDict, UserDict, deque
from dataclasses import dataclass, field, replace
from types import new_class
from typing import TYPE_CHECKING, Annotated, ClassVar, Generic, NamedTuple, Self, TypeVar

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.machines import nothing
from support.shops import order
from wal.stores import MemoryStore

if TYPE_CHECKING:
    from decimal import Context

PICKLE = {"state_codec": wal.Pickle()}


@pytest.fixture(params=["watched", "unwatched"])
def watched_or_not(request):
    if request.param == "unwatched":
        request.getfixturevalue("unwatched")


def log_in(sessions, event):
    sessions[event.account] = {"role": "guest"} if event.cents else {}


STRAY_RESULTS = {
    "popped": lambda sessions: sessions.pop("ada"),
    "popped and empty": lambda sessions: sessions.pop("bob"),
    "added": lambda sessions: sessions.setdefault("cy", {"role": "admin"}),
    "added and empty": lambda sessions: sessions.setdefault("cy", {}),
    "an answer": lambda sessions: sessions.pop("ada") and {"ok": True},
    "the last one": lambda sessions: [sessions.pop("bob"), sessions.pop("ada")][1],
    "changed": lambda sessions: sessions["ada"].update(role="admin") or sessions["ada"],
    "only an answer": lambda sessions: {"ok": True},
    "a copy": lambda sessions: sessions | {"cy": {}},
    "another class": lambda sessions: sessions.pop("ada")["role"],
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("options", [{}, PICKLE], ids=["default", "Pickle"])
def test_a_stray_result_is_refused_and_leaves_no_trace(shops, options, watched_or_not):
    def apply(sessions, event):
        return STRAY_RESULTS[event.account](sessions) if event.cents < 0 else log_in(sessions, event)

    expected = {"ada": {"role": "guest"}, "bob": {}}
    with shops(apply, {}, **options) as machine:
        machine.update(order(1, "ada"))
        machine.snapshot()
        machine.update(order(0, "bob"))
        for name in STRAY_RESULTS:
            for call in machine.update, lambda event: machine.transact(lambda tx: tx.update(event)):
                with pytest.raises(TypeError, match="None"):
                    call(order(-1, name))
                assert machine.state == expected
        assert [index for index, _ in machine.events()] == [1, 2]
    assert shops.stored(apply, {}, **options) == expected


def test_new_state_replaces_the_state_for_transactions_readers_and_restarts(shops):
    def apply(stock, event):
        if not event.cents:
            return wal.NewState({})
        return wal.NewState(stock | {event.account: event.cents})

    def restock(tx):
        tx.update(order(0))
        assert tx.state == {}
        tx.update(order(2, "bob"))

    with shops(apply, {}) as machine:
        machine.update(order(1))
        with shops.reader(apply, {}) as reader:
            machine.transact(restock)
            assert reader.peek(dict) == machine.state == {"bob": 2}
        machine.verify(rebuild=True)
    assert shops.stored(apply, {}) == {"bob": 2}


def test_a_log_whose_events_have_replaced_the_state_opens_only_with_new_state(shops):
    def bare(sessions, event):
        return log_in(sessions, event) if event.cents else sessions.pop(event.account)

    def wrapped(sessions, event):
        return None if (result := bare(sessions, event)) is None else wal.NewState(result)

    with shops(nothing, {}) as machine:  # the log has only the events, whatever was made of them
        machine.update(order(1))
        with shops.reader(bare, {}) as reader:
            machine.update(order(0))
            with pytest.raises(TypeError, match=r"(?s)wal\.NewState.*event 2"):
                reader.peek(dict)
    for open_it in shops, shops.reader:
        with pytest.raises(TypeError, match=r"(?s)wal\.NewState.*event 2"):
            open_it(bare, {})
    with shops.reader(wrapped, {}) as reader:
        assert reader.peek(dict) == shops.stored(wrapped, {}) == {"role": "guest"}


@pytest.mark.parametrize("new", [None, [], wal.NewState({})])
def test_the_default_codec_takes_no_new_state_of_another_class(new):
    with wal.StateMachine(MemoryStore(), lambda *_: wal.NewState(new), {"a": 1}) as machine:
        with pytest.raises(TypeError, match="must return the new dict"):
            machine.update(b"")
        assert machine.state == {"a": 1}


def test_new_state_may_hold_none():
    with wal.StateMachine(MemoryStore(), lambda *_: wal.NewState(None), 1, **PICKLE) as machine:
        machine.update(b"")
        assert machine.state is None


@dataclass
class Folder:
    folders: dict[str, Folder] = field(default_factory=dict)


class Album(Folder):
    pass


@attrs.define
class Chain:
    previous: Self | None = None


class Thread(pydantic.BaseModel):
    replies: list[Annotated[Thread, "a reply"]] = []


type Branches = list[Tree]


class Tree(msgspec.Struct):
    branches: Branches = []


class PlainFolder:
    folders: dict[str, PlainFolder]


@dataclass
class Unresolved:
    context: Context | None = None
    parent: Unresolved | None = None


@dataclass
class Box[T]:
    items: list[T]


@dataclass
class Crate:
    box: Box[Crate] | None = None


class Entity:
    pass


class Player(Entity):
    pass


class Goalkeeper(Player):
    pass


class Team:
    players: list[Player]


class League(Entity):
    teams: list[Team]


COLLECTIONS = list, set, bytearray, deque, Counter, OrderedDict, UserDict


@pytest.mark.parametrize(
    ("cls", "result", "options"),
    [
        *((cls, cls, PICKLE) for cls in COLLECTIONS),
        *((cls, cls, {}) for cls in (Folder, Thread, Tree)),
        *((cls, cls, PICKLE) for cls in (Chain, PlainFolder, Unresolved, Crate)),
        (Folder, Album, PICKLE),
        (League, Player, PICKLE),
        (League, Goalkeeper, PICKLE),
    ],
)
def test_a_result_that_could_be_an_item_needs_new_state(cls, result, options):
    def apply(_, event):
        return wal.NewState(result()) if event else result()

    with wal.StateMachine(MemoryStore(), apply, cls(), **options) as machine:
        with pytest.raises(TypeError, match=rf"would replace the whole {cls.__name__}.*wal\.NewState"):
            machine.update(b"")
        assert type(machine.state) is cls
        assert machine.update(b"on purpose") == 1
        assert type(machine.state) is result


@dataclass
class Playlist:
    EMPTY: ClassVar[Playlist]
    count: int = 0
    songs: list[Chain] = field(default_factory=list)  # its ``Self`` is no playlist


class Cursor(NamedTuple):
    place: tuple[int, int]
    seen: list[int]


@dataclass(frozen=True)
class Idle:
    pass


@dataclass
class Open:
    bids: int = 0


@dataclass
class Sold:
    price: int


@dataclass
class Relisted:
    last: Sold | None = None


class Phase:
    pass


@dataclass
class Waiting(Phase):
    history: list[Phase] = field(default_factory=list)


@dataclass
class Running(Phase):
    job: int


@pytest.mark.parametrize(
    ("apply", "initial", "options", "expected"),
    [
        (lambda state, number: state.update(last=number) or state, {}, {}, {"last": 3}),
        (lambda state, number: (*state, number), (), {}, (1, 2, 3)),
        (lambda state, number: state | {"last": number}, frozendict(), PICKLE, {"last": 3}),
        (lambda state, number: replace(state, count=number), Playlist(), PICKLE, Playlist(3)),
        (lambda state, number: state._replace(seen=[number]), Cursor((0, 0), []), PICKLE, ((0, 0), [3])),
        (lambda total, number: total + number / 2, 0, PICKLE, 3.0),
        (lambda state, number: {} if number < 3 else state.update(done=True) or number, None, PICKLE, 3),
        (lambda _, number: Sold(number), Idle(), PICKLE, Sold(3)),
        (lambda _, number: Sold(number), Open(), {"state_codec": wal.JSON(Open, Sold)}, Sold(3)),
        (lambda _, number: Sold(number), Relisted(), {"state_codec": wal.JSON(Relisted, Sold)}, Sold(3)),
        (lambda _, number: Running(number), Waiting(), PICKLE, Running(3)),
    ],
)
def test_a_result_that_is_meant_as_the_state_is_accepted(apply, initial, options, expected):
    with wal.StateMachine(MemoryStore(), apply, initial, codec=json, **options) as machine:
        for number in 1, 2, 3:
            machine.update(number)
        assert machine.state == expected


@dataclass(frozen=True)
class Limiter:
    hits: dict[str, int] = field(default_factory=dict)


def test_a_frozen_class_that_holds_a_dict_is_not_replaced_by_an_answer():
    with wal.StateMachine(
        MemoryStore(), lambda state, _: state.hits.setdefault("a", 1), Limiter(), **PICKLE
    ) as machine:
        with pytest.raises(TypeError, match="this int, which would replace the whole Limiter"):
            machine.update(b"")
        assert machine.state == Limiter()


@pytest.mark.parametrize("base", [ABC, Generic[TypeVar("T")], pydantic.BaseModel, msgspec.Struct])
def test_a_base_class_of_a_framework_does_not_make_an_item_the_state(monkeypatch, base):
    for name in "Store", "Item":
        cls = new_class(name, (base,), exec_body=lambda body: body.update(__module__=__name__))
        monkeypatch.setitem(globals(), name, cls)
    with wal.StateMachine(MemoryStore(), lambda *_: globals()["Item"](), globals()["Store"](), **PICKLE) as machine:
        with pytest.raises(TypeError, match="this Item, which would replace the whole Store"):
            machine.update(b"")
        assert type(machine.state).__name__ == "Store"


def test_apply_may_return_the_class_that_an_upgrade_has_given_the_state(shops):
    with shops(nothing, Open(), **PICKLE) as old:
        old.update(order())
        old.snapshot()
    upgrades = {0: lambda _: Sold(1)}
    with shops(lambda sold, _: Sold(sold.price + 1), Open(), version=1, upgrades=upgrades, **PICKLE) as machine:
        machine.update(order())
        assert machine.state == Sold(2)


def test_a_common_base_lets_the_state_change_its_class(shops, monkeypatch):
    def define(*bases):
        for name in "Bidding", "Closed":
            monkeypatch.setitem(globals(), name, type(name, bases, {"__module__": __name__}))
        return globals()["Bidding"]()

    def apply(_, event):
        return globals()["Closed"]() if event.cents else None

    with shops(apply, define(), **PICKLE) as machine:
        machine.update(order(0))
        machine.snapshot()
        with pytest.raises(TypeError, match="would replace the whole Bidding"):
            machine.update(order(1))
    with shops(apply, define(type("Auction", (), {})), **PICKLE) as machine:
        assert machine.update(order(1)) == 2
        assert type(machine.state).__name__ == "Closed"
