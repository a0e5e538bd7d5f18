"""The settings of the application and of the kernel do not break a log."""

import errno
import os
import subprocess
import sys

import pytest

import wal
from support.processes import Child, fork
from wal._segments.directory.locks import has_writer


def test_the_locker_that_an_application_gives_portalocker_is_not_used(tmp_path):
    script = """
import sys, portalocker, wal
portalocker.portalocker.LOCKER = sys.exit, sys.exit
with wal.WAL.create("log"):
    try:
        wal.read_wal("log")
    except wal.WALLockedError:
        print("locked")
wal.read_wal("log").wal.close()
"""
    assert subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, text=True) == "locked\n"


@pytest.mark.linux("OFD locks")
def test_locks_work_on_a_kernel_without_ofd_locks(tmp_path, monkeypatch):
    import fcntl

    def without_ofd_locks(fd, command, *arguments, real=fcntl.fcntl):
        if command in (36, 37, 38):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        return real(fd, command, *arguments)

    monkeypatch.setattr(fcntl, "fcntl", without_ofd_locks)
    with wal.WAL.create(tmp_path / "records") as log:
        log.save(None, [wal.Entry(1)])
        with next(log.path.glob("*.wal")).open() as segment, pytest.raises(BlockingIOError):
            fcntl.flock(segment, fcntl.LOCK_EX | fcntl.LOCK_NB)
    with wal.open(tmp_path / "values") as first, wal.open(first.path) as second:
        assert [first.append(b"a"), second.append(b"b")] == [1, 2]
        assert has_writer(first.path)
    assert not has_writer(first.path)


@pytest.fixture
def long_log(memory):
    """A log whose first segment takes several reads."""
    with wal.open(memory / "log") as log:
        for _ in range(40):
            log.append(bytes(100_000))
        yield log


@pytest.mark.posix("fork")
def test_a_daemon_keeps_its_files_and_its_log(long_log, memory):
    values = iter(long_log)
    assert next(values)[0] == long_log.first_index == 1
    assert long_log[2] == bytes(100_000)
    if not (daemon := fork()):
        status = 1
        try:
            os.closerange(3, 256)
            own = [os.open(memory / str(number), os.O_RDWR | os.O_CREAT) for number in range(64)]
            assert [index for index, _ in values] == list(range(2, 41))
            assert long_log[long_log.append(b"new")] == b"new"
            long_log.close()
            assert all(os.path.samestat(os.fstat(fd), os.stat(memory / str(n))) for n, fd in enumerate(own))
            status = any(os.fstat(fd).st_size for fd in own)
        finally:
            os._exit(status)
    assert os.waitpid(daemon, 0)[1] == 0


@pytest.mark.posix("fork")
def test_a_child_that_continues_to_read_a_trimmed_segment_is_told_so(long_log):
    values = iter(long_log)
    next(values)
    long_log.trim(41)
    with Child(lambda: len(list(values))) as child:
        assert child.wait() == "CompactedError"
