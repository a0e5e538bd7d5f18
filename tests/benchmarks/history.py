"""
What it costs to read the history of a ``StateMachine``, beside the readers that the log itself has.

Run ``python -m benchmarks.history`` in ``tests/``. Each event is a save of its own, and the machine is reopened at its
newest snapshot. The subjects take turns in one process, after a round that warms them up. A figure is the median of the
CPU time of all threads, and a ratio the median of those of single rounds.

- Lookups read ten random events, one at a time. The machine and the other reader stay open.
- Reading all opens the machine or the log, and iterates over every event.
- Memory is the ``tracemalloc`` peak of that iteration.
"""

import argparse
import asyncio
import os
import random
import shutil
import tempfile
import tracemalloc
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from time import process_time

import wal


@dataclass
class Loan(wal.JSONRecord, wal.LogEntry):
    book: str
    member: str
    index: int = wal.NEXT


REGISTRY = wal.RecordRegistry(entry=Loan)
KINDS = {"records": {"registry": REGISTRY}, "values": {"codec": wal.JSON(Loan)}}
LOOKUP_SETS = 100


def count(total, loan):
    return total + 1


def write(path, kind, events):
    with wal.StateMachine(path, count, 0, **KINDS[kind]) as machine:
        for number in range(events):
            machine.update(Loan(f"book {number % 1000}", f"member {number % 77}", wal.NEXT if kind == "records" else 0))
        machine.snapshot()


def compare(ours, theirs, rounds):
    """Return the CPU seconds of both calls, and their ratio."""

    def cpu(call):
        started = process_time()
        call()
        return process_time() - started

    times = [(cpu(ours), cpu(theirs)) for _ in range(rounds + 1)][1:]
    return *map(median, zip(*times, strict=True)), median(one / other for one, other in times)


def look_up(machine, indexes):
    return [event for index in indexes() for _, event in machine.events(index, index + 1)]


async def look_up_in_asyncio(machine, indexes):
    return [event for index in indexes() async for _, event in machine.events(index, index + 1)]


def read_all(path, kind):
    with wal.StateMachine(path, count, 0, **KINDS[kind]) as machine:
        return sum(1 for _ in machine.events())


async def read_all_in_asyncio(path, kind):
    total = 0
    async with wal.aio.StateMachine(path, count, 0, **KINDS[kind]) as machine:
        async for _ in machine.events():
            total += 1
    return total


def read_log(path, kind):
    if kind == "values":
        with wal.open(path, "r", **KINDS[kind]) as log:
            return sum(1 for _ in log)
    log, _, _, entries = wal.read_wal(path, registry=REGISTRY, lazy=True)
    with log:
        return sum(1 for _ in entries)


def peak_bytes(call):
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def measure(path, kind, api, events, rounds, run):
    indexes = partial(random.Random(1).choices, range(1, events + 1), k=10 * LOOKUP_SETS)
    reader = wal.WALReader(path, registry=REGISTRY) if kind == "records" else wal.open(path, "r", **KINDS[kind])
    entry = reader.entry if kind == "records" else reader.__getitem__
    if api == "blocking":
        machine = wal.StateMachine(path, count, 0, **KINDS[kind])
        lookups = compare(partial(look_up, machine, indexes), lambda: [*map(entry, indexes())], rounds)
        machine.close()
        read = partial(read_all, path, kind)
    else:
        machine = run(wal.aio.StateMachine(path, count, 0, **KINDS[kind]).__aenter__())
        lookups = compare(lambda: run(look_up_in_asyncio(machine, indexes)), lambda: [*map(entry, indexes())], rounds)
        run(machine.close())

        def read():
            return run(read_all_in_asyncio(path, kind))

    assert read() == read_log(path, kind) == events
    whole = compare(read, partial(read_log, path, kind), rounds)
    return (
        f"{lookups[0] / LOOKUP_SETS * 1e3:.2f} | {lookups[2]:.2f} | {whole[0]:.2f} | {whole[2]:.2f}"
        f" | {peak_bytes(read) / 1e6:.1f}"
    )


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, nargs="+", default=[200_000])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--directory", default="/dev/shm" if os.path.isdir("/dev/shm") else None)
    chosen = parser.parse_args(arguments)
    print("| events | kind | API | ten lookups, ms | / kept reader | all, s | / lazy reader | memory, MB |")
    print("|--:|---|---|" + "--:|" * 5)
    with tempfile.TemporaryDirectory(dir=chosen.directory) as directory, asyncio.Runner() as runner:
        path = Path(directory, "log")
        for events in chosen.events:
            for kind in KINDS:
                write(path, kind, events)
                for api in "blocking", "asyncio":
                    row = measure(path, kind, api, events, chosen.rounds, runner.run)
                    print(f"| {events:,} | {kind} | {api} | {row} |", flush=True)
                shutil.rmtree(path)


if __name__ == "__main__":
    main()
