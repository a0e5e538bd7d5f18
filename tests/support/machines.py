"""States and ``apply`` functions for tests of ``wal.StateMachine``."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any
from unittest.mock import patch

import wal
from wal._core.save.replacement import CheckedTransitions


@dataclass
class Deposit:
    account: str
    amount: int


@dataclass
class Bank:
    balances: dict[str, int] = field(default_factory=dict)
    events: int = 0


EVENTS = wal.JSON(Deposit)


def deposit(bank: Bank, event: Deposit) -> None:
    """Change the state in place."""
    balance = bank.balances.get(event.account, 0) + event.amount
    if balance < 0:
        raise ValueError("no money")
    bank.balances[event.account] = balance
    bank.events += 1


def count(state: int, event: bytes) -> int:
    """Return a new state."""
    return state + int(event)


def careless(state: dict[str, int], event: bytes) -> None:
    """Change the state, and then refuse the event."""
    state[event.decode()] = 1
    if event == b"bad":
        raise ValueError("too late")


def nothing(state: Any, event: Any) -> None:
    """Leave the state as it is."""


def tally(state: dict[str, int], event: bytes) -> None:
    """Count how often each event was applied."""
    name = event.decode()
    state[name] = state.get(name, 0) + 1


@dataclass
class Payment(wal.JSONRecord, wal.LogEntry):
    index: int
    account: str
    cents: int


@dataclass
class Progress(wal.JSONRecord, wal.HardState):
    committed: int = 0
    teller: str = ""


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    unit: str = "cents"


REGISTRY = wal.RecordRegistry(entry=Payment, state=Progress, snapshot=Checkpoint)


@dataclass
class Books:
    balances: dict[str, int] = field(default_factory=dict)
    indexes: list[int] = field(default_factory=list)


def pay(books: Books, entry: Payment) -> None:
    """Also note each index, which shows an entry that is applied twice, out of order, or without its number."""
    balance = books.balances.get(entry.account, 0) + entry.cents
    if balance < 0:
        raise ValueError("no money")
    books.balances[entry.account] = balance
    books.indexes.append(entry.index)


def payment(cents: int = 1) -> Payment:
    return Payment(wal.NEXT, "ada", cents)


def replacing_any_entry():
    """Let saves replace committed entries and those that a snapshot covers, to write a log as wal 1 could."""
    return patch.object(CheckedTransitions, "checked_save", lambda self, before, save: self.save(before, save))


def books_after(count: int) -> Books:
    """Return the state after this many times ``payment()``."""
    return Books({"ada": count} if count else {}, [*range(1, count + 1)])
