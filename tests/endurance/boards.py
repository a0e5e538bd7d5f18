"""
What the services of a group tell each other and the watchdog. It is in shared memory, so it survives a kill.

Times are readings of the group's clocks.
"""

import mmap
import os
from collections import Counter
from ctypes import Structure, c_bool, c_char, c_double, c_int64, sizeof

RUNNING, DRAINING, EXITING = range(3)
"""A group's phases. While it drains, nothing is written, and the readers catch up."""

COUNTED = ("calls", "timeouts", "cancellations", "forks", "threads", "gevent", "asyncio", "uvloop")
"""The last four count the rounds of each flavor."""


class Clocks(Structure):
    """The watchdog advances these. ``watchdog.py`` explains them."""

    _fields_ = (("fair_s", c_double), ("idle_s", c_double), ("phase", c_int64))


class Call(Structure):
    """A call that is under way, if it has a deadline."""

    _fields_ = (("what", c_char * 80), ("start_s", c_double), ("deadline_s", c_double))


class Writer(Structure):
    """How many items were acknowledged, and the idle clock at each of the latest acknowledgements."""

    _fields_ = (("count", c_int64), ("times_s", c_double * 256), ("is_saving", c_bool))


class Board(Structure):
    """One service's page."""

    _fields_ = (
        ("calls", Call * 32),
        ("last_call_s", c_double),
        ("writers", Writer * 4),
        ("position", c_int64),  # the index of the last item that it has read
        ("late_wakeups", c_int64),
        ("blocks", c_int64),  # of Python's allocator, which serves small objects
        ("bytes", c_int64),  # from malloc
        ("forked_pid", c_int64),
        ("counts", c_int64 * len(COUNTED)),
    )

    def clear(self, now_s):
        """Forget what a killed process was doing."""
        for call in self.calls:
            call.deadline_s = 0
        for writer in self.writers:
            writer.is_saving = False
        self.last_call_s, self.forked_pid, self.blocks = now_s, 0, 0


def _share(kind, path):
    with open(path, "a+b") as file:
        file.truncate(sizeof(kind))
        return kind.from_buffer(mmap.mmap(file.fileno(), 0))


class Boards:
    """
    The clocks and boards of a group, and a checklist of the items that its readers have received.

    A writer's name is that of its service and a number, as in ``append_values-0.2``. It numbers its items from 1.
    """

    def __init__(self, directory, names):
        self._directory = directory
        self.clocks = _share(Clocks, directory / "clocks")
        self.of = {name: _share(Board, directory / name) for name in names}

    def writer(self, name):
        service, number = name.split(".")
        return self.of[service].writers[int(number)]

    def acknowledged(self):
        """Return the number of items for each writer that has any."""
        return {
            f"{service}.{number}": writer.count
            for service, board in self.of.items()
            for number, writer in enumerate(board.writers)
            if writer.count
        }

    def is_saving(self):
        return any(writer.is_saving for board in self.of.values() for writer in board.writers)

    def tick_off(self, reader, writer, number):
        with open(os.open(self._directory / f"{reader}@{writer}", os.O_CREAT | os.O_WRONLY), "wb") as file:
            file.seek(number - 1)
            file.write(b"x")

    def first_missing(self, reader, writer):
        """Return the lowest number that a reader has not received from a writer."""
        checklist = self._directory / f"{reader}@{writer}"
        marks = checklist.read_bytes() if checklist.exists() else b""
        return len(marks.partition(b"\0")[0]) + 1

    def counts(self):
        return sum((Counter(dict(zip(COUNTED, board.counts, strict=True))) for board in self.of.values()), Counter())
