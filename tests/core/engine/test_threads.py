"""Locks, waiting and timeouts under signals, green threads and a frozen clock."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.util import find_spec
from itertools import count

import pytest

from support.logs import HANG, Interrupt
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

wal._core.engine.commit.MAX_SLEEP_S = 1000
disk = Slow()
with wal.WAL.create(disk.top / "wal", fs=disk) as log:
    assert len(list(eventlet.GreenPool().imap(log.save_state, map(wal.CommitState, range(1, 9))))) == 8
for location in "followed", MemoryStore():
    with wal.open(location) as log:
        eventlet.spawn_after(0.02, log.append, b"value")
        assert next(log.follow()) == (1, b"value")
with wal.Queue("queue") as queue:
    eventlet.spawn_after(0.02, queue.put, b"job")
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
    with eventlet.Timeout(0, False):
        while True:
            last = log.append(b"value")
    assert log.append(b"value") == last + 1
"""


def run(program, directory):
    done = subprocess.run([sys.executable, "-c", program], cwd=directory, timeout=HANG, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("before", ["", "from wal import *"], ids=["imported while frozen", "imported before"])
@pytest.mark.proof
def test_timeouts_expire_while_the_clock_is_frozen(tmp_path, before):
    pytest.importorskip("freezegun")
    run(f"{before}\nimport freezegun; freezegun.freeze_time('2026-01-01').start()" + TIMEOUTS, tmp_path)


@pytest.mark.skipif(not find_spec("eventlet"), reason="eventlet is not installed")
@pytest.mark.proof
def test_waiting_yields_to_other_green_threads(tmp_path):
    run("import eventlet; eventlet.monkey_patch()" + TIMEOUTS + GREEN_THREADS, tmp_path)


@pytest.mark.skipif(not find_spec("eventlet"), reason="eventlet is not installed")
@pytest.mark.slow
def test_the_timeout_of_a_green_thread_does_not_stop_a_busy_log(tmp_path):
    run("import eventlet; eventlet.monkey_patch()" + GREEN_TIMEOUT, tmp_path)
