# SPDX-License-Identifier: Apache-2.0
"""``wal.aio.open``: a log of values for asyncio."""

from __future__ import annotations

import asyncio
import atexit
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate, pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic, Literal, Self, TypeVar, overload

from .._codec.codec import Codec
from .._disk.ownership import Uncopyable
from .._disk.watch import Watch
from .._engine.observer import Observer
from .._engine.tail import published
from .._errors import WALClosedError
from .._log import log as doors
from .._log.local.cursor import ValueCursor
from .._log.local.retention import Keep
from .._remote.store import Store
from .._remote.urls import is_url
from .._remote.values import StoredValues, ValueWriter
from .follower import AsyncFollower
from .tasks import Changes, GroupSaves, Opening, StoreChanges, Waiting, Worker, refuse_in_loop

V = TypeVar("V")


class LogReader(Uncopyable, Generic[V]):
    """
    A log of values, open for reading: ``await wal.aio.open(path, "r")``.

    In a store, ``first_index``, ``last_index``, and ``len`` take requests. So ask for them in a thread, unless the log
    is open for appending.

    Attributes:
        log: The same log for threads.
    """

    def __init__(self, log: doors.LogReader[V], worker: Worker | None = None) -> None:
        self.log = log
        self._worker = worker
        self._changes: Waiting | None = None
        self._is_closed = False
        self._is_slow = isinstance(log._places, StoredValues) and not isinstance(log._places, ValueWriter)

    @property
    def path(self) -> Path:
        """The directory of the log."""
        return self.log.path

    @property
    def first_index(self) -> int:
        """The index of the oldest value that is there, or of the next one if there is none."""
        if self._is_slow:
            refuse_in_loop("log.first_index")
        return self.log.first_index

    @property
    def last_index(self) -> int:
        """The index of the newest value that is durable, or 0."""
        if self._is_slow:
            refuse_in_loop("log.last_index")
        return self.log.last_index

    def __len__(self) -> int:
        """How many values there are from ``first_index`` to ``last_index``. See ``wal.LogReader``."""
        if self._is_slow:
            refuse_in_loop("len(log)")
        return len(self.log)

    def __bool__(self) -> bool:
        return True  # as for wal.LogReader

    def __getitem__(self, index: int) -> Coroutine[Any, Any, V]:
        return asyncio.to_thread(self.log.__getitem__, index)

    __reversed__ = None  # as for wal.LogReader

    async def read(self, start: int | None = None, stop: int | None = None) -> AsyncIterator[tuple[int, V]]:
        """Yield the values that are durable now, with their indexes, oldest first. See ``wal.LogReader.read``."""
        values = _Values(self.log, start)
        end = (await asyncio.to_thread(lambda: self.log.last_index)) + 1
        stop = end if stop is None else min(stop, end)
        while batch := await asyncio.to_thread(values.next_batch, stop):
            for value in batch:
                yield value

    def __aiter__(self) -> AsyncIterator[tuple[int, V]]:
        return self.read()

    if not TYPE_CHECKING:  # so that type checkers find this mistake, too

        def __iter__(self) -> Any:  # without this, Python would call __getitem__ forever
            raise TypeError("use async for: `async for index, value in log`")

    def follow(self, start: int | None = None, *, timeout_s: float | None = None) -> AsyncFollower[tuple[int, V]]:
        """
        Yield values as ``read`` does, and then wait for new ones. Closing the log ends it.

        Args:
            start: The first index; by default that of the oldest value.
            timeout_s: End after this many seconds without a new value; by default never.
        """
        if self._is_closed:
            raise WALClosedError(f"{self.path} is closed")
        if self._changes is None:
            self._changes = self._new_changes()
        return AsyncFollower(_Values(self.log, start).next_batch, self._changes, timeout_s)

    def _new_changes(self) -> Waiting:
        places = self.log._places
        if isinstance(places, StoredValues):
            return StoreChanges(self.path, places.poll_s, places.look_ahead)
        return Changes(self.path, Watch(self.path), partial(published, self.path))

    async def close(self) -> None:
        """End all ``follow``. A second call does nothing."""
        self._is_closed = True
        if self._changes is not None:
            self._changes.close()
        if self._worker is not None:
            await self._worker.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class _Values(Generic[V]):
    """Reads values for a task, in a thread."""

    def __init__(self, log: doors.LogReader[V], start: int | None) -> None:
        self._log = log
        self._start = start
        self._cursor: ValueCursor | None = None

    def next_batch(self, stop: int | None = None) -> Iterator[tuple[int, V]] | None:
        """Return the next values before an index, or ``None`` if there are none now. They are decoded one by one."""
        if self._cursor is None:
            self._cursor = self._log._cursor(self._start)
        most = 1000 if stop is None else min(1000, stop - self._cursor.next_index)
        found: list[Any] = self._cursor.read(most)
        if not found:
            return None
        if stop is not None and found[-1][0] >= stop:  # after a gap
            found = [(index, data) for index, data in found if index < stop]
        return iter(self._log._decode(found))


