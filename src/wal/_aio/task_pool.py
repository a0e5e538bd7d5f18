# SPDX-License-Identifier: Apache-2.0
"""The worker tasks of ``wal.aio.Queue.run``."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any


class TaskPool:
    """
    Runs a fixed number of tasks, and replaces any that a job cancels.

    Attributes:
        is_cancelled: Tasks must check this, because a handler may swallow its cancellation.
    """

    def __init__(self) -> None:
        self.is_cancelled = False
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self, work: Callable[[], Coroutine[Any, Any, None]], size: int) -> None:
        """Run ``work`` in ``size`` tasks, until all have returned or one raises."""
        self._tasks = {asyncio.create_task(work()) for _ in range(size)}
        while self._tasks:
            done, _ = await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                self._tasks.remove(task)
                if not task.cancelled():
                    task.result()
                elif not self.is_cancelled:
                    self._tasks.add(asyncio.create_task(work()))

    def cancel(self) -> None:
        """Cancel all tasks."""
        self.is_cancelled = True
        for task in self._tasks:
            task.cancel()

    async def close(self) -> None:
        """Cancel all tasks, and wait for them."""
        self.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
