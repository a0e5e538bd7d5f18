"""A simulated disk on which one chosen call fails."""

import errno
import os
from collections.abc import Callable
from typing import NamedTuple

from support.interrupts import raise_with_pending_signal, time_out_in_handler
from wal.testing import SimulatedDisk


class Fault(NamedTuple):
    """What ``happen`` does, at one of these calls of the file system."""

    name: str
    calls: tuple[str, ...]
    happen: Callable[[], object]


def raising(kind, *arguments):
    def happen():
        raise kind(*arguments)

    return happen


def failing_with(number):
    return raising(OSError, number, os.strerror(number))


CHANGES = "write", "sync", "truncate", "rename", "unlink"

FAILED_SYNC = Fault("a failed sync", ("sync",), failing_with(errno.EIO))
FULL_DISK = Fault("a full disk", ("write",), failing_with(errno.ENOSPC))
FAILED_SYNC_WITH_SIGNAL = Fault(
    "a failed sync with a pending signal",
    ("sync",),
    lambda: raise_with_pending_signal(OSError(errno.EIO, os.strerror(errno.EIO))),
)
CTRL_C = Fault("Ctrl-C", CHANGES, raising(KeyboardInterrupt))
TIMEOUT = Fault("a signal handler's timeout", CHANGES, time_out_in_handler)


class FailingDisk(SimulatedDisk):
    """
    A disk with a fault at one call. A write that fails has written half of its data.

    Args:
        reports_to_all: As on Linux, report a failed sync once to each descriptor that had the file open.
        evicts: After a failed sync, drop the unwritten data from the cache, so that reading no longer returns it.

    Attributes:
        was_hit: Whether the fault has happened.
        syncs: The name of the file of each sync so far.
    """

    def __init__(self, files=None, *, reports_to_all=False, evicts=False):
        super().__init__(files)
        self.reports_to_all, self.evicts = reports_to_all, evicts
        self.was_hit, self.syncs = False, []
        self._fault, self._left, self._only_segments = None, 0, False
        self._names, self._owed = {}, set()

    def arm(self, fault, number=1, *, only_segments=False):
        """Let the fault happen at the ``number``-th of its calls from now on."""
        self._fault, self._left, self._only_segments, self.was_hit = fault, number, only_segments, False

    def disarm(self):
        self._fault = None

    def after_power_cut(self):
        return SimulatedDisk(self.synced_files())

    def kill_all(self):
        """Continue with the disk as killed processes leave it. Their open files no longer reach it."""
        self._root = self.killed()._root

    def _is_due(self, call, name):
        is_segment = name.endswith((".wal", ".wal.tmp"))
        if not self._fault or call not in self._fault.calls or (self._only_segments and not is_segment):
            return False
        self._left -= 1
        return not self._left

    def _happen(self):
        fault, self._fault, self.was_hit = self._fault, None, True
        fault.happen()

    def _call(self, call, name):
        if self._is_due(call, name):
            self._happen()

    def open(self, path, flags):
        self._call("open", path.name)
        fd = super().open(path, flags)
        self._names[fd] = path.name
        return fd

    def pread(self, fd, length, offset):
        self._call("read", self._names.get(fd, ""))
        return super().pread(fd, length, offset)

    def pwrite(self, fd, data, offset):
        if self._is_due("write", name := self._names[fd]):
            if name != "tail":  # it fits in a sector
                super().pwrite(fd, data[: len(bytes(data).rstrip(b"\0")) // 2], offset)
            self._happen()
        return super().pwrite(fd, data, offset)

    def truncate(self, fd, size):
        self._call("truncate", self._names[fd])
        super().truncate(fd, size)

    def rename(self, old, new):
        self._call("rename", old.name)
        super().rename(old, new)

    def unlink(self, path):
        self._call("unlink", path.name)
        super().unlink(path)

    def fsync(self, fd):
        self.syncs.append(name := self._names[fd])
        if self._is_due("sync", name):
            if self._fault in (FAILED_SYNC, FAILED_SYNC_WITH_SIGNAL):
                self._lose_writes(fd)
            self._happen()
        if fd in self._owed:
            self._owed.remove(fd)
            FAILED_SYNC.happen()
        super().fsync(fd)

    def _lose_writes(self, fd):
        node = self._open[fd]
        node.forget_writes()
        if self.evicts and not node.is_directory:
            node.content = node.after(node.pending).ljust(len(node.content), b"\0")
        if self.reports_to_all and not node.is_directory:
            self._owed |= {other for other, its_node in self._open.items() if its_node is node and other != fd}
