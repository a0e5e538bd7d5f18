"""Crashes and poison jobs."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

import wal
from support.logs import HANG, comes_to_its_end, open_descriptors
from support.processes import fork
from support.queues import is_empty, take
from support.servers import Postgres


@pytest.mark.posix("fork")
def test_a_crash_counts_as_an_attempt(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"segfault", b"good")
    taken = []
    for _ in range(3):
        reader, writer = os.pipe()
        child = fork()
        if child == 0:
            with wal.Queue(path, attempts=2) as queue, queue.take(timeout_s=30) as job:
                os.write(writer, job)
                os.kill(os.getpid(), 9)
        os.close(writer)
        taken.append(os.read(reader, 100))
        os.close(reader)
        os.waitpid(child, 0)
    assert taken == [b"segfault", b"segfault", b"good"]
    with wal.Queue(path, attempts=2) as queue:
        assert take(queue) == b"good"
        assert [(failed.job, failed.error) for failed in queue.failed()] == [
            (b"segfault", "the process ended during attempt 2")
        ]


POISON = """
import os, sys, threading, time, wal
from contextlib import suppress

def work():
    while len(queue):
        with suppress(TimeoutError), queue.take(timeout_s=0.05) as job:
            together.wait()
            if job == b"poison":
                os._exit(1)
            if together.parties > 1:
                time.sleep(60)  # until the process ends
            print(job.decode(), flush=True)

