"""Once the main thread has ended, Python refuses to import its pool of threads. A first use must work without it."""

import subprocess
import sys

import pytest

from support.logs import HANG

pytestmark = [pytest.mark.slow, pytest.mark.newest_python]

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
    command = [sys.executable, "-c", PROGRAM + start]
    done = subprocess.run(command, cwd=memory, capture_output=True, text=True, timeout=HANG, check=False)
    assert (done.stdout, done.stderr) == ("done\n", "")
