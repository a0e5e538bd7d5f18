"""
Write machines with snapshots of `wal.Pickle`, and with snapshots of the default codec that were not decoded first.
Their old events are gone, so only the snapshots have the state. `format12/` in `logs.tar.xz` is the output of 0.11.

    python make.py DIRECTORY

The pickles name the classes in this module, under the name `format12`, so those must stay as they are.
"""

import os
import sys
import zlib
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, auto
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any, Literal, NamedTuple
from uuid import UUID

import attrs
import msgspec
import pydantic

import wal

# A state of ordinary objects.


class Stage(Enum):
    OPEN = auto()
    DONE = auto()


class Spot(NamedTuple):
    row: int
    seat: int


@dataclass(frozen=True)
class Route:
    start: str
    end: str


@dataclass(frozen=True, slots=True)
class Fare:
    net: Decimal
    tax: Decimal


class Guest:
    """It declares nothing, so its layout has no fields."""

    def __init__(self, name: str) -> None:
        self.name, self.tickets = name, []


class Ticket:
    __slots__ = ("guest", "spot", "stage")

    def __init__(self, guest: Guest, spot: Spot, stage: Stage) -> None:
        self.guest, self.spot, self.stage = guest, spot, stage


class Office:
    tickets: OrderedDict[UUID, Ticket]

    def __init__(self) -> None:
        self.tickets = OrderedDict()
        self.guests = [Guest("Ada"), Guest("Zo\u00eb")]
        self.fares: dict[Route, Fare] = {}
        self.stages: Counter[Stage] = Counter()
        self.rows = defaultdict(partial(deque, maxlen=2))
        self.taken: set[Spot] = set()
        self.opened = datetime(2026, 1, 2, tzinfo=timezone(timedelta(hours=1)))
        self.total = 2**70
        self.itself = self

    def add(self, number: int) -> None:
        guest, spot = self.guests[number % 2], Spot(number % 3, number)
        self.tickets[UUID(int=number)] = ticket = Ticket(guest, spot, Stage.OPEN if number % 3 else Stage.DONE)
        self.tickets.move_to_end(UUID(int=1))
        guest.tickets.append(ticket)
        self.fares[Route("A", f"B{number}")] = Fare(Decimal(number), Decimal("0.10"))
        self.stages[ticket.stage] += 1
        self.rows[spot.row].append(ticket)
        self.taken.add(spot)
        self.total += number


# The classes of other libraries have forms of their own in a layout.


class Note(pydantic.BaseModel):
    text: str
    label: str | None = None


@attrs.define
class Bag:
    weight: float


class Gate(msgspec.Struct):
    hall: int
    door: int


@dataclass
class Depot:
    things: list[Note | Bag | Gate] = field(default_factory=list)

    def add(self, number: int) -> None:
        self.things += Note(text=str(number)), Bag(number / 4), Gate(number, -number)


# A state for which the type check of ff1a7eb1 vouches.


class Level(IntEnum):
    LOW = 1
    HIGH = 2


@dataclass(slots=True)
class Reading:
    at: datetime
    local: datetime
    took: timedelta
    value: float
    raw: bytes
    cost: Decimal
    unit: Literal["m", "s"]
    note: str | None = None


@dataclass
class Meter:
    readings: dict[tuple[int, str], Reading] = field(default_factory=dict)
    days: dict[date, frozenset[UUID]] = field(default_factory=dict)
    levels: dict[Level, list[Stage]] = field(default_factory=dict)
    extras: dict[str, Any] = field(default_factory=dict)
    bags: list[tuple[Bag, Gate]] = field(default_factory=list)
    count: int = 0

    def add(self, number: int) -> None:
        local, took = datetime(2026, 1, number, 1, 2, 3, 456789), timedelta(-1, number)
        reading = Reading(local.replace(tzinfo=UTC), local, took, number / 3, b"\xff\0", Decimal("1.50"), "m")
        self.readings[number, "\u00e4"] = reading
        self.days[local.date()] = frozenset(UUID(int=number + each) for each in range(3))
        self.levels.setdefault(Level(1 + number % 2), []).append(Stage.DONE)
        self.extras[str(number)] = {number: [None, True, float("inf"), 2**64 - 1], (1, "a"): -(2**63)}
        self.bags.append((Bag(0.5), Gate(number, 0)))
        self.count += 1


