"""
Record page views from many threads, and then from many tasks. A batcher saves those that arrive together in one batch.

    python batching.py views
"""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import wal


@dataclass
class View(wal.JSONRecord, wal.LogEntry):
    page: str
    index: int = wal.NEXT


REGISTRY = wal.RecordRegistry(entry=View)


def save_in_threads(path: str, views: list[View]) -> list[int]:
    """Return the index of each view, once all are durable."""
    log, _, _, _ = wal.read_wal(path, registry=REGISTRY, create=True, packed=True)
    with log, wal.Batcher(log) as batcher, ThreadPoolExecutor(64) as pool:
        return list(pool.map(batcher.save, views))


async def save_in_tasks(path: str, views: list[View]) -> list[int]:
    """The same with a task for each view."""
    log, _, _, _ = await wal.aio.read_wal(path, registry=REGISTRY, create=True, packed=True)
    async with log, wal.aio.Batcher(log) as batcher:
        return await asyncio.gather(*(batcher.save(view) for view in views))


if __name__ == "__main__":
    views = [View(f"/articles/{number}") for number in range(1000)]
    indexes = save_in_threads(sys.argv[1], views)
    print(f"threads saved entries {min(indexes)} to {max(indexes)}")
    indexes = asyncio.run(save_in_tasks(sys.argv[1], views))
    print(f"tasks saved entries {min(indexes)} to {max(indexes)}")
