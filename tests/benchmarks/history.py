"""
What it costs to read the history of a ``StateMachine``, beside the readers that the log itself has.

Run ``python -m benchmarks.history`` in ``tests/``. Each event is a save of its own, and the machine is reopened at its
newest snapshot. The subjects take turns in one process, after a round that warms them up. A figure is the median of the
CPU time of all threads, and a ratio the median of those of single rounds.

- Lookups read ten random events, one at a time. The machine and the other reader stay open.
- Reading all opens the machine or the log, and iterates over every event.
- Memory is the ``tracemalloc`` peak of that iteration.

The second table has one call of ``events(last=20)``, and its ratio to the same call with a tenth of the events.
``--newest`` prints only that. In the ``file://`` store, ten events make a save, or writing them would take minutes.

- Reopened: the first call of a machine that was opened at a snapshot of all its events.
- Snapshot: the first call after 100 more events and a snapshot.
- Running: the first call after one more event.
"""

import argparse
import asyncio
import os
import random
import shutil
import tempfile
import tracemalloc
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from itertools import product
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
NEWEST = 20
APIS = "blocking", "asyncio"
MOMENTS = "reopened", "snapshot", "running"


def count(total, loan):
    return total + 1


def lend(tx, kind, numbers):
    for number in numbers:
        tx.update(Loan(f"book {number % 1000}", f"member {number % 77}", wal.NEXT if kind == "records" else 0))


def write(path, kind, events, per_save=1):
    with wal.StateMachine(path, count, 0, **KINDS[kind]) as machine:
        for first in range(0, events, per_save):
            machine.transact(lend, kind, range(first, min(first + per_save, events)))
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


class Newest:
    """A machine with either API, whose newest events are read at one of the ``MOMENTS``."""

    def __init__(self, location, kind, api, run):
        self.kind, self.is_blocking = kind, api == "blocking"
        self.finish = (lambda result: result) if self.is_blocking else run
        self.new = partial((wal if self.is_blocking else wal.aio).StateMachine, location, count, 0, **KINDS[kind])
        self.open()

    def open(self):
        self.machine = self.new() if self.is_blocking else self.finish(self.new().__aenter__())

    def close(self):
        self.finish(self.machine.close())

    def call(self, method, *arguments):
        async def in_loop():
            return await method(*arguments)

        return method(*arguments) if self.is_blocking else self.finish(in_loop())

    def seconds_at(self, moment):
        if moment == "reopened":
            self.close()
            self.open()
        else:
            for number in range(100 if moment == "snapshot" else 1):
                self.call(self.machine.transact, lend, self.kind, [number])
        if moment == "snapshot":
            self.call(self.machine.snapshot)
        started = process_time()
        found = self.call(self.read if self.is_blocking else self.read_in_asyncio)
        seconds = process_time() - started
        assert found == [*range(1, self.machine.state + 1)[-NEWEST:]]
        return seconds

    def read(self):
        return [index for index, _ in self.machine.events(last=NEWEST)]

    async def read_in_asyncio(self):
        return [index async for index, _ in self.machine.events(last=NEWEST)]


def measure_newest(locations, kind, api, moment, rounds, run):
    with ExitStack() as stack:
        subjects = [stack.enter_context(closing(Newest(location, kind, api, run))) for location in locations]
        times = [[subject.seconds_at(moment) for subject in subjects] for _ in range(rounds + 1)][1:]
    return f"{median(long for long, _ in times) * 1e3:.2f} | {median(long / short for long, short in times):.2f}"


def print_newest(path, events, rounds, run):
    for kind, place in product(KINDS, ("directory", "store")):
        paths = path / "long", path / "short"
        locations = paths if place == "directory" else [each.as_uri() for each in paths]
        for location, size in zip(locations, (events, events // 10), strict=True):
            write(location, kind, size, per_save=1 if place == "directory" else 10)
        figures = {api: [] for api in APIS}
        for moment, api in product(MOMENTS, APIS):  # the later moments add events
            figures[api].append(measure_newest(locations, kind, api, moment, rounds, run))
        for api in APIS:
            print(f"| {events:,} | {kind} | {place} | {api} | {' | '.join(figures[api])} |", flush=True)
        shutil.rmtree(path)


def print_history(path, events, rounds, run):
    for kind in KINDS:
        write(path, kind, events)
        for api in APIS:
            print(f"| {events:,} | {kind} | {api} | {measure(path, kind, api, events, rounds, run)} |", flush=True)
        shutil.rmtree(path)


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, nargs="+", default=[200_000])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--directory", default="/dev/shm" if os.path.isdir("/dev/shm") else None)
    parser.add_argument("--newest", action="store_true", help="measure only events(last=20)")
    chosen = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory(dir=chosen.directory) as directory, asyncio.Runner() as runner:
        path = Path(directory, "log").absolute()
        if not chosen.newest:
            print("| events | kind | API | ten lookups, ms | / kept reader | all, s | / lazy reader | memory, MB |")
            print("|--:|---|---|" + "--:|" * 5)
            for events in chosen.events:
                print_history(path, events, chosen.rounds, runner.run)
            print()
        print("| events | kind | place | API |" + "".join(f" {moment}, ms | / a tenth |" for moment in MOMENTS))
        print("|--:|---|---|---|" + "--:|" * 6)
        for events in chosen.events:
            print_newest(path, events, chosen.rounds, runner.run)


if __name__ == "__main__":
    main()
