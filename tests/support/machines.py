"""States and ``apply`` functions for tests of ``wal.StateMachine``."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import wal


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
