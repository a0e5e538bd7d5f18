"""
A group commit, as an application would write it around a database.

One writer passes all requests that have arrived to ``commit``, which returns a result for each, and then wakes their
callers. There is no handling of errors, which a real program would have to add.
"""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from queue import SimpleQueue


@contextmanager
def for_threads(commit):
    """Yield a function that takes a request, and returns its result once that is committed."""
    waiting = SimpleQueue()

    def call(request):
        done, answer = threading.Lock(), []
        done.acquire()
        waiting.put((request, answer, done))
        done.acquire()
        return answer[0]

    def write():
        while first := waiting.get():
            group = [first, *(waiting.get() for _ in range(waiting.qsize()))]
            results = commit([request for request, _, _ in group])
            for (_, answer, done), result in zip(group, results, strict=True):
                answer.append(result)
                done.release()

    with ThreadPoolExecutor(1) as writer:
        writer.submit(write)
        try:
            yield call
        finally:
            waiting.put(None)


@asynccontextmanager
async def for_tasks(commit):
    """Yield the same as a coroutine function. ``commit`` runs in a thread."""
    waiting = asyncio.Queue()

    async def call(request):
        done = asyncio.get_running_loop().create_future()
        waiting.put_nowait((request, done))
        return await done

    async def write():
        while first := await waiting.get():
            group = [first, *(waiting.get_nowait() for _ in range(waiting.qsize()))]
            results = await asyncio.to_thread(commit, [request for request, _ in group])
            for (_, done), result in zip(group, results, strict=True):
                done.set_result(result)

    writer = asyncio.create_task(write())
    try:
        yield call
    finally:
        waiting.put_nowait(None)
        await writer
