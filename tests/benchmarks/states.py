"""
What the size of its state costs a ``StateMachine``: CPU per update, pauses, memory, and the time to open and rebuild.

Run ``python -m benchmarks.states`` in ``tests/``. The state is a dict of accounts with three fields, and each update
changes one account. The log is in memory (``/dev/shm``, where that exists), so that no figure depends on a disk.
Each row is measured in a process of its own, with default options apart from ``background_snapshots``:

- One caller updates until two automatic snapshots are stored, or five for the 1,000 objects that are the baseline.
  The CPU time of all threads is divided by the events that those snapshots cover.
- The longest of these updates is compared with one ``snapshot()`` afterwards.
- Peak memory is the growth of the process up to then, relative to its growth from building the state alone.
- Opening at that snapshot takes turns with decoding it: by msgspec, or by ``model_validate_json`` for pydantic.
- With ``--against``, this checkout and another take turns at rebuilding the state from all events of that log.
  They also take turns at the updates, where the other checkout has its default for ``background_snapshots``.
"""

import argparse
import asyncio
import gc
import json
import os
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from functools import partial
from inspect import isawaitable
from itertools import product
from pathlib import Path
from statistics import median
from time import perf_counter, process_time

import msgspec
import pydantic

import wal

BASELINE, LARGE, MILLION = 1000, 100_000, 1_000_000
CHUNK = 250
"""The number of updates between two looks for a new snapshot."""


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


CLASSES = {"dataclass": (Bank, Account), "pydantic": (BankModel, AccountModel)}
MACHINES = {
    "blocking": wal.StateMachine,
    "blocking-background": wal.StateMachine,
    "asyncio": wal.aio.StateMachine,
    "asyncio-waiting": wal.aio.StateMachine,
}
OPTIONS = {"blocking-background": {"background_snapshots": True}, "asyncio-waiting": {"background_snapshots": False}}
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


async def seconds(call):
    """Return how long a call takes, and its result."""
    gc.collect()
    started = perf_counter()
    result = await finish(call())
    return perf_counter() - started, result


def peak_memory():
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss


def rounds_for(size):
    return 2 if size >= MILLION else 3


async def run_updates(machine, size, snapshots):
    """Start at a snapshot after event 1. Return the CPU time per update, and the longest update."""
    stored, number, longest, cpu = set(), 0, 0.0, process_time()
    is_async = isinstance(machine, wal.aio.StateMachine)
    while len(stored) < snapshots:
        for _ in range(CHUNK):
            number += 1
            event, started = payment(number, size), perf_counter()
            result = machine.update(event)
            if is_async:
                await result
            longest = max(longest, perf_counter() - started)
        stored |= {int(file.stem, 16) for file in machine.path.glob("*.snap")} - {1}
    return (process_time() - cpu) / (max(stored) - 1), longest


async def time_opening(open_machine, decode, size):
    opened, decoded = [], []
    for _ in range(rounds_for(size)):
        duration, machine = await seconds(open_machine)
        assert len(machine.state.accounts) == size
        await finish(machine.close())
        del machine
        opened.append(duration)
        decoded.append((await seconds(decode))[0])
    return median(opened), median(decoded)


async def measure(path, size, classes, api, options):
    """Return the figures of one row, and leave its log behind."""
    bank_class, account_class = CLASSES[classes]
    reducer = partial(apply, account_class, size)
    open_machine = partial(MACHINES[api], path, reducer, bank_class(), registry=REGISTRY, **options)
    empty = peak_memory()
    reducer(bank_class(), payment(0, size))
    state_memory = peak_memory() - empty

    machine = await finish(open_machine())
    await finish(machine.update(payment(0, size)))
    await finish(machine.snapshot())
    cpu, pause = await run_updates(machine, size, 5 if size == BASELINE else 2)
    await finish(machine.update(payment(0, size)))
    snapshot, _ = await seconds(machine.snapshot)
    memory = (peak_memory() - empty) / state_memory if size >= LARGE else None
    await finish(machine.close())

    data = wal.Snapshotter(path).load().data
    if classes == "pydantic":
        decode = partial(bank_class.model_validate_json, machine.state.model_dump_json())
    else:
        decode = partial(msgspec.msgpack.decode, data, type=bank_class)
    del machine
    opening, decoding = await time_opening(open_machine, decode, size)
    times = {"cpu": cpu, "pause": pause, "snapshot": snapshot, "opening": opening, "decoding": decoding}
    return {"bytes": len(data), "memory": memory, **times}


