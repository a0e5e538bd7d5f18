"""What this library is compared with. Every save is durable when it returns."""

from __future__ import annotations

import os
import sqlite3
from contextlib import contextmanager
from functools import partial
from itertools import repeat
from operator import itemgetter
from pathlib import Path

from benchmarks.records import Blob, Progress, Put, batches, blob_batches, decoder, encoder
from benchmarks.timing import (
    BlobWriter,
    Lookups,
    PutWriter,
    RecordWriter,
    Writer,
    second_run_ms,
    seconds,
)


class Disk(Writer):
    """One write and one sync of the values alone, into blocks that are already allocated."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT)
        self._end = 0
        os.pwrite(self._file, bytes(20_000_000), 0)  # new blocks would make each sync slower
        os.fsync(self._file)

    def write(self, data: bytes) -> None:
        os.pwrite(self._file, data, self._end)
        os.fdatasync(self._file)
        self._end += len(data)

    def time_saves(self, values, number):
        write = partial(self.write, b"".join(values))
        return [seconds(write) for _ in range(number)]


class Database(Writer, RecordWriter, BlobWriter):
    """
    The workloads of a library that stores rows.

    A subclass has ``connect(sync)``, ``close()``, ``commit(indexes, values, state)`` and ``values()``. The state is
    overwritten in the transaction of the entries.
    """

    def __init__(self, path):
        self._path = path

    def time_saves(self, values, number):
        self.connect()
        firsts = range(1, len(values) * number + 1, len(values))
        times = [seconds(partial(self.commit, range(first, first + len(values)), values, None)) for first in firsts]
        self.close()
        return times

    def time_records(self, cls, size, number, state=False, explicit=False, sync=True):
        return self._time_batches(cls, batches(cls, size, number), state, sync)

    def time_blobs(self, size, length, number):
        return self._time_batches(Blob, blob_batches(size, length, number), state=False, sync=True)

    def _time_batches(self, cls, saves, state, sync):
        encode, encode_state = encoder(cls), encoder(Progress)

        def save(records, state):
            indexes = range(records[0].index, records[-1].index + 1)
            self.commit(indexes, [*map(encode, records)], None if state is None else encode_state(state))

        self.connect(sync)
        times = [seconds(partial(save, records, Progress(records[-1].index) if state else None)) for records in saves]
        self.close()
        return times

    def _read_all(self, collect):
        self.connect()
        found = collect(self.values())
        self.close()
        return found

    def read(self, values):
        self.fill(values)
        return second_run_ms(partial(self._read_all, list))

    def read_ms(self, cls, number):
        decode = decoder(cls)
        return second_run_ms(partial(self._read_all, lambda values: [*map(decode, values)]))


class Sqlite(Database, Lookups):
    """sqlite3 with a write-ahead log and ``synchronous=FULL``."""

    def connect(self, sync=True):
        self._database = sqlite3.connect(self._path, isolation_level=None, check_same_thread=False)
        self._database.execute("PRAGMA journal_mode=WAL")
        self._database.execute(f"PRAGMA synchronous={'FULL' if sync else 'OFF'}")
        self._database.execute("CREATE TABLE IF NOT EXISTS log (number INTEGER PRIMARY KEY, value BLOB)")
        self._database.execute("CREATE TABLE IF NOT EXISTS state AS SELECT x'' AS value")

    def close(self):
        self._database.close()

    def commit(self, indexes, values, state):
        execute = self._database.execute
        insert = "INSERT INTO log (value) VALUES (?)" + ",(?)" * (len(values) - 1)  # faster than executemany
        if state is None:
            execute(insert, values)
            return
        execute("BEGIN")
        execute(insert, values)
        execute("UPDATE state SET value = ?", (state,))
        execute("COMMIT")

    def values(self):
        return map(itemgetter(0), self._database.execute("SELECT value FROM log"))

    @contextmanager
    def filled(self, number):
        self.time_records(Put, 1000, number // 1000, sync=False)
        self.connect()
        execute, decode = self._database.execute, decoder(Put)
        yield lambda index: decode(execute("SELECT value FROM log WHERE number = ?", (index,)).fetchone()[0])


STATE_KEY, FIRST_KEY = bytes(8), (1).to_bytes(8)


class LMDB(Database):
    """One transaction per save, in append mode."""

    def connect(self, sync=True):
        import lmdb

        self._database = lmdb.open(str(self._path), map_size=1 << 30, sync=sync)

    def close(self):
        self._database.close()

    def commit(self, indexes, values, state):
        with self._database.begin(write=True) as transaction:
            transaction.cursor().putmulti(zip(map(int.to_bytes, indexes, repeat(8)), values, strict=True), append=True)
            if state is not None:
                transaction.put(STATE_KEY, state)

    def values(self):
        cursor = self._database.begin().cursor()
        cursor.set_key(FIRST_KEY)
        return cursor.iternext(keys=False)


class RocksDB(Database):
    """One synced write batch per save, through rocksdict in raw mode."""

    def connect(self, sync=True):
        import rocksdict

        self._database = rocksdict.Rdict(str(self._path), rocksdict.Options(raw_mode=True))
        self._new_batch = partial(rocksdict.WriteBatch, raw_mode=True)
        self._options = rocksdict.WriteOptions()
        self._options.sync = sync

    def close(self):
        self._database.close()

    def commit(self, indexes, values, state):
        batch = self._new_batch()
        for index, value in zip(indexes, values, strict=True):
            batch.put(index.to_bytes(8), value)
        if state is not None:
            batch.put(STATE_KEY, state)
        self._database.write(batch, self._options)

    def values(self):
        return self._database.values(from_key=FIRST_KEY)


class Go(Writer, PutWriter):
    """etcd's log package, with ``encoding/json`` for records."""

    def __init__(self, path):
        from interop.gowal import GoWAL, build

        program = path.parents[1] / "gowal"
        self._go = GoWAL(program if program.exists() else build(program.parent))
        self._path = path

    def time_saves(self, values, number):
        return self._go.measure_saves(self._path, saves=number, sizes=list(map(len, values)))

    def time_records(self, cls, size, number, state=False, explicit=False, sync=True):
        return self._go.measure_saves(self._path, saves=number, puts=size, state=state, sync=sync)

    def read(self, values):
        self.fill(values)
        return self.read_ms(None, 0)

    open = read  # it must read everything before it can save

    def read_ms(self, cls, number):
        self._go.measure_reading(self._path, puts=number)
        return self._go.measure_reading(self._path, puts=number) * 1e3
