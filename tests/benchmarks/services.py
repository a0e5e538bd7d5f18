"""A service that logs payments and keeps 1,000 balances: in memory behind a batcher, or in sqlite3."""

import asyncio
import random
import sqlite3
import threading
from contextlib import closing
from dataclasses import dataclass, field

import wal
from benchmarks import grouping
from benchmarks.records import encoder, key
from benchmarks.timing import steady_rate_of_tasks, steady_rate_of_threads

ACCOUNTS = [key(number) for number in range(1000)]
PAYMENTS, SNAPSHOT_EVERY = 51_200, 10_000
WARM_UP_COMMITS = 100


@dataclass
class Payment(wal.JSONRecord, wal.LogEntry):
    account: str
    cents: int
    index: int = wal.NEXT


@dataclass
class Balances(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    cents: dict[str, int] = field(default_factory=dict)

    def apply(self, payment):
        self.cents[payment.account] = self.cents.get(payment.account, 0) + payment.cents
        self.index = payment.index


REGISTRY = wal.RecordRegistry(entry=Payment, snapshot=Balances)


def payment(index=wal.NEXT):
    return Payment(random.choice(ACCOUNTS), 1, index)


class InMemory:
    """A storage in the default format. ``on_saved`` keeps the balances, and snapshots hold them in their marker."""

    def __init__(self, path):
        self._path = path
        self._balances = Balances()

    def _copy(self):
        return Balances(self._balances.index, dict(self._balances.cents))

    def pay_in_threads(self, threads):
        def apply(payment):
            with lock:
                self._balances.apply(payment)

        def pay():
            if batcher.save(payment()) % SNAPSHOT_EVERY == 0:
                with lock:
                    snapshot = self._copy()
                storage.save_snap(snapshot)
                storage.release(snapshot)

        lock = threading.Lock()
        storage, _ = wal.open_storage(self._path, registry=REGISTRY, replace=False)
        with storage, wal.Batcher(storage, on_saved=apply) as batcher:
            return steady_rate_of_threads(pay, threads, PAYMENTS)

    def pay_in_tasks(self, tasks):
        async def measure():
            async def pay():
                if await batcher.save(payment()) % SNAPSHOT_EVERY == 0:
                    snapshot = self._copy()
                    await storage.save_snap(snapshot)
                    await storage.release(snapshot)

            storage, _ = await wal.aio.open_storage(self._path, registry=REGISTRY, replace=False)
            async with storage, wal.aio.Batcher(storage, on_saved=self._balances.apply) as batcher:
                return await steady_rate_of_tasks(pay, tasks, PAYMENTS)

        return asyncio.run(measure())


class InSqlite:
    """One transaction for all waiting payments: one statement logs them, and one upserts their balances."""

    def __init__(self, path):
        self._encode = encoder(Payment)
        self._database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._database.executescript(
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL;"
            "CREATE TABLE log (number INTEGER PRIMARY KEY, value BLOB);"
            "CREATE TABLE balances (account PRIMARY KEY, cents) WITHOUT ROWID"
        )
        for _ in range(WARM_UP_COMMITS):  # brings the write-ahead file to its full size
            self._commit([payment(0) for _ in range(500)])

    def _commit(self, payments):
        execute, more = self._database.execute, len(payments) - 1
        execute("BEGIN")
        execute("INSERT INTO log (value) VALUES (?)" + ",(?)" * more, [*map(self._encode, payments)])
        execute(
            f"INSERT INTO balances VALUES (?,?){',(?,?)' * more}"
            " ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents",
            [value for each in payments for value in (each.account, each.cents)],
        )
        execute("COMMIT")
        return payments

    def pay_in_threads(self, threads):
        with closing(self._database), grouping.for_threads(self._commit) as save:
            return steady_rate_of_threads(lambda: save(payment(0)), threads, PAYMENTS)

    def pay_in_tasks(self, tasks):
        async def measure():
            async def pay():
                await save(payment(0))

            async with grouping.for_tasks(self._commit) as save:
                return await steady_rate_of_tasks(pay, tasks, PAYMENTS)

        with closing(self._database):
            return asyncio.run(measure())
