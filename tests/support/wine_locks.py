"""
A pytest plugin that makes ``open`` respect the locks of an open log, which Windows enforces and Wine does not.

It refuses to read a locked ``.lock``, and to write the first byte of a locked segment. Subprocesses are not affected.
"""

import builtins
import errno
import io
import os

from wal._disk import win32

_real_open = io.open


def _check_first_byte(file, *, exclusive):
    try:
        win32.lock_byte(file.fileno(), 0, exclusive=exclusive)
    except BlockingIOError:
        raise PermissionError(errno.EACCES, "Windows would report a lock violation", file.name) from None
    win32.unlock_byte(file.fileno(), 0)


class _Segment(io.FileIO):
    def write(self, data):
        if len(data) and self.tell() == 0:
            _check_first_byte(self, exclusive=True)
        return super().write(data)


def _open(file, mode="r", *arguments, **options):
    name = "" if isinstance(file, int) else os.path.basename(os.fsdecode(file))
    if name == ".lock" and "r" in mode:
        with _real_open(file, "rb") as probe:
            _check_first_byte(probe, exclusive=False)
    if name.endswith(".wal") and "b" in mode and set(mode) & set("wa+"):
        return _Segment(file, mode, opener=options.get("opener"))
    return _real_open(file, mode, *arguments, **options)


def pytest_configure():
    io.open = builtins.open = _open


def pytest_unconfigure():
    io.open = builtins.open = _real_open
