"""A refused ``update`` is undone in all that pickle would store, and a harmless one costs the program nothing."""

import ipaddress
import json
import math
import operator
import pickle
import re
import threading
from array import array
from collections import Counter, OrderedDict, UserDict, defaultdict, deque
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from functools import cached_property, partial
from pathlib import Path, PurePath
from random import Random
from types import SimpleNamespace
from urllib.parse import urlparse
from uuid import UUID, SafeUUID
from zoneinfo import ZoneInfo

import attrs
import pydantic
import pytest

import wal
from support.shops import Shop, order
from wal.stores import MemoryStore


class Tickets(dict):
    number = 0


class Lines(list):
    number = 0


class Tags(set):
    number = 0


class Recent(deque):
    number = 0


class Ranking(OrderedDict):
    number = 0


class Settings(UserDict):
    number = 0


class Cents(int):
    number = 0


class Account:
    """All accounts are equal."""

    def __init__(self, number=0):
        self.number = number

    def __eq__(self, other):
        return True

    def take(self):
        return self.number


class OwnState(Account):
    def __getstate__(self):
        return {"number": self.number}


class OwnReduce(Account):
    def __reduce__(self):
        return OwnReduce, (), vars(self)

    @cached_property
    def memo(self):
        return 1


@dataclass
class Queue(deque):
    name: str = ""


@dataclass
class Cart:
    items: list[str] = field(default_factory=list)

    def __post_init__(self):
        self.note = ""

    @cached_property
    def memo(self):
        return {}


@dataclass
class Guarded:
    count: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)

    def __reduce__(self):
        return Guarded, (self.count,)


class Profile(pydantic.BaseModel):
    theme: str = "light"


def one():
    return 1


def other():
    return 2


WINTER = datetime(2027, 1, 8, tzinfo=UTC)
NUMBERED = Tickets, Lines, Tags, Recent, Ranking, Settings, Cents, OrderedDict, Account, OwnState, OwnReduce

CHANGES = {
    **{cls.__name__: (cls, "state[0].number = 1") for cls in NUMBERED},
    "in a namespace": (lambda: SimpleNamespace(account=Account()), "state[0].account.number = 1"),
    "in a Counter": (lambda: Counter(ada=Decimal(1)), "state[0]['ada'] += Decimal('0.0')"),
    "contents beside fields": (Queue, "state[0].append(1)"),
    "deleted attribute": (Cart, "del state[0].note"),
    "set field": (Profile, "state[0].theme = 'light'"),
    "places of a decimal": (lambda: Decimal("1.0"), "state[0] = Decimal('1.00')"),
    "int for a float": (lambda: 1.0, "state[0] = 1"),
    "zone": (lambda: WINTER, "state[0] = WINTER.astimezone(ZoneInfo('Europe/London'))"),
    "fold": (lambda: WINTER, "state[0] = WINTER.replace(fold=1)"),
    "type of an array": (lambda: array("i", [1]), "state[0] = array('d', [1])"),
    "function": (lambda: one, "state[0] = other"),
    "built-in function": (lambda: math.log2, "state[0] = math.log10"),
    "factory": (lambda: defaultdict(Account().take), "state[0].default_factory.__self__.number = 1"),
    "shared list": (lambda: [[], []], "state[0][0] = state[0][1]"),
    "no longer shared": (lambda: [Cart()] * 2, "state[0][0] = Cart()"),
}


def run(state, statement):
    """Run a statement, and then refuse the event."""
    exec(statement, globals(), {"state": state})
    raise ValueError("refused")


def refuse(machine, statement="pass"):
    with pytest.raises(ValueError, match="refused"):
        machine.update(statement)


def machine_of(initial, apply=run, **options):
    return wal.StateMachine(MemoryStore(), apply, initial, codec=json, **options)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("codec", [wal.Pickle(), pickle], ids=["Pickle", "pickle"])
@pytest.mark.parametrize(("make", "statement"), CHANGES.values(), ids=CHANGES)
def test_a_change_that_pickle_would_store_is_undone(make, statement, codec):
    with machine_of([make()], state_codec=codec) as machine:
        state, before = machine.state, pickle.dumps(machine.state)
        refuse(machine)
        assert machine.state is state
        refuse(machine, statement)
        assert pickle.dumps(machine.state) == before != pickle.dumps(state)


def test_half_of_a_refused_transfer_does_not_reach_a_snapshot(shops):
    def withdraw(bank, event):
        bank.number += event.cents
        if event.cents < 0:
            raise ValueError("refused")

    with shops(withdraw, Tickets(), state_codec=wal.Pickle()) as bank:
        bank.update(order(200))
        refuse(bank, order(-1))
        bank.snapshot()
    assert shops.stored(withdraw, Tickets(), state_codec=wal.Pickle()).number == 200


