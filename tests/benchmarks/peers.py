"""What this library is compared with. Every save is durable when it returns."""

from __future__ import annotations

import os
import sqlite3
import threading
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path

from benchmarks.records import Put, batches, decode_put, encoder, put
from benchmarks.timing import VALUE, Lookups, PutWriter, RecordWriter, Writer, rate_of_threads, seconds


class Disk(Writer):
    """One write and one sync of the values alone, into blocks that are already allocated."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT)
        self._end = 0
        os.pwrite(self._file, bytes(40_000_000), 0)  # new blocks would make each sync slower
        os.fsync(self._file)

    def write(self, data: bytes) -> None:
        os.pwrite(self._file, data, self._end)
        os.fdatasync(self._file)
        self._end += len(data)

    def time_saves(self, values, number):
        write = partial(self.write, b"".join(values))
        return [seconds(write) for _ in range(number)]


class Sqlite(Writer, RecordWriter, Lookups):
    """sqlite3 with a write-ahead log and ``synchronous=FULL``."""

    def __init__(self, path: Path) -> None:
        self._database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._database.execute("PRAGMA journal_mode=WAL")
        self._database.execute("PRAGMA synchronous=FULL")
        self._database.execute("CREATE TABLE log (number INTEGER PRIMARY KEY, value BLOB)")

    def _insert(self, rows):
        self._database.execute("BEGIN")
        self._database.executemany("INSERT INTO log (value) VALUES (?)", rows)
        self._database.execute("COMMIT")

    def time_saves(self, values, number):
        insert = partial(self._insert, [(value,) for value in values])
        return [seconds(insert) for _ in range(number)]

    def read(self, values):
        self.fill(values)
        return seconds(self._database.execute("SELECT * FROM log").fetchall) * 1e3

    def time_records(self, cls, size, number):
        encode = encoder(cls)

        def save(records):
            self._insert([(encode(record),) for record in records])

        return [seconds(partial(save, records)) for records in batches(cls, size, number)]

    def save_puts_in_threads(self, threads):
        encode, record, lock = encoder(Put), put(1), threading.Lock()

        def save():
            with lock:  # with a connection each, the threads would poll for the database's lock
                self._database.execute("INSERT INTO log (value) VALUES (?)", (encode(record),))

        return rate_of_threads(save, threads, 1280)

    def read_puts(self, number):
        self.fill_with_puts(number)
        return seconds(lambda: [decode_put(data) for (data,) in self._database.execute("SELECT value FROM log")]) * 1e3

    @contextmanager
    def filled(self, number):
        self.fill_with_puts(number)
        execute = self._database.execute
        yield lambda index: decode_put(execute("SELECT value FROM log WHERE number = ?", (index,)).fetchone()[0])


class KeyValueStore(Writer, RecordWriter):
    """A store keyed by index. For bytes, building the keys is not timed, just as building entries is not."""

    def time_saves(self, values, number):
        keys = (index.to_bytes(8) for index in count(1))
        return [seconds(partial(self.put, [(next(keys), value) for value in values])) for _ in range(number)]

    def read(self, values):
        self.fill(values)
        return seconds(self.items) * 1e3

    def time_records(self, cls, size, number):
        encode = encoder(cls)

        def save(records):
            self.put([(record.index.to_bytes(8), encode(record)) for record in records])

        return [seconds(partial(save, records)) for records in batches(cls, size, number)]

    def read_puts(self, number):
        self.fill_with_puts(number)
        return seconds(self.puts) * 1e3


class LMDB(KeyValueStore):
    """One transaction per save, in append mode."""

    def __init__(self, path):
        import lmdb

        self._database = lmdb.open(str(path), map_size=1 << 30)

    def put(self, items):
        with self._database.begin(write=True) as transaction:
            transaction.cursor().putmulti(items, append=True)

    def items(self):
        with self._database.begin() as transaction:
            return list(transaction.cursor())

    def puts(self):
        with self._database.begin() as transaction:
            return [*map(decode_put, transaction.cursor().iternext(keys=False))]


class RocksDB(KeyValueStore):
    """One synced write batch per save, through rocksdict in raw mode."""

    def __init__(self, path):
        import rocksdict

        self._database = rocksdict.Rdict(str(path), rocksdict.Options(raw_mode=True))
        self._new_batch = partial(rocksdict.WriteBatch, raw_mode=True)
        self._options = rocksdict.WriteOptions()
        self._options.sync = True

    def put(self, items):
        batch = self._new_batch()
        for key, value in items:
            batch.put(key, value)
        self._database.write(batch, self._options)

    def items(self):
        return list(self._database.items())

    def puts(self):
        return [*map(decode_put, self._database.values())]


class Go(Writer, PutWriter):
    """etcd's log package, with ``encoding/json`` for records."""

    def __init__(self, path):
        from interop.gowal import GoWAL, build

        program = path.parents[1] / "gowal"
        self._go = GoWAL(program if program.exists() else build(program.parent))
        self._path = path

    def time_saves(self, values, number):
        return self._go.measure_saves(self._path, saves=number, sizes=list(map(len, values)), threads=1)["Seconds"]

    def save_in_threads(self, threads):
        return 1280 / self._go.measure_saves(self._path, saves=1280, sizes=[len(VALUE)], threads=threads)["Total"]

    save_in_tasks = save_in_threads  # both are goroutines

    def read(self, values):
        self.fill(values)
        return self._go.measure_reading(self._path) * 1e3

    open = read  # it must read everything before it can save

    def time_records(self, cls, size, number):
        return self._go.measure_saves(self._path, saves=number, puts=size, threads=1)["Seconds"]

    def save_puts_in_threads(self, threads):
        return 1280 / self._go.measure_saves(self._path, saves=1280, puts=1, threads=threads)["Total"]

    def read_puts(self, number):
        self.fill_with_puts(number)
        return self._go.measure_reading(self._path, puts=number) * 1e3


class PersistQueue:
    """The queue of persist-queue that has acknowledgements. It is based on sqlite3."""

    def __init__(self, path: Path) -> None:
        import persistqueue

        self._queue = persistqueue.SQLiteAckQueue(str(path), multithreading=True)

    def put_and_take(self, threads: int) -> float:
        def put_and_take() -> None:
            self._queue.put(VALUE)
            self._queue.ack(self._queue.get(raw=True))

        return rate_of_threads(put_and_take, threads, 640)
