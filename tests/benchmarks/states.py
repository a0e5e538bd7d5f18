"""
What a large state costs a ``StateMachine``: pauses, memory and the time to restart.

``make bench OPTIONS='--tables states'`` measures the manual's table. For other sizes and for asyncio, run
``python -m benchmarks.states`` in ``tests/``. Needs Linux.

The state is a dict of accounts with three fields, and each update changes one account. The log is in memory, so that
no figure depends on a disk. It has a snapshot, and lacks one event to the next one, at the default interval. The modes
take turns, each with a copy of that log and in a process of its own:

- Opening the log is the worst restart.
- Two callers then update until the snapshot is stored. Either may be the one that takes it, so the longer of their
  longest calls is the longest call, and the shorter is the wait of other callers.
- Peak memory is the growth of the process. The state alone is the growth of a process that only builds it.
"""

import argparse
import asyncio
import json
import logging
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from inspect import isawaitable
from itertools import product
from pathlib import Path
from statistics import median
from time import perf_counter, process_time, sleep
from typing import NamedTuple

import pydantic

import wal
from benchmarks import report
from wal._machine.snapshots import DEFAULT_EVENTS, LARGE_BYTES

ROOT = Path(__file__).parents[2]
MEMORY = "/dev/shm"
LARGE, MILLION = 100_000, 1_000_000
REST_S = 0.01
"""The time between two calls of a caller."""


@dataclass
class Payment(wal.JSONRecord, wal.LogEntry):
    index: int
    account: str
    cents: int


@dataclass
class Account:
    owner: str
    cents: int = 0
    closed: bool = False


@dataclass
class Bank:
    accounts: dict[str, Account] = field(default_factory=dict)


class AccountModel(pydantic.BaseModel):
    owner: str
    cents: int = 0
    closed: bool = False


class BankModel(pydantic.BaseModel):
    accounts: dict[str, AccountModel] = {}


class State(NamedTuple):
    size: int
    classes: str

    @property
    def title(self):
        return f"{self.size:,} {self.classes}"


class Figures(NamedTuple):
    state_mb: float
    snapshot_mb: float
    interval: int
    longest_s: float
    others_s: float
    cpu_s: float
    peak_mb: float
    restart_s: float


CLASSES = {"dataclasses": (Bank, Account), "pydantic models": (BankModel, AccountModel)}
STATES = [State(LARGE, "dataclasses"), State(MILLION, "dataclasses"), State(LARGE, "pydantic models")]
BLOCKING = {
    "default": wal.StateMachine,
    "background": partial(wal.StateMachine, background_snapshots=True),
    "unaudited": partial(wal.StateMachine, audit_snapshots=False),
}
MODES = BLOCKING | {
    "asyncio": wal.aio.StateMachine,
    "asyncio-waiting": partial(wal.aio.StateMachine, background_snapshots=False),
    "asyncio-unaudited": partial(wal.aio.StateMachine, audit_snapshots=False),
}
REGISTRY = wal.RecordRegistry(entry=Payment)


def apply(account_class, size, bank, payment):
    """The first event also opens all accounts."""
    if not bank.accounts:
        bank.accounts = {str(number): account_class(owner=f"owner {number}", cents=1000) for number in range(size)}
    bank.accounts[payment.account].cents += payment.cents


def payment(number, size):
    return Payment(wal.NEXT, str(number * 7919 % size), 1)


async def finish(result):
    """Let the same code drive both kinds of machine."""
    return await result if isawaitable(result) else result


def megabytes(name):
    """Return the size of this process, or its peak. The peak of ``getrusage`` would include that of the parent."""
    return int(re.search(rf"{name}:\s*(\d+)", Path("/proc/self/status").read_text())[1]) * 1024 / 1e6


def longest_call(call, done):
    """Repeat a call until an event is set. Waking up late counts too, since a request would wait for the GIL then."""
    times = []
    while not times or not done.is_set():
        due = perf_counter() + REST_S
        sleep(REST_S)
        call()
        times.append(perf_counter() - due)
    return max(times)


async def longest_call_in_task(call, done):
    times = []
    while not times or not done.is_set():
        due = perf_counter() + REST_S
        await asyncio.sleep(REST_S)
        await call()
        times.append(perf_counter() - due)
    return max(times)


async def run_two_callers(machine, size, done):
    """Return the longest call of each."""

    def update():
        return machine.update(payment(0, size))

    if isinstance(machine, wal.aio.StateMachine):
        return await asyncio.gather(*(longest_call_in_task(update, done) for _ in range(2)))
    with ThreadPoolExecutor(2) as threads:
        return list(threads.map(lambda _: longest_call(update, done), range(2)))


class Outcome(wal.Observer, logging.Handler):
    """Sets ``done`` when an automatic snapshot is stored, or has logged an error."""

    def __init__(self):
        logging.Handler.__init__(self, logging.ERROR)
        self.done, self.errors = threading.Event(), []

    def saved_snapshot(self, snapshot):
        self.done.set()

    def emit(self, record):
        self.errors.append(record.getMessage())
        self.done.set()


