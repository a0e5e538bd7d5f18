"""A file system that fails on demand, around the real one."""

from __future__ import annotations

import os
import random
import signal
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

from wal._disk.files import FileSystem, OperatingSystem

CALLS = tuple(name for name in vars(FileSystem) if not name.startswith("_"))


@dataclass
class Fault:
    """
    The ``number``-th call of ``call`` raises ``error``, and so do all later ones if ``persistent``.

    Attributes:
        call: The name of the call, or several. ``any`` is each of them, ``create`` is an ``open`` that creates a file.
        done: The call does its work before it raises.
        taken: Raise nothing, and let a ``pwrite`` of n bytes write only ``taken(n)``.
    """

    call: str | Collection[str]
    number: int
    error: BaseException
    persistent: bool = False
    done: bool = False
    taken: Callable[[int], int] | None = None

    def is_about(self, name: str, args: tuple[Any, ...]) -> bool:
        calls = {self.call} if isinstance(self.call, str) else self.call
        return name in calls or "any" in calls or ("create" in calls and name == "open" and args[1] & os.O_CREAT != 0)

    def fresh_error(self) -> BaseException:
        """Return the error. One that is raised many times is created anew, or its tracebacks would add up."""
        return type(self.error)(*self.error.args) if self.persistent else self.error


class FaultyFileSystem(OperatingSystem):
    """
    A ``FileSystem`` whose calls fail as the test says.

    Attributes:
        trace: The name of each call so far, in order.
        faults: What is still to fail.
        failed: The places in the trace of the calls that failed.
        short_writes: The most bytes that one ``pwrite`` writes, or ``None``.
        open_descriptors: What was opened and not closed.
    """

    def __init__(self, *faults: Fault) -> None:
        self.trace: list[str] = []
        self.faults = list(faults)
        self.failed: list[int] = []
        self.short_writes: int | None = None
        self.open_descriptors: set[int] = set()

    def fail(
        self,
        call: str | Collection[str],
        *,
        number: int = 1,
        error: int | BaseException = 5,
        persistent: bool = False,
        done: bool = False,
        taken: Callable[[int], int] | None = None,
    ) -> None:
        """Make the ``number``-th call from now on fail, by default with EIO. See ``Fault``."""
        exception = OSError(error, os.strerror(error)) if isinstance(error, int) else error
        self.faults.append(Fault(call, number, exception, persistent, done, taken))

    def _run(self, name: str, call: Callable[..., Any], *args: Any) -> Any:
        self.trace.append(name)
        failure: BaseException | None = None
        for fault in list(self.faults):
            if failure is not None or not fault.is_about(name, args):
                continue
            fault.number -= 1
            if fault.number > 0:
                continue
            if not fault.persistent:
                self.faults.remove(fault)
            if fault.taken is not None:
                fd, data, offset = args
                args = (fd, bytes(data)[: fault.taken(len(data))], offset)
                if not args[1]:
                    self.failed.append(len(self.trace) - 1)  # writing nothing is a failure, too
                continue
            failure = fault.fresh_error()
            if not fault.done:
                self.failed.append(len(self.trace) - 1)
                raise failure
        if name == "pwrite" and self.short_writes is not None:
            fd, data, offset = args
            args = (fd, bytes(data)[: self.short_writes], offset)
        result = call(*args)
        if name == "open":
            if failure is not None:
                OperatingSystem.close(self, result)
                self.failed.append(len(self.trace) - 1)
                raise failure
            self.open_descriptors.add(result)
        elif name == "close":
            self.open_descriptors.discard(args[0])
        if failure is not None:
            self.failed.append(len(self.trace) - 1)
            raise failure
        return result


def _traced(name: str) -> Callable[..., Any]:
    def call(self: FaultyFileSystem, *args: Any) -> Any:
        return self._run(name, getattr(super(FaultyFileSystem, self), name), *args)

    return call


for _name in CALLS:
    setattr(FaultyFileSystem, _name, _traced(_name))


class Mortal(OperatingSystem):
    """Kills its process before, after, or in the middle of some call that changes something."""

    def __init__(self, rng: random.Random, chance: float) -> None:
        for name in ("pwrite", "fdatasync", "fsync", "truncate", "rename", "unlink", "unlock_directory"):
            setattr(self, name, self._mortal(getattr(self, name), rng, chance))

    @staticmethod
    def _mortal(call: Callable[..., Any], rng: random.Random, chance: float) -> Callable[..., Any]:
        def run(*arguments: Any) -> Any:
            if rng.random() < chance:
                if call.__name__ == "pwrite" and rng.random() < 0.7:
                    fd, data, offset = arguments
                    call(fd, data[: rng.randint(0, len(data))], offset)
                elif rng.random() < 0.5:
                    call(*arguments)
                os.kill(os.getpid(), signal.SIGKILL)
            return call(*arguments)

        return run
