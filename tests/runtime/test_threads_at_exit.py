"""A ``__del__`` makes a call that wants a thread while the interpreter exits."""

import subprocess
import sys

import pytest

import wal
from support.logs import HANG

pytestmark = pytest.mark.slow

PROGRAM = """
import os, sys, wal

class Service:
    def __del__(self):
        assert sys.is_finalizing()
        try:
            at_exit()
        except RuntimeError:
            os.write(1, b"refused")
        else:
            os.write(1, b"done")

{}
sys.last_value = Service()  # cleared early in the exit, while the log's files are still open
"""

LOCKED = """
from wal._segments.directory import locks
from wal._disk.files import OperatingSystem

class Disk(OperatingSystem):
    refusals = 0

    def relock_directory(self, fd):
        if self.refusals:
            self.refusals -= 1
            raise BlockingIOError
        super().relock_directory(fd)

log = wal.open("log", fs=(disk := Disk()))
disk.refusals, locks.LOCK_WARNING_S = 3, -1
at_exit = log.close
"""

LARGE_SNAPSHOT = """
machine = wal.StateMachine("log", list.append, [], snapshot_every=1, background_snapshots=True)
machine.update(b"small")

def at_exit():
    machine.update(bytes(2_000_000))
    machine.close()
"""

QUEUE = """
queue = wal.Queue("log")
queue.put(b"job")
with queue.take():  # nothing can be imported at exit
    pass

def at_exit():
    with queue:
        queue.run(print)
"""

REPLICATOR = """
wal.open("log").close()
store = wal.stores.MemoryStore()
wal.Replicator("log", store).close()  # nothing can be imported at exit

def at_exit():
    wal.Replicator("log", store).close()
"""

LAST_UPLOAD = """
import pathlib
with wal.open("log") as log:
    replicator = wal.Replicator("log", pathlib.Path("replica").absolute().as_uri(), interval_s=600)
    log.append(b"first")
    replicator.sync()
    log.append(b"last")
at_exit = replicator.close
"""

ASYNCIO = """
import asyncio, wal.aio

async def use():
    storage, _ = await wal.aio.open_storage("log")
    await storage.close()

loop = asyncio.new_event_loop()
loop.run_until_complete(use())  # nothing can be imported at exit

def at_exit():
    loop.run_until_complete(use())
"""


def run(directory, code):
    command = [sys.executable, "-c", PROGRAM.format(code)]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=HANG)
    assert done.returncode == 0 and done.stdout, done.stderr
    return done.stdout


def test_a_long_wait_for_the_lock_ends_once_it_is_free(memory):
    assert run(memory, LOCKED) == "done"


def test_a_background_snapshot_is_saved_by_the_caller(memory):
    assert run(memory, LARGE_SNAPSHOT) == "done"
    assert 2 in wal.Snapshotter(memory / "log").indexes()


def test_a_replicator_that_is_closed_at_exit_uploads_the_rest(memory):
    assert run(memory, LAST_UPLOAD) == "done"
    wal.restore((memory / "replica").as_uri(), memory / "restored")
    with wal.open(memory / "restored") as log:
        assert [value for _, value in log.read()] == [b"first", b"last"]


@pytest.mark.parametrize("code", [QUEUE, REPLICATOR, ASYNCIO], ids=["queue", "replicator", "asyncio"])
def test_a_call_that_cannot_do_without_a_thread_raises(memory, code):
    assert run(memory, code) == "refused"
