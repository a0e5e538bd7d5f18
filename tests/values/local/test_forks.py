"""A log in a directory, used across a fork."""

from __future__ import annotations

import ctypes
import os
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

import wal
from support.processes import Child, fork
from support.value_logs import small, values
from wal._disk.files import OperatingSystem
from wal._disk.forks import call_in_child


@pytest.mark.posix("fork")
def test_a_forked_child_appends_to_the_log_of_its_parent(path: Path) -> None:
    """While threads of the parent append, too."""
    stop = threading.Event()
    with small(path) as log:

        def append() -> None:
            while not stop.is_set():
                log.append(b"parent")

        def append_in_child() -> None:
            for _ in range(50):
                log.append(b"child")
            log.close()

        threads = [threading.Thread(target=append) for _ in range(3)]
        for thread in threads:
            thread.start()
        try:
            children = [Child(append_in_child) for _ in range(4)]
            for child in children:
                with child:
                    assert child.wait() == "None"
        finally:
            stop.set()
            for thread in threads:
                thread.join()
        assert values(log).count(b"child") == 200


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("fork")
def test_a_fork_that_python_does_not_know_of_mixes_nothing(path: Path) -> None:
    """uWSGI does that, with its default settings. Parent and child would have the same lock."""
    with wal.open(path) as log, wal.Queue(path / "queue") as queue, wal.consumer(path, "reader") as reader:
        log.append(b"parent")
        queue.put(b"parent")
        reader.poll()
        children = []
        for _ in range(3):
            child = ctypes.PyDLL(None).fork()
            if not child:
                code = 1
                with suppress(BaseException):
                    for _ in range(100):
                        log.append(b"child")
                        queue.put(b"child")
                    with suppress(wal.WALClosedError):
                        reader.commit(0)
                        os._exit(2)
                    code = 0
                os._exit(code)
            children.append(child)
        for _ in range(100):
            log.append(b"parent")
        assert [os.waitpid(child, 0)[1] for child in children] == [0] * 3
        assert Counter(values(log)) == {b"parent": 101, b"child": 300}
        assert len(queue) == 301


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("fork")
def test_threads_of_a_child_can_append_at_once_after_such_a_fork(path: Path) -> None:
    class Other:
        """Another owner, for which the child has more to do."""

    other = Other()
    call_in_child(other, lambda _: time.sleep(0.2))
    with wal.open(path) as log:
        child = ctypes.PyDLL(None).fork()
        if not child:
            code = 1
            with suppress(BaseException):
                with ThreadPoolExecutor(3) as pool:
                    code = sorted(pool.map(log.append, [b"child"] * 3)) != [1, 2, 3]
            os._exit(code)
        assert os.waitpid(child, 0)[1] == 0


@pytest.mark.posix("fork")
def test_what_a_child_opens_after_such_a_fork_stays_open(path: Path) -> None:
    with wal.open(path) as log:
        log.append(b"parent")
        child = ctypes.PyDLL(None).fork()
        if not child:
            code = 1
            with suppress(BaseException), wal.consumer(path, "child") as reader:
                log.append(b"child")
                reader.commit(reader.poll()[-1][0])
                code = 0
            os._exit(code)
        assert os.waitpid(child, 0)[1] == 0


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("is_opening", [False, True])
@pytest.mark.posix("fork")
def test_a_dead_parent_does_not_keep_its_lock(path: Path, is_opening: bool) -> None:
    """Although its idle child has inherited all descriptors, maybe while another thread was opening the log."""
    read, write = os.pipe()
    locked = threading.Event()

    class Slow(OperatingSystem):
        def relock_directory(self, fd: int) -> None:
            super().relock_directory(fd)
            locked.set()
            time.sleep(60)

    parent = fork()
    if parent == 0:
        log = small(path)
        log.append(b"parent")
        assert log._backend._writer
        if is_opening:
            threading.Thread(target=small, args=[path], kwargs={"fs": Slow()}).start()
            locked.wait()
        else:
            OperatingSystem().relock_directory(log._backend._writer._directory.fd)
        if fork() == 0:
            os.write(write, b"%d" % os.getpid())
        time.sleep(60)
        os._exit(0)
    idle = int(os.read(read, 10))
    try:
        os.kill(parent, signal.SIGKILL)
        os.waitpid(parent, 0)
        with small(path) as log:
            assert log.append(b"stranger") == 2
    finally:
        os.kill(idle, signal.SIGKILL)
