"""``examples/ledger_later.py`` continues the log of ``examples/ledger.py``."""

from contextlib import closing
from decimal import Decimal

import ledger
import ledger_later
import pytest

import wal


@pytest.mark.parametrize("snapshot_every", [3, 1000])
def test_the_second_version_continues_the_log_of_the_first(path, snapshot_every):
    with closing(ledger.Ledger(path, snapshot_every)) as books:
        for _ in range(4):
            books.post(ledger.Deposit(wal.NEXT, "ada", 10))
            books.post(ledger.Transfer(wal.NEXT, "ada", "bob", 3))
    for paid in map(Decimal, ["0", "0.25", "0.50"]):
        with closing(ledger_later.Ledger(path)) as books:
            assert (books.balances, books.credited) == ({"ada": 28 - paid, "bob": 12 + paid}, 40)
            assert {type(amount) for amount in (*books.balances.values(), books.credited)} == {Decimal}
            books.post(ledger_later.Transfer(wal.NEXT, "ada", "bob", Decimal("0.25")))
            if paid:
                books.snapshot()
