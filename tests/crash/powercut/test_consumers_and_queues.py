"""
Consumers and queues on real file systems, and the power fails. See ``cuts``.

Two processes work at the same time, and are killed now and then.
"""

from __future__ import annotations

import time
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

import wal
from crash.powercut.cuts import Note, Work, cut_power
from crash.powercut.disks import CANNOT_DELETE, TYPES, why_not
from support.faults import Mortal
from support.processes import Child, in_child
from wal._disk.files import OPERATING_SYSTEM, FileSystem
from wal._queue.attempts import Job
from wal._queue.dispatcher import Dispatcher
from wal._values.log import Log, Pending
from wal._values.owned_file import OwnedFile

pytestmark = [pytest.mark.proof, pytest.mark.skipif(bool(why_not()), reason=f"no disks to record: {why_not()}")]

SEGMENT_BYTES = 10_000
SIZES = 20, 100, 100, 700, 3000, 12_000
KILLS = 0.003
"""How likely it is that a process dies at a system call."""


def run_together(lives: int, *programs: Callable[[int], None]) -> None:
    """Run each program in a process of its own, and start it again after it has ended or was killed."""

    def run(program: Callable[[int], None], life: int) -> None:
        try:
            program(life)
        except BaseException:
            traceback.print_exc()
            raise

    def run_again(program: Callable[[int], None]) -> None:
        for life in range(lives):
            assert in_child(partial(run, program, life)) in ("None", "")  # it was killed

    children = [Child(partial(run_again, program)) for program in programs]
    assert [child.wait() for child in children] == ["None"] * len(programs)


