# SPDX-License-Identifier: Apache-2.0
"""
Collecting the saves of many tasks into groups.

Saves that arrive while the worker is busy form the next group. A group costs one hand-off to the worker, and one
callback in the event loop that wakes all of its tasks.
"""

from __future__ import annotations

import asyncio
from asyncio import get_running_loop
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from threading import get_ident
from typing import Any, Generic, TypeVar

from .worker import Worker

_T = TypeVar("_T")
_Item = TypeVar("_Item")


class Batcher(Generic[_Item]):
    """
    Passes the saves of all tasks to a worker, in call order.

    Args:
        worker: The thread.
        write: Commits a group in that thread, and returns a result or an exception for each item. See ``groups``.
    """

    def __init__(self, worker: Worker, write: Callable[[list[_Item]], Sequence[Any]]) -> None:
        self._worker = worker
        self._write = write
        self._loop = get_running_loop()
        self._thread = get_ident()
        self._items: list[_Item] = []
        self._futures: list[asyncio.Future[Any]] = []
        self._is_busy = False  # whether a flush is already certain to follow

    def save(self, prepare: Callable[[_T], _Item], argument: _T) -> Coroutine[Any, Any, Any]:
        """Queue ``prepare(argument)`` now, and return a coroutine for its result. Errors are raised by ``await``."""
        try:
            self.check()
            future = self.add(prepare(argument))
        except Exception as error:
            _fail(future := asyncio.Future(loop=self._loop), error)
        return _result(future)

    def check(self) -> None:
        """Raise unless an item can be added."""
        # The full check makes system calls. It still holds while the loop keeps running in the same thread.
        if not self._items or self._worker.is_closed or self._thread != get_ident() or not self._loop.is_running():
            self._worker.check()
            self._thread = get_ident()

    def add(self, item: _Item) -> asyncio.Future[Any]:
        """Queue an item, after ``check``, and return the future of its result."""
        future: asyncio.Future[Any] = asyncio.Future(loop=self._loop)
        self._items.append(item)
        self._futures.append(future)
        if not self._is_busy:
            self._is_busy = True
            self._loop.call_soon(self.flush)  # after the other tasks that are ready
        return future

    def flush(self) -> None:
        """Hand the queued saves to the worker."""
        items, self._items = self._items, []
        futures, self._futures = self._futures, []
        self._is_busy = bool(items)
        if items:
            self._worker.post(partial(self._write_group, items, futures))

    def _write_group(self, items: list[_Item], futures: list[asyncio.Future[Any]]) -> None:
        try:
            results = self._write(items)
        except BaseException as error:
            results = [error] * len(items)
        with suppress(RuntimeError):  # the loop is closed, and its tasks are gone
            self._loop.call_soon_threadsafe(self._resolve, futures, results)

    def _resolve(self, futures: list[asyncio.Future[Any]], results: Sequence[Any]) -> None:
        self.flush()  # first, so that the disk works while the tasks run
        for future, result in zip(futures, results, strict=True):
            if future.done():
                continue  # its task was cancelled
            if isinstance(result, BaseException):
                _fail(future, result)
            else:
                future.set_result(result)


def _fail(future: asyncio.Future[Any], error: BaseException) -> None:
    if isinstance(error, StopIteration):  # a future cannot carry it
        error, error.__cause__ = RuntimeError("a codec raised StopIteration"), error
    future.set_exception(error)


async def _result(future: asyncio.Future[Any]) -> Any:
    return await future
