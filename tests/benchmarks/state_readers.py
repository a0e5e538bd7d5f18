"""
A ``wal.StateReader``, beside a ``SELECT`` in a second sqlite3 process. Needs Linux and two cores.

``make bench OPTIONS='--tables readers'`` measures the manual's figures. The state has 1,000 balances. Each save holds
one payment, and each read returns one balance. The owner snapshots at the default interval, and removes old events.

The sides of each comparison take turns, and each figure is the median of the rounds after a warm-up:

- **An idle read** finds no new payment. The owner has the log or the database open in another process.
- **Opening** replays 5,000 payments, after a snapshot or from the start, with a warm page cache.
- **The store** is in memory, and each request to it takes 5 ms longer. The bytes are those of whole objects.
- **Busy readers** are four processes that share one core and never pause. The owner has one thread, on another core.
"""

import gc
import multiprocessing
import os
import shutil
import sqlite3
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle, islice
from statistics import median
from time import perf_counter, process_time, sleep

import wal
from benchmarks import report
from wal._machine.snapshots import DEFAULT_EVENTS
from wal.stores import MemoryStore

TITLE = "`StateReader`"
ROUNDS = 9
WINDOW_S = 0.3
ACCOUNTS = [f"account {number}" for number in range(1000)]
REPLAYED = 5000
DELAY_S, THREADS = 0.005, 16
BUSY_READERS = 4

IDLE = "idle read, CPU µs"
OPEN_SNAPSHOT = "opening time, with snapshot"
OPEN_EVENTS = "opening time, without"
OWNER = "owner's relative speed, busy readers"
SHARING = "store: speedup, 16 threads"
REQUESTS = "store: idle read, requests"
BYTES = "store: idle read, bytes"
ROWS = IDLE, OPEN_SNAPSHOT, OPEN_EVENTS, OWNER, SHARING, REQUESTS, BYTES


@dataclass
class Payment(wal.JSONRecord, wal.LogEntry):
    index: int
    account: str
    cents: int


@dataclass
class Deposit:
    account: str
    cents: int


@dataclass
class Bank:
    balances: dict[str, int] = field(default_factory=dict)


def apply(bank, event):
    bank.balances[event.account] = bank.balances.get(event.account, 0) + event.cents


def balance(bank, account):
    return bank.balances[account]


class Machine:
    """``owning`` yields a function that pays into an account, and ``reading`` one that returns its balance."""

    def __init__(self, new_event, **events):
        self._new_event, self._events = new_event, events

    def open_machine(self, location):
        return wal.StateMachine(location, apply, Bank(), **self._events, keep_events=False)

    def open_reader(self, location):
        return wal.StateReader(location, apply, Bank(), **self._events, version=0)

    @contextmanager
    def owning(self, location):
        with self.open_machine(location) as machine:
            yield lambda account: machine.update(self._new_event(account, 1))

    @contextmanager
    def reading(self, location):
        with self.open_reader(location) as reader:
            yield partial(reader.peek, balance)


class Sqlite:
    """See ``Machine``."""

    @contextmanager
    def owning(self, path):
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            database.execute("PRAGMA journal_mode=WAL")
            database.execute("PRAGMA synchronous=FULL")
            database.execute("CREATE TABLE balances (account TEXT PRIMARY KEY, cents INTEGER) WITHOUT ROWID")
            upsert = "INSERT INTO balances VALUES (?, 1) ON CONFLICT DO UPDATE SET cents = cents + 1"
            yield lambda account: database.execute(upsert, [account])

    @contextmanager
    def reading(self, path):
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            select = "SELECT cents FROM balances WHERE account = ?"
            yield lambda account: database.execute(select, [account]).fetchone()[0]


MACHINES = {
    "records": Machine(partial(Payment, wal.NEXT), registry=wal.RecordRegistry(entry=Payment)),
    "values": Machine(Deposit, codec=wal.JSON(Deposit)),
}
SUBJECTS = MACHINES | {"sqlite3": Sqlite()}


def call_often(call, number):
    for account in islice(cycle(ACCOUNTS), number):
        call(account)


def rate(call):
    """Return the calls per second in one window."""
    began = perf_counter()
    for calls, account in enumerate(cycle(ACCOUNTS), 1):
        call(account)
        if (elapsed_s := perf_counter() - began) >= WINDOW_S:
            return calls / elapsed_s


def take_turns(sides, rounds):
    """Call each side in each round, in rotating order. Return each side's figures, without the first round."""
    names, figures = [*sides], {name: [] for name in sides}
    for round in range(1 + rounds):
        first = round % len(names)
        for name in names[first:] + names[:first]:
            figures[name].append(sides[name]())
    return {name: each[1:] for name, each in figures.items()}


def median_ratio(figures, baselines):
    return median(figure / baseline for figure, baseline in zip(figures, baselines, strict=True))


# ------------------------------------------------------------------------------------------ readers in other processes


