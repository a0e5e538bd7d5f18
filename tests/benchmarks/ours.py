"""This library as a benchmark subject: ``WAL`` in both formats, and ``wal.open``."""

from __future__ import annotations

import json
import tracemalloc
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count, repeat

import wal
from benchmarks.peers import Disk
from benchmarks.records import Blob, Delete, Progress, Put, batches, blob_batches
from benchmarks.timing import (
    VALUE,
    BlobWriter,
    Lookups,
    RecordWriter,
    Writer,
    relative_speed,
    second_run_ms,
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


def registry(cls):
    return wal.RecordRegistry(entry=cls, state=Progress)


def round_trip(entries):
    for entry in entries:
        Custom.unmarshal(entry.marshal())


def peak_mb(call):
    """Return the peak of the memory that a call allocates."""
    tracemalloc.start()
    call()
    return tracemalloc.get_traced_memory()[1] / 1e6


class Subject(Writer, RecordWriter, Lookups):
    """The workloads of both APIs. A subclass creates logs, and returns the calls that save to them."""

    def __init__(self, path):
        self._path = path

    def time_saves(self, values, number):
        with self.create() as log:
            return list(map(seconds, self.saves(log, values, number)))

    def read_ms(self, cls, number):
        return second_run_ms(partial(self.read_records, cls))

    def compare_with_write(self, number):
        write = partial(Disk(self._path.with_name("disk")).write, (VALUE * 2)[: self.frame_bytes])
        with self.create() as log:
            return relative_speed(self.saves(log, [VALUE], number), repeat(write))

    def save_memory(self, megabytes):
        with self.create() as log:
            return peak_mb(next(self.saves(log, [VALUE * 100] * (megabytes * 100), 1)))

    def read(self, values):
        self.fill(values)
        return second_run_ms(self.read_all)

    def replay_memory(self, megabytes):
        self.time_saves([VALUE * 100] * 100, megabytes)
        return peak_mb(self.replay)


class WAL(Subject):
    """``wal.WAL`` in etcd's format. Each value is an entry."""

    frame_bytes = 128

    def options(self):
        return {}

    def create(self, **options):
        return wal.WAL.create(self._path, **self.options(), **options)

    def saves(self, log, values, number):
        for first in range(1, len(values) * number + 1, len(values)):
            yield partial(log.save, None, [wal.Entry(index, value) for index, value in enumerate(values, first)])

    def create_for(self, cls, name="log", **options):
        return wal.WAL.create(self._path.with_name(name), registry=registry(cls), **self.options(), **options)

    def time_records(self, cls, size, number, state=False, explicit=False, sync=True):
        progress, saves = (
            Progress(wal.NEXT) if state else None,
            batches(cls, size, number, None if explicit else wal.NEXT),
        )
        with self.create_for(cls, sync=sync) as log:
            return [seconds(partial(log.save, progress, records)) for records in saves]

    def read_records(self, cls):
        log, _, _, entries = wal.read_wal(self._path, registry=registry(cls))
        log.close()
        return entries

    @contextmanager
    def filled(self, number):
        self.time_records(Put, 1000, number // 1000, explicit=True, sync=False)
        with wal.WAL.open(self._path, registry=registry(Put)) as log:
            yield log.entry

    def compare_union(self, size):
        def saves(log, cls):
            return (partial(log.save, None, records) for records in batches(cls, size, 40, wal.NEXT))

        with self.create_for(Put | Delete) as log, self.create_for(Put, "baseline") as baseline:
            return relative_speed(saves(log, Put | Delete), saves(baseline, Put))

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

    def compare_next(self, length):
        def saves(log, index):
            return (partial(log.save, None, entries) for entries in blob_batches(1, length, 300, index))

        with self.create_for(Blob, sync=False) as log, self.create_for(Blob, "baseline", sync=False) as baseline:
            return relative_speed(saves(log, wal.NEXT), saves(baseline, None))

    def read_all(self):
        wal.read_wal(self._path).wal.close()

    def replay(self):
        log, _, _, entries = wal.read_wal(self._path, lazy=True)
        with log:
            for _ in entries:
                pass

    def open(self, values):
        self.fill(values)
        return second_run_ms(lambda: wal.WAL.open(self._path).close())


class PackedWAL(WAL):
    """``wal.WAL`` with ``packed=True``."""

    def options(self):
        return {"packed": True}


class NumberedBlobs(BlobWriter):
    """A ``wal.WAL`` of entries with their own ``marshal``, saved with ``wal.NEXT``."""

    index = wal.NEXT

    def __init__(self, path):
        self._path = path

    def time_blobs(self, size, length, number):
        with wal.WAL.create(self._path, registry=registry(Blob)) as log:
            saves = blob_batches(size, length, number, self.index)
            return [seconds(partial(log.save, None, entries)) for entries in saves]


class ExplicitBlobs(NumberedBlobs):
    """The same with explicit indexes."""

    index = None


class Log(Subject):
    """``wal.open``."""

    frame_bytes = 152

    def create(self, **options):
        return wal.open(self._path, **options)

    def saves(self, log, values, number):
        return repeat(partial(log.append, *values) if len(values) == 1 else partial(log.extend, values), number)

    def time_records(self, cls, size, number, state=False, explicit=False, sync=True):
        """A value log has no hard state, so it saves the records alone."""
        with self.create(codec=wal.JSON(cls), sync=sync) as log:
            return [seconds(next(self.saves(log, records, 1))) for records in batches(cls, size, number)]

    def read_records(self, cls):
        return [value for _, value in wal.open(self._path, "r", codec=wal.JSON(cls))]

    @contextmanager
    def filled(self, number):
        self.time_records(Put, 1000, number // 1000, sync=False)
        with self.create(codec=wal.JSON(Put)) as log:
            yield log.__getitem__

    def read_all(self):
        list(wal.open(self._path, "r"))

    def replay(self):
        for _ in wal.open(self._path, "r"):
            pass

    def open(self, values: int) -> float:
        self.fill(values)
        return second_run_ms(lambda: wal.open(self._path).close())