queue, together = wal.Queue(sys.argv[1], attempts=5, retry_delay_s=0), threading.Barrier(int(sys.argv[2]))
threads = [threading.Thread(target=work) for _ in range(3)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
"""


@pytest.mark.proof
def test_a_job_that_kills_the_process_does_not_use_up_the_attempts_of_others(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"poison", b"good 1", b"good 2")
    runs = [
        subprocess.run([sys.executable, "-c", POISON, path, together], capture_output=True, text=True, timeout=HANG)
        for together in ["3"] * 5 + ["1"] * 2
    ]
    assert [run.returncode for run in runs] == [1] * 6 + [0]
    assert [run.stdout for run in runs] == [""] * 6 + ["good 1\ngood 2\n"], "each is done once"
    assert "one more attempt, one at a time: 1, 2, 3\n" in runs[5].stderr
    with wal.Queue(path) as queue:
        assert [failed.job for failed in queue.failed()] == [b"poison"]
        assert len(queue) == 0


@pytest.mark.proof
def test_a_process_that_is_killed_again_and_again_does_not_use_up_all_attempts(path: Path) -> None:
    script = """
import os, sys, wal
with wal.Queue(sys.argv[1], attempts=4, retry_delay_s=600) as queue, queue.take(timeout_s=0):
    os._exit(1)
"""
    with wal.Queue(path) as queue:
        queue.put(b"good")
    runs = [subprocess.run([sys.executable, "-c", script, path], capture_output=True, text=True) for _ in range(5)]
    assert [run.returncode for run in runs[:2]] == [1, 1], "the first time, the job comes again at once"
    assert "TimeoutError" in runs[2].stderr
    with wal.Queue(path, retry_delay_s=0) as queue:
        assert queue.failed() == []
        assert take(queue) == b"good"


def test_a_crash_puts_no_job_aside_that_was_not_alone(path: Path) -> None:
    """Also if the earlier attempts have failed in another way."""
    script = """
import os, sys, threading, wal

def work(job):
    if job not in tried:
        tried.add(job)
        raise ConnectionError("an outage")
    together.wait()
    os._exit(1)

together, tried = threading.Barrier(3), set()
wal.Queue(sys.argv[1], attempts=2, retry_delay_s=0).run(work, workers=3)
"""
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b", b"c")
    subprocess.run([sys.executable, "-c", script, path], stderr=subprocess.DEVNULL)
    with wal.Queue(path, attempts=2) as queue:
        assert [take(queue) for _ in range(3)] == [b"a", b"b", b"c"]
        assert queue.failed() == []


BATCH = """
import os, sys, wal

with wal.Queue(sys.argv[1], attempts=1) as queue:
    with queue.take() as first, queue.take({timeout_s}) as second:
        os._exit(1)
"""


def test_a_clean_stop_blames_no_job_for_an_earlier_crash(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b", b"c")
    subprocess.run([sys.executable, "-c", BATCH.format(timeout_s=None), path])
    for job in b"a", b"b", b"c":
        with wal.Queue(path, attempts=1) as queue:
            assert take(queue) == job
            assert queue.failed() == []


def test_a_thread_that_holds_a_job_gets_another_one_after_a_crash(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b", b"c")
    subprocess.run([sys.executable, "-c", BATCH.format(timeout_s=None), path])
    with wal.Queue(path, attempts=1) as queue:
        got: list[bytes] = []

        def take_two() -> None:
            with queue.take() as first, queue.take() as second:
                got.extend([first, second])

        assert comes_to_its_end(take_two)
        assert got == [b"a", b"b"]
        assert take(queue) == b"c"
        assert queue.failed() == []


@pytest.mark.slow(everywhere=True)
def test_a_thread_that_takes_what_is_there_gets_one_job_after_a_crash(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a", b"b")
    subprocess.run([sys.executable, "-c", BATCH.format(timeout_s=HANG), path])
    with wal.Queue(path, attempts=1) as queue:
        for index, job in (1, b"a"), (2, b"b"):
            with queue.take() as first:
                assert first == job
                with pytest.raises(TimeoutError, match=f"Job {index} must finish first"), queue.take(timeout_s=0.1):
                    pass


WORKER = """
import os, sys, time, wal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

def work():
    while len(queue):
        with suppress(TimeoutError):
            with queue.take(0.05) as job:
                os.write(1, b"started %s\\n" % job)
                time.sleep(0.002)
                if job == b"poison":
                    os.kill(os.getpid(), 9)
            os.write(1, b"done %s\\n" % job)

with wal.Queue(sys.argv[1], attempts=3) as queue, ThreadPoolExecutor(4) as pool:
    for thread in [pool.submit(work) for _ in range(4)]:
        thread.result()
"""


@pytest.mark.parametrize("place", ["directory", "postgres"])
@pytest.mark.proof
def test_a_killed_owner_repeats_only_what_was_in_progress(
    place: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    """A job that kills each of them is dead-lettered, and its attempts are counted from one owner to the next."""
    url = (tmp_path / "jobs").as_uri()
    if place == "postgres":
        server: Postgres = request.getfixturevalue("postgres")
        url = f"{server.url}?log=killed-owners"
    jobs = [b"%d" % number for number in range(40)]
    with wal.Queue(url) as queue:
        queue.put(*jobs[:20], b"poison", *jobs[20:])
    started: Counter[bytes] = Counter()
    done: set[bytes] = set()
    returncodes: list[int] = []
    while returncodes[-1:] != [0]:
        with subprocess.Popen([sys.executable, "-c", WORKER, url], stdout=subprocess.PIPE) as worker:
            assert worker.stdout
            for line in worker.stdout:
                event, job = line.split()
                if event == b"done":
                    done.add(job)
                else:
                    assert job not in done, "it was done, and delivered again"
                    started[job] += 1
        returncodes.append(worker.returncode)
    assert started.keys() == {*jobs, b"poison"}
    assert list(map(abs, returncodes)) == [9] * started[b"poison"] + [0]
    assert started[b"poison"] in (3, 4), "once more, if it was not alone the third time"
    with wal.Queue(url, attempts=3, retry_delay_s=0) as queue:
        assert is_empty(queue)
        assert [failed.job for failed in queue.failed()] == [b"poison"]


def test_a_damaged_queue_leaves_no_descriptor_open(path: Path) -> None:
    with wal.Queue(path) as queue:
        queue.put(b"a job")
    (segment,) = path.glob("*.wal")
    segment.write_bytes(segment.read_bytes().replace(b"a job", b"a jab"))
    before = set(open_descriptors())
    with wal.Queue(path) as queue, pytest.raises(wal.CorruptionError) as caught:
        take(queue)
    assert set(open_descriptors()) <= before, f"{caught.value} keeps them open"
