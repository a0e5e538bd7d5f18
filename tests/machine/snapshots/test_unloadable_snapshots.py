"""A snapshot that its ``state_codec`` cannot decode is never saved, so it replaces no events."""

import json
import pickle

import pytest

import wal
from support.machines import nothing
from support.shops import order


class User:
    def __init__(self, name):
        self.name, self.friends = name, set()

    def __hash__(self):  # for a set in a cycle, pickle calls this before the name is there
        return hash(self.name)


class Club:
    def __init__(self):
        self.users = []

    def join(self, event):
        self.users.append(new := User(event.account))
        if event.cents:
            new.friends.add(self.users[0])
            self.users[0].friends.add(new)


def test_the_events_stay_if_pickle_cannot_load_the_state(shops, caplog):
    options = {"state_codec": pickle, "keep_events": False, "snapshot_every": 2}
    with shops(Club.join, Club(), **options) as club:
        for number in range(8):
            club.update(order(number // 2, str(number)))
            if number == 1:  # the last state that loads; asyncio takes no other snapshot while it is being saved
                club.snapshot()
        with pytest.raises(wal.RecordTypeError, match="state_codec cannot decode what it has encoded"):
            club.snapshot()
        with pytest.warns(RuntimeWarning, match="can have no snapshot.*cannot decode"):
            club.verify()
    assert [record.wal_event for record in caplog.records] == ["snapshot_failed"] * 3
    assert len(shops.stored(Club.join, Club(), **options).users) == 8
    with shops.reader(Club.join, Club(), state_codec=pickle) as reader:
        assert reader.peek(lambda club: len(club.users)) == 8


class Counted:
    def __init__(self):
        self.decoded = []

    def encode(self, state):
        return b"%d" % state

    def decode(self, data):
        self.decoded.append(data)
        return int(data)


def test_each_snapshot_is_decoded_once(shops):
    with shops(lambda total, _: total + 1, 0, state_codec=(codec := Counted())) as machine:
        codec.decoded.clear()
        for _ in range(2):
            machine.update(order())
            machine.snapshot()
    assert codec.decoded == [b"1", b"2"]


def test_a_codec_may_still_convert_the_state(shops):
    with shops(lambda state, event: state.append((event.cents,)), [], state_codec=json) as machine:
        machine.update(order())
        machine.snapshot()
    assert shops.stored(nothing, [], state_codec=json) == [[1]]
