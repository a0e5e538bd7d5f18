"""A ``__del__`` closes something while the interpreter exits, and daemon threads have stopped wherever they were."""

import subprocess
import sys

import pytest

import wal
from support.logs import HANG

pytestmark = pytest.mark.slow

# The threads must not refer to the main module, or its objects are never deleted.
STUCK = """
import threading, wal
from wal._disk.files import OperatingSystem

is_stuck = threading.Event()

def stick(*arguments):
    if threading.current_thread().daemon:
        is_stuck.set()
        threading.Event().wait()

def start(call, *arguments):
    threading.Thread(target=call, args=arguments, daemon=True).start()
    is_stuck.wait()

def count(state, event):
    return state + 1

class Disk(OperatingSystem):
    def fdatasync(self, fd):
        stick()
        super().fdatasync(fd)

class Store(wal.stores.DirectoryStore):
    sticks_in = None

    def series(self, name):
        series = super().series(name)
        create = series.create
        def create_or_stick(*arguments):
            if name == self.sticks_in:
                stick()
            return create(*arguments)
        series.create = create_or_stick
        return series

class Slow(wal.Entry):
    @classmethod
    def unmarshal(cls, data):
        stick()
        return super().unmarshal(data)
"""

PROGRAM = """
import asyncio, os, wal, stuck

class Service:
    def __init__(self, close):
        self.close = close

    def __del__(self, write=os.write):
        self.close()
        write(1, b"closed")

{}
"""


def exit_after(directory, code):
    (directory / "stuck.py").write_text(STUCK)
    (directory / "main.py").write_text(PROGRAM.format(code))
    done = subprocess.run([sys.executable, "main.py"], cwd=directory, capture_output=True, text=True, timeout=HANG)
    assert (done.returncode, done.stdout, done.stderr) == (0, "closed", "")


@pytest.mark.parametrize("location", ['"jobs"', 'stuck.Store("jobs")'])
def test_a_queue_in_the_middle_of_a_job(memory, location):
    exit_after(
        memory,
        f"queue = wal.Queue({location}); queue.put(b'job'); service = Service(queue.close)\n"
        "stuck.start(queue.run, stuck.stick)",
    )
    with wal.Queue(memory / "jobs" if "Store" not in location else (memory / "jobs").as_uri()) as queue:
        assert len(queue) == 1


@pytest.mark.parametrize(
    ("opening", "save"),
    [
        ("wal.WAL.create('log', fs=stuck.Disk())", "log.save, None, [wal.Entry(1)]"),
        ("wal.open_storage('log', fs=stuck.Disk())[0]", "log.save, None, [wal.Entry(1)]"),
        ("wal.open('log', fs=stuck.Disk())", "log.append, b'value'"),
        ("wal.StateMachine('log', stuck.count, 0, fs=stuck.Disk())", "log.update, b'event'"),
        ("wal.open(store := stuck.Store('log')); store.sticks_in = 'log'", "log.append, b'value'"),
        ("wal.StateMachine('log', stuck.stick, {})", "log.update, b'event'"),
    ],
    ids=["wal", "storage", "values", "machine", "store", "apply"],
)
def test_a_log_in_the_middle_of_a_save(memory, opening, save):
    exit_after(memory, f"log = {opening}; service = Service(log.close); stuck.start({save})")


def test_a_thread_that_only_reads_does_not_cost_a_submitted_save(memory):
    with wal.WAL.create(memory / "log") as log:
        log.save(None, [wal.Entry(1)])
    exit_after(
        memory,
        "log = wal.WAL.open('log', registry=wal.RecordRegistry(entry=stuck.Slow)); service = Service(log.close)\n"
        "stuck.start(log.entry, 1); log.submit(None, [stuck.Slow(2)])",
    )
    assert wal.WALReader(memory / "log").last_index == 2


def test_an_idle_replicator_uploads_what_is_left(memory):
    exit_after(
        memory,
        "log = wal.open_storage('log')[0]; replicator = wal.Replicator('log', stuck.Store('replica'), interval_s=600)\n"
        "service = Service(replicator.close); replicator.sync()\n"
        "while replicator._calls._in_call: pass\n"
        "log.save(None, [wal.Entry(1)]); log.save_snap(wal.SnapshotData(1, bytes(9 << 20))); log.close()",
    )
    wal.restore((memory / "replica").as_uri(), memory / "restored")
    storage, recovered = wal.open_storage(memory / "restored")
    with storage:
        assert (storage.last_index, len(recovered.snapshot.data)) == (1, 9 << 20)


@pytest.mark.parametrize("series", ["log", "blobs"])
def test_a_replicator_in_the_middle_of_an_upload(memory, series):
    exit_after(
        memory,
        "log = wal.open_storage('log')[0]; store = stuck.Store('replica')\n"
        "replicator = wal.Replicator('log', store, interval_s=0.01); service = Service(replicator.close)\n"
        f"replicator.sync(); store.sticks_in = {series!r}\n"
        "log.save(None, [wal.Entry(1)]); log.save_snap(wal.SnapshotData(1, bytes(9 << 20))); stuck.is_stuck.wait()",
    )


def test_a_log_for_asyncio_whose_thread_has_ended(memory):
    exit_after(
        memory,
        "async def main(): return await wal.aio.open('log')\n"
        "log = asyncio.run(main()); service = Service(lambda run=asyncio.run, log=log: run(log.close()))",
    )


BESIDE_A_STOPPED_WRITER = """
import os, sys, threading, wal

is_syncing = threading.Event()

def stop_for_good(fd):
    is_syncing.set()
    threading.Event().wait()

class Service:
    def __del__(self, write=os.write):
        write(1, b"closing")
        self.log.close()

log, other = wal.open("events"), wal.open("events")
log.append(b"saved")
sys.last_value = Service()  # Python clears this early in its exit, while the log's files are still open
sys.last_value.log = log
other._backend._writer._fs.fdatasync = stop_for_good
threading.Thread(target=other.append, args=[b"unfinished"], daemon=True).start()
is_syncing.wait()
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells which process holds a lock")
def test_closing_at_exit_does_not_wait_forever_for_a_daemon_thread_with_another_handle(tmp_path):
    command = [sys.executable, "-c", BESIDE_A_STOPPED_WRITER]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, timeout=HANG)
    assert (done.returncode, done.stdout) == (0, b"closing"), done.stderr
    with wal.open(tmp_path / "events") as log:
        assert log[1] == b"saved"
