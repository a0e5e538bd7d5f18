"""
A snapshot with ``wal.Pickle()``, beside one ``pickle.dumps`` plus one ``loads``.

The state is that of ``states.py``, in plain classes, and the log is in memory. The two sides take turns on the same
objects. Each figure is the median of the rounds after the warm-up.
"""

import gc
import pickle
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import median
from typing import NamedTuple

import wal
from benchmarks import report
from benchmarks.states import MEMORY, REGISTRY, apply, longest_call, payment
from benchmarks.timing import seconds

SIZE = 200_000
TITLE = f"{SIZE:,} plain objects"
WARM_UP, ROUNDS = 2, 7


class Account:
    def __init__(self, owner, cents):
        self.owner, self.cents, self.closed = owner, cents, False


class Bank:
    def __init__(self):
        self.accounts = {}


class Figures(NamedTuple):
    snapshot_s: float
    bare_s: float
    ratio: float
    wait_s: float


def measure_round(machine):
    machine.update(payment(0, SIZE))
    gc.collect()
    bare_s = seconds(lambda: pickle.loads(pickle.dumps(machine.state, pickle.HIGHEST_PROTOCOL)))
    gc.collect()
    with ThreadPoolExecutor(1) as thread:
        wait = thread.submit(longest_call, partial(machine.transact, lambda tx: None), done := threading.Event())
        try:
            snapshot_s = seconds(machine.snapshot)
        finally:
            done.set()
    return Figures(snapshot_s, bare_s, snapshot_s / bare_s, wait.result())


def measure(rounds):
    reducer = partial(apply, Account, SIZE)
    with tempfile.TemporaryDirectory(dir=MEMORY) as path:
        with wal.StateMachine(path, reducer, Bank(), registry=REGISTRY, state_codec=wal.Pickle()) as machine:
            runs = [measure_round(machine) for _ in range(WARM_UP + rounds)]
        assert wal.Snapshotter(path).load().index == len(runs)
    return Figures(*map(median, zip(*runs[WARM_UP:], strict=True)))


def figure_table(figures):
    head = ["wal.Pickle", "snapshot, s", "dumps and loads, s", "ratio", "transactions wait, s"]
    return report.markdown(head, [[TITLE, *map(report.cell, figures)]], labels=1)
