"""Timers, and the workloads that all subjects share."""

from __future__ import annotations

import asyncio
import gc
import random
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import mean, median, quantiles
from time import perf_counter

from benchmarks import records
from benchmarks.records import Put

VALUE = random.Random(1).randbytes(100)

SAVES = {1: (1500, 1000), 100: (400, 300), 1000: (50, 40)}
"""For each size: how many saves warm a subject up, and how many are then measured."""

LOOKUPS = 5000


def seconds(call: Callable[[], object]) -> float:
    """Return how long a call takes."""
    start = perf_counter()
    call()
    return perf_counter() - start


def second_run_ms(call: Callable[[], object]) -> float:
    """Return how long a call takes once its code and its files have been loaded."""
    call()
    return seconds(call) * 1e3


def steady_us(time_saves: Callable[[int], list[float]], size: int) -> float:
    """
    Return the mean time of a save after the warm-up.

    A median would leave out the periodic work, such as a checkpoint of sqlite3 or the growth of our segment.
    """
    warm_up, measured = SAVES[size]
    return mean(time_saves(warm_up + measured)[warm_up:]) * 1e6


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

    def save(self, size):
        return steady_us(partial(self.time_saves, [VALUE] * size), size)

    def save_p99(self, number):
        return quantiles(self.time_saves([VALUE], SAVES[1][0] + number)[-number:], n=100)[-1] * 1e6

    def fill(self, values):
        self.time_saves([VALUE] * 1000, values // 1000)


class PutWriter:
    """
    The same for records, for a subclass with two methods.

    ``time_records(cls, size, number, state=False, explicit=False, sync=True)`` returns seconds per save. Each save has
    a hard state if ``state`` is set, and ``explicit`` keeps a ``WAL`` from using ``wal.NEXT``. ``read_ms(cls, number)``
    returns how long it takes to open the log and to decode its records.
    """

    def save_puts(self, size):
        return steady_us(partial(self.time_records, Put, size), size)

    def save_with_state(self, size):
        return steady_us(partial(self.time_records, Put, size, state=True), size)

    def replay_single_saves(self, number):
        self.time_records(Put, 1, number, state=True, sync=False)
        return self.read_ms(Put, number)

    def replay_batches(self, number):
        return self._replay(Put, number)

    def _replay(self, cls, number):
        self.time_records(cls, 1000, number // 1000, explicit=True, sync=False)
        return self.read_ms(cls, number)


class RecordWriter(PutWriter):
    """A subject that can also save the classes that only Python has."""

    def save_class(self, name):
        return steady_us(partial(self.time_records, getattr(records, name), 1000), 1000)

    def replay_class(self, name):
        return self._replay(getattr(records, name), 20_000)


class BlobWriter:
    """Entries with their own ``marshal``, for a subclass whose ``time_blobs(size, length, number)`` times each save."""

    def save_blobs(self, shape):
        gc.collect()  # or a full collection of the imported modules would fall among the saves of some subjects
        return steady_us(partial(self.time_blobs, *shape), 1000)


class Lookups:
    """Reading single records, for a subclass whose ``filled(number)`` yields a function from index to record."""

    def look_up_recent(self, number):
        return self._look_up(number, range(number - 999, number + 1))

    def look_up_any(self, number):
        return self._look_up(number, range(1, number + 1))

    def _look_up(self, number, indexes):
        warm_up, chosen = (random.Random(seed).choices(indexes, k=LOOKUPS) for seed in (1, 2))
        with self.filled(number) as look_up:
            for index in warm_up:
                assert look_up(index).index == index
            start = perf_counter()
            for index in chosen:
                look_up(index)
            return (perf_counter() - start) / LOOKUPS * 1e6