@dataclass
class Archive:
    """Its snapshots have over 1 MB."""

    pages: dict[int, list[Route]] = field(default_factory=dict)

    def add(self, number: int) -> None:
        self.pages[number] = [Route("x" * 600, str(each)) for each in range(1000)]


def outline(value: Any, seen: dict[int, Any]) -> Any:
    """Return plain data with the classes, the order and the shared objects of a state."""
    if isinstance(value, (set, frozenset)):
        return type(value), sorted(map(repr, value))
    if not isinstance(value, (dict, list, deque, Guest, Ticket, Office, Depot, Meter, Archive)):
        return type(value), repr(value), getattr(value, "model_fields_set", None)
    if id(value) in seen:
        return "the same as", list(seen).index(id(value))
    seen[id(value)] = value
    if isinstance(value, dict):
        parts = [*value, *value.values()]
    elif isinstance(value, (list, deque)):
        parts = [*value]
    else:
        names = getattr(value, "__slots__", None) or vars(value)
        parts = [*names, *(getattr(value, name) for name in names)]
    settings = getattr(value, "maxlen", None), repr(getattr(value, "default_factory", None))
    return type(value), settings, [outline(part, seen) for part in parts]


@dataclass
class Added(wal.JSONRecord, wal.LogEntry):
    number: int
    index: int = wal.NEXT


class Compressed:
    def encode(self, state: Any) -> bytes:
        return zlib.compress(wal.Pickle().encode(state))

    def decode(self, data: bytes) -> Any:
        return wal.Pickle().decode(zlib.decompress(data))


def to_office(old: dict[str, Any]) -> Office:
    return built(Office, old["count"])


# For each machine, the class of its state, and what makes its state_codec.
MACHINES: dict[str, tuple[type, Any]] = {
    "office": (Office, lambda: wal.Pickle()),
    "office-values": (Office, lambda: wal.Pickle()),
    "compressed": (Office, Compressed),
    "upgraded": (Office, lambda: wal.Pickle()),
    "depot": (Depot, lambda: wal.Pickle()),
    "vouched": (Meter, lambda: None),
    "vouched-values": (Meter, lambda: None),
    "unaudited": (Archive, lambda: None),
    "replaced": (Meter, lambda: None),
}
LAST = 8
"""The last event. The newest snapshot has it."""

applied: list[int] = []


def apply(state: Any, event: Added | int) -> None:
    applied.append(number := getattr(event, "number", event))
    state.add(number)


def built(cls: type, last: int) -> Any:
    state = cls()
    for number in range(1, last + 1):
        state.add(number)
    return state


def place(name: str, kind: str) -> str:
    return Path(f"remote-{name}").absolute().as_uri() if kind == "remote" else f"local-{name}"


def machine(name: str, kind: str, initial: Any = None, **options: Any) -> Any:
    cls, codec = MACHINES[name]
    events = {"codec": wal.JSON(int)} if name.endswith("values") else {"registry": wal.RecordRegistry(entry=Added)}
    options = {"state_codec": codec(), "version": int(name == "upgraded"), **events, **options}
    applied.clear()
    return wal.StateMachine(place(name, kind), apply, initial or cls(), snapshot_every=2, keep_events=False, **options)


def add(opened: Any, name: str, *numbers: int) -> None:
    for number in numbers:
        opened.update(number if name.endswith("values") else Added(number))


def make(name: str, kind: str) -> None:
    first, options = 1, {"audit_snapshots": False} if name == "unaudited" else {}
    if name == "upgraded":  # the default codec saves the older snapshots
        with machine(name, kind, Meter(), state_codec=None, version=0) as opened:
            add(opened, name, *range(1, LAST))
        first, options = LAST, {"upgrades": {0: to_office}}
    with machine(name, kind, **options) as opened:
        applied.clear()
        add(opened, name, *range(first, LAST + 1))
        assert applied == list(range(first, LAST + 1))  # no audit has replayed them
        if name == "replaced":
            max(Path(place(name, kind)).glob("*.snap")).unlink()
            opened.snapshot()


SAMPLES = [(name, kind) for name in MACHINES for kind in ("local", "remote") if (name, kind) != ("replaced", "remote")]

if __name__ == "__main__":
    sys.modules["format12"] = format12 = ModuleType("format12")
    exec(Path(__file__).read_text("utf-8"), vars(format12))
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for sample in SAMPLES:
        format12.make(*sample)
