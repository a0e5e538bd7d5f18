"""Timers, and the workloads that all subjects share."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from statistics import median, quantiles
from time import perf_counter

from benchmarks.records import Model, Order, Put

VALUE = random.Random(1).randbytes(100)

SAVES = {1: 300, 100: 150, 1000: 60}
"""How many saves of each size make one measurement."""

LOOKUPS = 5000


def seconds(call: Callable[[], object]) -> float:
    """Return how long a call takes."""
    start = perf_counter()
    call()
    return perf_counter() - start


def median_us(calls: Iterable[Callable[[], object]]) -> float:
    """Return the median time of calls, in µs."""
    return median(map(seconds, calls)) * 1e6


def rate_of_threads(call: Callable[[], object], threads: int, number: int) -> float:
    """Return how many calls many threads complete in a second."""

    def work(_: int) -> None:
        for _ in range(number // threads):
            call()

    with ThreadPoolExecutor(threads) as pool:
        return number / seconds(lambda: list(pool.map(work, range(threads))))


async def rate_of_tasks(call: Callable[[], Awaitable[object]], tasks: int, number: int) -> float:
    """Return how many calls many asyncio tasks complete in a second."""

    async def work() -> None:
        for _ in range(number // tasks):
            await call()

    start = perf_counter()
    await asyncio.gather(*(work() for _ in range(tasks)))
    return number / (perf_counter() - start)


def relative_speed(calls, baselines):
    """Alternate between two series of calls. Return the speed of the first, relative to the second."""
    times = [(seconds(call), seconds(baseline)) for call, baseline in zip(calls, baselines, strict=False)]
    ours, theirs = zip(*times, strict=True)
    return median(theirs) / median(ours)


class Writer:
    """The workloads that save bytes, for a subclass whose ``time_saves(values, number)`` returns seconds per save."""

    def save(self, values):
        return median(self.time_saves([VALUE] * values, SAVES[values])) * 1e6

    def save_mixed(self, values):
        rng = random.Random(1)
        return median(self.time_saves([rng.randbytes(rng.randint(20, 300)) for _ in range(values)], 50)) * 1e6

    def save_p99(self, number):
        return quantiles(self.time_saves([VALUE], number), n=100)[-1] * 1e6

    def fill(self, values):
        self.time_saves([VALUE] * 1000, values // 1000)


class PutWriter:
    """The same for records, with ``time_records(cls, size, number)``."""

    def save_puts(self, size):
        return median(self.time_records(Put, size, SAVES[size])) * 1e6

    def fill_with_puts(self, number):
        self.time_records(Put, 1000, number // 1000)


class RecordWriter(PutWriter):
    """A subject that can also save the classes that only Python has."""

    def save_models(self, size):
        return median(self.time_records(Model, size, 30)) * 1e6

    def save_orders(self, size):
        return median(self.time_records(Order, size, 15)) * 1e6


class Lookups:
    """Reading single records, for a subclass whose ``filled(number)`` yields a function from index to record."""

    def look_up_recent(self, number):
        return self._look_up(number, range(number - 999, number + 1))

    def look_up_any(self, number):
        return self._look_up(number, range(1, number + 1))

    def _look_up(self, number, indexes):
        """Return the mean, which counts the lookups that fill a cache, too."""
        chosen = random.Random(1).choices(indexes, k=LOOKUPS)
        with self.filled(number) as look_up:
            start = perf_counter()
            for index in chosen:
                assert look_up(index).index == index
            return (perf_counter() - start) / LOOKUPS * 1e6
