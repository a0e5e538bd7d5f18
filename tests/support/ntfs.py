"""
A model of ``wal._disk.win32`` on a simulated disk, with the documented rules that Wine does not enforce.

* Byte locks are mandatory, stack, and may outlive a handle that is closed without unlocking.
* A deleted file keeps its name until the last handle is closed. Meanwhile it can be neither opened nor replaced.
* A directory that contains an open file cannot be renamed, and an open file cannot be replaced.
* A file that another program has mapped can be neither truncated nor deleted.
* A scanner or a filter driver can briefly deny any access by name.
* Flushing needs write access.
* Extending a file with ``set_end_of_file`` leaves undefined content.
* A power cut can lose anything that was not flushed, as on the underlying ``SimulatedDisk``.
"""

import errno
import os
from dataclasses import dataclass, field
from pathlib import Path

from wal._disk import windows
from wal._disk.protocol import CREATE, DIRECTORY, READ_WRITE
from wal._disk.windows import ACCESS_DENIED, GENERIC_READ, LOCK_VIOLATION, SHARING_VIOLATION

BAD_NETPATH = 53
_ERRNOS = {BAD_NETPATH: errno.ENOENT, windows.DIR_NOT_EMPTY: errno.ENOTEMPTY, windows.USER_MAPPED_FILE: errno.EINVAL}


def refusal(code):
    error = OSError(_ERRNOS.get(code, errno.EACCES), f"Win32 error {code}")
    error.winerror = code
    return error


@dataclass
class Handle:
    path: Path
    is_writable: bool
    deletable: bool
    locks: list = field(default_factory=list)  # (offset, exclusive)


class ModelledWindows(windows.Windows):
    """The Windows platform module, for use while ``windows.win32`` is an ``NTFS``."""

    def size(self, fd):
        return windows.win32.disk.size(fd)


class NTFS:
    def __init__(self, disk):
        self.disk = disk
        self.handles = {}
        self.delete_pending = set()
        self.mapped = set()
        self.refusals = iter(())
        """For each of the next accesses by name, its error code, or 0 if it may proceed."""

    def _access(self):
        if code := next(self.refusals, 0):
            raise refusal(code)

    def _handles_of(self, path):
        return [handle for handle in self.handles.values() if handle.path == path]

    def _exists(self, path):
        return path == self.disk.top or path.name in self.disk.listdir(path.parent)

    def create_file(self, path, access, flags, *, deletable=True):
        self._access()
        if path in self.delete_pending or (self.disk.is_directory(path) and not flags & DIRECTORY):
            raise refusal(ACCESS_DENIED)
        creates = flags & os.O_EXCL or (flags & os.O_CREAT and not self._exists(path))
        fd = self.disk.open(path, CREATE if creates else READ_WRITE)
        self.handles[fd] = Handle(path, bool(access & ~GENERIC_READ), deletable)
        return fd

    def close(self, fd):
        handle = self.handles.pop(fd)
        assert not handle.locks, "Windows releases the locks of a closed handle at an unspecified time"
        self.disk.close(fd)
        self._finish_deletion(handle.path)

    def is_same_file(self, first, second):
        return self.handles[first].path == self.handles[second].path

    def _locks(self, fd, offset, length):
        """Return, for each lock in a range, whether this descriptor holds it and whether it is exclusive."""
        own = self.handles[fd]
        return [
            (handle is own, exclusive)
            for handle in self._handles_of(own.path)
            for byte, exclusive in handle.locks
            if offset <= byte < offset + length
        ]

    def _check_writable(self, fd):
        if not self.handles[fd].is_writable:
            raise refusal(ACCESS_DENIED)

    def read(self, fd, length, offset):
        if any(exclusive and not own for own, exclusive in self._locks(fd, offset, length)):
            raise refusal(LOCK_VIOLATION)
        return self.disk.pread(fd, length, offset)

    def write(self, fd, data, offset):
        self._check_writable(fd)
        if not all(exclusive and own for own, exclusive in self._locks(fd, offset, len(data))):
            raise refusal(LOCK_VIOLATION)
        return self.disk.pwrite(fd, data, offset)

    def set_end_of_file(self, fd, size):
        self._check_writable(fd)
        if size < self.disk.size(fd) and self.handles[fd].path in self.mapped:
            raise refusal(windows.USER_MAPPED_FILE)
        if size > (end := self.disk.size(fd)):
            self.disk.pwrite(fd, b"\xa5" * (size - end), end)
        self.disk.truncate(fd, size)

    def flush(self, fd):
        self._check_writable(fd)
        self.disk.fsync(fd)

    def lock_byte(self, fd, offset, *, exclusive):
        if any(exclusive or (held_exclusively and not own) for own, held_exclusively in self._locks(fd, offset, 1)):
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        self.handles[fd].locks.append((offset, exclusive))

    def unlock_byte(self, fd, offset):
        locks = self.handles[fd].locks
        if held := [lock for lock in locks if lock[0] == offset]:
            locks.remove(max(held))

    def lock_content(self, fd):
        self.lock_byte(fd, 0, exclusive=True)

    def unlock_content(self, fd):
        self.unlock_byte(fd, 0)

    def _check_deletable(self, path):
        if not self._exists(path):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
        if path in self.delete_pending:
            raise refusal(ACCESS_DENIED)
        if not all(handle.deletable for handle in self._handles_of(path)):
            raise refusal(SHARING_VIOLATION)

    def move(self, old, new, *, replace):
        self._access()
        self._check_deletable(old)
        if self._exists(new) and not replace:
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(new))
        contains_open_file = any(old in handle.path.parents for handle in self.handles.values())
        if contains_open_file or self._handles_of(new) or self.disk.is_directory(new):
            raise refusal(ACCESS_DENIED)
        self.disk.rename(old, new)
        for handle in self._handles_of(old):
            handle.path = new

    def delete(self, path):
        self._access()
        if path in self.mapped:
            raise refusal(ACCESS_DENIED)
        self._check_deletable(path)
        self.delete_pending.add(path)
        self._finish_deletion(path)

    def _finish_deletion(self, path):
        if path in self.delete_pending and not self._handles_of(path):
            self.delete_pending.remove(path)
            (self.disk.rmdir if self.disk.is_directory(path) else self.disk.unlink)(path)

    def mkdir(self, path):
        self._access()
        self.disk.mkdir(path)

    def rmdir(self, path):
        if self.disk.listdir(path):
            raise refusal(windows.DIR_NOT_EMPTY)
        self.delete(path)

    def listdir(self, path):
        self._access()
        return self.disk.listdir(path)

    def status(self, path):
        self._access()
        raise FileNotFoundError(errno.ENOENT, "only file:// stores have what this is asked about", str(path))

    def is_directory(self, path):
        return self.disk.is_directory(path)
