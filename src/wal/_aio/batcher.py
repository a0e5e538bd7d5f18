# SPDX-License-Identifier: Apache-2.0
"""Collecting the saves of many tasks into groups."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Generic, TypeVar

from .worker import Worker

_T = TypeVar("_T")
_Item = TypeVar("_Item")


class Batcher(Generic[_Item]):
    """
    Lets a worker write what many tasks save.

    What is saved while it is busy becomes the next group. All tasks of a group wake up in one step of the event loop,
    and the next group is on its way by then.

    Args:
        worker: The thread.
        write: Writes a group, and returns the result for each item, which may be an exception.
    """

    def __init__(self, worker: Worker, write: Callable[[list[_Item]], Sequence[Any]]) -> None:
        self._worker = worker
        self._write = write
        self._loop = asyncio.get_running_loop()
        self._items: list[_Item] = []
        self._futures: list[asyncio.Future[Any]] = []
        self._is_writing = False

    def save(self, prepare: Callable[[_T], _Item], argument: _T) -> Coroutine[Any, Any, Any]:
        """
        Save what ``prepare(argument)`` returns, and return a coroutine that waits for the result.

        So saves are written in the order of these calls. If ``prepare`` raises, the coroutine does.
        """
        future: asyncio.Future[Any] = self._loop.create_future()
        try:
            if self._worker.is_closed or asyncio.get_running_loop() is not self._loop:
                self._worker.check()
            self._items.append(prepare(argument))
        except Exception as error:
            future.set_exception(error)
        else:
            self._futures.append(future)
            if not self._is_writing:
                self._is_writing = True
                self._loop.call_soon(self.flush)  # after the tasks that are ready now
        return _durable(future)

    def flush(self) -> None:
        """Let the worker write what was saved so far."""
        items, self._items = self._items, []
        futures, self._futures = self._futures, []
        self._is_writing = bool(items)
        if items:
            self._worker.start(self._write, items).add_done_callback(partial(self._wake, futures))

    def _wake(self, futures: list[asyncio.Future[Any]], written: asyncio.Future[Sequence[Any]]) -> None:
        self.flush()
        error = written.exception()
        for future, result in zip(futures, [error] * len(futures) if error else written.result(), strict=True):
            if future.done():
                continue  # its task was cancelled
            if isinstance(result, BaseException):
                future.set_exception(result)
            else:
                future.set_result(result)


async def _durable(future: asyncio.Future[_T]) -> _T:
    return await future
