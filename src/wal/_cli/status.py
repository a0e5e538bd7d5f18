# SPDX-License-Identifier: Apache-2.0
"""
How a log is doing, seen from outside.

Its writers publish where it ends, when they last appended, and how long their syncs take (see ``_log.tail``). Linux
knows which process has which file open. So nobody is asked, and no lock is taken.
"""

from __future__ import annotations

import os
import time
from collections import defaultdict, deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from glob import iglob
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from .._disk.files import OPERATING_SYSTEM, READ, File
from .._engine.directory import exists, list_segments, locking_pid
from .._engine.tail import CONSUMERS, FAILED, FULL, LIVE, OWNED, Tail, published
from .._errors import CompactedError, CorruptionError, WALError, WALNotFoundError
from .._log.local.cursor import Cursor, Places, first_index, last_index, read_last_index
from .._log.local.position import committed_positions, position_files
from .._log.local.shared_writer import read_metadata
from .._queue.attempts import AttemptsFile
from .._queue.jobs import JobCounts
from .._segment.batch import QUEUE

_FS = OPERATING_SYSTEM


class Process(NamedTuple):
    """A process. Its state is T if it is stopped, and D if it waits for a disk."""

    id: int
    command: str
    state: str

    def __str__(self) -> str:
        return f"{self.id} ({self.command})"


@dataclass(frozen=True, slots=True)
class ConsumerStatus:
    """
    How a consumer is doing.

    Attributes:
        name: Its name.
        lag: How many values it still has to read.
        removed: How many of them the log does not have any more. This is only known if no process runs it.
        committed_s: When it last committed, in seconds since 1970.
        processes: Who runs it.
    """

    name: str
    lag: int
    removed: int
    committed_s: float
    processes: list[Process]


@dataclass(frozen=True, slots=True)
class QueueStatus:
    """
    How a queue is doing.

    Attributes:
        waiting: How many jobs nobody works on.
        in_progress: How many jobs somebody works on.
        retried: How many of all these jobs have failed before, and have attempts left.
        failed: How many jobs have failed too often, and were put aside.
        error: What the last one of them has raised.
        is_complete: Always true. It is part of the JSON output.
        taken_s: When a job was last started, in seconds since 1970, or 0.
        processes: Who takes jobs.
    """

    waiting: int
    in_progress: int
    retried: int
    failed: int
    error: str
    is_complete: bool
    taken_s: float
    processes: list[Process]


@dataclass(frozen=True, slots=True)
class LogStatus:
    """
    How a log is doing. Rates and durations are those since the first of the last looks.

    Attributes:
        path: Its directory.
        last_index: The index of the last value, or ``None`` if no writer has published it.
        values_per_s: How many values are appended per second.
        bytes: Its length.
        bytes_per_s: How fast that grows.
        free_bytes: How much space the disk has left.
        appended_s: When the last value was appended, in seconds since 1970.
        sync_s: 99 % of the syncs took no longer, or ``None`` if there was none.
        syncs_s: The same between each two looks.
        latencies: How many syncs took less than 1 µs, 2 µs, 4 µs, and so on, since the log was created.
        failed: Whether a write or a sync has failed, and nobody can append.
        full: Whether the last append found the log at the limit that ``Keep`` sets.
        damage: What the next program that opens the log, takes its jobs, or runs one of its consumers would find.
        processes: Those that have the log open for appending.
        blocked_by: The process that has kept the lock all the time without appending, so that others cannot.
        consumers: Its consumers.
        queue: Its jobs, if it is a queue.
    """

    path: Path
    last_index: int | None
    values_per_s: float
    bytes: int
    bytes_per_s: float
    free_bytes: int
    appended_s: float
    sync_s: float | None
    syncs_s: list[float | None]
    latencies: list[int]
    failed: bool
    full: bool
    damage: CorruptionError | None
    processes: list[Process]
    blocked_by: Process | None
    consumers: list[ConsumerStatus]
    queue: QueueStatus | None


OpenFiles = Mapping[str, set[int]]
"""Files and directories, and the processes that have them open."""