class ReadingProcesses:
    """
    Processes that each have a reader, and share a core. They open it when they are first used.

    Create them before opening any database, since a connection of sqlite3 must not cross a fork.
    """

    def __init__(self, stack, subject, path, core):
        context = multiprocessing.get_context("fork")
        self._is_busy, self._pipes = context.RawValue("b"), []
        for _ in range(BUSY_READERS):
            ours, theirs = context.Pipe()
            process = context.Process(target=self._serve, args=[subject, path, core, theirs], daemon=True)
            process.start()
            theirs.close()
            stack.callback(process.join)
            stack.callback(process.kill)
            self._pipes.append(stack.enter_context(ours))

    def _serve(self, subject, path, core, pipe):
        os.sched_setaffinity(0, {core})
        command = pipe.recv()
        with subject.reading(path) as read:
            while True:
                read(ACCOUNTS[0])  # catch up
                if command == "idle":
                    began = process_time()
                    call_often(read, 2 * len(ACCOUNTS))
                    pipe.send((process_time() - began) / (2 * len(ACCOUNTS)) * 1e6)
                else:
                    pipe.send("busy")
                    while self._is_busy.value:
                        read(ACCOUNTS[0])
                    pipe.send("resting")
                command = pipe.recv()

    def idle_us(self):
        self._pipes[0].send("idle")
        return self._pipes[0].recv()

    def while_busy(self, call):
        self._is_busy.value = True
        for pipe in self._pipes:
            pipe.send("busy")
        for pipe in self._pipes:
            pipe.recv()
        result = call()
        self._is_busy.value = False
        for pipe in self._pipes:
            pipe.recv()
        return result


def measure_processes(directory, rounds):
    cores = os.sched_getaffinity(0)
    with ExitStack() as stack:
        readers = {name: ReadingProcesses(stack, SUBJECTS[name], directory / name, max(cores)) for name in SUBJECTS}
        os.sched_setaffinity(0, {min(cores)})
        stack.callback(os.sched_setaffinity, 0, cores)
        windows = {}
        for name, subject in SUBJECTS.items():
            pay = stack.enter_context(subject.owning(directory / name))
            call_often(pay, DEFAULT_EVENTS + len(ACCOUNTS))
            windows[name, "alone"] = partial(rate, pay)
            windows[name, "beside"] = partial(readers[name].while_busy, partial(rate, pay))
        idle = take_turns({name: each.idle_us for name, each in readers.items()}, 3 * rounds)
        rates = take_turns(windows, rounds)
    for name in SUBJECTS:
        yield (IDLE, name), median(idle[name])
        yield (OWNER, name), median_ratio(rates[name, "beside"], rates[name, "alone"])


# ------------------------------------------------------------------------------------------------------------- opening


def opening_s(open, path):
    gc.collect()
    began = perf_counter()
    with open(path):
        return perf_counter() - began


def measure_opening(directory, rounds):
    for name, subject in MACHINES.items():
        for row, payments in (OPEN_SNAPSHOT, DEFAULT_EVENTS + REPLAYED), (OPEN_EVENTS, REPLAYED):
            with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:  # where saving is quicker
                with subject.owning(memory) as pay:
                    call_often(pay, payments)
                path = shutil.copytree(memory, directory / f"{name}-{payments}")
            assert bool(wal.Snapshotter(path).indexes()) == (row == OPEN_SNAPSHOT)
            os.sync()
            sides = {"reader": subject.open_reader, "machine": subject.open_machine}
            times = take_turns({side: partial(opening_s, open, path) for side, open in sides.items()}, rounds)
            yield (row, name), median_ratio(times["reader"], times["machine"])


# ---------------------------------------------------------------------------------------------------------- in a store


class DistantStore(MemoryStore):
    """Reads the objects of another store with a delay, and counts the requests and bytes."""

    def __init__(self, store):
        super().__init__()
        self._store, self.counts = store, Counter()

    def series(self, name):
        return DistantSeries(self._store.series(name), self.counts)


class DistantSeries:
    def __init__(self, series, counts):
        self._series, self._counts = series, counts
        self.max_bytes, self.poll_s = series.max_bytes, series.poll_s

    def _count(self, size):
        self._counts.update({REQUESTS: 1, BYTES: size})
        sleep(DELAY_S)

    def numbers(self, start=1):
        self._count(0)
        return self._series.numbers(start)

    def read(self, number):
        data = self._series.read(number)
        self._count(len(data or b""))
        return data

    def objects(self, start):
        found = list(self._series.objects(start))
        self._count(sum(len(data) for _, data in found))
        return iter(found)


def rate_of_threads(call, threads):
    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(rate, [call] * threads))


def measure_store(rounds):
    for name, subject in MACHINES.items():
        distant = DistantStore(store := MemoryStore())
        with subject.owning(store) as pay:
            call_often(pay, 2 * DEFAULT_EVENTS + len(ACCOUNTS))  # the second snapshot removes events
            with subject.reading(distant) as read:
                rates = take_turns({count: partial(rate_of_threads, read, count) for count in (1, THREADS)}, rounds)
                distant.counts.clear()
                call_often(read, rounds)
        yield (SHARING, name), median_ratio(rates[THREADS], rates[1])
        for row in REQUESTS, BYTES:
            yield (row, name), distant.counts[row] / rounds


def measure(directory, rounds):
    """Return the figures by row and subject."""
    return dict([*measure_processes(directory, rounds), *measure_opening(directory, rounds), *measure_store(rounds)])


def figure_table(figures):
    lines = [[row, *(report.cell(figures.get((row, name))) for name in SUBJECTS)] for row in ROWS]
    return report.markdown([TITLE, *SUBJECTS], lines, labels=1)
