# SPDX-License-Identifier: Apache-2.0
"""What ``wal ls`` and ``wal top`` say about a log that needs attention, and what to do next."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from .app import next_step
from .status import LogStatus, Process, QueueStatus

LOW_SPACE_BYTES = 64_000_000
"""Less than a segment."""
SLOW_SYNC_S = 0.1
QUIET_S = 60.0
"""A consumer that is behind, and has not committed for so long, may have a problem."""

_UNITS = ("d", 86400), ("h", 3600), ("min", 60), ("s", 1), ("ms", 1e-3), ("µs", 1e-6)


class Severity(IntEnum):
    """How bad a problem is, the worst first."""

    BLOCKED = 0  # nobody can append
    FULL = 1  # soon nobody can
    STOPPED = 2
    SLOW = 3
    BEHIND = 4


class Finding(NamedTuple):
    """A problem, and what to do about it."""

    severity: Severity
    problem: str
    next_step: str


def findings(log: LogStatus) -> list[Finding]:
    """Return the problems of a log, the worst first."""
    return sorted([*_of_disk(log), *_of_processes(log), *_of_consumers(log), *_of_queue(log)])


def _of_disk(log: LogStatus) -> Iterator[Finding]:
    if log.damage:
        yield Finding(Severity.BLOCKED, f"The log is damaged: {log.damage}", next_step(log.damage))
    if log.failed:
        yield Finding(
            Severity.BLOCKED,
            "A write or a sync has failed, so nobody can append. What was acknowledged is safe.",
            f"Make sure that the disk works and has space. Then restart {join(log.processes) or 'the program'}.",
        )
    minutes = log.free_bytes / log.bytes_per_s / 60 if log.bytes_per_s > 0 else 60
    if log.free_bytes < LOW_SPACE_BYTES or minutes < 60:
        state = "almost full" if log.free_bytes < LOW_SPACE_BYTES else f"full in {minutes:.0f} minutes"
        yield Finding(
            Severity.FULL,
            f"The disk is {state}: {size(log.free_bytes)} are free.",
            "Delete other files, or make the disk larger. Do not delete segments by hand. The program can remove old"
            " values: see trim, Keep, and release.",
        )
    if log.sync_s and log.sync_s > SLOW_SYNC_S:
        yield Finding(
            Severity.SLOW,
            f"Syncs are slow: they take up to {duration(log.sync_s)}, and each append waits for one.",
            f"Compare with other logs on this disk, or with wal bench {shlex.quote(str(log.path.parent))}. If these are"
            " slow, too, see what uses the disk: iostat -x 1, iotop. If they are fast, look at the program.",
        )


def _of_processes(log: LogStatus) -> Iterator[Finding]:
    blocking = log.blocked_by
    users = {*log.processes, *(process for consumer in log.consumers for process in consumer.processes)}
    for process in sorted(users | ({blocking} if blocking else set())):
        effect = ", and has locked the log, so nobody can append" if process == blocking else ""
        severity = Severity.BLOCKED if process == blocking else Severity.STOPPED
        if process.state == "T":
            yield Finding(severity, f"Process {process} is stopped{effect}.", f"Continue it: kill -CONT {process.id}")
        elif process == blocking and process.state == "D":
            next_step = "See whether the disk has errors: dmesg | tail"
            yield Finding(severity, f"Process {process} waits for the disk{effect}.", next_step)
        elif process == blocking:
            next_step = f"End it: kill -9 {process.id}. Nothing that was acknowledged is lost."
            yield Finding(severity, f"Process {process} hangs{effect}.", next_step)


def _of_consumers(log: LogStatus) -> Iterator[Finding]:
    slowest = max(log.consumers, key=lambda consumer: consumer.lag, default=None)
    if log.full and (slowest is None or slowest.lag):
        next_step = (
            f"It has room again when consumer {slowest.name} has committed more values."
            if slowest
            else "It keeps everything until there is a consumer. Start one: see wal.consumer."
        )
        if not log.processes:
            next_step += " If the program that appends has ended because of this, start it then."
        yield Finding(
            Severity.FULL, "The log is full: the last append found it at the limit that Keep sets.", next_step
        )
    for consumer in log.consumers:
        quiet_s = time.time() - consumer.committed_s
        if consumer.removed:
            yield Finding(
                Severity.STOPPED,
                f"Consumer {consumer.name} cannot continue: {count(consumer.removed, 'value')} been removed that it has"
                " not read.",
                'To continue with the oldest value that is left, call seek("oldest") in its program. To keep values'
                " until they are read, open the log with Keep(consumed=True).",
            )
        elif consumer.lag and quiet_s > QUIET_S and not log.damage:  # which may be the reason
            problem = f"Consumer {consumer.name} is {consumer.lag:,} values behind. Its last commit was"
            problem += f" {duration(quiet_s)} ago"
            if consumer.processes:
                next_step = f"See what process {join(consumer.processes)} does, and what it has logged."
                yield Finding(Severity.BEHIND, f"{problem}.", next_step)
            else:
                yield Finding(
                    Severity.BEHIND,
                    f"{problem}, and no process runs it.",
                    "Start its program. If nobody needs it any more, call"
                    f" wal.remove_consumer({str(log.path)!r}, {consumer.name!r}).",
                )


def _of_queue(log: LogStatus) -> Iterator[Finding]:
    queue = log.queue
    if queue and queue.failed:
        problem = f"{count(queue.failed, 'job')} failed too often. The last error was: {queue.error or 'unknown'}"
        next_step = f"To see them, and to try them again: wal jobs {shlex.quote(str(log.path))}"
        yield Finding(Severity.BEHIND, problem, next_step)
    if queue and queue.waiting and not queue.processes and time.time() - queue.taken_s > QUIET_S:
        yield Finding(
            Severity.BEHIND,
            f"{count(queue.waiting, 'job')} to wait, since no process takes jobs.",
            "Start the program that takes them.",
        )


def retries(queue: QueueStatus) -> str:
    """Say how many jobs have failed and are tried again, and where to look."""
    program = join(queue.processes) or "the program that took them"
    return (
        f"{count(queue.retried, 'job')} to be tried again, after an error or the end of a process. For errors, see what"
        f" {program} has logged."
    )


def count(number: int, thing: str) -> str:
    """Say how many things there are, and "has" or "have"."""
    return f"{number:,} {thing} has" if number == 1 else f"{number:,} {thing}s have"


def size(count: float) -> str:
    """Return a number of bytes with its unit, in seven characters at most."""
    for unit in ("B", "KB", "MB", "GB", "TB"):
        if abs(count) < 999.5 or unit == "TB":
            break
        count /= 1000
    return f"{count:.1f} {unit}" if 0 < abs(count) < 9.95 and unit != "B" else f"{count:.0f} {unit}"


def duration(seconds: float) -> str:
    """Return a time with its unit, in six characters at most."""
    unit, length = next((pair for pair in _UNITS if seconds >= 0.9995 * pair[1]), _UNITS[-1])
    return f"{seconds / length:.0f} {unit}"


def join(things: list[Process]) -> str:
    """Name several things."""
    return ", ".join(map(str, things))
