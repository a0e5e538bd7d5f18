"""
Services as users run them, with their housekeeping, and the same jobs in sqlite3. ``sustained`` measures them.

Each is a context manager that takes a path and yields one call: a function for threads, or for asyncio tasks.
"""

import asyncio
import random
import sqlite3
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from queue import SimpleQueue
from typing import NamedTuple

import msgspec

import wal
from benchmarks import grouping

ACCOUNTS = [f"user:{number:06}" for number in range(1000)]
VALUE = random.Random(1).randbytes(400)
SNAPSHOT_EVERY = 5000
KEEP = wal.Keep(consumed=True, bytes=2_500_000, wait_s=None)
WARM_UP_COMMITS = 600
CALLS_PER_WRITE = 20
"""In the services that mostly read."""


@dataclass
class Payment(wal.JSONRecord, wal.LogEntry):
    account: str
    cents: int
    index: int = wal.NEXT


@dataclass
class Balances(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    cents: dict[str, int] = field(default_factory=dict)


REGISTRY = wal.RecordRegistry(entry=Payment, snapshot=Balances)


def new_payment():
    return Payment(random.choice(ACCOUNTS), 1)


def apply(balances, payment):
    balances[payment.account] = balances.get(payment.account, 0) + payment.cents


class Ledger:
    """Balances in memory. Concurrent saves return in any order, so a payment waits here for those before it."""

    def __init__(self):
        self._index, self._cents, self._waiting, self._lock = 0, {}, {}, threading.Lock()

    def add(self, index, payment):
        with self._lock:
            self._waiting[index] = payment
            while self._index + 1 in self._waiting:
                self._index += 1
                apply(self._cents, self._waiting.pop(self._index))

    def add_next(self, payment):
        with self._lock:
            self._index = payment.index
            apply(self._cents, payment)

    def submit(self, storage, payment):
        with self._lock:
            pending = storage.submit(None, [payment])
            [self._index] = pending.indexes
            apply(self._cents, payment)
        return pending

    def copy(self):
        with self._lock:
            return Balances(self._index, dict(self._cents))


# ------------------------------------------------------------------------------------------------------- payments


def take_snapshot(storage, snapshot):
    storage.save_snap(snapshot)
    storage.release(snapshot)


async def take_snapshot_in_task(storage, snapshot):
    await storage.save_snap(snapshot)
    await storage.release(snapshot)


@contextmanager
def save_in_threads(path):
    def pay():
        [index] = storage.save(None, [payment := new_payment()])
        ledger.add(index, payment)
        if index % SNAPSHOT_EVERY == 0:
            take_snapshot(storage, ledger.copy())

    ledger, (storage, _) = Ledger(), wal.open_storage(path, registry=REGISTRY)
    with storage:
        yield pay


@asynccontextmanager
async def save_in_tasks(path):
    async def pay():
        [index] = await storage.save(None, [payment := new_payment()])
        ledger.add(index, payment)
        if index % SNAPSHOT_EVERY == 0:
            await take_snapshot_in_task(storage, ledger.copy())

    ledger, (storage, _) = Ledger(), await wal.aio.open_storage(path, registry=REGISTRY)
    async with storage:
        yield pay


@contextmanager
def submit_in_threads(path):
    def pay():
        pending = ledger.submit(storage, new_payment())
        pending.wait()
        if pending.indexes[0] % SNAPSHOT_EVERY == 0:
            take_snapshot(storage, ledger.copy())

    ledger, (storage, _) = Ledger(), wal.open_storage(path, registry=REGISTRY)
    with storage:
        yield pay


@asynccontextmanager
async def submit_in_tasks(path):
    async def pay():
        pending = ledger.submit(storage, new_payment())
        await pending
        if pending.indexes[0] % SNAPSHOT_EVERY == 0:
            await take_snapshot_in_task(storage, ledger.copy())

    ledger, (storage, _) = Ledger(), await wal.aio.open_storage(path, registry=REGISTRY)
    async with storage:
        yield pay


@contextmanager
def batch_in_threads(path):
    def pay():
        if batcher.save(new_payment()) % SNAPSHOT_EVERY == 0:
            take_snapshot(storage, ledger.copy())

    ledger, (storage, _) = Ledger(), wal.open_storage(path, registry=REGISTRY)
    with storage, wal.Batcher(storage, on_saved=ledger.add_next) as batcher:
        yield pay


@asynccontextmanager
async def batch_in_tasks(path):
    async def pay():
        if await batcher.save(new_payment()) % SNAPSHOT_EVERY == 0:
            await take_snapshot_in_task(storage, ledger.copy())

    ledger, (storage, _) = Ledger(), await wal.aio.open_storage(path, registry=REGISTRY)
    async with storage, wal.aio.Batcher(storage, on_saved=ledger.add_next) as batcher:
        yield pay


def check_and_pay(tx, payment):
    if tx.state.get(payment.account, 0) + payment.cents < 0:
        raise ValueError("insufficient funds")
    tx.update(payment)
    return tx.state[payment.account]


@contextmanager
def transact_in_threads(path):
    with wal.StateMachine(path, apply, {}, registry=REGISTRY, snapshot_every=SNAPSHOT_EVERY) as machine:
        yield lambda: machine.transact(check_and_pay, new_payment())


@asynccontextmanager
async def transact_in_tasks(path):
    async with wal.aio.StateMachine(path, apply, {}, registry=REGISTRY, snapshot_every=SNAPSHOT_EVERY) as machine:
        yield lambda: machine.transact(check_and_pay, new_payment())


# ------------------------------------------------------------------------------------------------ values and jobs


@contextmanager
def append_in_threads(path):
    def consume():
        with suppress(wal.WALClosedError):
            while True:
                if batch := consumer.poll():
                    consumer.commit(batch[-1][0])

    with wal.open(path, keep=KEEP) as log, ThreadPoolExecutor(1) as thread, wal.consumer(path, "mailer") as consumer:
        thread.submit(consume)
        yield partial(log.append, VALUE)


@asynccontextmanager
async def append_in_tasks(path):
    async def consume():
        with suppress(wal.WALClosedError):
            while True:
                if batch := await consumer.poll():
                    await consumer.commit(batch[-1][0])

    async with wal.aio.open(path, keep=KEEP) as log:
        async with asyncio.TaskGroup() as tasks, wal.aio.consumer(path, "mailer") as consumer:
            tasks.create_task(consume())
            yield partial(log.append, VALUE)


@contextmanager
def queue_in_threads(path):
    def put_and_take():
        queue.put(VALUE)
        with queue.take():
            pass

    with wal.Queue(path) as queue:
        yield put_and_take


@asynccontextmanager
async def queue_in_tasks(path):
    async def put_and_take():
        await queue.put(VALUE)
        async with queue.take():
            pass

    async with wal.aio.Queue(path) as queue:
        yield put_and_take


# -------------------------------------------------------------------------------------------------------- sqlite3


class Database:
    """A table of payments and one of balances. Each method is one transaction for any number of payments."""

    def __init__(self, path):
        self.connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self.close, self._encode = self.connection.close, msgspec.json.Encoder().encode
        self.connection.executescript(
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF;"
            "CREATE TABLE payments (number INTEGER PRIMARY KEY, payment BLOB);"
            "CREATE TABLE balances (account PRIMARY KEY, cents) WITHOUT ROWID"
        )
        for _ in range(WARM_UP_COMMITS):  # brings the write-ahead file to its full size, so that it is overwritten
            self.upsert([new_payment()])
        self.connection.executescript("PRAGMA synchronous=FULL; PRAGMA wal_checkpoint")

    def upsert(self, payments):
        """Add to all balances in one statement."""
        self.connection.execute("BEGIN")
        self.connection.execute(
            f"INSERT INTO balances VALUES (?,?){',(?,?)' * (len(payments) - 1)}"
            " ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents",
            [value for payment in payments for value in (payment.account, payment.cents)],
        )
        self._log_and_commit(payments)
        return payments

    def check_and_pay(self, payments):
        """Read, check and write each balance in turn. Return the new balance or the refusal for each payment."""
        execute, results, accepted = self.connection.execute, [], []
        execute("BEGIN IMMEDIATE")
        for payment in payments:
            row = execute("SELECT cents FROM balances WHERE account = ?", (payment.account,)).fetchone()
            balance = (row[0] if row else 0) + payment.cents
            if balance < 0:
                results.append(ValueError("insufficient funds"))
                continue
            execute("INSERT OR REPLACE INTO balances VALUES (?, ?)", (payment.account, balance))
            accepted.append(payment)
            results.append(balance)
        self._log_and_commit(accepted)
        return results

    def _log_and_commit(self, payments):
        if payments:
            rows = [self._encode({"account": payment.account, "cents": payment.cents}) for payment in payments]
            self.connection.execute("INSERT INTO payments (payment) VALUES (?)" + ",(?)" * (len(rows) - 1), rows)
        self.connection.execute("COMMIT")


@contextmanager
def sqlite_in_threads(method, path):
    def pay():
        payment = new_payment()
        with lock:
            method(database, [payment])

    lock = threading.Lock()
    with closing(Database(path)) as database:
        yield pay


@contextmanager
def grouped_sqlite_in_threads(method, path):
    with closing(Database(path)) as database, grouping.for_threads(partial(method, database)) as pay:
        yield lambda: pay(new_payment())


@asynccontextmanager
async def grouped_sqlite_in_tasks(method, path):
    with closing(Database(path)) as database:
        async with grouping.for_tasks(partial(method, database)) as pay:
            yield lambda: pay(new_payment())


@contextmanager
def persist_queue_in_threads(path):
    """The queue of persist-queue that has acknowledgements. It is based on sqlite3."""
    import persistqueue

    def put_and_take():
        queue.put(VALUE)
        queue.ack(queue.get(raw=True))

    with closing(persistqueue.SQLiteAckQueue(str(path), multithreading=True)) as queue:
        yield put_and_take


@asynccontextmanager
async def in_one_worker(in_threads, path):
    """Let tasks share one thread that makes the blocking calls of a service."""
    with in_threads(path) as call, ThreadPoolExecutor(1) as worker:
        yield partial(asyncio.get_running_loop().run_in_executor, worker, call)


# --------------------------------------------------------------------------------------------------- mostly reads


def read_or_pay(read, pay):
    return pay(new_payment()) if random.random() * CALLS_PER_WRITE < 1 else read(random.choice(ACCOUNTS))


def read_in_transaction(machine, account):
    return machine.transact(lambda tx: tx.state.get(account, 0))


def read_by_peek(machine, account):
    return machine.peek(lambda balances: balances.get(account, 0))


async def read_from_state(machine, account):
    return machine.state.get(account, 0)


@contextmanager
def machine_reads_in_threads(read, path):
    with wal.StateMachine(path, apply, {}, registry=REGISTRY, snapshot_every=SNAPSHOT_EVERY) as machine:
        yield partial(read_or_pay, partial(read, machine), partial(machine.transact, check_and_pay))


@asynccontextmanager
async def machine_reads_in_tasks(read, path):
    async with wal.aio.StateMachine(path, apply, {}, registry=REGISTRY, snapshot_every=SNAPSHOT_EVERY) as machine:
        yield partial(read_or_pay, partial(read, machine), partial(machine.transact, check_and_pay))


def select_balance(connection, account):
    row = connection.execute("SELECT cents FROM balances WHERE account = ?", (account,)).fetchone()
    return row[0] if row else 0


@contextmanager
def pool_of_readers(size, path):
    """Yield a function that reads a balance with one of a few connections."""

    def read(account):
        connection = idle.get()
        balance = select_balance(connection, account)
        idle.put(connection)
        return balance

    idle = SimpleQueue()
    with ExitStack() as stack:
        for _ in range(size):
            idle.put(stack.enter_context(closing(sqlite3.connect(path, check_same_thread=False))))
        yield read


@contextmanager
def reader_per_thread(path):
    """Yield a function that reads a balance with the connection of its thread."""

    def read(account):
        if not hasattr(own, "connection"):
            own.connection = stack.enter_context(closing(sqlite3.connect(path, check_same_thread=False)))
        return select_balance(own.connection, account)

    own = threading.local()
    with ExitStack() as stack:
        yield read


@contextmanager
def sqlite_reads_in_threads(readers, path):
    with closing(Database(path)) as database, readers(path) as read:
        with grouping.for_threads(database.check_and_pay) as pay:
            yield partial(read_or_pay, read, pay)


@asynccontextmanager
async def sqlite_reads_in_tasks(readers, path):
    async def read_in_loop(account):  # a worker thread would cost more than the query
        return read(account)

    with closing(Database(path)) as database, readers(path) as read:
        async with grouping.for_tasks(database.check_and_pay) as pay:
            yield partial(read_or_pay, read_in_loop, pay)


# --------------------------------------------------------------------------------------------------- all services


class Service(NamedTuple):
    """A service for threads and for tasks. It is measured for at least ``calls``, to include its housekeeping."""

    in_threads: Callable
    in_tasks: Callable
    calls: int = 0

    @property
    def is_ours(self):
        return self.calls > 0


def blocking(in_threads):
    return Service(in_threads, partial(in_one_worker, in_threads))


def grouped_sqlite(method):
    return Service(partial(grouped_sqlite_in_threads, method), partial(grouped_sqlite_in_tasks, method))


def machine_reads(in_threads, in_tasks):
    calls = (SNAPSHOT_EVERY + 500) * CALLS_PER_WRITE  # one snapshot, although the number of writes is random
    return Service(partial(machine_reads_in_threads, in_threads), partial(machine_reads_in_tasks, in_tasks), calls)


def sqlite_reads(readers):
    return Service(partial(sqlite_reads_in_threads, readers), partial(sqlite_reads_in_tasks, readers))


PAYING = {
    "save": Service(save_in_threads, save_in_tasks, 4 * SNAPSHOT_EVERY),
    "submit": Service(submit_in_threads, submit_in_tasks, 4 * SNAPSHOT_EVERY),
    "Batcher": Service(batch_in_threads, batch_in_tasks, 4 * SNAPSHOT_EVERY),
    "sqlite3 upserts": blocking(partial(sqlite_in_threads, Database.upsert)),
    "grouped upserts": grouped_sqlite(Database.upsert),
    "transact": Service(transact_in_threads, transact_in_tasks, 4 * SNAPSHOT_EVERY),  # the second one releases
    "sqlite3 transactions": blocking(partial(sqlite_in_threads, Database.check_and_pay)),
    "grouped transactions": grouped_sqlite(Database.check_and_pay),
}
VALUES = {
    "append": Service(append_in_threads, append_in_tasks, 3 * KEEP.bytes // len(VALUE)),
    "Queue": Service(queue_in_threads, queue_in_tasks, 16_000),  # three segments of 2 MB are filled and removed
    "persist-queue": blocking(persist_queue_in_threads),
}
READING = {
    "transact reads": machine_reads(read_in_transaction, read_in_transaction),
    "peek": machine_reads(read_by_peek, read_from_state),
    "sqlite3, connection per thread": sqlite_reads(reader_per_thread),
    "sqlite3, pool of 4": sqlite_reads(partial(pool_of_readers, 4)),
    "sqlite3, pool of 1": sqlite_reads(partial(pool_of_readers, 1)),
}
SERVICES = PAYING | VALUES | READING
TABLES = {"services": PAYING, "values": VALUES, "reads": READING}

IN_SQLITE = {
    "save": ("sqlite3 upserts", "grouped upserts"),
    "Batcher": ("sqlite3 upserts", "grouped upserts"),
    "transact": ("sqlite3 transactions", "grouped transactions"),
}
"""The plain and the grouped service that do the same job."""
