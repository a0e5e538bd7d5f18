# SPDX-License-Identifier: Apache-2.0
"""
What the tasks of an event loop share.

If a task waited for the disk itself, all other tasks would wait, too, and a thread for each would be too many. So each
open log has one ``Worker``, a thread that makes the calls which take time. ``GroupSaves`` lets it write what many tasks
have saved. ``Changes`` lets any number of tasks wait for news without a thread.

Cancelling a task ends its waiting. What it has started is completed.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from concurrent.futures import Future as Job
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, ClassVar, Generic, Protocol, TypeVar

from .._disk.ownership import Uncopyable
from .._disk.watch import Watch
from .._errors import WALClosedError
from .._remote.store import Store

PAUSE_S = 0.001
"""The shortest time between two looks, so that a busy writer costs one look for many saves."""

RECHECK_S = 1.0
"""After this time without a change, look anyway: the disk may be that of another machine."""

POLL_S = 0.01
"""How often to look where the system does not report changes."""

_T = TypeVar("_T")
_Item = TypeVar("_Item")


class WorkerThread(threading.Thread):
    """
    Makes calls, one after the other, until ``stop``.

    A ``ThreadPoolExecutor`` would end with the main thread, even if another thread still has an event loop. This stays
    until the process exits.
    """

    _running: ClassVar[set[WorkerThread]] = set()

    def __init__(self) -> None:
        super().__init__(name="wal", daemon=True)
        self.is_cancelled = False
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()

    def submit(self, function: Callable[..., _T], *arguments: Any) -> Job[_T]:
        """Make a call after all others."""
        job: Job[_T] = Job()
        self._jobs.put(partial(_run, job, function, arguments))
        return job

    def stop(self) -> None:
        """End the thread after all calls so far."""
        self._jobs.put(None)

    def run(self) -> None:
        """Make the calls."""
        self._running.add(self)
        while call := self._jobs.get():
            call()
            del call  # and the result, while this waits
        self._running.discard(self)

    @classmethod
    def stop_all(cls) -> None:
        """Complete all calls."""
        for thread in cls._running.copy():
            thread.stop()
            thread.join()


atexit.register(WorkerThread.stop_all)


def _run(job: Job[_T], function: Callable[..., _T], arguments: tuple[Any, ...]) -> None:
    try:
        job.set_result(function(*arguments))
    except BaseException as error:
        job.set_exception(error)
        del job  # or the error would refer to itself


class Worker(Uncopyable):
    """
    A thread that makes calls for tasks, one after the other.

    It starts at once, and stays until ``close``. So no call fails later because the system has no thread left.

    Args:
        path: What is open, for messages: a path, a URL, or a store.
    """

    def __init__(self, path: str | os.PathLike[str] | Store) -> None:
        self._name = path if isinstance(path, (str, os.PathLike)) else path.name
        self._loop = asyncio.get_running_loop()
        self._release: Callable[[], object] | None = None
        self._closing: Job[None] | None = None
        self.is_closed = False
        self._process = os.getpid()
        self._thread = WorkerThread()
        self._thread.start()

    async def open(self, call: Callable[[], _T], close: Callable[[_T], object]) -> _T:
        """Open something that ``close`` closes. If this is cancelled, that happens as soon as it is open."""

        def run() -> _T:
            opened = call()
            self._release = partial(close, opened)
            return opened

        try:
            return await self.start(run)
        except Exception:
            await self.close()
            raise
        except asyncio.CancelledError:
            self._thread.is_cancelled = True  # a log in a store must not be taken over later
            self.start_closing()
            raise

    async def call(self, function: Callable[..., _T], *arguments: Any) -> _T:
        """Make a call in the thread. It is made even if the task is cancelled."""
        self.check()
        return await self.start(function, *arguments)

    def start(self, function: Callable[..., _T], *arguments: Any) -> asyncio.Future[_T]:
        """The same without checks. Nobody needs to wait for the result."""
        if self._closing is not None:
            raise WALClosedError(f"{self._name} is closed")
        return _result_of(self._thread.submit(function, *arguments))

    def check(self) -> None:
        """Raise if this is closed, or belongs to another event loop."""
        if self.is_closed:
            raise WALClosedError(f"{self._name} is closed")
        check_loop(self._loop, self._name)

    @property
    def is_alive(self) -> bool:
        """Whether this is open, and tasks of its event loop can still run. In a forked child, they cannot."""
        return not self.is_closed and self._process == os.getpid() and not self._loop.is_closed()

    async def close(self) -> None:
        """
        Complete all calls, close what is open, and end the thread. A second call does nothing.

        If this is cancelled, it happens anyway. Another event loop can do it, too.
        """
        if os.getpid() == self._process:  # a forked child does not have the thread, and the log belongs to its parent
            await _result_of(self.start_closing())
            self._thread.join()

    def start_closing(self) -> Job[None]:
        """The same without waiting for it."""
        if self._closing is None:
            self.is_closed = True
            self._closing = self._thread.submit(self._close)
            self._thread.stop()
        return self._closing

    def _close(self) -> None:
        if self._release is not None:
            self._release()

    def __del__(self) -> None:
        if hasattr(self, "_thread"):
            self._thread.stop()


def check_loop(loop: asyncio.AbstractEventLoop, name: object) -> None:
    """Raise if the running event loop is another one."""
    if asyncio.get_running_loop() is not loop:
        raise RuntimeError(f"{name} was opened in another event loop. Close it, and open it in this one")


def _result_of(job: Job[_T]) -> asyncio.Future[_T]:
    """Return a future for what a thread does. Unlike that of ``asyncio.wrap_future``, it never cancels the job."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[_T] = loop.create_future()

    def wake(job: Job[_T]) -> None:
        with suppress(RuntimeError):  # the event loop has ended, and so has the task
            loop.call_soon_threadsafe(_resolve, future, job)

    job.add_done_callback(wake)
    return future