class Log(LogReader[V]):
    """
    A log of values, open for appending: ``await wal.aio.open(path)``.

    Thousands of tasks can append at once, and share each sync. Cancelling a task stops its waiting, not the save.
    """

    log: doors.Log[V]
    _worker: Worker

    def __init__(self, worker: Worker, log: doors.Log[V]) -> None:
        super().__init__(log, worker)
        self._saves = GroupSaves(worker, partial(save_group, log))

    def append(self, value: V) -> Coroutine[Any, Any, int]:
        """
        Append a value, and return its index. When the awaited call returns, the value is durable.

        Values are appended in the order in which this is called. See ``wal.Log.append`` for the errors, which are
        raised when you await.
        """
        return self._saves.save(self.log._encode_one, value)

    def extend(self, values: Iterable[V]) -> Coroutine[Any, Any, range]:
        """Append values, all or nothing, and return their indexes. See ``append``."""
        return self._saves.save(self.log._encode, values)

    def _new_changes(self) -> Waiting:
        return Changes(self.path, self.log._new_watch(), self.log._look)

    async def trim(self, before: int) -> int:
        """Give back the space of the values before an index, in whole segments. See ``wal.Log.trim``."""
        self._worker.check()
        return await asyncio.to_thread(self.log.trim, before)  # the worker may wait for room, which this makes

    async def close(self) -> None:
        """
        Complete what was appended, end all ``follow``, and close the log. A second call does nothing.

        If the log is full, appends that wait for room raise ``LogFullError``.

        If this is cancelled, the log is closed anyway.
        """
        self.log._is_leaving = True
        self._saves.flush()
        await super().close()


def _leave() -> None:
    """At the end of the program, let no append wait for room, since ``WorkerThread.stop_all`` waits for it."""
    doors.Log._is_leaving = True


atexit.register(_leave)  # the last function that was registered is called first


def save_group(log: doors.Log[Any], group: list[Any]) -> Sequence[Any]:
    """
    Save what tasks append: a value, or a list of values, for each task.

    Returns:
        For each its index, its range of indexes, or its exception.
    """
    if list in map(type, group):
        values: list[bytes] = [value for data in group for value in ((data,) if type(data) is bytes else data)]
    else:
        values = group  # this is faster, and the rule
    if len(group) > 1 and sum(map(len, values)) + 4 * len(values) > log._group_bytes:
        half = len(group) // 2
        return [*save_group(log, group[:half]), *save_group(log, group[half:])]
    try:
        indexes = log._submit(values).wait()
    except Exception as error:
        return [error] * len(group)
    if values is group:
        return indexes
    ends = accumulate((1 if type(data) is bytes else len(data) for data in group), initial=0)
    return [
        indexes[start] if type(data) is bytes else indexes[start:end]
        for data, (start, end) in zip(group, pairwise(ends), strict=True)
    ]


# The types of wal.open, once more.
@overload
def open(
    path: str | os.PathLike[str] | Store, mode: Literal["r"], *, codec: None = None
) -> Opening[LogReader[bytes]]: ...
@overload
def open(path: str | os.PathLike[str] | Store, mode: Literal["r"], *, codec: Codec[V]) -> Opening[LogReader[V]]: ...
@overload
def open(
    path: str | os.PathLike[str] | Store,
    mode: Literal["a"] = "a",
    *,
    codec: None = None,
    keep: Keep = ...,
    sync: bool = ...,
    observer: Observer | None = ...,
) -> Opening[Log[bytes]]: ...
@overload
def open(
    path: str | os.PathLike[str] | Store,
    mode: Literal["a"] = "a",
    *,
    codec: Codec[V],
    keep: Keep = ...,
    sync: bool = ...,
    observer: Observer | None = ...,
) -> Opening[Log[V]]: ...
def open(
    path: str | os.PathLike[str] | Store,
    mode: Literal["a", "r"] = "a",
    *,
    codec: Codec[Any] | None = None,
    keep: Keep = doors.KEEP_ALL,
    sync: bool = True,
    observer: Observer | None = None,
) -> Opening[Any]:
    """
    Open a log of values after whatever happened to it, or create it. The arguments are those of ``wal.open``.

    ::

        async with wal.aio.open("events") as log:
            index = await log.append(b"a book")
            async for index, value in log:
                print(index, value)
    """
    new = partial(doors.open, path, mode, codec=codec, keep=keep, sync=sync, observer=observer)
    return Opening(_open(path, mode, new))


async def _open(
    path: str | os.PathLike[str] | Store, mode: str, new: Callable[[], doors.LogReader[Any]]
) -> LogReader[Any]:
    if mode != "a" and isinstance(path, (str, os.PathLike)) and not is_url(path):
        return LogReader(new())
    worker = Worker(path)
    log = await worker.open(new, lambda log: log.close())
    return Log(worker, log) if isinstance(log, doors.Log) else LogReader(log, worker)
