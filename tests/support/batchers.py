"""Both batchers behind one interface, on a log that can hold up a save."""

import asyncio
import threading
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass

import wal
from support.logs import HANG
from support.waiting import wait_until


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    key: str
    index: int = wal.NEXT


REGISTRY = wal.RecordRegistry(entry=Put)


class Gate(wal.Observer):
    """Records the number of entries in each commit. While it is shut, it holds up the thread that has written one."""

    def __init__(self):
        self.sizes, self.failures = [], []
        self.hook = lambda: None
        self.is_reached, self.is_open = threading.Event(), threading.Event()
        self.is_open.set()

    def committed(self, commit):
        self.sizes.append(commit.records)
        self.is_reached.set()
        assert self.is_open.wait(HANG)
        self.hook()

    def failed(self, error):
        self.failures.append(error)


def in_thread(call, *arguments):
    """Start a call in a thread that cannot keep the tests from ending, and return its future."""
    future = Future()

    def run():
        try:
            future.set_result(call(*arguments))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def outcome(future):
    """Return the result of a call, or the class of its error."""
    error = future.exception(HANG)
    return future.result() if error is None else type(error)


def batcher_threads():
    return [thread for thread in threading.enumerate() if thread.name == "wal-batcher"]


def open_blocking(kind, location, **options):
    return wal.WAL.create(location, **options) if kind == "wal" else wal.open_storage(location, **options)[0]


async def open_async(kind, location, **options):
    if kind == "wal":
        return await wal.aio.AsyncWAL.create(location, **options)
    return (await wal.aio.open_storage(location, **options))[0]


class Callers:
    """
    A batcher and its log. ``start(method, *arguments)`` starts a call of either, and returns a future.

    Attributes:
        blocking: The ``WAL`` or the storage, also if ``log`` is one of ``wal.aio``.
    """

    def save(self, entry):
        return self.start(self.batcher.save, entry)

    def close(self):
        return self.start(self.batcher.close)

    def keys(self):
        return [put.key for put in self.blocking.entries()]

    @contextmanager
    def one_batch(self, entries, first=None):
        """Yield the futures of entries that wait behind a first one. They are saved when the block ends."""
        self.gate.is_open.clear()
        self.gate.is_reached.clear()
        try:
            first = self.save(first or self.blocking.registry.entry("first"))
            assert self.gate.is_reached.wait(HANG)
            futures = []
            for entry in entries:
                futures.append(self.save(entry))
                wait_until(lambda: self.waiting() == len(futures), pause_s=0.0005)
            yield futures
        finally:
            self.gate.is_open.set()
        first.exception(HANG)


class Threads(Callers):
    start = staticmethod(in_thread)

    def __init__(self, kind, location, on_saved=None, **options):
        self.gate = Gate()
        self.log = self.blocking = open_blocking(kind, location, observer=self.gate, **options)
        self.batcher = wal.Batcher(self.log, on_saved=on_saved)

    def waiting(self):
        return self.batcher._writer._requests.qsize()

    def is_closing(self):
        return self.batcher._writer.is_stopping

    def is_log_closing(self):
        return self.log._commits._is_closing

    def end(self):
        self.close().result(HANG)
        self.log.close()


class Tasks(Callers):
    def __init__(self, kind, location, on_saved=None, **options):
        self.gate, self.loop = Gate(), asyncio.new_event_loop()
        self.complaints = []
        self.loop.set_exception_handler(lambda _, context: self.complaints.append(context))
        self._running = in_thread(self.loop.run_forever)
        self.log = self.start(lambda: open_async(kind, location, observer=self.gate, **options)).result(HANG)
        self.blocking = self.log.log
        self.batcher = wal.aio.Batcher(self.log, on_saved=on_saved)

    def start(self, call, *arguments):
        return asyncio.run_coroutine_threadsafe(call(*arguments), self.loop)

    def waiting(self):
        return len(self.batcher._waiting)

    def is_closing(self):
        return self.batcher._is_closed

    def is_log_closing(self):
        return self.log._worker.is_closed

    def end(self):
        self.close().result(HANG)
        self.start(self.log.close).result(HANG)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._running.result(HANG)
        self.loop.close()
        assert self.complaints == []
