"""``wal.Pickle`` stores ordinary objects, and saves no snapshot that cannot be loaded."""

import json
import os
import pickle
import threading
from collections import Counter, OrderedDict, defaultdict, deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import date
from functools import partial

import msgspec
import pytest

import wal
from support.machines import nothing
from support.shops import order, place


class Order:
    def __init__(self, book, cents):
        self.book, self.cents = book, cents


class Book:
    def __init__(self):
        self.orders = []
        self.newest = defaultdict(partial(deque, maxlen=2))
        self.totals = Counter()

    def add(self, event):
        self.orders.append(new := Order(self, event.cents))
        if event.cents < 0:
            raise ValueError("a negative amount")
        self.newest[event.account].append(new)
        self.totals[event.account] += event.cents


def check(book, count):
    assert len(book.orders) == count and book.totals.most_common() == [("ada", count)]
    assert list(book.newest["ada"]) == book.orders[-2:] and book.newest["bob"].maxlen == 2
    assert all(each.book is book for each in book.orders)


def test_ordinary_objects_survive_concurrent_calls_a_rollback_and_the_removal_of_events(shops, caplog):
    options = {"state_codec": wal.Pickle(), "keep_events": False, "snapshot_every": 3}
    with shops(Book.add, Book(), **options) as book, ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(book.update, [order() for _ in range(12)])) == [*range(1, 13)]
        with pytest.raises(ValueError):
            book.transact(place, 1, -1)
        book.update(order())
        book.verify()
        book.snapshot()
    check(shops.stored(nothing, Book(), **options), 13)
    assert not caplog.records


@pytest.mark.parametrize(("writer", "reader"), [(pickle, wal.Pickle()), (wal.Pickle(), pickle)])
def test_the_module_pickle_and_the_codec_read_each_others_snapshots(local_shops, writer, reader):
    with local_shops(Book.add, Book(), state_codec=writer) as book:
        book.transact(place, 1, 1, 1)
        book.snapshot()
    check(local_shops.stored(nothing, Book(), state_codec=reader), 3)


def test_a_snapshot_of_the_default_codec_goes_only_to_an_upgrade(shops):
    with shops(keep_events=False) as shop:
        for _ in range(3):
            shop.update(order())
            shop.snapshot()
    with pytest.raises(wal.RecordTypeError, match=r"not a pickle.*version="):
        shops(state_codec=wal.Pickle())
    upgrades = {0: lambda old: Counter(old["balances"])}
    state = shops.stored(nothing, Counter(), state_codec=wal.Pickle(), version=1, upgrades=upgrades)
    assert state.most_common() == [("ada", 3)]


@dataclass
class Desk:
    tags: dict[int, set[str]] = field(default_factory=dict)


def test_an_upgrade_from_the_default_codec_must_build_the_declared_objects(memory):
    with wal.StateMachine(memory, lambda *_: Desk({1: {"new"}}), Desk()) as desk:
        desk.update(b"")
        desk.snapshot()
    desks = partial(wal.StateMachine, memory, nothing, Desk(), state_codec=wal.Pickle(), version=1)
    with pytest.raises(wal.RecordTypeError, match=r"Desk\.tags still has a list in place of a set"):
        desks(upgrades={0: dict})
    with desks(upgrades={0: lambda old: Desk(defaultdict(set, msgspec.convert(old, Desk).tags))}) as desk:
        assert (desk.state.tags[1], desk.state.tags[2]) == ({"new"}, set())


@dataclass
class Diary:
    visits: dict[date, int] = field(default_factory=dict)


def test_an_upgrade_that_leaves_string_keys_is_told_about_the_keys(memory):
    with wal.StateMachine(memory, lambda *_: Diary({date(2027, 1, 1): 1}), Diary()) as diary:
        diary.update(b"")
        diary.snapshot()
    with pytest.raises(wal.RecordTypeError, match=r"Diary\.visits still has a dict whose keys do not match"):
        wal.StateMachine(memory, nothing, Diary(), state_codec=wal.Pickle(), version=1, upgrades={0: dict})


@pytest.mark.parametrize(("old", "new"), [(json, wal.Pickle()), (wal.Pickle(), None)])
def test_an_upgrade_from_any_other_codec_is_refused_with_a_remedy(memory, old, new):
    with wal.StateMachine(memory, nothing, {"a": 1}, state_codec=old) as machine:
        machine.update(b"")
        machine.snapshot()
    with pytest.raises(wal.RecordTypeError, match="reads both formats"):
        wal.StateMachine(memory, nothing, {}, state_codec=new, version=1, upgrades={0: dict})


@pytest.mark.parametrize("data", [b"", b"\x80", pickle.dumps([1], 0), b"\x8a\x01\x05.", json.dumps([1]).encode()])
def test_data_without_the_header_is_not_unpickled(data):
    with pytest.raises(wal.RecordTypeError, match="not a pickle"):
        wal.Pickle().decode(data)


