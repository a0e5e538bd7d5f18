"""Temporary directories, and copies of directories."""

import os
import shutil
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest


def has_ample_memory():
    """Whether any test's files fit in memory. A container often allows only 64 MB."""
    return sys.platform == "linux" and os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 2**30


@contextmanager
def in_memory(otherwise=None):
    """Yield an empty directory: in memory where the system has that, or else below ``otherwise``."""
    parent = "/dev/shm" if os.access("/dev/shm", os.W_OK) else otherwise
    # Windows cannot delete what is still open, as after a simulated crash.
    with tempfile.TemporaryDirectory(prefix="wal-", dir=parent, ignore_cleanup_errors=os.name == "nt") as path:
        yield Path(path)


def copy_directory(source, target):
    """Copy a log that may be open. On Windows, its lock file cannot be read then."""
    return Path(shutil.copytree(source, target, ignore=shutil.ignore_patterns(".lock")))


def take_away(path: Path, how: str) -> None:
    """Make room for a new log at the path of an open one: ``how`` is ``deleted``, ``moved`` or ``emptied``."""
    if how == "deleted":
        shutil.rmtree(path)
    elif how == "moved":
        path.rename(path.with_name("moved"))
    else:
        for each in path.iterdir():
            shutil.rmtree(each) if each.is_dir() else each.unlink()


@pytest.fixture(autouse=True)
def saves_do_not_notice(monkeypatch):
    """A save looks at its path only now and then. The other calls must not rely on that."""
    for module in "wal._segments.directory.directory", "wal._values.local.shared_writer":
        monkeypatch.setattr(f"{module}.CHECK_S", 1e9)