def open_files() -> OpenFiles:
    """Return which other processes have what open, as far as this user may know."""
    found: dict[str, set[int]] = defaultdict(set)
    for link in iglob("/proc/[0-9]*/fd/*"):
        process = int(link.split("/")[2])
        if process != os.getpid():
            with suppress(OSError):
                found[os.readlink(link)].add(process)
    return found


def find_logs(paths: Sequence[Path], files: OpenFiles) -> list[Path]:
    """Return the logs in and below some directories; by default those that a process has open for appending."""
    found = [Path(name) for name in files if os.path.isdir(name) and exists(name)] if not paths else []
    for path in paths:
        for name, directories, _ in os.walk(path.resolve()):
            if exists(name):
                found.append(Path(name))
                directories.clear()
    return sorted(set(found))


def users(path: Path, files: OpenFiles) -> list[Process]:
    """Return the processes that have a log open for appending, or run one of its consumers."""
    consumers = map(str, position_files(path).values())
    return _processes(set().union(*(files.get(name, ()) for name in (str(path), *consumers))))


def _processes(ids: set[int]) -> list[Process]:
    found = []
    for id in sorted(ids):
        with suppress(OSError):
            command, state = _command(id)
            found.append(Process(id, command[:40], state))
    return found


def _command(id: int) -> tuple[str, str]:
    """Return the command of a process and its state. A worker of ``multiprocessing`` has the command of its parent."""
    program, *arguments = Path(f"/proc/{id}/cmdline").read_text(errors="replace").split("\0")
    command = " ".join([os.path.basename(program), *arguments]).strip()
    state, parent = Path(f"/proc/{id}/stat").read_text(errors="replace").rpartition(") ")[2].split()[:2]
    if " -c from multiprocessing." in command:
        with suppress(OSError):
            if os.path.samefile(f"/proc/{id}/exe", f"/proc/{parent}/exe"):  # otherwise the parent has ended
                command = _command(int(parent))[0]
    return command, state.upper()


