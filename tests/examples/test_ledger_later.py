"""``examples/programs/ledger_later.py`` continues the log of ``examples/programs/ledger.py``."""

from contextlib import closing
from decimal import Decimal

import ledger
import ledger_later
import pytest

import wal


@pytest.mark.parametrize("snapshot_every", [2, 3, 1000])
def test_the_second_version_continues_the_log_of_the_first(path, snapshot_every):
    with closing(ledger.Ledger(path, snapshot_every)) as books:
        for _ in range(4):
            books.post(ledger.Deposit(wal.NEXT, "ada", 10))
            books.post(ledger.Transfer(wal.NEXT, "ada", "bob", 3))
    for paid in map(Decimal, ["0", "0.25", "0.50"]):
        with ledger_later.open_ledger(path) as books:
            assert books.state == {"ada": 28 - paid, "bob": 12 + paid}
            assert {type(amount) for amount in books.state.values()} == {Decimal}
            books.transact(ledger_later.post, ledger_later.Transfer(wal.NEXT, "ada", "bob", Decimal("0.25")))
            if paid:
                books.snapshot()
    storage, recovered = wal.open_storage(path, registry=ledger_later.REGISTRY)
    storage.close()
    assert recovered.state == ledger_later.Audit(Decimal(40))


@pytest.mark.parametrize(("amount", "reason"), [(0, "must be positive"), (6, "insufficient funds")])
def test_an_invalid_transfer_is_refused(path, amount, reason):
    with ledger_later.open_ledger(path) as books:
        books.transact(ledger_later.post, ledger_later.Credit(wal.NEXT, "ada", Decimal(5)))
        with pytest.raises(ValueError, match=reason):
            books.transact(ledger_later.post, ledger_later.Transfer(wal.NEXT, "ada", "bob", Decimal(amount)))
        assert books.state == {"ada": 5}
