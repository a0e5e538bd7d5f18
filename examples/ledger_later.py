"""
The second version of ``ledger.py``. It opens the first one's directory, and keeps none of its classes.

``Deposit`` is now ``Credit``. Whole ``amount``s have become ``Decimal``s, ``source`` and ``target`` have become
``payer`` and ``payee``, and the hard state has a new name and a new field. No stored byte is rewritten. Before
deploying, run ``wal verify --registry ledger_later:REGISTRY DIRECTORY``.
"""

import json
import sys
from contextlib import closing
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import wal


@wal.stored_as("Credit", upgrades={"Deposit": lambda old: {**old, "amount": Decimal(old["amount"])}})
@dataclass(frozen=True)
class Credit(wal.JSONRecord, wal.LogEntry):
    index: int
    account: str
    amount: Decimal


def upgrade_transfer(old: dict[str, Any]) -> dict[str, Any]:
    return {"index": old["index"], "payer": old["source"], "payee": old["target"], "amount": Decimal(old["amount"])}


@wal.stored_as("Transfer.2", upgrades={"Transfer": upgrade_transfer})
@dataclass(frozen=True)
class Transfer(wal.JSONRecord, wal.LogEntry):
    index: int
    payer: str
    payee: str
    amount: Decimal


@wal.stored_as("Audit", upgrades={"Totals": lambda old: {"credited": Decimal(old.pop("deposited")), **old}})
@dataclass(frozen=True)
class Audit(wal.JSONRecord, wal.HardState):
    committed: int = 0
    credited: Decimal = Decimal(0)
    currency: str = "EUR"  # a new field needs only a default


REGISTRY = wal.RecordRegistry(entry=Credit | Transfer, state=Audit)


class Ledger:
    """For brevity, this one serves a single thread and takes snapshots on request."""

    def __init__(self, path: str) -> None:
        self.storage, recovered = wal.open_storage(path, registry=REGISTRY)
        # The bytes of a snapshot are the application's own: the first version wrote ints, and this one writes strings.
        stored: dict[str, int | str] = json.loads(recovered.snapshot.data) if recovered.snapshot else {}
        self.balances = {account: Decimal(amount) for account, amount in stored.items()}
        for entry in recovered.entries:
            self._apply(entry)
        self.credited = recovered.state.credited

    def post(self, entry: Credit | Transfer) -> None:
        if entry.amount <= 0:
            raise ValueError("the amount must be positive")
        if isinstance(entry, Transfer) and self.balances.get(entry.payer, 0) < entry.amount:
            raise ValueError(f"{entry.payer} has insufficient funds")
        credited = self.credited + (entry.amount if isinstance(entry, Credit) else 0)
        self.storage.save(Audit(wal.NEXT, credited), [entry])
        self._apply(entry)
        self.credited = credited

    def _apply(self, entry: Credit | Transfer) -> None:
        if isinstance(entry, Transfer):
            self.balances[entry.payer] -= entry.amount
        account = entry.payee if isinstance(entry, Transfer) else entry.account
        self.balances[account] = self.balances.get(account, 0) + entry.amount

    def snapshot(self) -> None:
        snapshot = wal.SnapshotData(self.storage.last_index, json.dumps(self.balances, default=str).encode())
        self.storage.save_snap(snapshot)
        self.storage.release(snapshot)

    def close(self) -> None:
        self.storage.close()


if __name__ == "__main__":
    with closing(Ledger(sys.argv[1] if len(sys.argv) > 1 else "ledger")) as ledger:
        ledger.post(Credit(wal.NEXT, "ada", Decimal("0.50")))
        print({account: str(amount) for account, amount in ledger.balances.items()})
