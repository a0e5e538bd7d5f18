"""
One ledger as a ``StateMachine``, beside the same by hand; and the CPU time of ``transact`` beside that of ``update``.

Run ``python -m benchmarks.machine`` in ``tests/``. All subjects of a row stay open and take turns, so each round
compares them under the same conditions. A ratio is the median of the rounds' ratios.
"""

import argparse
import asyncio
import json
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from time import perf_counter, process_time

import pydantic

import wal
from benchmarks import report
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


def rounds_for(seconds):
    """Yield for the warm-up, for one round, and for more until the time is over."""
    deadline = perf_counter() + seconds
    yield from range(2)
    while perf_counter() < deadline:
        yield


def median_cells(rounds):
    """Return the median of each figure over the rounds after the first, which is the warm-up."""
    return [report.cell(median(figures)) for figures in zip(*rounds[1:], strict=True)]


def compare_rates(rounds):
    return median_cells([(hand, machine, machine / hand) for hand, machine in rounds])


def new_entries(cls, number):
    return [cls(index=wal.NEXT, account="ada", cents=1) for _ in range(number)]


def with_threads(path, cls, seconds, number):
    registry = wal.RecordRegistry(entry=cls)
    with ExitStack() as stack:
        hand = ByHand(stack.enter_context(wal.open_storage(path / "hand", registry=registry)[0]))
        machine = stack.enter_context(wal.StateMachine(path / "machine", apply, {}, registry=registry))

        def rate(update):
            entries = new_entries(cls, number)
            return rate_of_threads(lambda: update(entries.pop()), THREADS, number)

        results = [(rate(hand.update), rate(machine.update)) for _ in rounds_for(seconds)]
        assert hand.balances == machine.state
    return results


async def with_tasks(path, cls, seconds, number):
    registry = wal.RecordRegistry(entry=cls)
    async with AsyncExitStack() as stack:
        storage, _ = await wal.aio.open_storage(path / "hand", registry=registry)
        hand = ByHand(await stack.enter_async_context(storage))
        machine = await stack.enter_async_context(wal.aio.StateMachine(path / "machine", apply, {}, registry=registry))

        def rate(update):
            entries = new_entries(cls, number)
            return rate_of_tasks(lambda: update(entries.pop()), TASKS, number)

        results = [(await rate(hand.update_async), await rate(machine.update)) for _ in rounds_for(seconds)]
        assert hand.balances == machine.state
    return results


class Commits(wal.Observer):
    """Counts group commits, each of which has one sync."""

    count = 0

    def committed(self, commit):
        self.count += 1


def both_calls(machine, events):
    """Return two ways to save the same event."""
    new_event = partial(Payment, wal.NEXT) if "registry" in events else Amount

    def save(tx, account):
        return tx.update(new_event(account, 1))

    return (lambda: machine.update(new_event("ada", 1))), (lambda: machine.transact(save, "ada"))


def compare_calls(calls, repeat, commits, seconds):
    """
    Return the cells of a row: the CPU time of each call, their ratio, and the syncs per transaction.

    ``repeat(call, number)`` makes the calls. The samples are short, and each call goes first in every other round.
    """

    def sample(call, number=256):
        cpu, count = process_time(), commits.count
        repeat(call, number)
        return (process_time() - cpu) / number * 1e6, (commits.count - count) / number

    rounds = []
    for _ in rounds_for(seconds):
        order = -1 if len(rounds) % 2 else 1
        (update, _), (transact, shared) = [sample(call) for call in calls[::order]][::order]
        rounds.append((update, transact, transact / update, shared))
    return median_cells(rounds)


def calls_in_threads(path, events, threads, seconds):
    def repeat(call, number):
        list(pool.map(lambda _: [call() for _ in range(number // threads)], range(threads)))

    commits = Commits()
    with wal.StateMachine(path, apply, {}, observer=commits, **events) as machine, ThreadPoolExecutor(threads) as pool:
        return compare_calls(both_calls(machine, events), repeat, commits, seconds)


def calls_in_tasks(path, events, tasks, seconds):
    def repeat(call, number):
        runner.run(rate_of_tasks(call, tasks, number))

    commits = Commits()
    with asyncio.Runner() as runner:
        machine = runner.run(wal.aio.StateMachine(path, apply, {}, observer=commits, **events).__aenter__())
        try:
            return compare_calls(both_calls(machine, events), repeat, commits, seconds)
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
    return report.markdown(["updates per second", "by hand", "`StateMachine`", "ratio"], lines, labels=1)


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
    """Return the tables by name. A round of the first has enough events for one snapshot."""
    with tempfile.TemporaryDirectory(prefix=".bench-", dir=parent) as directory:
        return {
            "by hand": rates_table(directory, 3 * seconds, number),
            "calls": calls_table(directory, seconds),
        }


def main():
    parser = argparse.ArgumentParser(description="Measure state machines.")
    parser.add_argument("directory", nargs="?", default=".", help="where to write; must be on a real disk")
    parser.add_argument("--seconds", type=float, default=2, help="per row of the last table; the other takes longer")
    options = parser.parse_args()
    tables = measure_all(options.directory, options.seconds)
    print(*tables.values(), sep="\n\n")


if __name__ == "__main__":
    main()
