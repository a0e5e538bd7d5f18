"""
Save the entries of many threads or tasks in batches, which is faster than one call of ``save`` for each.

A caller hands over one entry whose index is ``wal.NEXT``, and gets its index once it is durable. The entry is encoded
later, in another thread, so it must stay unchanged until the call returns.

Both batchers take a blocking log, and save no hard state. Close a batcher before its log or its event loop, so that
the entries that still wait are saved:

    with contextlib.closing(Batcher(log)) as batcher:
        index = batcher.save(Put("color", "blue"))  # in any thread
"""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any

import wal

Result = int | Exception


def check(entry: wal.LogEntry, is_closed: bool) -> None:
    if is_closed:
        raise wal.WALClosedError("the batcher is closed")
    if entry.index != wal.NEXT:  # an explicit index could replace the entries of other callers
        raise ValueError("the index of the entry must be wal.NEXT")


def save_batch(log: wal.WAL[Any], entries: list[wal.LogEntry]) -> list[Result]:
    """Return the index of each entry, or its error."""
    try:
        return list(log.save(None, entries))
    except (wal.WALFailedError, wal.FencedError, wal.WALClosedError) as error:  # the log has stopped: never retry
        return [error] * len(entries)
    except Exception as error:  # nothing was written, because an entry is invalid or the batch is too large
        if len(entries) == 1:
            return [error]
    half = len(entries) // 2
    return save_batch(log, entries[:half]) + save_batch(log, entries[half:])


class Batcher:
    """For threads."""

    def __init__(self, log: wal.WAL[Any]) -> None:
        self._log = log
        self._waiting: SimpleQueue[tuple[wal.LogEntry, SimpleQueue[Result]] | None] = SimpleQueue()
        self._is_closed = False
        self._writer = threading.Thread(target=self._write, daemon=True)
        self._writer.start()

    def save(self, entry: wal.LogEntry) -> int:
        check(entry, self._is_closed)
        reply: SimpleQueue[Result] = SimpleQueue()
        self._waiting.put((entry, reply))
        if self._is_closed:  # close has come in between, so the writer may end without this entry
            self._writer.join()
            reply.put(wal.WALClosedError("the batcher is closed"))  # the writer's own answer comes first
        result = reply.get()
        if isinstance(result, Exception):
            raise result
        return result

    def close(self) -> None:
        """Complete the saves that wait, and refuse later ones."""
        self._is_closed = True
        self._waiting.put(None)
        self._writer.join()

    def _write(self) -> None:
        while True:
            items = [self._waiting.get()]
            items += [self._waiting.get() for _ in range(self._waiting.qsize())]
            if batch := [item for item in items if item is not None]:
                results = save_batch(self._log, [entry for entry, _ in batch])
                for (_, reply), result in zip(batch, results, strict=True):
                    reply.put(result)
            if len(batch) < len(items):
                return


class AsyncBatcher:
    """For the tasks of one event loop. The entry of a cancelled task is still saved."""

    def __init__(self, log: wal.WAL[Any]) -> None:
        self._log = log
        self._waiting: list[tuple[wal.LogEntry, asyncio.Future[Result]]] = []
        self._is_closed = False
        self._writer = ThreadPoolExecutor(1)  # the loop's own threads could all be waiting for a save
        self._idle = asyncio.Event()
        self._idle.set()

    async def save(self, entry: wal.LogEntry) -> int:
        check(entry, self._is_closed)
        reply: asyncio.Future[Result] = asyncio.Future()
        self._waiting.append((entry, reply))
        if self._idle.is_set():
            self._idle.clear()
            asyncio.get_running_loop().call_soon(self._write)  # not a task, which a shutdown could cancel
        result = await reply
        if isinstance(result, Exception):
            raise result
        return result

    async def close(self) -> None:
        """Complete the saves that wait, and refuse later ones."""
        self._is_closed = True
        await self._idle.wait()
        self._writer.shutdown()

    def _write(self) -> None:
        loop = asyncio.get_running_loop()
        batch, self._waiting = self._waiting, []

        def answer(saving: asyncio.Future[list[Result]]) -> None:
            for (_, reply), result in zip(batch, saving.result(), strict=True):
                if not reply.cancelled():
                    reply.set_result(result)
            loop.call_soon(self._write)

        if batch:
            entries = [entry for entry, _ in batch]
            loop.run_in_executor(self._writer, save_batch, self._log, entries).add_done_callback(answer)
        else:
            self._idle.set()
