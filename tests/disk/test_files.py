"""Files, directories and locks of the real file system."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

import wal
from support.faults import FaultyFileSystem
from support.processes import in_child
from wal._disk.files import (
    CREATE,
    OPERATING_SYSTEM,
    READ,
    READ_WRITE,
    File,
    make_directories,
    open_directory,
    remove_directories,
)
from wal._disk.protocol import DIRECTORY


def test_a_file_is_read_and_written_completely_although_the_system_does_it_in_parts(tmp_path: Path) -> None:
    fs = FaultyFileSystem()
    fs.short_writes = 1000
    data = os.urandom(2_500_000)
    with File(fs, tmp_path / "file", CREATE) as file:
        file.write(data, 10)
        assert file.size() == len(data) + 10
        assert file.read(0, 10) == bytes(10)
        assert file.read(10, len(data)) == data
        assert file.read(10, 1 << 40) == data  # takes no more memory than the file has bytes
        assert file.read(len(data) + 10, 5) == b""


def test_a_system_that_accepts_no_data_is_an_error(tmp_path: Path) -> None:
    fs = FaultyFileSystem()
    fs.short_writes = 0
    with File(fs, tmp_path / "file", CREATE) as file, pytest.raises(OSError, match="accepted no data") as caught:
        file.write(b"data", 0)
    assert caught.value.errno == errno.EIO


def test_new_directories_are_removed_if_one_cannot_be_synced(tmp_path: Path) -> None:
    fs = FaultyFileSystem()
    fs.fail("fsync", number=3)
    with pytest.raises(OSError):
        make_directories(fs, tmp_path / "a" / "b" / "c")
    assert list(tmp_path.iterdir()) == []

    made = make_directories(fs, tmp_path / "a" / "b" / "c")
    assert made == [tmp_path / "a", tmp_path / "a" / "b", tmp_path / "a" / "b" / "c"]
    assert make_directories(fs, tmp_path / "a") == []
    (tmp_path / "a" / "file").touch()
    remove_directories(fs, made)
    assert list(tmp_path.rglob("*")) == [tmp_path / "a", tmp_path / "a" / "file"]
    with pytest.raises(NotADirectoryError):
        make_directories(fs, tmp_path / "a" / "file" / "b")


def test_a_file_never_gets_the_number_of_a_standard_stream(tmp_path: Path) -> None:
    """Otherwise, whatever the program prints is written to the log."""
    code = "import os, wal; os.closerange(0, 3); log = wal.open('events'); os.write(2, b'oops'); log.append(b'a book')"
    done = subprocess.run([sys.executable, "-c", code], cwd=tmp_path)
    assert done.returncode in (1, 120), "there is no standard stream"
    with wal.open(tmp_path / "events", "r") as log:
        assert list(log) == []


@pytest.mark.posix("O_NOFOLLOW")
def test_links_are_not_followed(tmp_path: Path) -> None:
    """A service could let root, who looks at its log, write to other files."""
    with wal.open(tmp_path / "events") as log:
        log.append(b"a book")
    (tmp_path / "secret").write_bytes(b"secret")
    (log.path / "tail").unlink()
    (log.path / "tail").symlink_to(tmp_path / "secret")
    with pytest.raises(OSError) as caught:
        wal.open(log.path)
    assert caught.value.errno == errno.ELOOP
    assert (tmp_path / "secret").read_bytes() == b"secret"


@pytest.mark.posix("fork")
def test_a_lock_excludes_every_other_descriptor_also_in_other_processes(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    fs = OPERATING_SYSTEM
    for path, flags, lock, unlock in (
        (tmp_path / "file", READ_WRITE, fs.lock, fs.unlock),
        (tmp_path, READ | DIRECTORY, fs.lock_directory, fs.unlock_directory),
    ):
        first, second = fs.open(path, flags), fs.open(path, flags)
        lock(first)
        with pytest.raises(BlockingIOError):
            lock(second)
        if os.name == "posix":
            assert in_child(partial(lock, second)) == "BlockingIOError"
        unlock(first)
        lock(second)
        fs.close(second)
        lock(first)
        fs.close(first)


@pytest.mark.posix("inherited descriptors")
def test_unlocking_works_although_a_forked_child_has_the_descriptor(tmp_path: Path) -> None:
    with open_directory(OPERATING_SYSTEM, tmp_path) as first, open_directory(OPERATING_SYSTEM, tmp_path) as second:
        OPERATING_SYSTEM.lock_directory(first.fd)
        child = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE, pass_fds=[first.fd])
        try:
            OPERATING_SYSTEM.unlock_directory(first.fd)
            first.close()
            OPERATING_SYSTEM.lock_directory(second.fd)
        finally:
            child.communicate(b"\n")


def test_importing_the_package_imports_no_portalocker() -> None:
    """It takes longer to import than everything else."""
    code = "import sys, wal; print('portalocker' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"