@attrs.define
class Till:
    total: Decimal = Decimal("1.0")
    rate: float = 0.0
    opened: datetime = WINTER
    today: list[int] = attrs.Factory(list)
    yesterday: list[int] = attrs.Factory(list)
    profile: Profile = attrs.Factory(Profile)


@pytest.mark.parametrize(
    "statement", ["state.total += Decimal('0.00')", "state.yesterday = state.today", "state.profile.theme = 'light'"]
)
def test_a_change_to_an_equal_value_is_undone_with_the_default_codec(statement):
    with machine_of(Till()) as machine:
        refuse(machine, statement)
        till = machine.state
        assert (str(till.total), till.profile.model_fields_set) == ("1.0", set())
        assert till.today is not till.yesterday


@dataclass
class Typed:
    """The type check vouches for it, which allows a shortcut."""

    rate: float = 1.0
    count: int = 1
    names: dict[str, int] = field(default_factory=lambda: {"a": 1, "b": 1})
    today: list[int] = field(default_factory=list)
    yesterday: list[int] = field(default_factory=list)


@pytest.mark.parametrize(
    "statement",
    [
        "state.count = True",
        "state.count = 1.0",
        "state.names['a'] = state.names.pop('a')",
        "state.today = state.yesterday",
        "state.stray = 1",
    ],
)
def test_a_change_to_an_equal_value_is_undone_in_a_typed_state(statement):
    with machine_of(Typed()) as machine:
        state = machine.state
        refuse(machine)
        assert machine.state is state
        refuse(machine, statement)
        assert repr(vars(machine.state)) == repr(vars(Typed()))
        assert machine.state.today is not machine.state.yesterday


@pytest.mark.parametrize("statement", ["state.count = 2**70", "state.names['caf\\udce9'] = 1"])
def test_a_harmless_refusal_keeps_a_typed_state_that_cannot_be_encoded(statement):
    def apply(state, event):
        exec(event.decode(), {"state": state})

    with wal.StateMachine(MemoryStore(), apply, Typed()) as machine:
        machine.update(statement.encode())
        state = machine.state
        with pytest.raises(ZeroDivisionError):
            machine.update(b"1 / 0")
        assert machine.state is state


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("codec", "replays"), [(None, 1), (wal.JSON(Shop), 2), (wal.Pickle(), 2)])
def test_only_the_default_codec_takes_the_copy_as_the_state(shops, caplog, codec, replays):
    with shops(state_codec=codec) as shop:
        for _ in range(5):
            shop.update(order())
        with pytest.raises(ValueError):
            shop.update(order(-1))
        assert shop.state == Shop(5, {"ada": 5}) and shops.applied == 6 + 5 * replays
        shop.update(order())
        with pytest.raises(ValueError):
            shop.update(order(-1))
        assert shop.state == Shop(6, {"ada": 6})
    assert [record.wal_event for record in caplog.records] == ["state_reloaded"] * 2


def test_a_refused_cycle_in_a_large_state_is_undone():
    initial = Shop(0, dict.fromkeys((f"{number:01000}" for number in range(1200)), 0))
    with machine_of(initial) as machine:
        refuse(machine, "state.balances[f'{600:01000}'] = state")
        assert machine.state == initial


FREE = Cart()


def data_frame():
    frame = pytest.importorskip("pandas").DataFrame({"a": [1, 2], "b": [1.0, 2.0]})
    frame["c"] = frame["a"] + 1
    return frame


@pytest.mark.slow
@pytest.mark.parametrize("statement", ["state[0].attrs['unit'] = 'kg'", "state[0].index.name = 'row'"])
def test_a_change_beside_the_values_of_a_data_frame_is_undone(statement):
    with machine_of([data_frame()], state_codec=wal.Pickle()) as machine:
        refuse(machine, statement)
        assert (machine.state[0].attrs, machine.state[0].index.name) == ({}, None)


def read_frame(frame):
    return repr(frame), frame.to_numpy(), frame.groupby("a").sum(), frame.loc[0], frame["a"].index.is_unique


