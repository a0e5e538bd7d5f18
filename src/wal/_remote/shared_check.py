# SPDX-License-Identifier: Apache-2.0
"""
Threads share the requests of a check, as they share a write.

One check runs at a time. Threads that come meanwhile gather in the next *round*, and the first of them leads it.

1.  A thread never joins a round whose check has started. That check could have got its answer before the thread came.
2.  A round has a lock of its own. With one for all, a thread whose answer is ready could wait behind later checks.
3.  Only an answer or an error of the store ends a round. If its leader is interrupted, as by Ctrl-C, the exception is
    the leader's alone, and the next thread of the round checks again.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy

from .._calls import Calls, find_interrupt
from .._disk.threads import Lock
from .._errors import WALError


class _Round:
    """The threads that share one check. Its leader holds ``lock`` until the check is done."""

    def __init__(self) -> None:
        self.lock = Lock()
        self.is_done = False
        self.error: WALError | None = None


class SharedCheck(Calls):
    """The rounds of one check. ``name`` is the URL of the log, for messages."""

    def __init__(self, name: object) -> None:
        super().__init__(name)
        self._check_lock = Lock()
        self._next_round = _Round()

    def run(self, check: Callable[[], None]) -> None:
        """Return or raise as a call of ``check`` did that started after this call. All threads pass the same one."""
        self.call(self._join, check)

    def _join(self, check: Callable[[], None]) -> None:
        joined = self._next_round
        with joined.lock:
            if not joined.is_done:
                self._lead(joined, check)
            elif joined.error is not None:
                raise copy(joined.error) from joined.error  # an exception has only one traceback

    def _lead(self, led: _Round, check: Callable[[], None]) -> None:
        with self._check_lock:
            if self._next_round is led:  # otherwise an interrupted leader has done this
                self._next_round = _Round()
            try:
                check()
            except WALError as error:
                if find_interrupt(error) is None:
                    led.error, led.is_done = error, True
                raise
            led.is_done = True
