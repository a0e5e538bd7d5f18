"""
Writers, consumers, and workers are killed with ``kill -9``, in any combination: at any time, and at any system call.

All processes report to one file. So the order of the reports is the order of what they did.
"""

from __future__ import annotations

import os
import random
import signal
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

import wal
from support.faults import Mortal
from support.processes import fork
from wal._values.log import Log

pytestmark = pytest.mark.proof

Report = Callable[[str], object]
Actor = Callable[[Path, str, Report], None]
"""Does its work until it is killed. The second argument is unique for each process."""


def run(path: Path, actors: list[Actor], kills: int, seed: int) -> list[list[str]]:
    """Keep each actor running while processes are killed, and return the words of all reports."""
    rng = random.Random(seed)
    reports = os.open(path.parent / "reports", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    running: dict[int, Actor] = {}
    started = 0

    def start(actor: Actor) -> None:
        nonlocal started
        started += 1
        process = fork()
        if process == 0:
            try:
                actor(path, str(started), lambda line: os.write(reports, f"\n{line} .".encode()))
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        running[process] = actor

    try:
        for actor in actors:
            start(actor)
        while started < kills:
            time.sleep(rng.uniform(0, 0.04))
            for process in rng.sample(sorted(running), rng.choice([0, 1, 1, len(running)])):
                os.kill(process, signal.SIGKILL)
            for process, actor in list(running.items()):
                ended, status = os.waitpid(process, os.WNOHANG)
                if ended:
                    del running[process]
                    assert os.WIFSIGNALED(status), "a process has failed before it was killed"
                    start(actor)
    finally:
        for process in running:
            os.kill(process, signal.SIGKILL)
            os.waitpid(process, 0)
        os.close(reports)
    lines = (path.parent / "reports").read_text().splitlines()
    return [line.split()[:-1] for line in lines if line.endswith(" .")]  # a kill can interrupt a report


# ------------------------------------------------------------------------------------------------------ consumers


def write(path: Path, me: str, report: Report) -> None:
    rng = random.Random(me)
    keep, sync = wal.Keep(consumed=True), rng.random() < 0.6
    log: Log[bytes] = Log(path, None, keep=keep, sync=sync, segment_bytes=20_000, fs=Mortal(rng, 0.002))
    with log:
        for number in range(1 << 60):
            values = [f"{me}.{number}.{place}" for place in range(rng.choice([1, 3, 50]))]
            indexes = log.extend([value.encode().ljust(rng.choice([0, 100])) for value in values])
            report(f"saved {indexes[0]} {' '.join(values)}")
            time.sleep(0.001)


def consume(name: str) -> Actor:
    def consume(path: Path, me: str, report: Report) -> None:
        rng = random.Random(me)
        events: wal.Consumer[bytes] = wal.Consumer(path, name, None, "oldest", missing_ok=True, fs=Mortal(rng, 0.01))
        with events:
            report(f"started {name} {events.position}")
            while True:
                if found := events.poll(rng.choice([1, 20, 1000])):
                    first = events.position + 1
                    assert [index for index, _ in found] == list(range(first, first + len(found)))
                    report(f"read {name} {first} {' '.join(value.decode().strip() for _, value in found)}")
                if rng.random() < 0.7:
                    events.commit(events.position + len(found))
                    report(f"committed {name} {events.position}")

    return consume


def test_no_kill_makes_a_consumer_skip_a_value(
    memory: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    path, kills = memory / "log", effort(quick=60, full=2000, deep=50_000)
    names = ["a", "b", "c"]
    for name in names:  # before the writers, which remove what all consumers have read
        wal.consumer(path, name, missing_ok=True).close()
    reports = run(path, [write, write, *map(consume, names)], kills, seed=1)

    with wal.open(path):
        pass  # publishes what a killed writer has saved
    for name in names:  # read the rest
        with wal.consumer(path, name) as events:
            reports.append(["started", name, str(events.position)])
            while found := events.poll(timeout_s=0):
                reports.append(["read", name, str(found[0][0]), *(value.decode().strip() for _, value in found)])
                events.commit(found[-1][0])

    saved: set[tuple[int, str]] = set()  # not keyed by index, which a lost value would share with the next
    read: dict[str, dict[int, str]] = {name: {} for name in names}
    committed = dict.fromkeys(names, 0)
    for what, *words in reports:
        if what == "saved":
            saved.update(enumerate(words[1:], int(words[0])))
            continue
        name, index = words[0], int(words[1])
        if what == "read":
            assert index <= len(read[name]) + 1, "a value was skipped"
            for place, value in enumerate(words[2:], index):
                assert read[name].setdefault(place, value) == value
        else:
            assert committed[name] <= index <= len(read[name]), "a commit was lost, or too much was committed"
            committed[name] = index
    for name in names:
        assert saved <= read[name].items(), "an acknowledged value is missing"
        assert len(set(read[name].values())) == len(read[name]), "a value was saved twice"
    count(kills=kills, values_consumed=sum(map(len, read.values())))


# ---------------------------------------------------------------------------------------------------------- jobs


def put(path: Path, me: str, report: Report) -> None:
    rng = random.Random(me)
    fs = Mortal(rng, 0.002)
    with wal.Queue(path, fs=fs) as queue:
        for number in range(1 << 60):
            jobs = [f"{me}.{number}.{place}" for place in range(rng.choice([1, 1, 5]))]
            queue.put(*(job.encode().ljust(100) for job in jobs))
            report(f"put {' '.join(jobs)}")
            time.sleep(0.001)


def work(path: Path, me: str, report: Report) -> None:
    """Take jobs with several threads. Some jobs fail at first, and the first one never ends."""

    def work(number: int) -> None:
        rng = random.Random(f"{me} {number}")
        while True:
            with suppress(ValueError):
                with queue.take() as data:
                    job = data.decode().strip()
                    report(f"started {job}")
                    if number == 0:
                        time.sleep(1000)
                    if rng.random() < 0.1:
                        raise ValueError(job)
                    report(f"worked {job}")
                report(f"done {job}")

    fs = Mortal(random.Random(me), 0.002)
    with wal.Queue(path, attempts=1 << 30, retry_delay_s=0, fs=fs) as queue:
        while True:
            try:
                with queue.take() as data:
                    report(f"started {data.decode().strip()}")
                    report(f"worked {data.decode().strip()}")
                break
            except wal.WALLockedError:
                time.sleep(0.01)  # another process takes the jobs; when it is killed, this one does
        threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        raise AssertionError("a worker has failed")


@pytest.fixture
def _small_segments(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 10_000)
    yield


@pytest.mark.usefixtures("_small_segments")
def test_no_kill_loses_a_job_or_repeats_one_that_is_done(
    memory: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    path, kills = memory / "jobs", effort(quick=60, full=2000, deep=50_000)
    reports = run(path, [put, put, work, work], kills, seed=2)
    with wal.Queue(path, attempts=1 << 30, retry_delay_s=0) as queue:
        with suppress(TimeoutError):
            while True:
                with queue.take(timeout_s=0) as data:
                    job = data.decode().strip()
                    reports += [["started", job], ["worked", job]]
        assert queue.failed() == []
    jobs: dict[str, set[str]] = {"put": set(), "started": set(), "worked": set(), "done": set()}
    for what, *names in reports:
        assert what != "started" or names[0] not in jobs["done"], "a job was delivered again after it was done"
        jobs[what].update(names)
    assert jobs["put"] <= jobs["worked"], "an acknowledged job was lost"
    assert jobs["started"] == jobs["worked"], "a job was interrupted, and not delivered again"
    count(kills=kills, jobs=len(jobs["worked"]))
