"""Random programs with a state machine: a correct one is never refused, and a planted change is refused and undone."""

import random
import re
from copy import copy
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import cached_property

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.shops import InLoop
from wal.stores import MemoryStore

START = datetime(2020, 1, 1, tzinfo=UTC)


@dataclass
class Moved(wal.JSONRecord, wal.LogEntry):
    name: str
    amount: int
    index: int = wal.NEXT


@dataclass
class Account:
    moves: list[int] = field(default_factory=list)
    is_closed: bool = field(default=False, init=False)  # a snapshot copies this default to the instance

    @cached_property
    def label(self):
        return "account"


FIELDS = {
    "count": (int, int),
    "mean": (float, int),  # an int, until a snapshot turns it into a float
    "total": (Decimal, Decimal),
    "seen": (datetime | None, lambda: None),
    "names": (set[str], set),
    "accounts": (dict[str, Account], lambda: {"bank": Account()}),
}


def make_class(decorate, default, *bases, **options):
    body = {name: default(factory) for name, (_, factory) in FIELDS.items()}
    body |= {"__annotations__": {name: annotation for name, (annotation, _) in FIELDS.items()}, "__module__": __name__}
    return decorate(type(bases[0] if bases else object)("Books", bases, body, **options))


CLASSES = {
    "dataclass": make_class(dataclass, lambda make: field(default_factory=make)),
    "frozen dataclass": make_class(dataclass(frozen=True, slots=True), lambda make: field(default_factory=make)),
    "attrs": make_class(attrs.define, attrs.Factory),
    "frozen attrs": make_class(attrs.frozen, attrs.Factory),
    "Struct": make_class(lambda cls: cls, lambda make: msgspec.field(default_factory=make), msgspec.Struct),
    "pydantic": make_class(lambda cls: cls, lambda make: pydantic.Field(default_factory=make), pydantic.BaseModel),
    "frozen pydantic": make_class(
        lambda cls: cls, lambda make: pydantic.Field(default_factory=make), pydantic.BaseModel, frozen=True
    ),
}


def assign(books, name, value):
    try:
        setattr(books, name, value)
    except AttributeError, ValueError:  # it is frozen
        object.__setattr__(books, name, value)


CHANGES = {
    "Books.count was changed": lambda books: assign(books, "count", books.count + 1),
    "Books.mean was changed": lambda books: assign(books, "mean", 0.125),
    "Books.total was changed": lambda books: assign(books, "total", Decimal("0.001")),
    "Books.seen was changed": lambda books: assign(books, "seen", START - timedelta(1)),
    "Books.names was changed": lambda books: books.names.add("eve"),
    "Books.accounts[...] was added": lambda books: books.accounts.update(eve=Account()),
    "Books.accounts[...] was removed": lambda books: books.accounts.pop("bank"),
    "Books.accounts[...].moves was changed": lambda books: books.accounts["bank"].moves.append(1),
    "Books.accounts[...].is_closed was changed": lambda books: setattr(books.accounts["bank"], "is_closed", True),
}


class Program:
    def __init__(self, seed, kind, directory):
        self.chance = chance = random.Random(seed)
        self.kind, self.version = kind, 0
        self.location = chance.choice([directory, MemoryStore()])
        self.new = chance.choice([wal.StateMachine, InLoop])
        self.open()

    def open(self):
        self.machine = self.new(
            self.location,
            self.apply,
            CLASSES[self.kind](),
            registry=wal.RecordRegistry(entry=Moved),
            snapshot_every=self.chance.choice([None, 3, 10]),
            version=self.version,
            upgrades={old: lambda stored: stored for old in range(self.version)},
        )

    def apply(self, books, event):
        if event.amount < 0:
            raise ValueError("refused")
        books = copy(books) if "frozen" in self.kind else books
        assign(books, "count", books.count + 1)
        assign(books, "mean", event.amount)
        assign(books, "total", books.total + Decimal(event.amount) / 100)
        assign(books, "seen", START + timedelta(event.index))
        books.names.symmetric_difference_update([event.name])
        if event.amount:
            books.accounts.setdefault(event.name, Account()).moves.append(event.amount)
        else:
            books.accounts.pop(event.name, None)
        return books

    def event(self):
        return Moved(self.chance.choice("abcdefgh"), self.chance.randint(0, 5))

    def update(self):
        self.machine.update(self.event())

    def transact(self):
        events = [self.event() for _ in range(self.chance.randint(0, 3))]
        self.machine.transact(lambda tx: [*map(tx.update, events)])

    def refuse(self):
        with pytest.raises(ValueError, match="refused"):
            self.machine.update(Moved("a", -1))

    def roll_back(self):
        event, fail = self.event(), self.chance.choice([lambda tx: tx.update(Moved("a", -1)), lambda _: int("x")])
        with pytest.raises(ValueError):
            self.machine.transact(lambda tx: (tx.update(event), fail(tx)))

    def read(self):
        self.machine.transact(lambda tx: [each.label for each in tx.state.accounts.values()])

    def snapshot(self):
        self.machine.snapshot()

    def verify(self):
        self.machine.verify()

    def restart(self):
        self.machine.close()
        self.open()

    def upgrade(self):
        self.version += 1
        self.restart()

    def run(self, count):
        steps = [self.update, self.transact] * 3
        steps += self.refuse, self.roll_back, self.read, self.snapshot, self.verify, self.restart, self.upgrade
        for step in self.chance.choices(steps, k=count):
            step()

    def plant(self, change):
        def inside(tx):
            for step in steps:
                change(tx.state) if step is None else tx.update(step)

        steps = self.chance.sample([None, self.event(), self.event()], 3)
        self.chance.choice(
            [
                lambda: self.machine.transact(inside),
                lambda: self.machine.transact(lambda tx: change(tx.state)),
                lambda: change(self.machine.transact(lambda tx: tx.state)),
                lambda: change(self.machine.state),
            ]
        )()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("kind", CLASSES)
@pytest.mark.parametrize("seed", range(4))
def test_a_correct_program_is_not_refused(memory, caplog, kind, seed):
    program = Program(f"{kind} {seed}", kind, memory / "log")
    try:
        program.run(50)
        assert [each.getMessage() for each in caplog.records if each.wal_event != "upgrade_skipped"] == []
        program.machine.state.names.add("eve")  # to show that it was watched to the end
        with pytest.raises(wal.WALError, match=r"before close\(\)"):
            program.machine.close()
    finally:
        program.machine.close()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("kind", CLASSES)
@pytest.mark.parametrize("words", CHANGES)
def test_a_planted_change_fails_one_call_with_its_field_and_is_undone(memory, caplog, kind, words):
    program = Program(f"{kind} {words}", kind, memory / "log")
    try:
        program.run(program.chance.randint(0, 15))
        with pytest.raises(wal.WALError, match=re.escape(f": {words} ")):
            program.plant(CHANGES[words])
            program.chance.choice([program.update, program.transact, program.read, program.snapshot])()
        program.machine.verify()
        program.run(5)
    finally:
        program.machine.close()
    assert {each.wal_event for each in caplog.records} <= {"upgrade_skipped"}
