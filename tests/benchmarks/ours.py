"""This library as a benchmark subject: ``WAL`` in both formats, and ``wal.open``."""

from __future__ import annotations

import asyncio
import json
import threading
import tracemalloc
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count, repeat

import wal
from benchmarks.peers import Disk
from benchmarks.records import TEXT, Delete, Put, batches, put
from benchmarks.timing import (
    VALUE,
    Lookups,
    RecordWriter,
    Writer,
    rate_of_tasks,
    rate_of_threads,
    relative_speed,
    seconds,
)


@dataclass
class Custom(wal.LogEntry):
    """An entry class with its own format."""

    index: int
    value: str

    def marshal(self):
        return json.dumps([self.index, self.value]).encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(*json.loads(data))


def round_trip(entries):
    for entry in entries:
        Custom.unmarshal(entry.marshal())


def peak_mb(call):
    """Return the peak of the memory that a call allocates."""
    tracemalloc.start()
    call()
    return tracemalloc.get_traced_memory()[1] / 1e6


class Subject(Writer, RecordWriter):
    """The workloads of both APIs. A subclass creates logs, and returns the calls that save to them."""

    def __init__(self, path):
        self._path = path

    def time_saves(self, values, number):
        with self.create() as log:
            return list(map(seconds, self.saves(log, values, number)))

    def time_records(self, cls, size, number):
        with self.create_for(cls) as log:
            return [seconds(self.saver(log, records)) for records in batches(cls, size, number)]

    def read_puts(self, number):
        self.fill_with_puts(number)
        return seconds(self.read_all_puts) * 1e3

    def compare_with_write(self, number):
        write = partial(Disk(self._path.with_name("disk")).write, (VALUE * 2)[: self.frame_bytes])
        with self.create() as log:
            return relative_speed(self.saves(log, [VALUE], number), repeat(write))

    def save_memory(self, megabytes):
        with self.create() as log:
            return peak_mb(next(self.saves(log, [VALUE * 100] * (megabytes * 100), 1)))

    def read(self, values):
        self.fill(values)
        return seconds(self.read_all) * 1e3

    def read_single_saves(self, values):
        with self.create(sync=False) as log:
            for save in self.saves(log, [VALUE], values):
                save()
        return seconds(self.read_all) * 1e3

    def replay_memory(self, megabytes):
        self.time_saves([VALUE * 100] * 100, megabytes)
        return peak_mb(self.replay)


