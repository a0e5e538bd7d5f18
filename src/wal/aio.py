# SPDX-License-Identifier: Apache-2.0
"""
The same for asyncio. What takes time is awaited, and the names are those of ``wal``.

>>> import asyncio
>>> async def main():
...     async with wal.aio.open("aio-example") as log:
...         await asyncio.gather(*(log.append(b"%d" % number) for number in range(100)))
...         return [index async for index, value in log if value == b"99"]
>>> asyncio.run(main())
[100]

Thousands of tasks can save at once. What they save while the disk is busy becomes the next group, which one thread
writes and syncs. Cancelling a task stops its waiting, not the save. While a task waits for something new, it needs no
thread.

What you open belongs to the event loop in which you open it. Close it there.

``AsyncWAL``, ``read_wal``, and ``follow`` are for the log of databases and Raft nodes, ``wal.WAL``.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from ._aio.consumer import Consumer, consumer
from ._aio.follower import AsyncFollower
from ._aio.log import Log, LogReader, open
from ._aio.queue import Queue
from ._aio.tasks import Opening
from ._aio.wal import AsyncOpenedLog, AsyncWAL, follow, read_wal
from ._deprecation import legacy_name

__all__ = [
    "AsyncFollower",
    "AsyncOpenedLog",
    "AsyncWAL",
    "Consumer",
    "Log",
    "LogReader",
    "Opening",
    "Queue",
    "consumer",
    "follow",
    "open",
    "read_wal",
]

if not TYPE_CHECKING:
    __getattr__ = partial(legacy_name, __name__)
