"""
Makes a Linux interpreter select the macOS platform module: ``flock``, polling, ``F_FULLFSYNC``, and no ``/proc``.

``pytest --as-macos`` runs this file and puts it on ``PYTHONPATH``, so that subprocesses run it too.
"""

import errno
import fcntl
import os

OFD_COMMANDS = 36, 37, 38


def fcntl_of_macos(fd, command, argument=0, *, real=fcntl.fcntl):
    if command == fcntl.F_FULLFSYNC:
        return os.fsync(fd)
    if command in OFD_COMMANDS:
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
    return real(fd, command, argument)


if not hasattr(fcntl, "F_FULLFSYNC"):
    fcntl.F_FULLFSYNC = 51
    fcntl.fcntl = fcntl_of_macos
    for name in "O_NOATIME", "eventfd", "fdatasync", "posix_fadvise", "posix_fallocate":
        vars(os).pop(name, None)
