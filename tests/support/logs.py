"""Logs on disk, and what may happen to a process that writes one."""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import signal
import subprocess
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import wal
from support.faults import FaultyFileSystem
from wal._disk.files import OperatingSystem

SMALL = 4096
"""The smallest segment size."""

HANG = 60
"""Seconds after which a call that should be done at once counts as hanging."""


def _nothing(fd: int) -> None:
    """Sync nothing."""


class Disk(FaultyFileSystem):
    """
    Remembers the path of each call. A ``close`` that fails has closed the file anyway, as on Linux. Syncs are
    recorded and left out, which makes no difference while the power is on.

    Attributes:
        calls: The name of each call so far, and its path.
    """

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[tuple[str, str]] = []
        self._paths: dict[int, str] = {}

    def _run(self, name: str, call: Callable[..., Any], *args: Any) -> Any:
        target = args[0]
        path = self._paths[target] if isinstance(target, int) else str(target)
        self.calls.append((name, path))
        if name in ("fsync", "fdatasync"):
            call = _nothing
        result = super()._run(name, call, *args)
        if name == "open":
            self._paths[result] = path
        elif name == "rename":
            self._paths = {fd: str(args[1]) if old == path else old for fd, old in self._paths.items()}
        return result

    def close(self, fd: int) -> None:
        try:
            super().close(fd)
        finally:
            if fd in self.open_descriptors:
                self.open_descriptors.remove(fd)
                with contextlib.suppress(OSError):
                    OperatingSystem.close(self, fd)

    @property
    def io(self) -> list[str]:
        """The trace without the writer's checks that its segment is still in place, one of which is periodic."""
        return [name for name in self.trace if name not in ("size", "is_at")]

    def of(self, *names: str) -> list[tuple[str, str]]:
        """Return the calls with one of these names."""
        return [call for call in self.calls if call[0] in names]


class HeldDisk(OperatingSystem):
    """
    A disk whose ``fdatasync`` waits until ``go_on`` is set.

    Attributes:
        begun: Is set when a sync has started.
        go_on: Set it to let all syncs finish.
        writes: The length of each write so far.
    """

    def __init__(self) -> None:
        self.begun = threading.Event()
        self.go_on = threading.Event()
        self.writes: list[int] = []

    def pwrite(self, fd: int, data: bytes | memoryview, offset: int) -> int:
        self.writes.append(len(data))
        return super().pwrite(fd, data, offset)

    def fdatasync(self, fd: int) -> None:
        self.begun.set()
        assert self.go_on.wait(HANG)


def files_in(directory: Path) -> list[Path]:
    """Return the contents of a directory in order, without the lock file that Windows needs."""
    return sorted(directory / name for name in OperatingSystem().listdir(directory))


def alias(path: Path) -> Path:
    """Return another name for a directory: a symlink, or on Windows, where those need a privilege, another case."""
    if os.name == "nt":
        return path.with_name(path.name.upper())
    (link := path.with_name("link")).symlink_to(path)
    return link


def open_descriptors() -> list[int]:
    """Return the descriptors that this process has open."""
    found = []
    for fd in range(2048):
        with contextlib.suppress(OSError):
            os.get_inheritable(fd)
            found.append(fd)
    return found


def tree(root: Path) -> dict[str, bytes | None]:
    """Return everything below a directory: the bytes of files, ``None`` for directories."""
    return {
        path.relative_to(root).as_posix(): None if path.is_dir() else path.read_bytes()
        for path in sorted(root.rglob("*"))
        if path.name != ".lock"
    }


def untouched(root: Path) -> dict[str, tuple[int, int, bytes]]:
    """Return what any change to a file of a directory would alter: its inode, its time of change, its bytes."""
    return {file.name: (file.stat().st_ino, file.stat().st_mtime_ns, file.read_bytes()) for file in files_in(root)}


def segments(path: Path) -> list[Path]:
    """Return the segments of a log, in order."""
    return sorted(path.glob("*.wal"))


def read(
    path: Path, snapshot: wal.Snapshot | None = None, registry: wal.RecordRegistry | None = None
) -> wal.LogContents:
    """Return what a log holds, without opening it for writing."""
    return wal.WALReader(path, snapshot, registry=registry).read_all()


def indexes(path: Path) -> list[int]:
    """Return the indexes of a log's entries."""
    return [entry.index for entry in read(path).entries]


INTERRUPTED_FILES = (str(Path(wal.__file__).parent), contextlib.__file__)


def interrupt() -> None:
    raise KeyboardInterrupt


class Interrupt:
    """
    Calls a signal handler at the n-th place where a signal could arrive in this package; 0: never.

    The interpreter looks for signals when a Python function starts and after each call into C. A profiler is called
    at the same places, and may raise.

    The exception can leave one of the library's context variables set, which later tests would see. If a call opens
    a state machine, takes its snapshot or uses a store, make it through ``contextvars.copy_context().run``.
    """

    def __init__(self, number: int, handler: Callable[[], object] = interrupt) -> None:
        self.number = number
        self.handler = handler
        self.places: list[str] = []

    def start(self) -> None:
        gc.disable()  # an exception during garbage collection is lost
        sys.setprofile(self._profile)

    def stop(self) -> None:
        sys.setprofile(None)
        gc.enable()

    def __enter__(self) -> Interrupt:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _profile(self, frame: FrameType, event: str, _: Any) -> None:
        code = frame.f_code
        if event not in ("call", "c_return") or not code.co_filename.startswith(INTERRUPTED_FILES):
            return
        if code.co_name in ("__del__", "<genexpr>"):  # an exception while an object is freed is lost, too
            return
        self.places.append(f"{event} {code.co_filename}:{frame.f_lineno}")
        if len(self.places) == self.number:
            self.handler()

    @property
    def missed(self) -> bool:
        """Whether there were fewer places."""
        return len(self.places) < self.number

    @property
    def different(self) -> list[int]:
        """The numbers at which a place was reached for the first time, so that a loop counts once."""
        return [number for number, place in enumerate(self.places, 1) if place not in self.places[: number - 1]]


def fork() -> int:
    """
    ``os.fork()``, without its warning about threads, of which the child has none.

    Coverage does not measure the child. Nobody would read the result, and coverage hangs after a signal handler that
    raises while it holds its lock.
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


@contextlib.contextmanager
def logged() -> Iterator[list[str]]:
    """Collect what the library logs."""
    messages: list[str] = []
    handler = logging.Handler()
    handler.emit = lambda record: messages.append(record.getMessage())  # type: ignore[method-assign]
    logger = logging.getLogger("wal")
    logger.addHandler(handler)
    try:
        yield messages
    finally:
        logger.removeHandler(handler)


def comes_to_its_end(call: Callable[[], object]) -> bool:
    """Return whether a call, made in another thread, does not hang."""
    thread = threading.Thread(target=call, daemon=True)
    thread.start()
    thread.join(timeout=HANG)
    return not thread.is_alive()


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
