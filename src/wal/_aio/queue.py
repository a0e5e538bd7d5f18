# SPDX-License-Identifier: Apache-2.0
"""``wal.aio.Queue``: jobs in a log, for asyncio."""

from __future__ import annotations

import asyncio
import inspect
import os
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from concurrent.futures import Future
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Generic, Self, TypeVar, overload

from .._codec.codec import Codec
from .._disk.ownership import Uncopyable
from .._engine.calls import find_interrupt
from .._errors import WALClosedError, WALError, WALLockedError
from .._queue import queue as doors
from .._queue.attempts import Job
from .._queue.dispatcher import report_attempt, report_no_files, report_standby
from .._queue.jobs import FailedJob
from .._remote.store import Store
from .._times import Duration, timeout
from .batcher import Batcher
from .groups import Append, append_group
from .waiting import changes_of
from .worker import Worker, refuse_in_loop

V = TypeVar("V")


class Queue(Uncopyable, Generic[V]):
    """
    A queue of jobs on disk, for any number of tasks::

        async with wal.aio.Queue("jobs") as queue:
            await queue.put(b"send the invoice")
            async with queue.take(timeout_s=5) as job:
                await send(job)

    You can also open it with ``queue = await wal.aio.Queue("jobs")``, and close it yourself. The arguments are those of
    ``wal.Queue``.
    """

    @overload
    def __init__(
        self: Queue[bytes],
        path: str | os.PathLike[str] | Store,
        codec: None = None,
        *,
        attempts: int = ...,
        retry_delay_s: Duration = ...,
    ) -> None: ...
    @overload
    def __init__(
        self,
        path: str | os.PathLike[str] | Store,
        codec: Codec[V],
        *,
        attempts: int = ...,
        retry_delay_s: Duration = ...,
    ) -> None: ...
    def __init__(
        self,
        path: str | os.PathLike[str] | Store,
        codec: Codec[Any] | None = None,
        *,
        attempts: int = 10,
        retry_delay_s: Duration = 1.0,
    ) -> None:
        self._path = path
        self._new_queue: Callable[[], Any] = partial(
            doors.Queue, path, codec, attempts=attempts, retry_delay_s=retry_delay_s
        )
        self._opened: tuple[doors.Queue[V], Worker, Batcher[Append]] | None = None
        self._taker: _Taker | None = None
        self._users: Counter[asyncio.Task[Any] | None] = Counter()  # in how many calls of ``take`` and ``run`` they are
        self._runs: dict[asyncio.Event, list[asyncio.Task[None]]] = {}  # the workers of each ``run``, and its end
        self._is_closing = False  # no more jobs are taken
        self._closing: asyncio.Task[None] | None = None
        self._is_standby = False

    def __await__(self) -> Generator[Any, Any, Self]:
        return self._open().__await__()

    async def _open(self) -> Self:
        if self._opened is None:
            worker = Worker(self._path)
            queue = await worker.open(self._new_queue, doors.Queue.close)
            self._opened = queue, worker, Batcher(worker, partial(append_group, queue._log))
        return self

    def _get(self) -> tuple[doors.Queue[V], Worker, Batcher[Append]]:
        if self._opened is None:
            raise RuntimeError(f"{self._path} is not open yet: use `async with wal.aio.Queue(...) as queue`")
        return self._opened

    @property
    def path(self) -> Path:
        """The directory of the queue, or its place in a store."""
        return self._get()[0].path

    def __len__(self) -> int:
        """
        How many jobs wait or are in progress. See ``wal.Queue``.

        This reads the whole log, so ask for it in a thread: ``await asyncio.to_thread(len, queue)``.
        """
        queue = self._get()[0]
        refuse_in_loop("len(queue)")
        return len(queue)

    def __bool__(self) -> bool:
        return True  # as for wal.Queue

    def put(self, *jobs: V) -> Coroutine[Any, Any, range]:
        """
        Put jobs into the queue, all or none. When the awaited call returns their indexes, they are durable. See
        ``wal.Queue.put``.
        """
        queue, _, saves = self._get()
        return saves.save(queue._records, jobs)

    @asynccontextmanager
    async def take(self, timeout_s: Duration | None = None) -> AsyncIterator[V]:
        """
        Take the next job. It is done when the ``async with`` block ends, and then never delivered again.

        If the block raises, or the process dies, the job is delivered again. Each of these counts as an attempt, unless
        the task is cancelled. ``close`` waits until the block ends.

        Args:
            timeout_s: How many seconds to wait for a job; by default forever.

        Raises:
            TimeoutError: There was no job, or all of them wait for another attempt.
            WALLockedError: Another process takes the jobs.
        """
        queue, _, saves = self._get()
        with self._use():
            taker = self._get_taker()
            job = await taker.next(timeout("timeout_s", timeout_s), self._users[asyncio.current_task()] > 1)
            cancelled = _times_cancelled()
            try:
                yield queue._decode(job.data)
            except BaseException as error:
                await taker.give_back(job, None if self._is_interrupt(error, cancelled) else error)
                raise
            await saves.save(partial(_finishing, queue), job)

    @contextmanager
    def _use(self) -> Iterator[None]:
        """Keep the queue open until this block ends."""
        user = asyncio.current_task()
        self._users[user] += 1
        try:
            yield
        finally:
            self._users[user] -= 1
            if not self._users[user]:
                del self._users[user]

    def _get_taker(self) -> _Taker:
        queue, worker, _ = self._get()
        worker.check()
        if self._is_closing:
            raise WALClosedError(f"{queue.path} is closed")
        if self._taker is None:
            self._taker = _Taker(queue)
        return self._taker

    async def run(self, handler: Callable[[V], object], *, workers: int = 1) -> None:
        """
        Take jobs and call ``handler`` with each, until the queue is closed. Jobs in progress are completed first.

        If this is cancelled, the handlers are cancelled, too. Their jobs are delivered again, and this does not count
        as an attempt.

        If ``handler`` raises an exception, the job is delivered again, as with ``take``. The exception is logged
        as a warning. If another process takes the jobs, this continues when that one ends.

        If this fails, it logs an error, too, since nobody may await the task. After that, ``put`` raises
        ``WALFailedError``.

        Args:
            handler: Works on a job: an async function, or one that returns quickly.
            workers: The number of tasks.

        Raises:
            WALFailedError: A write or a sync failed. Close the queue, and open it again.
        """
        doors.check_run(handler, workers)
        self._get()
        with self._use():
            is_over = asyncio.Event()
            tasks = self._runs[is_over] = []

            def start() -> asyncio.Task[None]:
                tasks.append(asyncio.create_task(self._work(handler, is_over)))
                return tasks[-1]

            try:
                working = {start() for _ in range(workers)}
                while working:
                    done, working = await asyncio.wait(working, return_when=asyncio.FIRST_COMPLETED)
                    for task in done:
                        if not task.cancelled():
                            task.result()
                        elif not self._is_closing:  # a job has cancelled it, maybe too late
                            tasks.remove(task)
                            working.add(start())
            except Exception as error:
                self._get()[0]._end_run(error)
                raise
            finally:
                self._cancel(is_over)
                await asyncio.gather(*tasks, return_exceptions=True)
                del self._runs[is_over]

    def _cancel(self, is_over: asyncio.Event) -> None:
        """Cancel the workers of ``run``. A handler may catch that, so they also look whether it is over."""
        is_over.set()
        for task in self._runs[is_over]:
            task.cancel()

    async def _work(self, handler: Callable[[V], object], is_over: asyncio.Event) -> None:
        queue, _, saves = self._get()
        with self._use(), suppress(WALClosedError):  # the others complete their jobs
            while not is_over.is_set():
                taker, job = await self._next_job()
                cancelled = _times_cancelled()
                try:
                    result = handler(queue._decode(job.data))
                    if inspect.isawaitable(result):
                        await result
                except BaseException as error:
                    is_exit = isinstance(error, SystemExit) and not find_interrupt(error)  # the job has called sys.exit
                    if self._is_interrupt(error, cancelled) and not is_exit:
                        await taker.give_back(job, None)
                        raise
                    attempt = job.attempts
                    delay_s = await taker.give_back(job, error)
                    report_attempt(queue.path, job.number, attempt, delay_s, error)
                else:
                    await saves.save(partial(_finishing, queue), job)

    def _is_interrupt(self, error: BaseException, cancelled: int) -> bool:
        """Return whether an attempt was interrupted, and has not failed."""
        if isinstance(error, asyncio.CancelledError):  # a job may also await another, cancelled task
            return _times_cancelled() > cancelled
        is_refused_job = self._is_closing and isinstance(error, WALClosedError)  # it wanted another one
        return is_refused_job or isinstance(error, doors.INTERRUPTS)

    async def _next_job(self) -> tuple[_Taker, Job]:
        """Wait for a job. If another process takes the jobs, wait until that one ends."""
        while True:
            try:
                taker = self._get_taker()
                return taker, await taker.next(None)
            except WALLockedError as error:
                if not self._is_standby:  # the other tasks do, too
                    self._is_standby = True
                    report_standby(self.path, error)
            except OSError as error:
                report_no_files(self.path, error)
            await asyncio.sleep(doors.STANDBY_S)

    async def failed(self) -> list[FailedJob[V]]:
        """Return the jobs that have failed too often. See ``wal.Queue.failed``."""
        queue, worker, _ = self._get()
        return await worker.call(queue.failed)

    async def retry(self, *indexes: int) -> None:
        """Put failed jobs back into the queue. See ``wal.Queue.retry``."""
        queue, worker, _ = self._get()
        await worker.call(queue.retry, *indexes)

    async def discard(self, *indexes: int) -> None:
        """Remove failed jobs for good. See ``wal.Queue.discard``."""
        queue, worker, _ = self._get()
        await worker.call(queue.discard, *indexes)

    async def close(self) -> None:
        """
        Take no more jobs, wait until those in progress are done, and close the queue. A second call does nothing.

        This ends ``run``, and a ``take`` that waits for a job gets ``WALClosedError``. If this is cancelled, the queue
        is closed immediately: jobs in progress are delivered again, and this does not count as an attempt.

        If you call this while you work on a job, it returns immediately, and the queue is closed when the job is done.
        """
        if self._opened is None:
            return
        self._is_closing = True
        if self._taker is not None:
            self._taker.end()
        if asyncio.current_task() in self._users:
            self._closing = self._closing or asyncio.create_task(self.close())
            return
        _, worker, saves = self._opened
        try:
            while self._users and worker.is_alive:
                await asyncio.sleep(doors.DRAIN_CHECK_S)
        finally:
            for is_over in self._runs:  # if this was cancelled, another process may soon get their jobs
                self._cancel(is_over)
            saves.flush()
            if self._taker is not None and not worker.is_closed:
                worker.start(self._taker.start_closing().exception)  # the other thread ends first
            await worker.close()
            if self._taker is not None:
                await self._taker.close()

    async def __aenter__(self) -> Self:
        return await self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class _Taker:
    """
    Gets jobs for tasks from the taker of a ``wal.Queue``.

    While tasks wait, one more watches the log, and starts a job for each. It has a thread of its own, since reading and
    giving back space must not delay ``put``.
    """

    def __init__(self, queue: doors.Queue[Any]) -> None:
        self._queue = queue
        self._worker = Worker(queue.path)
        self._started: deque[Job] = deque()  # by the thread
        self._ready: asyncio.Queue[Job | Exception] = asyncio.Queue()  # for the tasks
        self._looking = asyncio.Lock()  # two looks would start two jobs for the same task
        self._waiting = 0
        self._must_come = 0  # how many tasks hold another job, and wait without a time limit
        self._watching: asyncio.Task[None] | None = None
        self._changes = changes_of(queue._log._source)
        self._retry: asyncio.TimerHandle | None = None

    async def next(self, timeout_s: float | None, has_job: bool = False) -> Job:
        """Start the next job as soon as there is one, for a task that may have another one."""
        must_come = has_job and timeout_s is None
        self._must_come += must_come
        self._waiting += 1
        try:
            if self._watching is None:
                self._forget_errors()
                self._watching = asyncio.create_task(self._watch())
            async with asyncio.timeout(timeout_s):
                job = await self._ready.get()
        except TimeoutError:
            await self._look()  # maybe nobody has looked since this task has come
            if self._ready.empty():
                taker = await self._worker.call(self._queue._open_taker)
                raise taker.timeout_error(timeout_s) from None
            job = self._ready.get_nowait()
        finally:
            self._waiting -= 1
            self._must_come -= must_come
            self._return_unwanted()
        if isinstance(job, Exception):
            raise job
        return job

    def _forget_errors(self) -> None:
        """Forget the errors for tasks that do not wait any more."""
        for _ in range(self._ready.qsize()):
            ready = self._ready.get_nowait()
            if isinstance(ready, Job):
                self._ready.put_nowait(ready)

    async def _watch(self) -> None:
        """Look for jobs as long as tasks wait."""
        try:
            while self._waiting:
                await self._changes.first(self._look, None)
                self._check_open()
        except Exception as error:
            for _ in range(self._waiting - self._ready.qsize()):
                self._ready.put_nowait(error)
        finally:
            self._watching = None

    async def _look(self) -> bool:
        """Start a job for each task that waits. Return whether there are any."""
        async with self._looking:
            wanted = self._waiting - self._ready.qsize()
            if wanted <= 0:
                await asyncio.sleep(0)  # until the tasks have got their jobs
                return True
            retry_at = await self._worker.call(self._start_jobs, wanted)
            with suppress(IndexError):  # the thread gives them back if the queue is closed, maybe just now
                while not self._changes.is_closed:
                    self._ready.put_nowait(self._started.popleft())
            self._return_unwanted()
        if self._retry is not None:
            self._retry.cancel()
        if retry_at is not None:
            delay_s = max(retry_at - time.monotonic(), 0) + 0.001
            self._retry = asyncio.get_running_loop().call_later(delay_s, self._changes.notify)
        return not self._ready.empty()

    def _start_jobs(self, most: int) -> float | None:
        """Start jobs in the thread. Return when to look again even if nothing comes, since one is to be tried again."""
        self._check_open()
        taker = self._queue._open_taker()
        taker.clean()
        while len(self._started) < most and (job := taker.next(must_come=self._must_come > 0)):
            self._started.append(job)
        if self._started:
            taker.confirm(self._started[-1])
        return taker.retry_at

    async def give_back(self, job: Job, error: BaseException | None) -> float | None:
        """Deliver a job again after a failed attempt. See ``Taker.give_back``."""
        if self._worker.is_closed:
            return None
        giving = self._worker.start(self._queue._open_taker().give_back, job, error)
        self._changes.notify()  # the next look comes after this, in the same thread
        return await giving

    def _check_open(self) -> None:
        if self._changes.is_closed:
            raise WALClosedError(f"{self._queue.path} is closed")

    def end(self) -> None:
        """End all waiting, and start no more jobs. A second call does nothing."""
        if self._changes.is_closed:
            return
        self._changes.close()
        if self._retry is not None:
            self._retry.cancel()
        self._return_ready()

    def _return_unwanted(self) -> None:
        """Give back jobs if nobody waits for them any more."""
        if not self._waiting and not self._ready.empty():
            self._return_ready()

    def _return_ready(self) -> None:
        while not self._ready.empty():
            job = self._ready.get_nowait()
            if isinstance(job, Job):
                self._started.append(job)
        self._worker.start(self._give_back_all)

    def start_closing(self) -> Future[None]:
        """End the thread. When the result is there, it does nothing any more."""
        return self._worker.start_closing()

    async def close(self) -> None:
        """Wait until the thread has ended."""
        await self._worker.close()

    def _give_back_all(self) -> None:
        """Give back the jobs that no task has got, so that this does not count as an attempt."""
        with suppress(IndexError, WALError):  # the log may have stopped, and nobody else needs to know
            while True:
                self._queue._open_taker().give_back(self._started.pop())


def _times_cancelled() -> int:
    """Return how often this task was cancelled. Some libraries do that for a time limit, and leave it so."""
    task = asyncio.current_task()
    return task.cancelling() if task else 0


def _finishing(queue: doors.Queue[Any], job: Job) -> Append:
    """Return what records, in the worker thread, that a job is done."""
    return lambda: queue._open_taker().finish(job)
