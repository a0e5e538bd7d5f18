"""On btrfs, ``stat`` and ``/proc/locks`` give different devices for a file, and subvolumes repeat inodes."""

import os
import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest

import wal
from support import commands
from support.processes import in_child
from support.volumes import Btrfs, run, why_not
from wal._cli.exits import Exit
from wal._disk.processes import locking_pid

pytestmark = [pytest.mark.slow, pytest.mark.linux("mounts and /proc")]

HUNG = """
import os, sys, wal

def hang(fd):
    print("hanging", flush=True)
    sys.stdin.read()

with wal.open(sys.argv[1]) as log:
    os.fdatasync = hang
    log.append(b"value")
"""


@pytest.fixture
def volume(tmp_path):
    if reason := why_not() or ("" if shutil.which("mkfs.btrfs") else "btrfs-progs is not installed"):
        pytest.skip(f"needs to mount btrfs: {reason}")
    with Btrfs(tmp_path / "volume") as mounted:
        yield mounted.path


@contextmanager
def hung_writer(path):
    with subprocess.Popen([sys.executable, "-c", HUNG, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        try:
            assert writer.stdout.readline()
            yield writer.pid
        finally:
            writer.kill()


def test_the_error_says_that_this_process_has_the_lock(volume):
    with wal.WAL.create(volume / "log"), pytest.raises(wal.WALLockedError, match="this process"):
        wal.read_wal(volume / "log")


def test_ls_reports_a_hung_writer(volume):
    with hung_writer(volume / "log"):
        code, output = commands.run("ls", volume / "log")
    assert code == Exit.FOUND and "commit lock" in " ".join(output.split())


def test_a_lock_is_not_taken_for_that_of_the_same_inode_in_another_subvolume(volume):
    logs = [volume / name / "log" for name in ("first", "second", "idle")]
    for log in logs:
        run("btrfs", "subvolume", "create", log.parent)
        log.mkdir()
    assert len({log.stat().st_ino for log in logs}) == 1
    with hung_writer(logs[0]) as first, hung_writer(logs[1]) as second:
        assert [*map(locking_pid, logs)] == [first, second, 0]


def test_a_process_of_another_user_is_not_blamed_for_the_same_inode(volume):
    def look_as_nobody():
        os.chdir(volume)  # the directories above it are private
        os.setuid(65534)
        return locking_pid("idle/log")

    for name in "busy", "idle":
        run("btrfs", "subvolume", "create", volume / name)
        (volume / name / "log").mkdir()
    with hung_writer(volume / "busy/log"):
        assert in_child(look_as_nobody) == "0"
