"""The system's error for an unreadable block names no file, so the library adds the name."""

import errno
import os
from itertools import count

import pytest

import wal
from wal._disk.files import OperatingSystem
from wal.stores import DirectoryStore


class BadDisk(OperatingSystem):
    """Fails one read, and notes its file."""

    def __init__(self, good_reads):
        self._reads = count(-good_reads)
        self._paths = {}
        self.unreadable = None

    def open(self, path, *arguments):
        fd = super().open(path, *arguments)
        self._paths[fd] = path
        return fd

    def pread(self, fd, length, offset):
        if next(self._reads) == 0:
            self.unreadable = self._paths[fd]
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return super().pread(fd, length, offset)


def use_values(path, fs):
    with wal.open(path, fs=fs) as log:
        for _ in range(3):
            log.append(b"value")
        list(log)


def use_storage(path, fs):
    with wal.open_storage(path, fs=fs)[0] as storage:
        [index] = storage.save(None, [wal.Entry(wal.NEXT, b"entry")])
        storage.save_snap(wal.SnapshotData(index, b"state"))


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("use", "kinds"), [(use_values, {".wal", "tail"}), (use_storage, {".wal", ".snap"})])
def test_the_error_of_any_read_names_its_file(memory, use, kinds):
    named = set()
    for good_reads in count():
        path, disk = memory / str(good_reads), BadDisk(good_reads)
        use(path, OperatingSystem())
        try:
            use(path, disk)
        except (OSError, wal.WALError) as error:
            assert disk.unreadable.name in str(error), good_reads
            named.add(disk.unreadable.suffix or disk.unreadable.name)
        if disk.unreadable is None:
            break
    assert named >= kinds


def test_the_error_of_a_store_names_the_file_of_the_object(path, monkeypatch):
    def fail(*_):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    series = DirectoryStore(path).series("log")
    series.create(1, b"data")
    monkeypatch.setattr(OperatingSystem, "pread", fail)
    for read in lambda: series.read(1), lambda: series.has(1, b"d"):
        with pytest.raises(wal.StoreUnavailableError, match="00000000000000000001"):
            read()
