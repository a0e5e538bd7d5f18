"""
Judging a group of services from outside.

A crowded machine must not pass for a hang, so no limit is counted on the wall clock. Each group has two clocks:

1. The *idle clock* runs only while all threads of the group sleep of their own accord. It stands still while one runs,
   waits for a core or the disk, or is stopped. The whole group counts, because a service may wait for another's lock.
2. The *fair clock* also counts the CPU time that the group has used, so that an endless loop reaches a limit, too.
"""

import gc
import os
import sys
from contextlib import suppress
from ctypes import CDLL, CFUNCTYPE, Structure, c_size_t
from functools import cache
from itertools import pairwise

TICK_S = 0.1
"""How often the watchdog looks at the threads."""

STALL_S = 20
"""The limit of a call that has no timeout, and of an item on its way to a reader."""

OVERSTAY_S = 5
"""By how much a call may exceed its timeout."""

LATE_S, MAX_LATE_WAKEUPS = 0.5, 3
"""A reader whose wake-up is lost does not hang, because the library looks again after a second. It is only late."""

MAX_GROWTH = {"KB": 3000, "blocks": 20_000, "descriptors": 24, "threads": 24}
"""More than a sound service varies by, with its flavor and its caches. A cache fills as steadily as a leak grows."""

MIN_SAMPLES = 50
"""A service is sampled each second, and judged once it has this many."""


def advance(clocks, elapsed_s, states, cpu_s):
    """Advance the clocks by one tick, at whose end the group's threads are in these states of ``ps``."""
    elapsed_s = min(elapsed_s, 2 * TICK_S)  # nobody knows what happened while the watchdog itself could not run
    if states & {"D", "T", "t"}:
        clocks.fair_s += elapsed_s / 100  # so that even a run on a dead disk ends
    elif "R" in states:
        clocks.fair_s += min(cpu_s, elapsed_s)
    else:
        clocks.fair_s += elapsed_s
        clocks.idle_s += elapsed_s


def _status(path):
    with open(f"{path}/stat", "rb", buffering=0) as file:
        return file.read(1024).rpartition(b")")[2].split()


def thread_states(pid):
    states = set()
    with suppress(OSError):  # it has ended
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):
                states.add(_status(f"/proc/{pid}/task/{thread}")[0].decode())
    return states


def cpu_seconds(pid):
    user, system = _status(f"/proc/{pid}")[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


class _MallocInfo(Structure):
    _fields_ = tuple(
        (name, c_size_t)
        for name in "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost".split()  # noqa: SIM905
    )


@cache
def _mallinfo():
    return CFUNCTYPE(_MallocInfo)(("mallinfo2", CDLL(None)))


def report_memory(board):
    """A service calls this. Its resident size would not do, because glibc keeps freed memory."""
    gc.collect()
    heap = _mallinfo()()
    board.bytes, board.blocks = heap.uordblks + heap.hblkhd, sys.getallocatedblocks()


def usage(pid, board):
    """Return a sample for ``growth``."""
    descriptors, threads = (len(os.listdir(f"/proc/{pid}/{name}")) for name in ("fd", "task"))
    return {"KB": board.bytes // 1000, "blocks": board.blocks, "descriptors": descriptors, "threads": threads}


def growth(samples):
    """
    Return by how much each resource has grown steadily.

    The first fifth of a life is a warm-up. Each other fifth has a floor, which a burst of work does not move. A leak
    raises the floor all three times, and an import or a pool that starts does not. So the least step counts.
    """
    if len(samples) < MIN_SAMPLES:
        return {}
    size = len(samples) // 5
    fifths = [samples[start : start + size] for start in range(len(samples) - 4 * size, len(samples), size)]
    floors = {what: [min(sample[what] for sample in fifth) for fifth in fifths] for what in MAX_GROWTH}
    return {what: 3 * min(later - earlier for earlier, later in pairwise(floors[what])) for what in MAX_GROWTH}


def service_faults(board, now_s, samples):
    """Yield what is wrong with one service."""
    for call in board.calls:
        if 0 < call.deadline_s < now_s:
            yield f"{call.what.decode()} has not returned after {now_s - call.start_s:.0f} s"
    if now_s - board.last_call_s > STALL_S:
        yield f"has made no call for {STALL_S} s"
    if board.late_wakeups >= MAX_LATE_WAKEUPS:
        yield f"has slept {board.late_wakeups} times for over {LATE_S} s after its item was acknowledged"
    for what, amount in growth(samples).items():
        if amount >= MAX_GROWTH[what]:
            yield f"has grown steadily, by at least {amount:,} {what}"


class Deliveries:
    """Follows the items of a group: it notes what is acknowledged, waits until all readers have that, and repeats."""

    def __init__(self, boards, readers):
        self._boards, self._readers = boards, readers
        self._awaited = {}
        self.since_s = 0.0

    def missing(self, acknowledged):
        return [
            f"item {number} of {writer} has not reached {reader}"
            for reader in self._readers
            for writer, count in acknowledged.items()
            if (number := self._boards.first_missing(reader, writer)) <= count
        ]

    def check(self, now_s):
        """Return the faults. If there are none, move on to newer items where possible."""
        missing, acknowledged = self.missing(self._awaited), self._boards.acknowledged()
        if not missing and acknowledged != self._awaited:
            self._awaited, self.since_s = acknowledged, now_s
        if now_s - self.since_s <= STALL_S:
            return []
        return [f"after {STALL_S} s, the acknowledged {text}" for text in missing] or [
            f"nothing has been acknowledged for {STALL_S} s"
        ]
