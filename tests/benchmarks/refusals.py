"""
The CPU time of refusing a request in ``apply``, beside that of refusing it in a transaction.

Run ``python -m benchmarks.refusals`` in ``tests/``. An accepted event precedes each refusal, as in a running service.
"""

import argparse
import tempfile
from contextlib import suppress
from dataclasses import dataclass, field
from statistics import median
from time import process_time

import wal
from benchmarks import report


@dataclass
class Payment(wal.JSONRecord, wal.LogEntry):
    account: str
    cents: int
    index: int = wal.NEXT


@dataclass
class Account:
    owner: str
    cents: int = 0


@dataclass
class Bank:
    accounts: dict[str, Account] = field(default_factory=dict)


class OverdraftError(Exception):
    pass


def check(bank, payment):
    if payment.cents < 0 and bank.accounts[payment.account].cents < -payment.cents:
        raise OverdraftError


def apply(bank, payment):
    check(bank, payment)
    bank.accounts.setdefault(payment.account, Account(payment.account)).cents += payment.cents


def pay(tx, payment):
    check(tx.state, payment)
    tx.update(payment)


def measure(path, objects, rounds):
    """Return the µs of a refusal in a transaction, of one in ``apply``, and of the first such after a snapshot."""

    def refuse(call):
        bank.update(Payment("0", 1))
        began = process_time()
        with suppress(OverdraftError):
            call(Payment("0", -(10**9)))
            raise AssertionError("the payment was accepted")
        return (process_time() - began) * 1e6

    with wal.StateMachine(path, apply, Bank(), registry=wal.RecordRegistry(entry=Payment)) as bank:
        # This many events also end the watch for changes outside ``apply``.
        bank.transact(lambda tx: [tx.update(Payment(str(number % objects), 1)) for number in range(max(objects, 1000))])
        for _ in range(500):  # the line in ``pay`` that takes ``tx.state`` has a budget of its own
            bank.transact(pay, Payment("0", 1))
        in_transaction, in_apply, first = [], [], []
        for _ in range(rounds):
            bank.snapshot()
            first.append(refuse(bank.update))
            for _ in range(5):
                in_transaction.append(refuse(lambda payment: bank.transact(pay, payment)))
                in_apply.append(refuse(bank.update))
    return [median(each) for each in (in_transaction, in_apply, first)]


def table(parent, sizes=(100, 10_000), rounds=9):
    lines = []
    for objects in sizes:
        with tempfile.TemporaryDirectory(prefix=".bench-", dir=parent) as path:
            lines.append([f"{objects:,} dataclasses", *map(report.rounded, measure(path, objects, rounds))])
    head = ["CPU time of a refusal, µs", "in a transaction", "in `apply`", "in `apply`, first after a snapshot"]
    return report.markdown(head, lines, labels=1)


def main():
    parser = argparse.ArgumentParser(description="Measure the refusals of a state machine.")
    parser.add_argument("directory", nargs="?", default=".", help="where to write")
    print(table(parser.parse_args().directory))


if __name__ == "__main__":
    main()
