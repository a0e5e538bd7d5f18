"""A log with two event classes. ``bank_later.py`` reads it after a schema change."""

from dataclasses import dataclass

import wal


@dataclass
class Deposit:
    account: str
    cents: int


@dataclass
class Withdrawal:
    account: str
    cents: int


with wal.open("bank", codec=wal.JSON(Deposit, Withdrawal)) as log:
    log.extend([Deposit("ada", 500), Withdrawal("ada", 200)])
