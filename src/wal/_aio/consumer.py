# SPDX-License-Identifier: Apache-2.0
"""``wal.aio.consumer``: a reader with a name and a durable position, for asyncio."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Generic, Self, TypeVar, overload

from .._codec.codec import Codec
from .._disk.ownership import Uncopyable
from .._engine.tail import published
from .._log import consumer as doors
from .._log.consumer import Start
from .._log.remote.consumer import RemoteConsumer
from .._remote.store import Store
from .tasks import Changes, Opening, StoreChanges, Waiting, Worker, refuse_in_loop

V = TypeVar("V")


class Consumer(Uncopyable, Generic[V]):
    """
    A reader with a name and a durable position. See ``wal.aio.consumer``.

    One task at a time can use it. Any task can close it.

    Attributes:
        path: The directory of the log, or its place in a store.
        name: The name of the consumer.
    """

    def __init__(self, worker: Worker, consumer: doors.Consumer[V]) -> None:
        self.path = consumer.path
        self.name = consumer.name
        self._worker = worker
        self._consumer = consumer
        self._changes: Waiting
        if isinstance(consumer, RemoteConsumer):
            self._changes = StoreChanges(consumer.path, consumer._poll_s, object)  # each look is one request
        else:
            self._changes = Changes(consumer.path, consumer._watch, partial(published, consumer.path))
        self._is_in_call = False

    async def poll(self, max_values: int = 1000, timeout_s: float | None = 1.0) -> list[tuple[int, V]]:
        """
        Return the values after the last commit with their indexes, oldest first. If there are none, wait for some.

        See ``wal.Consumer.poll``.
        """
        with self._call():
            found = await self._changes.first(lambda: self._worker.call(self._consumer._read, max_values), timeout_s)
            if found:
                self._consumer._read_up_to = found[-1][0]  # not before: nobody gets what a cancelled call has read
            else:
                self._worker.check()  # it may have been closed
            return found

    @property
    def position(self) -> int:
        """The index of the last value that was committed, or 0."""
        return self._consumer.position

    @property
    def lag(self) -> int:
        """How many values are in the log after ``position``. In a store, ask for this in a thread."""
        if isinstance(self._consumer, RemoteConsumer):
            refuse_in_loop("events.lag")
        return self._consumer.lag

    async def commit(self) -> None:
        """Commit the values that the last ``poll`` has returned. When this returns, the position is durable."""
        with self._call():
            await self._worker.call(self._consumer.commit)

    async def seek(self, start: Start) -> None:
        """Continue at another value. When this returns, the new position is durable. See ``wal.Consumer.seek``."""
        with self._call():
            await self._worker.call(self._consumer.seek, start)

    @contextmanager
    def _call(self) -> Iterator[None]:
        if self._is_in_call:
            raise RuntimeError(f"another task is using consumer {self._consumer.name!r}; only close() is possible")
        self._is_in_call = True
        try:
            yield
        finally:
            self._is_in_call = False

    async def close(self) -> None:
        """Close the consumer, without a commit. A task that waits in ``poll`` gets ``WALClosedError``."""
        self._changes.close()
        await self._worker.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


@overload
def consumer(
    path: str | os.PathLike[str] | Store,
    name: str,
    *,
    codec: None = None,
    start: Start = ...,
    missing_ok: bool = ...,
) -> Opening[Consumer[bytes]]: ...
@overload
def consumer(
    path: str | os.PathLike[str] | Store, name: str, *, codec: Codec[V], start: Start = ..., missing_ok: bool = ...
) -> Opening[Consumer[V]]: ...
def consumer(
    path: str | os.PathLike[str] | Store,
    name: str,
    *,
    codec: Codec[Any] | None = None,
    start: Start = "oldest",
    missing_ok: bool = False,
) -> Opening[Consumer[Any]]:
    """
    Read a log under a name. The log remembers how far this consumer has come. The arguments are those of
    ``wal.consumer``.

    ::

        async with wal.aio.consumer("events", "shipper") as events:
            while True:
                batch = await events.poll()
                if batch:
                    await ship(batch)
                    await events.commit()
    """

    async def open() -> Consumer[Any]:
        worker = Worker(path)
        new = partial(doors.consumer, path, name, codec=codec, start=start, missing_ok=missing_ok)
        return Consumer(worker, await worker.open(new, lambda events: events.close()))

    return Opening(open())
