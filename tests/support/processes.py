"""Forked children, and programs that are stopped by signals."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
import warnings
from collections.abc import Callable, Iterable, Sequence

import pytest

import wal


def fork() -> int:
    """
    ``os.fork()``, without its warning about threads, of which the child has none.

    Coverage does not measure the child, because nobody would read the result.
    """
    if not hasattr(os, "fork"):
        pytest.skip("posix only: fork")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        child = os.fork()
    if child == 0:
        sys.settrace(None)
    return child


class Child:
    """
    A forked process that makes one call. It inherits all open files of the parent.

    It is killed at the end of the block, unless you have called ``wait()``.
    """

    def __init__(self, call: Callable[[], object]) -> None:
        reading, writing = os.pipe()
        self.process = fork()
        if self.process == 0:
            outcome = "nothing"
            try:
                outcome = repr(call())
            except BaseException as error:
                outcome = type(error).__name__
            finally:
                os.write(writing, outcome.encode())
                os._exit(0)
        os.close(writing)
        self._reading = reading

    def wait(self) -> str:
        """Return the ``repr`` of what the call returned or the name of the exception; empty if it was killed."""
        with os.fdopen(self._reading) as pipe:
            outcome = pipe.read()
        os.waitpid(self.process, 0)
        self.process = 0
        return outcome

    def __enter__(self) -> Child:
        return self

    def __exit__(self, *_: object) -> None:
        if self.process:
            os.kill(self.process, signal.SIGKILL)
            self.wait()


def in_child(call: Callable[[], object]) -> str:
    """Make a call in a forked child, and return what ``Child.wait`` does."""
    with Child(call) as child:
        return child.wait()


def refused_in_child(calls: Sequence[Callable[[], object]], close: Callable[[], None]) -> bool:
    """Return whether a forked child gets ``WALClosedError`` from each of these calls. It can always close."""

    def call_all() -> bool:
        for call in calls:
            with contextlib.suppress(wal.WALClosedError):
                call()
                return False
        close()
        return True

    return in_child(call_all) == "True"


def stop_service(
    command: list[str], signals: Iterable[signal.Signals], *, confirms_ctrl_c: bool = False
) -> subprocess.CompletedProcess[str]:
    """
    Start a program, and send it signals once it has printed ``started``. Return what it has printed after that.

    With ``confirms_ctrl_c``, wait after each SIGINT until the program's handler has written a line to stderr.
    """
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True) as service:
        assert service.stdout
        assert service.stdout.readline() == "started\n"
        for number in signals:
            service.send_signal(number)
            if confirms_ctrl_c and number == signal.SIGINT:
                assert service.stderr.readline()
            time.sleep(0.1)  # two that come at the same time are one
        output, errors = service.communicate(timeout=30)
    return subprocess.CompletedProcess(command, service.returncode, output, errors)
