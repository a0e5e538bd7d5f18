"""An event loop whose clock jumps to the next timer, so that a test can tell when things happen without waiting."""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from typing import Any
from unittest.mock import patch

from support.logs import HANG
from support.tasks import threads
from wal._aio.lending import current_lender

LIMIT_S = 1000
"""A test that is still waiting at this virtual time has hung."""


class _Selector(selectors.DefaultSelector):
    """Advances the clock instead of waiting. While tasks wait only for a log's thread, the clock stands still."""

    now = 0.0
    held_answers = 0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if (events := super().select(0)) or timeout == 0:
            return events
        if timeout is None or (current_lender()._waits and not self.held_answers):
            events = super().select(HANG)
            assert events, "no thread answers"
        else:
            self.now += timeout
        return events


class VirtualLoop(asyncio.SelectorEventLoop):
    """
    Makes each call for its executor at once, and holds back the result for ``answer_s``.

    It is also used under ``--uvloop``, because uvloop's timers cannot follow another clock.

    Attributes:
        answer_s: With 0, the future is already done when it is returned, as when a thread wins the race.
        calls: The functions that the executor was given.
    """

    def __init__(self) -> None:
        self._clock = _Selector()
        super().__init__(self._clock)
        self.answer_s = 0.0
        self.calls: list[object] = []

    def time(self) -> float:
        return self._clock.now

    def run_in_executor(self, executor: Any, function: Any, *arguments: Any) -> asyncio.Future[Any]:
        self.calls.append(function)
        future, result = self.create_future(), function(*arguments)
        self._clock.held_answers += 1

        def answer() -> None:
            self._clock.held_answers -= 1
            if not future.cancelled():
                future.set_result(result)

        if self.answer_s:
            self.call_later(self.answer_s, answer)
        else:
            answer()
        return future


def run_virtually(main: Callable[[VirtualLoop], Coroutine[Any, Any, None]]) -> None:
    """Like ``support.tasks.run``, but in a ``VirtualLoop``, whose clock also measures the timeouts of followers."""
    loop = VirtualLoop()
    complaints: list[dict[str, Any]] = []
    loop.set_exception_handler(lambda _, context: complaints.append(context))
    with (
        patch("wal._aio.follower.monotonic", loop.time),
        patch("wal._aio.waiting.monotonic", loop.time),
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        runner.run(asyncio.wait_for(main(loop), LIMIT_S))
    assert complaints == []
    assert threads() == []
