"""Read the log of ``bank.py`` after adding a field and an event class."""

from collections import Counter
from dataclasses import dataclass

import wal


@dataclass
class Deposit:
    account: str
    cents: int
    source: str = "cash"  # it affects no balance, so a default is enough


@dataclass
class Withdrawal:
    account: str
    cents: int


@dataclass
class Transfer:
    payer: str
    payee: str
    cents: int


balances: Counter[str] = Counter()
with wal.open("bank", codec=wal.JSON(Deposit, Withdrawal, Transfer)) as log:
    log.extend([Deposit("ada", 100, "card"), Transfer("ada", "bob", 50)])
    for _, event in log:
        match event:
            case Deposit(account, cents):
                balances[account] += cents
            case Withdrawal(account, cents):
                balances[account] -= cents
            case Transfer(payer, payee, cents):
                balances.update({payer: -cents, payee: cents})
print(dict(balances))
