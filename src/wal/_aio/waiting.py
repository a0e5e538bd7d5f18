# SPDX-License-Identifier: Apache-2.0
"""Letting any number of tasks wait for new data, without a thread."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from .._disk.clock import monotonic
from .._disk.watch import PAUSE_S, Watch
from .._log.protocols import Source
from .worker import check_loop

_T = TypeVar("_T")


class Waiting:
    """
    Lets any number of tasks wait for new data.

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
        deadline = None if timeout_s is None else monotonic() + timeout_s
        while True:
            number, start = self._number, monotonic()
            found = await look()
            if found or self.is_closed or (deadline is not None and start >= deadline):
                return found
            if number == self._number:  # otherwise something has changed meanwhile
                await self._wait(None if deadline is None else max(deadline - monotonic(), 0))
                if self.is_closed:
                    return found
            if (pause := start + PAUSE_S - monotonic()) > 0:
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
        """Call ``notify`` from now on when there may be new data."""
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
        look: Returns a change token. It is polled, since the watch may miss changes.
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
        self._timer = self._loop.call_later(self._watch.interval_s, self._recheck)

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
        look: Returns something else if there may be new data. It is called in a thread.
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


def changes_of(source: Source) -> Waiting:
    """Return what waits for the new values of a log."""
    if source.is_polled:
        return StoreChanges(source.path, source.interval_s, source.change_token)
    return Changes(source.path, source.watch(), source.change_token)
