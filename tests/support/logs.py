"""Logs on disk: their files and contents, and disks that record or hold up their calls."""

from __future__ import annotations

import contextlib
import logging
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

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
