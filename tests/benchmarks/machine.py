"""
One ledger written by hand, as a ``StateMachine``, and in sqlite3; and the cost of ``transact`` beside ``update``.

Run ``python -m benchmarks.machine`` in ``tests/``. All subjects stay open and take turns, so each round compares them
under the same conditions. The warm-up takes sqlite3 past 1,000 pages of its write-ahead file, after which it
overwrites that file instead of extending it.
"""

import argparse
import asyncio
import json
import sqlite3
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from time import perf_counter, process_time

import pydantic

import wal
from benchmarks import report
from benchmarks.timing import rate_of_tasks, rate_of_threads

PAGE = Path(__file__).resolve().parents[2] / "docs" / "performance.md"
START = "<!-- Written by `python -m benchmarks.machine --write`: -->"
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


@dataclass
class Amount:
    """A payment as a value."""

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


def compare_rates(rounds):
    """Return the cells of a row: the medians of the rounds after the first, which is the warm-up."""
    hand, machine, database = zip(*rounds[1:], strict=True)
    ratios = [ours / theirs for ours, theirs in zip(machine, hand, strict=True)]
    return [report.cell(median(figures)) for figures in (hand, machine, ratios, database)]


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


class Syncs(wal.Observer):
    """Counts group commits, each of which has one sync."""

    count = 0

    def committed(self, commit):
        self.count += 1


def both_calls(machine, events):
    """Return two ways to save the same event."""
    new_event = partial(Payment, wal.NEXT) if "registry" in events else Amount

    def pay(tx, account):
        return tx.update(new_event(account, 1))

    return (lambda: machine.update(new_event("ada", 1))), (lambda: machine.transact(pay, "ada"))


def compare_calls(calls, repeat, syncs, seconds):
    """
    Return the cells of a row: the CPU time of each call, their ratio, and the syncs per transaction.

    ``repeat(call, number)`` makes the calls. The samples are short, and each call goes first in every other round.
    """

    def sample(call, number=256):
        cpu, count = process_time(), syncs.count
        repeat(call, number)
        return (process_time() - cpu) / number * 1e6, (syncs.count - count) / number

    rounds = []
    for _ in rounds_for(seconds):
        order = -1 if len(rounds) % 2 else 1
        (update, _), (transact, shared) = [sample(call) for call in calls[::order]][::order]
        rounds.append((update, transact, transact / update, shared))
    return [report.cell(median(figures)) for figures in zip(*rounds[1:], strict=True)]


def calls_in_threads(path, events, threads, seconds):
    def repeat(call, number):
        list(pool.map(lambda _: [call() for _ in range(number // threads)], range(threads)))

    syncs = Syncs()
    with wal.StateMachine(path, apply, {}, observer=syncs, **events) as machine, ThreadPoolExecutor(threads) as pool:
        return compare_calls(both_calls(machine, events), repeat, syncs, seconds)


def calls_in_tasks(path, events, tasks, seconds):
    def repeat(call, number):
        runner.run(rate_of_tasks(call, tasks, number))

    syncs = Syncs()
    with asyncio.Runner() as runner:
        machine = runner.run(wal.aio.StateMachine(path, apply, {}, observer=syncs, **events).__aenter__())
        try:
            return compare_calls(both_calls(machine, events), repeat, syncs, seconds)
        finally:
            runner.run(machine.close())


def new_directory(parent):
    return Path(tempfile.mkdtemp(dir=parent))


def rates_table(parent, seconds, number):
    lines = []
    for name, cls in ("dataclasses", Payment), ("pydantic", Model):
        in_threads = with_threads(new_directory(parent), cls, seconds, number)
        in_tasks = asyncio.run(with_tasks(new_directory(parent), cls, seconds, number))
        lines.append([f"{THREADS} threads, {name}", *compare_rates(in_threads)])
        lines.append([f"{TASKS} tasks, {name}", *compare_rates(in_tasks)])
    return report.markdown(["workload", "by hand", "`StateMachine`", "ratio", "sqlite3"], lines, labels=1)


def calls_table(parent, seconds):
    kinds = {"records": {"registry": wal.RecordRegistry(entry=Payment)}, "values": {"codec": wal.JSON(Amount)}}
    callers = {
        "1 thread": (calls_in_threads, 1),
        f"{THREADS} threads": (calls_in_threads, THREADS),
        "1 task": (calls_in_tasks, 1),
        f"{TASKS} tasks": (calls_in_tasks, TASKS),
    }
    lines = [
        [f"{title}, {kind}", *measure(new_directory(parent), events, count, seconds)]
        for kind, events in kinds.items()
        for title, (measure, count) in callers.items()
    ]
    head = ["workload", "`update`, µs", "`transact`, µs", "ratio", "syncs per transaction"]
    return report.markdown(head, lines, labels=1)


def measure_all(parent, seconds, number=10_240):
    """Return both tables. A round of the first has enough updates for one snapshot."""
    with tempfile.TemporaryDirectory(prefix=".bench-", dir=parent) as directory:
        return f"{rates_table(directory, 3 * seconds, number)}\n\n{calls_table(directory, seconds)}"


def main():
    parser = argparse.ArgumentParser(description="Measure state machines.")
    parser.add_argument("directory", nargs="?", default=".", help="where to write; must be on a real disk")
    parser.add_argument("--seconds", type=float, default=2, help="per row of the second table; the first takes 3 times")
    parser.add_argument("--write", action="store_true", help="update docs/performance.md")
    options = parser.parse_args()
    tables = measure_all(options.directory, options.seconds)
    print(tables)
    if options.write:
        report.write(PAGE, tables, START)


if __name__ == "__main__":
    main()