class Consumers(Work):
    """A log that keeps what its consumers need."""

    NAMES = "a", "b", "c"

    def __init__(self, steps: int) -> None:
        super().__init__()
        self.steps = steps

    @staticmethod
    def value(index: int) -> bytes:
        """Return a value whose length depends on its index."""
        return (b"%d " % index * SIZES[index % len(SIZES)])[: SIZES[index % len(SIZES)]]

    def live(self, path: Path, note: Note) -> None:
        """Append and consume."""
        run_together(3, partial(self.append, path, note), partial(self.consume, path, note))

    def append(self, path: Path, note: Note, life: int) -> None:
        """Append values."""
        rng = Random(life)
        log: Log[bytes] = Log(
            path, None, keep=wal.Keep(consumed=True), segment_bytes=SEGMENT_BYTES, fs=Mortal(rng, KILLS)
        )
        with log:
            last = log.last_index
            note("done", "value", last)
            for _ in range(self.steps):
                new = range(last + 1, last + 1 + rng.choice((1, 1, 3, 10)))
                note("begun", "value", new[-1])
                assert log.extend(map(self.value, new)) == new
                note("done", "value", new[-1])
                last = new[-1]

    def consume(self, path: Path, note: Note, life: int) -> None:
        """Poll and commit, each time with another consumer."""
        rng = Random(life)
        fs = Mortal(rng, KILLS)
        for _ in range(self.steps // 5):
            name = rng.choice(self.NAMES)
            consumer: wal.Consumer[bytes] = wal.Consumer(path, name, None, "oldest", missing_ok=True, fs=fs)
            with consumer:
                note("begun", name, consumer.position)
                note("done", name, consumer.position)
                for _ in range(5):
                    found = consumer.poll(rng.choice((1, 5, 50)), timeout_s=0.01)
                    if found:
                        self.check_values(found, consumer.position)
                        note("begun", name, found[-1][0])
                        consumer.commit(found[-1][0])
                        note("done", name, found[-1][0])

    def check_values(self, found: list[tuple[int, bytes]], position: int) -> None:
        """These must be the values after a position."""
        assert found == [(index, self.value(index)) for index in range(position + 1, position + 1 + len(found))]

    def check(self, path: Path) -> None:
        """Each consumer must be at its last commit, and get all values after it."""
        for name in self.NAMES:
            if name in self.done:
                with wal.consumer(path, name, start="newest", missing_ok=True) as consumer:
                    assert self.done[name] <= consumer.position <= self.begun[name]
                    self.check_values(consumer.poll(1 << 30, timeout_s=0), consumer.position)
        if not path.exists() and not self.done["value"]:
            return
        with wal.open(path, keep=wal.Keep(consumed=True)) as log:
            assert self.done["value"] <= log.last_index <= self.begun["value"]
            self.check_values([*log], log.first_index - 1)
            index = log.append(b"next")
        for name in self.NAMES:
            with wal.consumer(path, name) as consumer:
                assert consumer.poll(1 << 30)[-1] == (index, b"next")
                consumer.commit(index)
        wal.verify(path)


class Jobs(Work):
    """A queue. Some of its jobs fail, and some take so long that they are moved."""

    PUT, FINISHED = 1, 2

    def __init__(self, steps: int) -> None:
        super().__init__()
        self.steps = steps

    @staticmethod
    def open(path: Path, fs: FileSystem = OPERATING_SYSTEM) -> wal.Queue[bytes]:
        """Open the queue with small segments."""

        class Queue(wal.Queue[bytes]):
            _segment_bytes = SEGMENT_BYTES

        return Queue(path, attempts=2, retry_delay_s=0, fs=fs)

    def live(self, path: Path, note: Note) -> None:
        """Put jobs, and take them."""
        run_together(3, partial(self.put, path, note, len(self.begun)), partial(self.take, path, note))

    def put(self, path: Path, note: Note, run: int, life: int) -> None:
        """Put jobs, and decide what happens to those that have failed."""
        rng = Random(life)
        with self.open(path, Mortal(rng, KILLS)) as queue:
            for number in range(self.steps):
                if len(queue) > 10:
                    time.sleep(0.01)  # the others need time, too, and each check takes all jobs that are left
                    continue
                names = [f"{run}.{life}.{number}.{part}" for part in range(rng.choice((1, 1, 3)))]
                for name in names:
                    note("begun", name, self.PUT)
                queue.put(*((name + " ").encode().ljust(rng.choice(SIZES), b".") for name in names))
                for name in names:
                    note("done", name, self.PUT)
                for failed in queue.failed() if rng.random() < 0.1 else ():
                    if rng.random() < 0.5:
                        queue.retry(failed.index)
                    else:
                        note("begun", self.name(failed.job), self.FINISHED)
                        queue.discard(failed.index)
                        note("done", self.name(failed.job), self.FINISHED)

    def take(self, path: Path, note: Note, life: int) -> None:
        """Take jobs. Each tenth one takes as long as the next nine."""
        rng = Random(life)

        def take(during: Callable[[], object]) -> None:
            with suppress(TimeoutError, ZeroDivisionError):
                with queue.take(timeout_s=0.01) as job:
                    during()
                    if rng.random() < 0.2:
                        raise ZeroDivisionError
                    note("begun", self.name(job), self.FINISHED)
                note("done", self.name(job), self.FINISHED)

        def take_others() -> None:
            for _ in range(9):
                take(lambda: None)

        with self.open(path, Mortal(rng, KILLS)) as queue:
            for _ in range(self.steps // 5):
                take(take_others)

    @staticmethod
    def name(job: bytes) -> str:
        """Return the name of a job."""
        return job.split()[0].decode()

    def check(self, path: Path) -> None:
        """All jobs that were not finished must be there once, and no other ones."""
        left: Counter[str] = Counter()
        with self.open(path) as queue:
            with suppress(TimeoutError):
                while True:
                    with queue.take(timeout_s=0) as job:
                        left[self.name(job)] += 1
            left.update(self.name(failed.job) for failed in queue.failed())
            assert len(queue) == 0
        wal.verify(path)
        for name in self.begun.keys() | left.keys():
            if name in left:
                assert self.done[name] < self.FINISHED, f"job {name} was finished, and is back"
            else:
                assert self.done[name] == 0 or self.begun[name] == self.FINISHED, f"job {name} is lost"
        assert left.keys() <= self.begun.keys()
        assert set(left.values()) <= {1}, "a job is there twice"


@pytest.mark.parametrize("name", [name for name in TYPES if name not in CANNOT_DELETE])
@pytest.mark.parametrize("work", [Consumers, Jobs])
def test_no_power_cut_loses_a_position_or_a_job(
    work: type[Consumers | Jobs],
    name: str,
    recorder: Path,
    ram: Path,
    effort: Callable[..., int],
    count: Callable[..., None],
) -> None:
    """Or brings back a job that is finished, or removes a value that a consumer needs."""
    steps = effort(quick=10, full=60, deep=100)
    runs, cuts = effort(quick=1, full=5, deep=200), effort(quick=8, full=50, deep=400)
    count(power_cuts=cut_power(recorder, ram, name, work(steps), runs=runs, cuts=cuts))


def acknowledge_early(
    self: Dispatcher, job: Job, finish: Callable[[Dispatcher, Job], Pending] = Dispatcher.finish
) -> Any:
    """Finish a job, and do not wait until that is durable."""
    finish(self, job)
    return SimpleNamespace(wait=lambda: None)


@pytest.mark.parametrize(
    "work, place, name, bug",
    [
        pytest.param(Consumers, OwnedFile, "sync", lambda _: None, id="a commit is not synced"),
        pytest.param(Jobs, Dispatcher, "finish", acknowledge_early, id="a job is finished before that is synced"),
    ],
)
def test_a_planted_bug_is_found(
    work: type[Consumers | Jobs],
    place: object,
    name: str,
    bug: Any,
    recorder: Path,
    ram: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The same test fails for a library with a bug."""
    monkeypatch.setattr(place, name, bug)
    with pytest.raises(AssertionError):
        cut_power(recorder, ram, "ext4", work(20), runs=1, cuts=100)
