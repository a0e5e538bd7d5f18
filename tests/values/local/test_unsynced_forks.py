"""A value log with ``sync=False`` to which forked processes append through their parent's object."""

import ctypes
import multiprocessing
import os
import signal
from contextlib import nullcontext, suppress

import pytest

import wal
from support.faults import FaultyFileSystem
from support.processes import in_child
from support.value_logs import values
from wal._disk.files import OperatingSystem
from wal._values.log import Log

pytestmark = pytest.mark.posix("fork")

ROWS = [b"row %d" % number for number in range(200)]

inherited_log = None


class SyncedCopies(OperatingSystem):
    """The real file system. Each sync of a segment, in any process, copies it to ``synced``."""

    def __init__(self, synced):
        self.synced, self._names = synced, {}
        synced.mkdir()

    def open(self, path, flags):
        fd = super().open(path, flags)
        self._names[fd] = path.name.removesuffix(".tmp")
        return fd

    def fsync(self, fd):
        super().fsync(fd)
        if self._names[fd].endswith(".wal"):
            (self.synced / self._names[fd]).write_bytes(os.pread(fd, os.fstat(fd).st_size, 0))

    fdatasync = fsync

    def durable(self):
        with wal.open(self.synced) as log:
            return values(log)


@pytest.fixture
def fs(tmp_path):
    return SyncedCopies(tmp_path / "synced")


def append_in_worker(row):
    return inherited_log.append(row)


@pytest.mark.one_quick_case
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize("parent", ["is idle", "appends first", "appends and syncs first"])
@pytest.mark.parametrize("segment_bytes", [4096, 1 << 20], ids=["several segments", "one segment"])
def test_a_parallel_import_is_durable_after_its_block_beside_a_service(parent, segment_bytes, path, fs, monkeypatch):
    first = [] if parent == "is idle" else [b"header"]
    with wal.open(path, fs=fs):
        with Log(path, None, sync=False, segment_bytes=segment_bytes, fs=fs) as log:
            log.extend(first)
            if "syncs" in parent:
                log.sync()
            monkeypatch.setitem(globals(), "inherited_log", log)
            with multiprocessing.get_context("fork").Pool(2) as pool:
                indexes = pool.map(append_in_worker, ROWS)
        assert fs.durable() == first + [row for _, row in sorted(zip(indexes, ROWS, strict=True))]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("has_service", [False, True], ids=["alone", "beside a service"])
@pytest.mark.parametrize("is_killed", [False, True], ids=["has exited", "was killed in an append"])
def test_close_raises_if_it_cannot_sync_the_values_of_a_worker(is_killed, has_service, path):
    def write_and_die(*arguments):
        os.pwrite(*arguments)
        os.kill(os.getpid(), signal.SIGKILL)

    def work():
        log.append(b"acknowledged")
        if is_killed:
            fs.pwrite = write_and_die
            log.append(b"not acknowledged")

    with wal.open(path) if has_service else nullcontext() as service:
        log = wal.open(path, sync=False, fs=(fs := FaultyFileSystem()))
        assert in_child(work) == ("" if is_killed else "None")
        fs.fail("fdatasync")
        with pytest.raises(wal.WALFailedError, match="may be lost"):
            log.close()
        assert fs.trace.count("fdatasync") == 1, "the sync was retried"
        if has_service:
            with pytest.raises(wal.WALFailedError):
                service.append(b"refused")


def test_sync_after_a_fork_that_runs_no_hooks_waits_for_the_parents_lock(path):
    """uWSGI forks like this. Through the descriptors that it inherits, a child would share its parent's lock."""

    def report_wait(_):
        os._exit(0)

    with wal.open(path, sync=False) as log:
        log.append(b"parent")
        directory = log._backend._writer._directory
        directory.fs.lock_directory(directory.fd)  # as during a commit in another thread
        if not (child := ctypes.PyDLL(None).fork()):
            with suppress(BaseException), pytest.MonkeyPatch.context() as patch:
                patch.setattr("time.sleep", report_wait)
                log.sync()
            os._exit(1)
        status = os.waitpid(child, 0)[1]
        directory.fs.unlock_directory(directory.fd)
        assert status == 0
