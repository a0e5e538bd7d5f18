# SPDX-License-Identifier: Apache-2.0
"""Blocking until a log has new values."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TypeVar

from .._disk.clock import monotonic
from .._disk.watch import Watch
from .protocols import Source

_T = TypeVar("_T")


class Waiter:
    """Waits for new values on behalf of one thread. Any thread or signal handler can close it."""

    def __init__(self, source: Source) -> None:
        self.is_closed = False
        self._source = source
        self._watch: Watch | None = None  # opened on demand: the kernel allows few, and closing one is slow

    def until(self, read: Callable[[], list[_T]], timeout_s: float | None) -> list[_T]:
        """Call ``read`` after each change until it returns something. Return ``[]`` after a timeout or ``close``."""
        deadline = math.inf if timeout_s is None else monotonic() + timeout_s
        while not self.is_closed:
            found = read()
            if found or (left := deadline - monotonic()) <= 0:
                return found
            if self._watch is None:
                self._watch = self._source.watch()  # then read again, since it misses what was appended until now
            else:
                self._watch.wait(min(left, self._source.interval_s))
        return []

    def close(self) -> None:
        """Wake the waiting thread and release the watch."""
        self.is_closed = True
        if self._watch is not None:
            self._watch.close()
