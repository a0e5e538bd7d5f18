"""A key that compares by identity must not be restored apart from the other references to it."""

import dataclasses
from typing import NamedTuple

import attrs
import msgspec
import pytest

import wal
from wal._machine.state.default_codec import StateCodec


@dataclasses.dataclass(eq=False)
class Player:
    name: str


@attrs.define(eq=False)
class AttrsPlayer:
    name: str


class StructPlayer(msgspec.Struct, eq=False):
    name: str


@dataclasses.dataclass
class HashedByIdentity:
    name: str
    __hash__ = object.__hash__


@dataclasses.dataclass(unsafe_hash=True)
class HashedByValue:
    name: str


@dataclasses.dataclass(frozen=True)
class Seat:
    player: Player


class Move(NamedTuple):
    player: Player


def game(cls, key_type):
    return dataclasses.make_dataclass("Game", [("players", list[cls]), ("scores", dict[key_type, int])])


def encode(state):
    return StateCodec(state).encode(state)


@pytest.mark.parametrize("cls", [Player, AttrsPlayer, StructPlayer, HashedByIdentity])
def test_an_object_in_a_list_and_as_a_key_is_refused(cls):
    player = cls("ada")
    with pytest.raises(
        wal.RecordTypeError, match=r"referenced twice.* at a key of Game.scores and Game.players\[\.\.\.\]"
    ):
        encode(game(cls, cls)([player], {player: 0}))
    assert encode(game(cls, cls)([cls("ada")], {player: 0}))


@pytest.mark.parametrize(("key_type", "wrap"), [(tuple[Player], lambda each: (each,)), (Seat, Seat), (Move, Move)])
def test_an_object_inside_a_key_counts_too(key_type, wrap):
    player = Player("ada")
    with pytest.raises(wal.RecordTypeError, match="referenced twice"):
        encode(game(Player, key_type)([player], {wrap(player): 0}))


def test_an_object_that_is_a_key_of_two_dicts_is_refused():
    player = Player("ada")
    with pytest.raises(wal.RecordTypeError, match="referenced twice"):
        encode(game(dict[Player, int], Player)([{player: 0}], {player: 0}))


def test_a_key_that_compares_by_value_may_also_be_in_a_list():
    player = HashedByValue("ada")
    state = game(HashedByValue, HashedByValue)([player], {player: 3})
    back = StateCodec(state).decode(encode(state))
    assert back.scores[back.players[0]] == 3


def test_a_machine_with_such_a_key_keeps_its_events_and_opens_again(path, caplog):
    def apply(state, event):
        if not state.players:
            state.players.append(player := Player("ada"))
            state.scores[player] = 0
        state.scores[state.players[0]] += 1

    initial = game(Player, Player)([], {})
    with wal.StateMachine(path, apply, initial, snapshot_every=2, keep_events=False) as machine:
        for _ in range(7):
            machine.update(b"goal")
    assert "referenced twice" in caplog.text
    with wal.StateMachine(path, apply, initial) as machine:
        assert machine.state.scores[machine.state.players[0]] == 7
