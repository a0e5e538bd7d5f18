"""Waiting for an event, not for a time: how much a machine does in a second must not decide a test."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from support.logs import HANG


def wait_until(condition: Callable[..., object], *arguments: object, pause_s: float = 0.01) -> None:
    deadline = time.monotonic() + HANG
    while not condition(*arguments):
        assert time.monotonic() < deadline, "it does not happen"
        time.sleep(pause_s)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(HANG):
        while not condition():
            await asyncio.sleep(0.01)


class Period:
    """True for some seconds, and then until ``enough()`` is true as well."""

    def __init__(self, seconds: float, enough: Callable[[], object]) -> None:
        self._end = time.monotonic() + seconds
        self._enough = enough
        self._is_over = False

    def __bool__(self) -> bool:
        late_s = time.monotonic() - self._end
        if late_s > HANG or (late_s > 0 and self._enough()):
            self._is_over = True
        return not self._is_over