def _resolve(future: asyncio.Future[_T], job: Job[_T]) -> None:
    if future.done():
        return  # it was cancelled
    if error := job.exception():
        future.set_exception(error)
    else:
        future.set_result(job.result())


# ------------------------------------------------------------------------------------------------------------ save


class GroupSaves(Generic[_Item]):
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


class _Save(Protocol):
    def wait(self) -> object: ...


def wait_for(saves: Sequence[_Save]) -> list[Exception | None]:
    """Complete saves that were submitted in this order, and return the error of each."""
    if _error_of(saves[-1]) is None:
        return [None] * len(saves)  # they are written in order, so the others are done, too
    return [_error_of(save) for save in saves]


def _error_of(save: _Save) -> Exception | None:
    try:
        save.wait()
    except Exception as error:
        return error
    return None


# ------------------------------------------------------------------------------------------------------------ wait


class Waiting:
    """
    Lets any number of tasks wait for news.

    Args:
        name: What is open, for messages.
    """

    def __init__(self, name: object) -> None:
        self.is_closed = False
        self._name = name
        self._loop = asyncio.get_running_loop()
        self._number = 0
        self._waiting: set[asyncio.Future[None]] = set()

    async def first(self, look: Callable[[], Awaitable[_T]], timeout_s: float | None) -> _T:
        """
        Look again after each change, until there is something.

        Returns:
            What ``look`` returns, once that is true; or the last thing, if the time is over or this is closed.
        """
        check_loop(self._loop, self._name)
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        while True:
            number, start = self._number, time.monotonic()
            found = await look()
            if found or self.is_closed or (deadline is not None and start >= deadline):
                return found
            if number == self._number:  # otherwise something has changed meanwhile
                await self._wait(None if deadline is None else max(deadline - time.monotonic(), 0))
                if self.is_closed:
                    return found
            if (pause := start + PAUSE_S - time.monotonic()) > 0:
                await asyncio.sleep(pause)

    async def _wait(self, timeout_s: float | None) -> None:
        woken: asyncio.Future[None] = self._loop.create_future()
        if not self._waiting:
            self._start()
        self._waiting.add(woken)
        try:
            await asyncio.wait((woken,), timeout=timeout_s)
        finally:
            self._waiting.discard(woken)
            if not self._waiting:
                self._stop()

    def _start(self) -> None:
        """Call ``notify`` from now on when there may be news."""
        raise NotImplementedError

    def _stop(self) -> None:
        """Nobody waits any more. A second call does nothing."""
        raise NotImplementedError

    def notify(self) -> None:
        """Let all tasks look again."""
        self._number += 1
        for woken in self._waiting:
            if not woken.done():
                woken.set_result(None)

    def close(self) -> None:
        """End all waiting. A second call does nothing."""
        if not self.is_closed:
            self.is_closed = True
            if not self._loop.is_closed():
                self._stop()
                self.notify()