async def prepare(path, size, classes):
    """Write the log, and return the figures that all modes share."""
    bank_class, account_class = CLASSES[classes]
    reducer = partial(apply, account_class, size)
    empty = megabytes("VmRSS")
    reducer(bank := bank_class(), payment(0, size))
    state_mb = megabytes("VmRSS") - empty
    del bank

    with wal.StateMachine(path, reducer, bank_class(), registry=REGISTRY, audit_snapshots=False) as machine:
        machine.update(payment(0, size))
        machine.snapshot()
        length = len(wal.Snapshotter(path).load().data)
        interval = max(DEFAULT_EVENTS, DEFAULT_EVENTS * length // LARGE_BYTES)
        for number in range(1, interval):
            machine.update(payment(number, size))
    assert wal.Snapshotter(path).indexes() == [1]
    return {"state_mb": state_mb, "snapshot_mb": length / 1e6, "interval": interval}


async def measure(path, size, classes, mode):
    """Open a log from ``prepare``, take it through its next snapshot, and return the other figures."""
    bank_class, account_class = CLASSES[classes]
    reducer = partial(apply, account_class, size)
    logging.getLogger("wal").addHandler(outcome := Outcome())
    # As in a service that has run for a while. CPython 3.11 oversizes instances until their class has been called.
    apply(account_class, 400, bank_class(), payment(0, 400))

    empty, started = megabytes("VmRSS"), perf_counter()
    machine = await finish(MODES[mode](path, reducer, bank_class(), registry=REGISTRY, observer=outcome))
    restart_s, cpu = perf_counter() - started, process_time()
    others_s, longest_s = sorted(await run_two_callers(machine, size, outcome.done))
    cpu_s, peak_mb = process_time() - cpu, megabytes("VmHWM") - empty
    await finish(machine.close())
    assert not outcome.errors, outcome.errors
    return {"longest_s": longest_s, "others_s": others_s, "cpu_s": cpu_s, "peak_mb": peak_mb, "restart_s": restart_s}


def in_process(checkout, function, *arguments):
    """Run one of the two functions above in a new interpreter, with the package of a checkout."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(checkout / "src"), str(ROOT / "tests")])}
    command = [sys.executable, "-m", "benchmarks.states", "--call", json.dumps([function.__name__, *arguments])]
    return json.loads(subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout)


def measure_all(states, modes, rounds=None, against=None):
    """Return the medians by state and mode. Another checkout takes part with the first mode."""
    subjects, runs = [(mode, mode, ROOT) for mode in modes], defaultdict(list)
    if against:
        first, *_ = modes
        subjects.append((f"other {first}", first, against))
    for state in states:
        print(f"states: {state.title}", file=sys.stderr)
        with tempfile.TemporaryDirectory(dir=MEMORY) as directory:
            shared = in_process(ROOT, prepare, f"{directory}/log", *state)
            for title, mode, checkout in subjects * (rounds or (1 if state.size >= MILLION else 3)):
                copy = shutil.copytree(f"{directory}/log", f"{directory}/copy")
                runs[state, title].append(Figures(**shared, **in_process(checkout, measure, copy, *state, mode)))
                shutil.rmtree(copy)
    return {key: Figures(*map(median, zip(*figures, strict=True))) for key, figures in runs.items()}


def figure_table(found):
    head = ["state", "mode", "state alone, MB", "snapshot, MB", "interval", "longest call, s", "others wait, s"]
    head += ["CPU per snapshot, s", "peak memory, MB", "worst restart, s"]
    lines = [[state.title, mode, *map(report.cell, figures)] for (state, mode), figures in found.items()]
    return report.markdown(head, lines)


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", type=int, nargs="+", default=[LARGE], help="a million objects take minutes")
    parser.add_argument("--classes", choices=CLASSES, nargs="+", default=list(CLASSES))
    parser.add_argument("--modes", choices=MODES, nargs="+", default=list(MODES))
    parser.add_argument("--rounds", type=int, help="default: 3, or 1 from a million objects on")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="also measure the first mode there")
    parser.add_argument("--call", type=json.loads, help=argparse.SUPPRESS)
    chosen = parser.parse_args(arguments)
    if chosen.call:
        name, *values = chosen.call
        print(json.dumps(asyncio.run({"prepare": prepare, "measure": measure}[name](*values))))
        return
    if chosen.against and not (chosen.against / "src" / "wal").is_dir():
        parser.error(f"{chosen.against} has no src/wal")
    states = [State(size, classes) for classes, size in product(chosen.classes, chosen.sizes)]
    print(figure_table(measure_all(states, chosen.modes, chosen.rounds, chosen.against)))


if __name__ == "__main__":
    main()
