"""
Power cuts on real file systems.

A program works on a disk that records everything. Then the power is cut at many moments: for each, the disk gets what
was flushed, and some of what was written since. The kernel mounts it, and everything that was acknowledged must be
there. One of these disks is where the next run starts, so recoveries are cut, too.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from itertools import product
from pathlib import Path
from random import Random
from traceback import clear_frames
from unittest.mock import patch

from crash.powercut.disks import (
    TYPES,
    Image,
    Recording,
    Write,
    loop_device,
    make_image,
    mounted,
    recorded,
    run,
    survivors,
)
from wal._disk import processes

HOW = "nothing", "everything", "prefix", "writes", "blocks"

Note = Callable[[str, str, int], object]
"""
``note("begun", "log", 7)``: from now on, there may be 7 values in the log. ``note("done", "log", 7)``: they were
acknowledged. It can count several things, each with a name.
"""


class Work:
    """
    What a program does on a disk, and what must be there after a power cut.

    Attributes:
        begun: How far each thing may have come.
        done: How far it was acknowledged.
    """

    def __init__(self) -> None:
        self.begun: Counter[str] = Counter()
        self.done: Counter[str] = Counter()

    def live(self, path: Path, note: Note) -> None:
        """Continue with what is in a directory, if it exists. Note each promise."""
        raise NotImplementedError

    def noted(self, what: str, name: str, number: int) -> None:
        """Remember a promise. If several processes make them, they may be in any order."""
        numbers = self.begun if what == "begun" else self.done
        numbers[name] = max(numbers[name], number)

    def check(self, path: Path) -> None:
        """Recover what a power cut has left in the directory. Raise unless all promises were kept."""
        raise NotImplementedError


class State:
    """The state of a disk while a recording is replayed: what is durable, and what was written since the last flush."""

    def __init__(self, start: Path, work: Work) -> None:
        self.work = work
        self.durable = Image(start.with_name("durable.img"), start)
        self.crashed = Image(start.with_name("crashed.img"), start)
        self.since_flush: list[Write] = []

    def replay(self, recording: Recording) -> Iterator[int]:
        """Replay a recording, and yield the number of each flush just before it."""
        flush = 0
        for event in recording:
            if isinstance(event, Write):
                self.since_flush.append(event)
            elif event is None:
                yield flush
                flush += 1
                for lost in self.since_flush:
                    self.durable.write(lost)
                self.since_flush.clear()
            else:
                what, name, number = event.split()
                self.work.noted(what, name, int(number))

    def cut(self, how: str, rng: Random) -> None:
        """Make the image that a power cut leaves now."""
        self.crashed.become(self.durable)
        for there in survivors(self.since_flush, how, rng):
            self.crashed.write(there)

    def close(self) -> None:
        """Remove the images."""
        self.durable.close()
        self.crashed.close()


def check(work: Work, path: Path) -> None:
    """Check what a power cut has left. If that fails, free all open files, or the disk cannot be unmounted."""
    try:
        work.check(path)
    except Exception as error:
        clear_frames(error.__traceback__)
        raise


@contextmanager
def restarted(boot: int) -> Iterator[None]:
    """Let the library see that the machine was started again."""
    with patch.object(processes, "boot_id", lambda: boot):
        yield


def cut_power(recorder: Path, ram: Path, name: str, work: Work, *, runs: int, cuts: int) -> int:
    """
    Let a program work, and cut the power. Each run starts with what a power cut during the one before has left.

    Args:
        recorder: The program that records a disk.
        ram: An empty directory.
        name: The kind of file system.
        work: What the program does.
        runs: How many runs there are.
        cuts: How many power cuts are tried in each.

    Returns:
        The number of power cuts.
    """
    type, rng = TYPES[name], Random(name)
    total = 0
    start, image, recording = ram / "start.img", ram / "disk.img", ram / "recording"
    make_image(type, start)
    for number in range(runs):
        run("cp", "--sparse=always", start, image)
        with recorded(recorder, type, image, recording) as (place, notes), restarted(2 * number + 1):
            deepcopy(work).live(
                place / "data" / "log", lambda what, name, number: os.write(notes, f"{what} {name} {number}".encode())
            )
        state = State(start, work)
        flushes = sum(event is None for event in Recording(recording))
        moments = [*product(range(flushes), HOW)]
        sample = rng.sample(moments, min(len(moments), cuts))
        first, chosen = sample[0], {*sample}
        with loop_device(state.crashed.path) as device, restarted(2 * number + 2):
            for flush in state.replay(Recording(recording)):
                for how in [how for how in HOW if (flush, how) in chosen]:
                    state.cut(how, rng)
                    if (flush, how) == first:
                        run("cp", "--sparse=always", state.crashed.path, start)
                        work = deepcopy(state.work)
                    try:
                        with mounted(type, device, ram / "crashed") as place:
                            check(state.work, place / "data" / "log")
                    except Exception as error:
                        error.add_note(f"{name}, run {number}, power cut at flush {flush}, which left {how}")
                        raise
                    total += 1
        state.close()
    return total