class Changes(Waiting):
    """
    Waits for changes in a directory. This needs no thread, and one look a second.

    Args:
        name: What is open, for messages.
        watch: Reports the changes. It is closed with this.
        look: Returns something else if there may be news. It is called where the system does not report all changes.
    """

    def __init__(self, name: object, watch: Watch, look: Callable[[], object]) -> None:
        super().__init__(name)
        self._watch = watch
        self._look = look
        self._seen: object = object()  # so that the first look reports what has changed before
        self._timer: asyncio.TimerHandle | None = None

    def _start(self) -> None:
        self._watch.attach(self._loop, self.notify)
        self._set_timer()

    def _set_timer(self) -> None:
        self._timer = self._loop.call_later(RECHECK_S if self._watch.is_notified else POLL_S, self._recheck)

    def _recheck(self) -> None:
        self._set_timer()
        seen, self._seen = self._seen, self._look()
        if seen != self._seen:
            self.notify()

    def _stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._watch.detach()

    def close(self) -> None:
        """End all waiting. A second call does nothing."""
        if not self.is_closed:
            super().close()
            self._watch.close()


class StoreChanges(Waiting):
    """
    Waits for changes in a store, which must be asked. One request serves all tasks. In between, this needs no thread.

    Args:
        name: What is open, for messages.
        poll_s: How often to ask, in seconds.
        look: Returns something else if there may be news. It is called in a thread.
    """

    def __init__(self, name: object, poll_s: float, look: Callable[[], object]) -> None:
        super().__init__(name)
        self._poll_s = poll_s
        self._look = look
        self._seen: object = None
        self._asking: asyncio.Task[None] | None = None

    def _start(self) -> None:
        self._asking = asyncio.create_task(self._ask())

    async def _ask(self) -> None:
        while True:
            await asyncio.sleep(self._poll_s)
            try:
                seen, self._seen = self._seen, await asyncio.to_thread(self._look)
            except Exception:
                self.notify()  # the next read raises the error
            else:
                if seen != self._seen:
                    self.notify()

    def _stop(self) -> None:
        if self._asking is not None:
            self._asking.cancel()
            self._asking = None


def refuse_in_loop(call: str) -> None:
    """Raise if this is an event loop, and not a thread, since this call asks a store or reads a whole log."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    raise RuntimeError(
        f"this may take long, and all tasks would wait for it. Write `await asyncio.to_thread(lambda: {call})`"
    )


# ------------------------------------------------------------------------------------------------------------ open


class _Closable(Protocol):
    async def close(self) -> None: ...


_ClosableT = TypeVar("_ClosableT", bound=_Closable)


class Opening(Coroutine[Any, Any, _ClosableT]):
    """
    Something that is being opened. Await it, or use it in ``async with``, which closes it at the end::

        log = await wal.aio.open("events")

        async with wal.aio.open("events") as log:
            ...
    """

    def __init__(self, coroutine: Coroutine[Any, Any, _ClosableT]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, Any, _ClosableT]:
        return self._coroutine.__await__()

    if not TYPE_CHECKING:  # type checkers find this mistake themselves

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(f"there is no {name!r} before this is open. Write `log = await wal.aio.open(...)`")

    def send(self, value: Any) -> Any:
        """Continue."""
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        """Continue with an exception."""
        return self._coroutine.throw(*error)

    def close(self) -> None:
        """Do not open it."""
        self._coroutine.close()

    async def __aenter__(self) -> _ClosableT:
        self._opened = await self._coroutine
        return self._opened

    async def __aexit__(self, *_: object) -> None:
        await self._opened.close()
