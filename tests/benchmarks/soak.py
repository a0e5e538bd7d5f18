"""
Compare each kind of log after 200 and after 2,000 cycles of work, snapshots, clean-up and restarts.

The live data is the same at both ages, so every figure should be, too. A cycle is four hours on a simulated clock.
A log is restarted every ten cycles for the first half of its life, and then stays open, so that a leak can add up. It
ages without syncs. Disk space, memory and descriptors are the peaks of its last cycles. The times are taken afterwards,
with syncs, alternating between the young log and the old one.

Memory is what was allocated since the last restart and is still in use, according to ``tracemalloc``. A log needs so
little that the interpreter's own bounded tables would decide the ratio, so ``memory_in_use`` and ``age`` keep them out.
"""

from __future__ import annotations

import argparse
import gc
import logging
import os
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any
from unittest.mock import patch

import pydantic

import wal
from wal._disk.files import OperatingSystem

CYCLE_S = 4 * 3600
SAVES = 10
"""In each cycle."""
MAX_RATIO = 1.3
TIMED_PERIODS, PERIOD_CYCLES = 9, 20
"""The longest save is the median of those of several periods, since any single one may be the machine's fault."""

TEXT = "x" * 1000


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    key: int
    value: str


@dataclass
class Table:
    rows: dict[int, str] = field(default_factory=dict)


class Order(pydantic.BaseModel):
    item: str
    paid: bool = False


class Shop(pydantic.BaseModel, cache_strings=False):
    """Otherwise pydantic would slowly fill its own table of 16,384 strings, which is no leak."""

    placed: int = 0
    orders: dict[str, Order] = {}


REGISTRY = wal.RecordRegistry(entry=Put)


def apply(table: Table, put: Put) -> None:
    table.rows[put.key] = put.value


def place_order(shop: Shop, put: Put) -> None:
    """Replace the oldest order with one under a new key."""
    shop.placed += 1
    shop.orders[f"order {shop.placed:09}"] = Order(item=put.value)
    shop.orders.pop(f"order {shop.placed - SAVES:09}", None)


class Disk(OperatingSystem):
    """Syncs only once ``syncs`` is set."""

    syncs = False

    def fsync(self, fd: int) -> None:
        if self.syncs:
            super().fsync(fd)

    def fdatasync(self, fd: int) -> None:
        if self.syncs:
            super().fdatasync(fd)


class Service:
    """An application with one log. A subclass says how to ``open`` it, to ``save`` and to ``clean_up``."""

    now = 0.0
    """How far the clocks are ahead for the service that is running."""

    def __init__(self, path: Path) -> None:
        self.path, self.fs, self.cycles = path, Disk(), 0
        self.log: Any = None

    def open(self) -> Any:
        raise NotImplementedError

    def save(self, key: int) -> None:
        raise NotImplementedError

    def clean_up(self) -> None:
        pass

    def restart(self) -> float:
        """Return how long opening took."""
        Service.now = self.cycles * CYCLE_S
        self.close()
        started = time.perf_counter()
        self.log = self.open()
        return time.perf_counter() - started

    def cycle(self) -> float:
        """Return how long the longest save took."""
        self.cycles += 1
        Service.now, longest = self.cycles * CYCLE_S, 0.0
        for key in range(SAVES):
            started = time.perf_counter()
            self.save(key)
            longest = max(longest, time.perf_counter() - started)
        self.clean_up()
        return longest

    def close(self) -> None:
        if self.log is not None:
            self.log.close()
        self.log = None


class Storage(Service):
    """A Raft leader: it looks up what it has saved, and releases a snapshot in each cycle."""

    def open(self) -> Any:
        return wal.open_storage(self.path, registry=REGISTRY, fs=self.fs)[0]

    def save(self, key: int) -> None:
        self.log.save(wal.CommitState(wal.NEXT), [Put(wal.NEXT, key, TEXT)])

    def clean_up(self) -> None:
        storage, last = self.log, self.log.last_index
        assert storage.entries(storage.first_index, last + 1)[-1] == storage.entry(last)
        storage.save_snap(snapshot := wal.SnapshotData(last, TEXT.encode() * SAVES))
        storage.release(snapshot)


class Machine(Service):
    """A state machine on values, with a snapshot in each cycle."""

    index = 0

    def definition(self) -> tuple[Any, Any]:
        return apply, Table()

    def events(self) -> dict[str, Any]:
        return {"codec": wal.JSON(Put)}

    def open(self) -> Any:
        options = {"snapshot_every": SAVES, "keep_events": False, "fs": self.fs, **self.events()}
        return wal.StateMachine(self.path, *self.definition(), **options)

    def save(self, key: int) -> None:
        self.log.update(Put(self.index, key, TEXT))


class RecordMachine(Machine):
    """The same on records."""

    index = wal.NEXT

    def events(self) -> dict[str, Any]:
        return {"registry": REGISTRY}


class ModelMachine(Machine):
    """A state machine whose state is a pydantic model with unset fields, and has other keys in each snapshot."""

    def definition(self) -> tuple[Any, Any]:
        return place_order, Shop()


