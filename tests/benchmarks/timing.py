"""Timers, and the workloads that all subjects share."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from statistics import median, quantiles
from time import perf_counter

VALUE = random.Random(1).randbytes(100)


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
    """The save workloads, for a subclass with ``time_saves(values, number)``, which returns seconds per save."""

    def save(self, values):
        return median(self.time_saves([VALUE] * values, 1000 if values == 1 else 300)) * 1e6

    def save_mixed(self, values):
        rng = random.Random(1)
        return median(self.time_saves([rng.randbytes(rng.randint(20, 300)) for _ in range(values)], 200)) * 1e6

    def save_p99(self, number):
        return quantiles(self.time_saves([VALUE], number), n=100)[-1] * 1e6

    def fill(self, values):
        self.time_saves([VALUE] * 1000, values // 1000)
