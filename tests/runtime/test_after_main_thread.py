"""Once the main thread has ended, Python refuses to import its pool of threads. A first use must work without it."""

import subprocess
import sys

import pytest

import wal
from support.logs import HANG
from support.replicas import replicator, values
from wal.stores import DirectoryStore

PROGRAM = """
import atexit, pathlib, threading, wal

URL = pathlib.Path("store").absolute().as_uri()

def queue(location="jobs"):
    with wal.Queue(location) as jobs:
        jobs.put(b"done")
        with jobs.take() as job:
            print(job.decode())

def queue_in_store():
    import wal.stores
    queue(wal.stores.MemoryStore())

def replica():
    with wal.open("log") as log:
        log.append(b"done")
    wal.Replicator("log", URL).close()
    wal.restore(URL, "restored")
    show("restored")

def restore():
    wal.restore(URL, "restored")
    print("done")

def in_asyncio():
    import asyncio, wal.aio

    async def append():
        async with wal.aio.open("log") as log:
            await log.append(b"done")

    asyncio.run(append())
    show("log")

def show(path):
    with wal.open(path, "r") as log:
        print(*[value.decode() for _, value in log])

def in_thread(work):
    threading.Thread(target=lambda: (threading.main_thread().join(), work())).start()

"""


def output_of(start, directory):
    command = [sys.executable, "-c", PROGRAM + start]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=HANG, check=False)
    return done.stdout, done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "start",
    [
        "atexit.register(queue)",
        "atexit.register(queue_in_store)",
        "in_thread(queue)",
        "in_thread(queue_in_store)",
        "in_thread(replica)",
        "in_thread(in_asyncio)",
    ],
)
def test_a_first_use_works_after_the_main_thread_has_ended(memory, start):
    assert output_of(start, memory) == ("done\n", "")


def test_a_large_restore_works_after_the_main_thread_has_ended(memory, monkeypatch):
    """A file of more than four blobs is normally downloaded by a pool. This segment has over ten."""
    monkeypatch.setattr("wal._backup.replication.replica_writer.BLOB_BYTES", 1000)
    with wal.open(memory / "log") as log:
        log.extend([bytes([number]) * 1000 for number in range(10)])
    replicator(memory / "log", DirectoryStore(memory / "store")).close()
    assert output_of("in_thread(restore)", memory) == ("done\n", "")
    assert values(memory / "restored") == values(memory / "log")
