"""Locks, waiting and timeouts under signals, green threads and a frozen clock."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.util import find_spec
from itertools import count

import pytest

from support.interrupts import Interrupt
from support.logs import HANG
from wal._disk.threads import Lock, RLock


@pytest.mark.parametrize("new_lock", [Lock, RLock])
def test_an_interrupt_never_leaks_a_lock(new_lock):
    with ThreadPoolExecutor(1) as other:
        for number in count(1):
            lock = new_lock()
            with suppress(KeyboardInterrupt), Interrupt(number) as interrupt, lock:
                pass
            assert other.submit(lock.acquire, False).result()
            if interrupt.missed:
                break


TIMEOUTS = """
import contextlib, wal
from wal.stores import MemoryStore
for location in "log", MemoryStore():
    with wal.open(location, keep=wal.Keep(consumed=True, bytes=10**6, wait_s=0.02)) as log:
        assert list(log.follow(timeout_s=0.02)) == []
        with wal.consumer(location, "c") as consumer:
            assert consumer.poll(timeout_s=0.02) == []
        with contextlib.suppress(wal.LogFullError):
            while True:
                log.append(bytes(300_000))
with wal.Queue("queue") as queue, contextlib.suppress(TimeoutError), queue.take(timeout_s=0.02):
    raise AssertionError
with wal.WAL.create("wal"), wal.WALReader("wal").follow(timeout_s=0.02) as follower:
    list(follower)
"""

GREEN_THREADS = """
import time
from wal.testing import SimulatedDisk

class Slow(SimulatedDisk):
    def fdatasync(self, fd):
        time.sleep(0.001)

wal._segments.directory.commit.MAX_SLEEP_S = 1000
disk = Slow()
with wal.WAL.create(disk.top / "wal", fs=disk) as log:
    assert len(list(Pool().imap(log.save_state, map(wal.CommitState, range(1, 9))))) == 8
for location in "followed", MemoryStore():
    with wal.open(location) as log:
        spawn_after(0.02, log.append, b"value")
        assert next(log.follow()) == (1, b"value")
with wal.Queue("queue") as queue:
    spawn_after(0.02, queue.put, b"job")
    queue.run(lambda job: queue.close(), workers=2)
with wal.open("log"), wal.Replicator("log", MemoryStore()):
    time.sleep(0.02)
"""

GREEN_TIMEOUT = """
import wal
from wal._values.local import shared_writer

shared_writer.TURN_S = -1  # pause before each append
with wal.open("log") as log:
    last = log.append(b"value")
    with Timeout(0, False):
        while True:
            last = log.append(b"value")
    assert log.append(b"value") == last + 1
"""

PATCHES = {
    "eventlet": """
import eventlet; eventlet.monkey_patch()
from eventlet import GreenPool as Pool, Timeout, spawn_after
""",
    "gevent": """
from gevent import monkey; monkey.patch_all()
from gevent import Timeout, spawn_later as spawn_after
from gevent.pool import Pool
""",
}

REAL_THREADS = """
import asyncio, time, wal.aio

async def main():
    async with wal.aio.open("log") as log:
        for index in 1, 2, 3:
            await asyncio.sleep(0.02)  # so that the thread has to wait for the call
            assert await log.append(b"value") == index

asyncio.run(main())
with wal.WAL.create("wal") as log, wal.Batcher(log) as saves:
    for index in 1, 2, 3:
        time.sleep(0.02)
        assert saves.save(wal.Entry(wal.NEXT)) == index
with wal.Queue("queue") as queue:
    queue.put(b"job")
    queue.run(lambda job: queue.close(), workers=2)
"""

WAITS = {
    "queue": """
queue = wal.Queue("queue")
def wait(): queue.run(lambda job: queue.close())
def feed(): queue.put(b"job")
""",
    "remote follower": """
store = MemoryStore()
storage = wal.open_storage(store)[0]
def wait(): assert next(wal.open_reader(store).follow(1)).value.index == 1
def feed(): storage.save(None, [wal.Entry(1)])
""",
}

PAUSE_IN_THE_HUB = """
import os; os.environ["EVENTLET_HUB"] = "asyncio"
import eventlet; eventlet.monkey_patch(thread=False)
from eventlet.asyncio import spawn_for_awaitable
from wal._aio import lending