class _JobMeter:
    """Counts the jobs of a queue. The first call reads the whole queue, and later ones only what is new."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._counts = JobCounts()
        self._cursor = Cursor(path, first_index(path))

    def status(self) -> QueueStatus:
        """Return how the queue is doing."""
        end, counts = last_index(self._path), self._counts
        while self._cursor.next_index <= end and (records := self._cursor.read(10_000)):
            for index, record in records:
                counts.add(index, record)
        attempts = self._path / "attempts"
        processes, tried, taken_s = _processes({locking_pid(attempts)} - {0}), [], 0.0
        with suppress(FileNotFoundError):  # nobody has taken a job yet
            tried = [recorded for index, recorded in AttemptsFile.look(attempts).items() if index in counts.left]
            taken_s = attempts.stat().st_mtime
        started = [recorded for recorded in tried if recorded.in_progress and processes]
        return QueueStatus(
            waiting=len(counts.left) - len(started),
            in_progress=len(started),
            retried=sum(recorded.attempts > (recorded in started) for recorded in tried),
            failed=len(counts.failed),
            error=next(reversed(counts.failed.values()), ""),
            is_complete=True,
            taken_s=taken_s,
            processes=processes,
        )


class _Look(NamedTuple):
    time_s: float
    tail: Tail | None
    bytes: int
    locked_by: int


class Meter:
    """Looks at a log again and again, and remembers the last looks."""

    def __init__(self, path: Path, looks: int) -> None:
        self.path = path
        self._looks: deque[_Look] = deque(maxlen=looks)
        self._read_s = 0.0
        self._end: tuple[int | None, CorruptionError | None] = None, None
        self._is_queue: bool | None = None
        self._jobs: _JobMeter | None = None
        self._places = Places(_FS, path)  # so that only the first look reads up to where a consumer is

    def look(self) -> None:
        """Look once more."""
        tail, size = published(self.path) or published(self.path, name=LIVE), 0
        for name in list_segments(_FS, self.path):
            with suppress(FileNotFoundError), File(_FS, self.path / str(name), READ) as file:
                size += tail.end if tail and name == tail[:2] else file.size()
        self._looks.append(_Look(time.time(), tail, size, locking_pid(self.path)))

    def status(self, files: OpenFiles) -> LogStatus:
        """Return how the log is doing."""
        old, new = self._looks[0], self._looks[-1]
        seconds = max(new.time_s - old.time_s, 0.001)
        tail = new.tail
        processes = _processes(files.get(str(self.path), set()))
        is_closed = tail and (tail.zeros_end == tail.end or processes)
        if not is_closed and self._read_s != (modified_s := _modified_s(self.path)):
            self._read_s, self._end = modified_s, _read_end(self.path)
        index, damage = (None, None) if is_closed else self._end
        index = tail.value if tail else index
        queue = None
        try:
            queue = self.queue_status()
        except CorruptionError as error:
            damage = damage or error
        consumers, paths = [], position_files(self.path)
        for name, position in committed_positions(self.path).items():
            file, lag, removed = paths.get(name, self.path / CONSUMERS / name), max((index or 0) - position, 0), 0
            runs_in = _processes(files.get(str(file), set()))
            if lag and not runs_in:
                try:
                    removed = self._removed_before_read(name, position)
                except CorruptionError as error:
                    damage = damage or error
            consumers.append(ConsumerStatus(name, lag, removed, file.stat().st_mtime, runs_in))
        is_stuck = new is not old and tail and tail == old.tail and old.locked_by == new.locked_by
        is_owned = tail and tail.flags & OWNED  # then it keeps the lock anyway
        disk = os.statvfs(self.path)
        return LogStatus(
            path=self.path,
            last_index=index,
            values_per_s=max(tail.value - old.tail.value, 0) / seconds if tail and old.tail else 0.0,
            bytes=new.bytes,
            bytes_per_s=(new.bytes - old.bytes) / seconds,
            free_bytes=disk.f_bavail * disk.f_frsize,
            appended_s=tail.time_ns / 1e9 if tail else _modified_s(self.path),
            sync_s=_latency(old.tail, tail),
            syncs_s=[_latency(before.tail, after.tail) for before, after in pairwise(self._looks)],
            latencies=_counts(tail) if tail else [],
            failed=bool(tail and tail.flags & FAILED),
            full=bool(tail and tail.flags & FULL),
            damage=damage,
            processes=processes,
            blocked_by=next(iter(_processes({new.locked_by} - {0})), None) if is_stuck and not is_owned else None,
            consumers=consumers,
            queue=queue,
        )

    def _removed_before_read(self, name: str, position: int) -> int:
        """Read what a consumer needs next, and return how many values were removed before it has read them."""
        try:
            with self._places.cursor(position + 1) as cursor:
                cursor.read(1)
        except CompactedError:
            first = self._places.first_index  # before the position: if the consumer runs after all, that moves first
            return max(first - 1 - committed_positions(self.path).get(name, first), 0)
        return 0

    def queue_status(self) -> QueueStatus | None:
        """Return how the jobs are doing, or ``None`` if this is not a queue."""
        if self._is_queue is None:
            self._is_queue = read_metadata(_FS, self.path) == QUEUE
        for _ in range(3 if self._is_queue else 0):
            try:
                self._jobs = self._jobs or _JobMeter(self.path)
                return self._jobs.status()
            except (CompactedError, WALNotFoundError):  # these jobs were removed before they were read
                self._jobs = None
        return None


def _counts(tail: Tail) -> list[int]:
    return list(memoryview(tail.latencies).cast("Q"))


def _latency(before: Tail | None, after: Tail | None) -> float | None:
    """Return how long 99 % of the syncs between two looks took at most, up to a factor of two."""
    if before is None or after is None:
        return None
    counts = [new - old for old, new in zip(_counts(before), _counts(after), strict=True)]
    counts[0] = 0  # these are commits without a sync
    left = sum(counts) * 0.01
    for place in reversed(range(len(counts))):
        left -= counts[place]
        if left < 0:
            return (1 << place) / 1e6
    return None


def _read_end(path: Path) -> tuple[int | None, CorruptionError | None]:
    """Read the last segment of a log that was not closed, as the next program that opens it does."""
    try:
        return read_last_index(path), None
    except CorruptionError as error:
        return None, error
    except (WALError, OSError):
        return None, None


def _modified_s(path: Path) -> float:
    return max((path / str(name)).stat().st_mtime for name in list_segments(_FS, path)[-1:])