class Sealed:
    def __init__(self, codec):
        aead = pytest.importorskip("cryptography.hazmat.primitives.ciphers.aead")
        self.codec, self.cipher = codec, aead.AESGCM(bytes(32))

    def encode(self, value):
        nonce = os.urandom(12)
        return nonce + self.cipher.encrypt(nonce, self.codec.encode(value), None)

    def decode(self, data):
        return self.codec.decode(self.cipher.decrypt(data[:12], data[12:], None))


class Note:
    text: str


def test_an_encrypting_wrapper_keeps_the_refusal_and_the_upgrade(memory, monkeypatch):
    def write(note, event):
        note.text = "secret"

    def rename(note):
        note.body = vars(note).pop("text")
        return note

    notes = partial(wal.StateMachine, memory, write, Note(), state_codec=Sealed(wal.Pickle()))
    with notes() as machine:
        machine.update(b"")
        machine.snapshot()
        machine.verify(rebuild=True)
    assert b"secret" not in wal.Snapshotter(memory).load().data
    monkeypatch.setitem(globals(), "Note", type("Note", (), {"__annotations__": {"body": str}}))
    notes = partial(wal.StateMachine, memory, nothing, Note(), **notes.keywords)
    with pytest.raises(wal.RecordTypeError, match=r"Note.text is gone, Note.body is new"):
        notes()
    with notes(version=1, upgrades={0: rename}) as machine:
        assert vars(machine.state) == {"body": "secret"}


class User:
    def __init__(self, name):
        self.name = name

    def __hash__(self):
        return hash(self.name)


class Guest(User):
    name = 0  # so hashing it too early gives no error


class Member(User):
    def __reduce__(self):
        return Member, (self.name,), vars(self)


def friends(cls, hold=set):
    ada, bob = cls(8), cls(16)  # in a small table, these have the same place as 0
    ada.friends, bob.friends = hold([bob]), hold([ada])
    return ada


class Cache(OrderedDict):
    def __init__(self, capacity=2):
        self.capacity = capacity

    def __setitem__(self, key, value):
        super().__setitem__(key, value)
        if len(self) > self.capacity:
            self.popitem(last=False)


def full_cache(capacity):
    cache = Cache(capacity)
    cache.update(dict.fromkeys(range(capacity)))
    return cache


class Multiple(dict):
    def __setitem__(self, key, value):
        self.setdefault(key, []).append(value)


class Failed(Exception):
    def __init__(self, number):
        super().__init__(f"order {number} failed")


class Cents(int):
    def __new__(cls, dollars):
        return super().__new__(cls, 100 * dollars)


class Route(tuple):
    def __new__(cls, *stops):
        return super().__new__(cls, stops)


class Email(str):
    def __new__(cls, text):
        return super().__new__(cls, text.lower())


class Votes(Counter):
    pass


def closed_votes():
    votes = Votes("ab")
    votes.is_closed = True
    return votes


@dataclass(frozen=True, slots=True)
class Unfinished:
    fee: int = field(init=False)


class Endless:
    def __getstate__(self):
        return self.__getstate__()


REFUSED = [
    (lambda: friends(User), "no attribute 'name'.*__reduce__"),
    (lambda: friends(Guest), "Guest would be hashed.*__reduce__"),
    (lambda: friends(Guest, dict.fromkeys), "Guest would be hashed.*__reduce__"),
    (lambda: friends(Guest, Counter), "Guest would be hashed.*__reduce__"),
    (lambda: full_cache(3), "Cache would have 2 items instead of 3.*in an attribute"),
    (lambda: defaultdict(lambda: 0), "replace lambdas"),
    (lambda: Multiple(a=[1]), "Multiple would have other contents.*in an attribute"),
    (lambda: Failed(1), "Failed would have other contents.*__reduce__"),
    (lambda: Cents(5), "Cents would have other contents.*__reduce__"),
    (lambda: Route("Oslo", "Bergen"), "Route would have 1 items instead of 2"),
    (closed_votes, "Votes would lose its attributes.*in an attribute"),
    (Unfinished, "Give that field a value"),
    (threading.Lock, "Keep locks"),
    (Endless, "by key"),
    (object, "Use an enum"),
]


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("make", "message"), REFUSED)
def test_a_state_that_would_not_come_back_is_refused_and_nothing_is_removed(memory, small_segments, make, message):
    def apply(state, event):
        state.append(make() if len(state) > 1 else None)

    options = {"state_codec": wal.Pickle(), "keep_events": False, "snapshot_every": 1}
    with wal.StateMachine(memory, apply, [], **options) as machine:
        for _ in range(5):
            machine.update(bytes(5000))
        with pytest.raises(wal.RecordTypeError, match=message):
            machine.snapshot()
    assert wal.Snapshotter(memory).indexes() == [2, 1]
    with wal.StateMachine(memory, apply, [], **options) as machine:
        assert len(machine.state) == 5


def test_sound_hashes_and_containers_are_accepted():
    codec = wal.Pickle()
    ada, cache = codec.decode(codec.encode((friends(Member), full_cache(2))))
    assert ada in ada.friends.pop().friends and len(cache) == 2
    assert codec.decode(codec.encode(Email("Ada@example.org"))) == "ada@example.org"
    assert codec.decode(codec.encode(Votes(a=1000, b=0.5))) == Votes(a=1000, b=0.5)
