"""
Makes a Linux interpreter select the macOS platform module: ``flock``, polling, ``F_FULLFSYNC``, and no ``/proc``. As on
macOS, unlinking a directory fails with ``EPERM``.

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


def unlink_of_macos(path, *, dir_fd=None, real=os.unlink):
    try:
        real(path, dir_fd=dir_fd)
    except IsADirectoryError as error:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM), error.filename) from None


if not hasattr(fcntl, "F_FULLFSYNC"):
    fcntl.F_FULLFSYNC = 51
    fcntl.fcntl = fcntl_of_macos
    os.unlink = os.remove = unlink_of_macos
    os.supports_dir_fd.add(unlink_of_macos)  # shutil.rmtree looks for it there
    for name in "O_NOATIME", "eventfd", "fdatasync", "posix_fadvise", "posix_fallocate":
        vars(os).pop(name, None)
