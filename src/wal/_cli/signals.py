# SPDX-License-Identifier: Apache-2.0
"""
Orderly shutdown on SIGTERM and similar signals.

Without a handler, a command would skip its cleanup, and as process 1 of a container it would ignore the signal.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType

_TERMINATING = [each for each in signal.Signals if each.name in ("SIGTERM", "SIGHUP", "SIGBREAK")]


class _Terminated(BaseException):
    """Unwinds a command, as ``KeyboardInterrupt`` does."""


def run_until_terminated(run: Callable[[], int]) -> int:
    """Run a command. On a signal, let it clean up and then die of that signal, as service managers expect."""
    received: list[int] = []

    def terminate(number: int, _: FrameType | None) -> None:
        received.append(number)
        if len(received) == 1:  # a repeated signal must not abort the cleanup
            raise _Terminated

    try:
        with _handling(terminate):
            return run()
    except _Terminated:
        signal.raise_signal(received[0])
        return 128 + received[0]  # process 1 survives its own signal


@contextmanager
def deferred_termination() -> Iterator[None]:
    """Hold back terminating signals until the end of the block."""
    received: list[int] = []
    with _handling(lambda number, _: received.append(number)):
        yield
    if received:
        signal.raise_signal(received[0])


@contextmanager
def _handling(handler: Callable[[int, FrameType | None], None]) -> Iterator[None]:
    with ExitStack() as undo:
        if threading.current_thread() is threading.main_thread():
            for number in _TERMINATING:
                if signal.getsignal(number) not in (signal.SIG_IGN, None):  # nohup, for example
                    undo.callback(signal.signal, number, signal.signal(number, handler))
        yield