async def main():
    lending._pause()

spawn_for_awaitable(main()).wait()
"""

SLOW_HANDLERS = """
import signal, time, wal
from wal.stores import MemoryStore

store = MemoryStore()
with wal.open_storage(store)[0] as storage:
    storage.save(None, [wal.Entry(1)])
    signal.signal(signal.SIGALRM, lambda *_: time.sleep(0.1))
    with wal.open_reader(store).follow(1, timeout_s=0.05) as records:
        next(records)
        signal.setitimer(signal.ITIMER_REAL, 0.025)
        assert list(records) == []
"""


def run(program, directory):
    done = subprocess.run([sys.executable, "-c", program], cwd=directory, timeout=HANG, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("before", ["", "from wal import *"], ids=["imported while frozen", "imported before"])
@pytest.mark.proof
def test_timeouts_expire_while_the_clock_is_frozen(tmp_path, before):
    pytest.importorskip("freezegun")
    run(f"{before}\nimport freezegun; freezegun.freeze_time('2026-01-01').start()" + TIMEOUTS, tmp_path)


@pytest.fixture(params=PATCHES)
def patches(request):
    if not find_spec(request.param):
        pytest.skip(f"{request.param} is not installed")
    return PATCHES[request.param]


@pytest.mark.proof
def test_waiting_yields_to_other_green_threads(tmp_path, patches):
    run(patches + TIMEOUTS + GREEN_THREADS, tmp_path)


@pytest.mark.slow
def test_the_timeout_of_a_green_thread_does_not_stop_a_busy_log(tmp_path, patches):
    run(patches + GREEN_TIMEOUT, tmp_path)


@pytest.mark.skipif(not find_spec("gevent"), reason="gevent is not installed")
@pytest.mark.slow
@pytest.mark.parametrize("before", ["", "import wal.aio"], ids=["imported after the patches", "imported before"])
def test_real_threads_wake_each_other_if_gevent_has_patched_everything_else(tmp_path, before):
    patches = "from gevent import monkey; monkey.patch_all(thread=False, select=False)"
    run(f"{before}\n{patches}" + REAL_THREADS, tmp_path)


@pytest.mark.skipif(not find_spec("gevent"), reason="gevent is not installed")
@pytest.mark.slow
@pytest.mark.parametrize("kind", WAITS)
@pytest.mark.parametrize(
    "start",
    ["spawn(feed); wait()", "waiting = spawn(wait); spawn(feed); waiting.get()"],
    ids=["in the main greenlet", "in another greenlet"],
)
def test_a_wait_lets_greenlets_run_if_gevent_has_left_threads_alone(tmp_path, kind, start):
    patches = "from gevent import monkey, spawn; monkey.patch_all(thread=False, select=False)"
    run(f"{patches}\nimport wal\nfrom wal.stores import MemoryStore{WAITS[kind]}{start}", tmp_path)


@pytest.mark.skipif(not find_spec("gevent"), reason="gevent is not installed")
def test_a_wait_blocks_instead_of_spinning_if_no_greenlet_has_work(tmp_path):
    patches = "from gevent import monkey; monkey.patch_all(thread=False)"
    run(f"{patches}\nfrom wal._disk.threads import yield_to_greenlets\nassert yield_to_greenlets(5) == 5", tmp_path)


@pytest.mark.skipif(not find_spec("eventlet"), reason="eventlet is not installed")
@pytest.mark.posix("a loop never pauses on Windows")
@pytest.mark.slow
def test_a_busy_loop_can_pause_in_the_asyncio_hub_of_eventlet(tmp_path):
    run(PAUSE_IN_THE_HUB, tmp_path)


@pytest.mark.posix("setitimer")
@pytest.mark.slow(everywhere=True)
def test_a_remote_follower_goes_on_although_signal_handlers_use_up_its_waits(tmp_path):
    run(SLOW_HANDLERS, tmp_path)