READS = {
    "path": (lambda: PurePath("a", "b"), lambda path: (hash(path), path.parts)),
    "network": (lambda: ipaddress.ip_network("10.0.0.0/8"), lambda network: network.broadcast_address),
    "data frame": pytest.param(data_frame, read_frame, marks=pytest.mark.slow),
    "array": (lambda: pytest.importorskip("numpy").arange(12).reshape(3, 4).T[::2], repr),
    "cached property": (Cart, lambda cart: cart.memo.update(key=1)),
    "cached property in __reduce__": (OwnReduce, lambda account: account.memo),
    "lock": (Guarded, lambda guarded: guarded.lock.locked()),
    "URL": (lambda: urlparse("http://shop.example/cart"), repr),
    "constant": (lambda: FREE, repr),
    "set": (lambda: {*range(0, 800, 8), *(Cents(number) for number in range(1, 9))} - {*range(40, 700)}, sorted),
    "values": (lambda: [UUID(int=1), Fraction(1, 3), re.compile("a"), math.nan, Decimal("NaN"), range(3)], repr),
    "callables": (lambda: [partial(one), operator.itemgetter(1), [].append, defaultdict(one), Random(1)], repr),
}


@pytest.mark.parametrize(("make", "read"), READS.values(), ids=READS)
def test_a_harmless_refusal_keeps_a_pickled_state_and_replays_nothing(caplog, make, read):
    def apply(state, event):
        applied.append(event)
        if event != "add":
            raise ValueError("refused")
        state.append(make())

    applied = []
    with machine_of([], apply, state_codec=wal.Pickle()) as machine:
        state = machine.state
        machine.update("add")
        machine.update("add")
        machine.snapshot()
        machine.update("add")
        refuse(machine)  # this builds the second copy
        applied.clear()
        for each in state:
            read(each)
        refuse(machine)
        assert machine.state is state and applied == ["pass"] and not caplog.records


@pytest.mark.parametrize("codec", [None, wal.JSON(Till)], ids=["default", "JSON"])
def test_what_a_codec_converts_is_no_change(shops, caplog, codec):
    def apply(till, event):
        if event.cents < 0:
            raise ValueError("refused")
        till.rate, till.opened = event.cents, WINTER.astimezone(ZoneInfo("UTC"))

    with shops(apply, Till(), state_codec=codec) as machine:
        state = machine.state
        machine.update(order(5))
        machine.snapshot()
        refuse(machine, order(-1))
        assert machine.state is state and not caplog.records


class Visitors:
    def __init__(self):
        self.seen = set(range(0, 8000, 8))
        self.seen.difference_update(number for number in range(8000) if number % 56)

    def __eq__(self, other):
        return self.seen == other.seen

    def __getstate__(self):
        return list(self.seen)

    def __setstate__(self, seen):
        self.seen = set(seen)


class ReducedVisitors(Visitors):
    def __reduce__(self):
        return ReducedVisitors, (), list(self.seen)


class Seat(pydantic.BaseModel, frozen=True):
    row: int = 1
    number: int = 1


class Session(pydantic.BaseModel):
    memo: dict = pydantic.Field({}, exclude=True)


CONVERTED = {
    "path": (Path, lambda: Path("uploads") / "a", None),
    "path in JSON": (Path, lambda: Path("uploads") / "a", wal.JSON),
    "excluded field": (Session, lambda: Session(memo={}), None),
    "frozen models": (frozenset[Seat], lambda: frozenset([Seat(row=2), Seat(number=3)]), None),
    "UUID": (UUID, lambda: UUID(int=1, is_safe=SafeUUID.safe), None),
    "set in __getstate__": (Visitors, Visitors, wal.Pickle),
    "set in __reduce__": (ReducedVisitors, ReducedVisitors, wal.Pickle),
}


@pytest.mark.filterwarnings("ignore:.*will not remember whether these fields were set")
@pytest.mark.parametrize(("cls", "make", "codec"), CONVERTED.values(), ids=CONVERTED)
def test_what_a_snapshot_changes_is_no_change_by_apply(caplog, cls, make, codec):
    def apply(state, event):
        if event != "add":
            run(state, event)
        state.items.append(make())

    if codec is wal.Pickle:
        initial, codec = SimpleNamespace(items=[], profile=Profile()), codec()
    else:
        model = pydantic.create_model("State", items=(list[cls], []), profile=(Profile, Profile()))
        initial, codec = model(items=[]), codec and codec(model)
    with machine_of(initial, apply, state_codec=codec) as machine:
        state = machine.state
        machine.update("add")
        machine.snapshot()
        machine.update("add")
        refuse(machine)
        assert machine.state is state and not caplog.records
        if not isinstance(codec, wal.JSON):  # which stores no unset fields
            refuse(machine, "state.profile.theme = 'light'")
            assert machine.state.profile.model_fields_set == set()


def test_a_harmless_refusal_leaves_an_lru_cache_in_its_order():
    cache = pytest.importorskip("cachetools").LRUCache(3)
    for key in "abca":
        cache[key] = 1
    with machine_of([cache], state_codec=wal.Pickle()) as machine:
        refuse(machine)
        assert deepcopy(machine.state[0]).popitem() == ("b", 1)
