"""
The second version of ``ledger.py``: a state machine that opens the first one's directory, with none of its classes.

``Deposit`` is now ``Credit``. Whole ``amount``s have become ``Decimal``s, ``source`` and ``target`` have become
``payer`` and ``payee``, and the hard state has a new name and a new field. No stored byte is rewritten. Before
deploying, run ``wal verify --registry ledger_later:REGISTRY DIRECTORY``.
"""

import json
import sys
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import wal


def upgrade_amount(old: dict[str, Any]) -> dict[str, Any]:
    old["amount"] = Decimal(old.pop("amount"))
    return old


@wal.stored_as("Credit", upgrades={"Deposit": upgrade_amount})
@dataclass(frozen=True)
class Credit(wal.JSONRecord, wal.LogEntry):
    index: int
    account: str
    amount: Decimal


def upgrade_transfer(old: dict[str, Any]) -> dict[str, Any]:
    old["payer"] = old.pop("source")
    old["payee"] = old.pop("target")
    return upgrade_amount(old)


@wal.stored_as("Transfer.2", upgrades={"Transfer": upgrade_transfer})
@dataclass(frozen=True)
class Transfer(wal.JSONRecord, wal.LogEntry):
    index: int
    payer: str
    payee: str
    amount: Decimal


def upgrade_totals(old: dict[str, Any]) -> dict[str, Any]:
    old["credited"] = Decimal(old.pop("deposited"))
    return {"currency": "EUR", **old}


@wal.stored_as("Audit", upgrades={"Totals": upgrade_totals})
@dataclass(frozen=True)
class Audit(wal.JSONRecord, wal.HardState):
    credited: Decimal = Decimal(0)  # by the first version: a state machine saves no hard state
    currency: str = "EUR"


REGISTRY = wal.RecordRegistry(entry=Credit | Transfer, state=Audit)


class Snapshots:
    """Reads the snapshots that the first version wrote by hand, with ints, and writes them with strings."""

    def dumps(self, balances: dict[str, Decimal]) -> str:
        return json.dumps(balances, default=str)

    def loads(self, data: str) -> dict[str, Decimal]:
        return {account: Decimal(amount) for account, amount in json.loads(data).items()}


def apply(balances: dict[str, Decimal], entry: Credit | Transfer) -> None:
    if isinstance(entry, Transfer):
        balances[entry.payer] -= entry.amount
    account = entry.payee if isinstance(entry, Transfer) else entry.account
    balances[account] = balances.get(account, 0) + entry.amount


def post(tx: wal.Transaction[dict[str, Decimal], Credit | Transfer], entry: Credit | Transfer) -> int:
    if entry.amount <= 0:
        raise ValueError("the amount must be positive")
    if isinstance(entry, Transfer) and tx.state.get(entry.payer, 0) < entry.amount:
        raise ValueError(f"{entry.payer} has insufficient funds")
    return tx.update(entry)


def open_ledger(path: str) -> wal.StateMachine[dict[str, Decimal], Credit | Transfer]:
    balances: dict[str, Decimal] = {}
    return wal.StateMachine(path, apply, balances, registry=REGISTRY, state_codec=Snapshots(), keep_events=False)


if __name__ == "__main__":
    with open_ledger(sys.argv[1] if len(sys.argv) > 1 else "ledger") as ledger:
        ledger.transact(post, Credit(wal.NEXT, "ada", Decimal("0.50")))
        print({account: str(amount) for account, amount in ledger.state.items()})