class WAL(Subject, Lookups):
    """``wal.WAL`` in etcd's format. Each value is an entry."""

    frame_bytes = 128

    def options(self):
        return {}

    def create(self, **options):
        return wal.WAL.create(self._path, **self.options(), **options)

    def saves(self, log, values, number):
        for first in range(1, len(values) * number + 1, len(values)):
            yield partial(log.save, None, [wal.Entry(index, value) for index, value in enumerate(values, first)])

    def create_for(self, cls, name="log"):
        return wal.WAL.create(self._path.with_name(name), registry=wal.RecordRegistry(entry=cls), **self.options())

    def saver(self, log, records):
        return partial(log.save, None, records)

    def read_all_puts(self):
        log, _, _, entries = wal.read_wal(self._path, registry=wal.RecordRegistry(entry=Put))
        log.close()
        return entries

    @contextmanager
    def filled(self, number):
        self.fill_with_puts(number)
        with wal.WAL.open(self._path, registry=wal.RecordRegistry(entry=Put)) as log:
            yield log.entry

    def compare_next(self, size):
        unnumbered = ([Put(wal.NEXT, each.key, TEXT) for each in records] for records in batches(Put, size, 40))
        return self._compare_with_puts(Put, unnumbered, size)

    def compare_union(self, size):
        return self._compare_with_puts(Put | Delete, batches(Put | Delete, size, 40), size)

    def _compare_with_puts(self, cls, saves, size):
        with self.create_for(cls) as log, self.create_for(Put, "baseline") as baseline:
            puts = map(partial(self.saver, baseline), batches(Put, size, 40))
            return relative_speed(map(partial(self.saver, log), saves), puts)

    def save_puts_in_threads(self, threads):
        with self.create_for(Put) as log:
            return rate_of_threads(self.saver(log, [put(wal.NEXT)]), threads, 12_800)

    def truncate(self, values):
        with self.create(sync=False) as log:
            for save in self.saves(log, [VALUE] * 1000, values // 1000):
                save()
            log.sync()
            return seconds(partial(log.truncate_after, values - 10)) * 1e3

    def save_custom(self, values):
        indexes = count(1)
        runs = [[Custom(next(indexes), "v" * 90) for _ in range(values)] for _ in range(15)]
        with self.create(sync=False, registry=wal.RecordRegistry(entry=Custom)) as log:
            saves = [partial(log.save, None, run) for run in runs]
            return relative_speed(saves, [partial(round_trip, run) for run in runs])

    def save_in_threads(self, threads: int) -> float:
        indexes, order = count(1), threading.Lock()
        with self.create() as log:

            def save() -> None:
                with order:
                    pending = log.submit(None, [wal.Entry(next(indexes), VALUE)])
                pending.wait()

            return rate_of_threads(save, threads, 12_800)

    def save_in_tasks(self, tasks: int) -> float:
        async def measure() -> float:
            indexes = count(1)
            async with await wal.aio.AsyncWAL.create(self._path, **self.options()) as log:
                return await rate_of_tasks(lambda: log.save(None, [wal.Entry(next(indexes), VALUE)]), tasks, 25_600)

        return asyncio.run(measure())

    def read_all(self):
        wal.read_wal(self._path).wal.close()

    def replay(self):
        log, _, _, entries = wal.read_wal(self._path, lazy=True)
        with log:
            for _ in entries:
                pass

    def open(self, values):
        self.fill(values)
        return seconds(lambda: wal.WAL.open(self._path).close()) * 1e3


class PackedWAL(WAL):
    """``wal.WAL`` with ``packed=True``."""

    def options(self):
        return {"packed": True}


class Log(Subject):
    """``wal.open`` and ``wal.Queue``."""

    frame_bytes = 152

    def create(self, **options):
        return wal.open(self._path, **options)

    def saves(self, log, values, number):
        return repeat(partial(log.append, *values) if len(values) == 1 else partial(log.extend, values), number)

    def create_for(self, cls):
        return wal.open(self._path, codec=wal.JSON(cls))

    def saver(self, log, records):
        return partial(log.append, *records) if len(records) == 1 else partial(log.extend, records)

    def read_all_puts(self):
        return [value for _, value in wal.open(self._path, "r", codec=wal.JSON(Put))]

    def save_puts_in_threads(self, threads):
        with self.create_for(Put) as log:
            return rate_of_threads(self.saver(log, [put(1)]), threads, 12_800)

    def save_in_threads(self, threads: int) -> float:
        with wal.open(self._path) as log:
            return rate_of_threads(lambda: log.append(VALUE), threads, 12_800)

    def save_in_tasks(self, tasks: int) -> float:
        async def measure() -> float:
            async with wal.aio.open(self._path) as log:
                return await rate_of_tasks(lambda: log.append(VALUE), tasks, 51_200)

        return asyncio.run(measure())

    def read_all(self):
        list(wal.open(self._path, "r"))

    def replay(self):
        for _ in wal.open(self._path, "r"):
            pass

    def open(self, values: int) -> float:
        self.fill(values)
        return seconds(lambda: wal.open(self._path).close()) * 1e3

    def put_and_take(self, threads: int) -> float:
        with wal.Queue(self._path) as queue:

            def put_and_take() -> None:
                queue.put(VALUE)
                with queue.take():
                    pass

            return rate_of_threads(put_and_take, threads, 3200)
