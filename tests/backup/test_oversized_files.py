"""A small file that damage has made huge does not exhaust the memory of a writer, a replicator or wal ls."""

import json
import os
import tracemalloc
from contextlib import contextmanager, suppress

import pytest

import wal
from support.commands import run
from support.replicas import replicator
from wal.stores import MemoryStore

pytestmark = pytest.mark.slow

HUGE = 32 << 20


@contextmanager
def enlarged(file):
    """Make a file huge, and check that the block does not read it whole."""
    run("ls", "--help")  # so that the imports of the command do not count
    os.truncate(file, HUGE)
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < HUGE / 2
    finally:
        tracemalloc.stop()


def test_a_huge_clock_file_does_not_stop_retention(memory, clock):
    with wal.open(memory, keep=wal.Keep(seconds=100)) as log:
        log.append(b"old")
    with enlarged(memory / "clock"):
        clock.now += 1000
        with wal.open(memory, keep=wal.Keep(seconds=100)) as log:
            log.append(b"new")
        assert list(wal.open(memory, "r")) == [(2, b"new")]


def test_a_huge_file_of_a_replica_still_retains_what_the_replica_lacks(memory):
    path, store = memory / "log", MemoryStore()
    with wal.open(path) as log:
        log.append(b"copied")
        replicator(path, store).close()
        log.append(b"not copied")
        with enlarged(next(path.glob("copied-*"))):
            log.trim(3)
            assert json.loads(run("ls", "--json", path)[1])["last_index"] == 2
            replicator(path, store).close()
    wal.restore(store, memory / "restored")
    assert list(wal.open(memory / "restored", "r")) == [(1, b"copied"), (2, b"not copied")]


def test_a_huge_file_of_attempts_keeps_its_counts(memory):
    def fail_once():
        with wal.Queue(memory, attempts=2, retry_delay_s=0) as queue, suppress(ValueError), queue.take():
            raise ValueError("no")

    with wal.Queue(memory) as queue:
        queue.put(b"job")
    fail_once()
    with enlarged(memory / "attempts"):
        assert json.loads(run("ls", "--json", memory)[1])["queue"]["retried"] == 1
        fail_once()
    with wal.Queue(memory) as queue:
        assert [failed.job for failed in queue.failed()] == [b"job"]
