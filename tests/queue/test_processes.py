"""Several processes on one queue."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import pytest

import wal
from support.locks import holder_pattern
from support.logs import comes_to_its_end
from support.processes import Child, fork
from support.queues import take
from wal._disk.files import OPERATING_SYSTEM
from wal._segments.directory.directory import CHECK_S


@pytest.mark.posix("fork")
def test_every_process_can_put_and_one_takes(local_queue: wal.Queue[bytes]) -> None:
    local_queue.put(b"1")
    assert take(local_queue) == b"1"
    child = fork()
    if child == 0:
        status = 1
        try:
            local_queue.put(b"2")
            with wal.Queue(local_queue.path) as other:
                other.put(b"3")
                for each in (local_queue, other):
                    with pytest.raises(wal.WALLockedError, match=f"{holder_pattern(os.getppid())} takes the jobs"):
                        take(each)
            local_queue.close()
            status = 0
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0
    assert [take(local_queue), take(local_queue)] == [b"2", b"3"]


@pytest.mark.posix("fork")
def test_a_child_forked_while_a_thread_opens_the_queue_can_take_a_job(local_queue: wal.Queue[bytes]) -> None:
    outcomes: list[str] = []
    local_queue.put(b"job")
    with local_queue._session._opening, Child(partial(take, local_queue)) as child:
        assert comes_to_its_end(lambda: outcomes.append(child.wait()))
    assert outcomes == ["b'job'"]


@pytest.mark.posix("fork")
def test_a_forked_child_cannot_finish_the_job_of_its_parent(queue: wal.Queue[bytes]) -> None:
    queue.put(b"job")
    block = queue.take()
    block.__enter__()
    with Child(lambda: block.__exit__(None, None, None)) as child:
        assert child.wait() == "WALClosedError"
    assert len(queue) == 1
    block.__exit__(None, None, None)
    assert len(queue) == 0


FAIL = """
import resource, signal, sys, wal

queue = wal.Queue(sys.argv[1])
signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
resource.setrlimit(resource.RLIMIT_FSIZE, (70_000, resource.RLIM_INFINITY))
queue.put(bytes(100_000))
"""


@pytest.mark.posix("RLIMIT_FSIZE")
def test_a_process_that_waits_for_jobs_survives_a_failure_of_another(path: Path) -> None:
    """The next one that opens the queue continues it, and no other has to close it."""
    with wal.Queue(path) as queue:
        failed = subprocess.run([sys.executable, "-c", FAIL, str(path)], capture_output=True, text=True)
        assert "WALFailedError" in failed.stderr
        with wal.Queue(path) as other:
            other.put(b"1")
        assert take(queue) == b"1"


@pytest.mark.posix("deleting an open file frees its name")
def test_a_dispatcher_stops_if_another_process_may_take_jobs_too(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b")
        assert take(queue) == b"a"
        OPERATING_SYSTEM.unlink(path / "attempts")
        time.sleep(CHECK_S)
        with pytest.raises(wal.WALFailedError, match="replaced, or deleted"):
            take(queue)