class ValueLog(Service):
    """A log that keeps three days, and is read."""

    def open(self) -> Any:
        return wal.open(self.path, keep=wal.Keep(seconds=3 * 86_400), fs=self.fs)

    def save(self, key: int) -> None:
        self.log.append(TEXT.encode())

    def clean_up(self) -> None:
        assert self.log[self.log.first_index] == self.log[self.log.last_index]


class Jobs(Service):
    """A queue in which one job of each cycle is dead-lettered, retried, and then done."""

    def open(self) -> Any:
        queue = wal.Queue(self.path, attempts=1, fs=self.fs)
        with suppress(TimeoutError), queue.take(timeout_s=0):  # recovers it
            pass
        return queue

    def save(self, key: int) -> None:
        self.log.put(TEXT.encode() * 10)

    def clean_up(self) -> None:
        with suppress(KeyError), self.log.take():
            raise KeyError
        self.log.retry(*(job.index for job in self.log.failed()))
        while len(self.log):
            with self.log.take():
                pass


SERVICES = {
    "storage": Storage,
    "state machine": Machine,
    "state machine on records": RecordMachine,
    "state machine with pydantic": ModelMachine,
    "value log": ValueLog,
    "queue": Jobs,
}


@contextmanager
def simulated_clock() -> Iterator[None]:
    def ahead(name: str, unit: int) -> Any:
        clock: Callable[[], float] = getattr(time, name)
        return patch.object(time, name, lambda: clock() + int(Service.now) * unit)

    with ahead("time", 1), ahead("monotonic", 1), ahead("time_ns", 10**9):
        yield


def count_descriptors() -> int:
    return len(os.listdir("/dev/fd"))


def memory_in_use() -> int:
    gc.collect()
    # The interpreter caches up to 4,096 attribute names, and ``io`` makes a new string for some at each ``open``.
    (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
    return tracemalloc.get_traced_memory()[0]


def age(service: Service, cycles: int, window: int, *, traces: bool = True) -> dict[str, float]:
    """Run a service, which stays open. Return what it has needed at most in its last ``window`` cycles."""
    descriptors, peaks = count_descriptors(), dict.fromkeys(["disk, bytes", "memory, bytes", "descriptors"], 0.0)
    for number in range(cycles // 2):
        if not number % 10:
            service.restart()
        service.cycle()
    if traces:
        # Frozen garbage is never collected. The logs that were closed above would stay in the weak dictionary of
        # ``wal._disk.forks``, whose table would then be sized for their files, too.
        gc.collect()
        gc.freeze()  # so that collecting is quick
        tracemalloc.start()
    with patch("sys.intern", str):  # pathlib interns names, and that table grows in large steps
        service.restart()
        while service.cycles < cycles:
            service.cycle()
            if service.cycles > cycles - window:
                memory, held = memory_in_use() if traces else 0, count_descriptors() - descriptors
                size = sum(file.stat().st_size for file in service.path.rglob("*") if file.is_file())
                peaks = dict(zip(peaks, map(max, peaks.values(), (size, memory, held)), strict=True))
    tracemalloc.stop()
    gc.unfreeze()
    return peaks


def take_times(services: list[Service]) -> list[dict[str, float]]:
    for service in services:
        service.fs.syncs = True
    saves = [[service.cycle() for service in services] for _ in range(TIMED_PERIODS * PERIOD_CYCLES)]
    opens = [[(service.cycle(), service.restart())[1] for service in services] for _ in range(3 * PERIOD_CYCLES)]
    return [
        {
            "time to open, µs": 1e6 * median(opened),
            "longest save, µs": 1e6
            * median(max(saved[at:][:PERIOD_CYCLES]) for at in range(0, len(saved), PERIOD_CYCLES)),
        }
        for saved, opened in zip(zip(*saves, strict=True), zip(*opens, strict=True), strict=True)
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cycles", type=int, nargs=2, default=[200, 2000], metavar=("YOUNG", "OLD"))
    parser.add_argument("--only", choices=SERVICES, nargs="+", default=list(SERVICES))
    parser.add_argument("--directory", help="on the disk to measure")
    parser.add_argument("--no-times", action="store_true", help="for a machine that is busy")
    options = parser.parse_args()
    logging.getLogger("wal").setLevel(logging.ERROR)  # the queue warns of each dead letter
    print(f"| log | figure | {options.cycles[0]:,} cycles | {options.cycles[1]:,} cycles | ratio |")
    print("|---|---|--:|--:|--:|")
    worst = 0.0
    for name in options.only:
        with tempfile.TemporaryDirectory(dir=options.directory) as top, simulated_clock():
            first, *services = [SERVICES[name](Path(top, each)) for each in ("first", "young", "old")]
            age(first, 20, 1)  # imports and compiled codecs must not count as the young one's memory
            first.close()
            window = options.cycles[0] // 2
            figures = [age(each, cycles, window) for each, cycles in zip(services, options.cycles, strict=True)]
            young, old = figures
            if not options.no_times:
                young, old = (each | times for each, times in zip(figures, take_times(services), strict=True))
            for service in services:
                service.close()
        for figure in young:
            worst = max(worst, ratio := old[figure] / young[figure])
            print(f"| {name} | {figure} | {young[figure]:,.0f} | {old[figure]:,.0f} | {ratio:.2f} |", flush=True)
    return int(worst > MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())
