"""
Durable updates per second of one ledger: written by hand, as a ``StateMachine``, and in sqlite3.

Run ``python -m benchmarks.machine [DIRECTORY]`` in ``tests/``. All subjects stay open and take turns, so each round
compares them under the same conditions. The warm-up takes sqlite3 past 1,000 pages of its write-ahead file, after
which it overwrites that file instead of extending it.
"""

import asyncio
import json
import sqlite3
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from time import perf_counter

import pydantic

import wal
from benchmarks.timing import rate_of_tasks, rate_of_threads

THREADS, TASKS, SNAPSHOT_EVERY = 16, 64, 10_000


@dataclass
class Payment(wal.JSONRecord, wal.LogEntry):
    index: int
    account: str
    cents: int


class Model(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    index: int
    account: str
    cents: int


def apply(balances, entry):
    balance = balances.get(entry.account, 0) + entry.cents
    if balance < 0:
        raise ValueError("insufficient funds")
    balances[entry.account] = balance


class ByHand:
    """Validates, submits and applies in one step, and waits for the disk afterwards."""

    def __init__(self, storage):
        self.storage, self.balances, self.lock = storage, {}, threading.Lock()

    def submit(self, entry):
        balance = self.balances.get(entry.account, 0) + entry.cents
        if balance < 0:
            raise ValueError("insufficient funds")
        pending = self.storage.submit(None, [entry])
        self.balances[entry.account] = balance
        index = pending.indexes[0]
        return pending, None if index % SNAPSHOT_EVERY else wal.SnapshotData(index, json.dumps(self.balances).encode())

    def update(self, entry):
        with self.lock:
            pending, snapshot = self.submit(entry)
        pending.wait()
        if snapshot:
            self.storage.save_snap(snapshot)
            self.storage.release(snapshot)

    async def update_async(self, entry):
        pending, snapshot = self.submit(entry)
        await pending
        if snapshot:
            await self.storage.save_snap(snapshot)
            await self.storage.release(snapshot)


class Database:
    """One transaction per update, on a shared connection."""

    def __init__(self, path):
        self.connection, self.lock = sqlite3.connect(path, check_same_thread=False), threading.Lock()
        self.close = self.connection.close
        self.connection.executescript(
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; CREATE TABLE payments (account, cents);"
            "CREATE TABLE balances (account PRIMARY KEY, cents CHECK (cents >= 0)) WITHOUT ROWID;"
            "INSERT INTO balances VALUES ('ada', 0)"
        )
        for _ in range(600):  # two pages each
            self.update(Payment(wal.NEXT, "ada", 1))
        assert Path(f"{path}-wal").stat().st_size > 1000 * 4096

    def update(self, entry):
        with self.lock, self.connection as connection:
            connection.execute("UPDATE balances SET cents = cents + ? WHERE account = ?", (entry.cents, entry.account))
            connection.execute("INSERT INTO payments VALUES (?, ?)", (entry.account, entry.cents))


def rounds_for(seconds):
    """Yield for the warm-up, for one round, and for more until the time is over."""
    deadline = perf_counter() + seconds
    yield from range(2)
    while perf_counter() < deadline:
        yield


def report(title, rounds):
    """Print the medians of the rounds after the first, which is the warm-up."""
    hand, machine, database = zip(*rounds[1:], strict=True)
    ratios = [ours / theirs for ours, theirs in zip(machine, hand, strict=True)]
    print(
        f"{title:22} by hand {median(hand):7,.0f}   StateMachine {median(machine):7,.0f}"
        f"   ratio {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f} in {len(ratios)} rounds)"
        f"   sqlite3 {median(database):7,.0f}",
        flush=True,
    )


def with_threads(path, cls, seconds, number):
    registry = wal.RecordRegistry(entry=cls)
    with ExitStack() as stack:
        hand = ByHand(stack.enter_context(wal.open_storage(path / "hand", registry=registry)[0]))
        machine = stack.enter_context(wal.StateMachine(path / "machine", apply, {}, registry=registry))
        database = stack.enter_context(closing(Database(path / "db")))

        def rate(update, number):
            return rate_of_threads(lambda: update(cls(index=wal.NEXT, account="ada", cents=1)), THREADS, number)

        subjects = (hand.update, number), (machine.update, number), (database.update, max(number // 16, THREADS))
        results = [[rate(*subject) for subject in subjects] for _ in rounds_for(seconds)]
        assert hand.balances == machine.state
    return results


async def with_tasks(path, cls, seconds, number):
    registry, loop = wal.RecordRegistry(entry=cls), asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        storage, _ = await wal.aio.open_storage(path / "hand", registry=registry)
        hand = ByHand(await stack.enter_async_context(storage))
        machine = await stack.enter_async_context(wal.aio.StateMachine(path / "machine", apply, {}, registry=registry))
        database, thread = stack.enter_context(closing(Database(path / "db"))), ThreadPoolExecutor(1)
        stack.enter_context(thread)

        def rate(update, number):
            return rate_of_tasks(lambda: update(cls(index=wal.NEXT, account="ada", cents=1)), TASKS, number)

        def in_thread(entry):
            return loop.run_in_executor(thread, database.update, entry)

        subjects = (hand.update_async, number), (machine.update, number), (in_thread, max(number // 16, TASKS))
        results = [[await rate(*subject) for subject in subjects] for _ in rounds_for(seconds)]
        assert hand.balances == machine.state
    return results


def main(parent=".", seconds=10, number=10_240):
    """A round has enough updates for one snapshot."""
    for name, cls in ("dataclass", Payment), ("pydantic", Model):
        with tempfile.TemporaryDirectory(dir=parent) as directory:
            report(f"{THREADS} threads, {name}", with_threads(Path(directory), cls, seconds, number))
        with tempfile.TemporaryDirectory(dir=parent) as directory:
            report(f"{TASKS} tasks, {name}", asyncio.run(with_tasks(Path(directory), cls, seconds, number)))


if __name__ == "__main__":
    main(*sys.argv[1:2])