async def rebuild(path, size, classes):
    """Return how long it takes to open a log with a version that has no snapshot."""
    bank_class, account_class = CLASSES[classes]
    reducer = partial(apply, account_class, size)
    duration, machine = await seconds(
        lambda: wal.StateMachine(path, reducer, bank_class(), registry=REGISTRY, version=1)
    )
    machine.close()
    return duration


def in_process(function, *arguments, checkout=None):
    """Run one of the functions above in a new interpreter, with the package of this checkout or another."""
    environment = dict(os.environ)
    if checkout:
        paths = [str(checkout / "src"), *filter(None, [environment.get("PYTHONPATH")])]
        environment["PYTHONPATH"] = os.pathsep.join(paths)
    command = [sys.executable, __file__, "--call", json.dumps([function.__name__, *arguments])]
    return json.loads(subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout)


def compare_rebuilds(path, size, classes, against):
    checkouts = [None, against] * rounds_for(size)
    times = [in_process(rebuild, path, size, classes, checkout=each) for each in checkouts]
    return f"{median(times[::2]):.2f} | {median(times[::2]) / median(times[1::2]):.2f}"


def compare_updates(directory, size, classes, api, options, against):
    def row(checkout, options):
        with tempfile.TemporaryDirectory(dir=directory) as path:
            return in_process(measure, path, size, classes, api, options, checkout=checkout)

    rows = [(row(None, options | OPTIONS.get(api, {})), row(against, options)) for _ in range(rounds_for(size))]
    return " | ".join(f"{median(ours[name] / other[name] for ours, other in rows):.2f}" for name in ("cpu", "pause"))


def format_row(row, baseline):
    memory = f"{row['memory']:.1f}" if row["memory"] else ""
    return (
        f"{row['bytes'] / 1e6:.2f} | {row['cpu'] * 1e6:.0f} | {row['cpu'] / baseline['cpu']:.2f} | {row['pause']:.3f}"
        f" | {row['snapshot']:.3f} | {row['pause'] / row['snapshot']:.2f} | {memory} | {row['opening']:.3f}"
        f" | {row['opening'] / row['decoding']:.2f}"
    )


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", type=int, nargs="+", default=[LARGE], help="besides the baseline of 1,000")
    parser.add_argument("--million", action="store_true", help="add 1,000,000 objects, which takes minutes per row")
    parser.add_argument("--classes", choices=CLASSES, nargs="+", default=list(CLASSES))
    parser.add_argument("--apis", choices=MACHINES, nargs="+", default=list(MACHINES))
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="to compare updates and a rebuild with")
    parser.add_argument("--snapshot-every", type=int, help="instead of the default interval")
    parser.add_argument("--directory", default="/dev/shm" if os.path.isdir("/dev/shm") else None)
    parser.add_argument("--call", type=json.loads, help=argparse.SUPPRESS)
    chosen = parser.parse_args(arguments)
    if chosen.call:
        name, *values = chosen.call
        print(json.dumps(asyncio.run({"measure": measure, "rebuild": rebuild}[name](*values))))
        return
    if chosen.against and not (chosen.against / "src" / "wal").is_dir():
        parser.error(f"{chosen.against} has no src/wal")
    options = {"snapshot_every": chosen.snapshot_every} if chosen.snapshot_every else {}
    sizes = dict.fromkeys([BASELINE, *chosen.sizes, *([MILLION] if chosen.million else [])])
    print(
        "| state | API | objects | snapshot, MB | CPU per update, µs | / 1,000 objects | longest update, s"
        " | snapshot(), s | longest / snapshot() | peak memory / state | opening, s | / decoding"
        " | rebuild, s | / other checkout | CPU per update / other | longest update / other |"
    )
    print("|---|---|" + "--:|" * 14)
    for classes, api in product(chosen.classes, chosen.apis):
        rows = {}
        for size in sizes:
            with tempfile.TemporaryDirectory(dir=chosen.directory) as path:
                rows[size] = in_process(measure, path, size, classes, api, options | OPTIONS.get(api, {}))
                is_compared = chosen.against and api == chosen.apis[0]  # both rebuild with the same code
                rebuilds = compare_rebuilds(path, size, classes, chosen.against) if is_compared else " | "
            updates = " | "
            if chosen.against:
                updates = compare_updates(chosen.directory, size, classes, api, options, chosen.against)
            figures = format_row(rows[size], rows[BASELINE])
            print(f"| {classes} | {api} | {size:,} | {figures} | {rebuilds} | {updates} |", flush=True)


if __name__ == "__main__":
    main()
