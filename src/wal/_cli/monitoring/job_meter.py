# SPDX-License-Identifier: Apache-2.0
"""Count the jobs of a queue from outside."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from ..._disk.files import OPERATING_SYSTEM
from ..._disk.probe import is_held
from ..._disk.processes import locking_pid
from ..._engine.tail import ATTEMPTS
from ..._log.local.cursor import Cursor, first_index, last_index
from ..._queue.attempts import AttemptsFile
from ..._queue.jobs import JobCounts
from .processes import describe_processes
from .status import QueueStatus


class JobMeter:
    """Counts the jobs of a queue. The first call reads the whole queue, and later ones only what is new."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._counts = JobCounts()
        self._cursor = Cursor(path, first_index(path))

    def status(self, locks: dict[str, int] | None) -> QueueStatus:
        """Return how the queue is doing."""
        end, counts = last_index(self._path), self._counts
        with self._cursor:  # which closes its segment, but keeps its place
            while self._cursor.next_index <= end and (records := self._cursor.read(10_000)):
                for index, record in records:
                    counts.add(index, record)
        return queue_status(self._path, counts, locks)


def queue_status(path: Path, counts: JobCounts, locks: dict[str, int] | None = None) -> QueueStatus:
    """Return how a queue is doing whose records were counted."""
    attempts = path / ATTEMPTS
    processes, tried, taken_s = describe_processes([locking_pid(attempts, locks)]), [], 0.0
    with suppress(FileNotFoundError):  # nobody has taken a job yet
        tried = [recorded for index, recorded in AttemptsFile.look(attempts).items() if index in counts]
        taken_s = attempts.stat().st_mtime
    has_worker = bool(processes) or is_held(OPERATING_SYSTEM, attempts)
    started = sum(recorded.in_progress and has_worker for recorded in tried)
    return QueueStatus(
        waiting=counts.left - started,
        in_progress=started,
        retried=sum(recorded.attempts > (recorded.in_progress and has_worker) for recorded in tried),
        failed=len(counts.failed),
        error=next(reversed(counts.failed.values()), ""),
        is_complete=True,
        taken_s=taken_s,
        processes=processes,
        has_worker=has_worker,
    )
