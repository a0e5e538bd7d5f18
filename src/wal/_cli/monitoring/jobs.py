# SPDX-License-Identifier: Apache-2.0
"""Count the jobs of a queue, without opening it."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ..._disk.files import OPERATING_SYSTEM
from ..._disk.probe import is_held
from ..._disk.processes import LockTable, locking_pid
from ..._errors import CompactedError, WALNotFoundError
from ..._queue.attempts import AttemptsFile
from ..._queue.jobs import JobCounts
from ..._segments.directory.directory import ATTEMPTS
from ..._segments.directory.high_water import HighWaterMark, published
from ..._segments.directory.kinds import read_metadata
from ..._segments.format.value_batch import QUEUE
from ..._values.local.cursor import first_index, last_index
from .processes import describe_processes
from .status import QueueStatus, is_long_ago
from .values import WatchedValues

_FS = OPERATING_SYSTEM


class JobMeter:
    """Counts the jobs at a path. The first call reads the whole queue, and later ones what is new."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._tally: _Tally | None = None

    def status(self, locks: LockTable | None) -> QueueStatus | None:
        """Return ``None`` if the log is not a queue."""
        for _ in range(3 if read_metadata(_FS, self._path) == QUEUE else 0):
            try:
                if self._tally is None or self._tally.is_outdated():
                    self._tally = _Tally(self._path)
                self._tally.update()
                return queue_status(self._path, self._tally.counts, locks, self._tally.values.appended_s)
            except CompactedError, WALNotFoundError:  # these jobs were removed before they were read
                self._tally = None
        return None


class _Tally:
    """The jobs of one queue, as far as it was read."""

    def __init__(self, path: Path) -> None:
        self.counts, self.values = JobCounts(), WatchedValues(_FS, path)
        self._cursor = self.values.cursor(first_index(path))
        self._mark: HighWaterMark | None = None
        self._last: tuple[int, float | None] = 0, None  # the last record that was counted, and its time

    def is_outdated(self) -> bool:
        """Return whether the last record that was counted is gone, as after the queue was restored or recreated."""
        if self._mark is not None and self._mark == published(self.values.path):
            return False
        index, time_s = self._last
        return time_s is None or self.values.appended_s(index) != time_s

    def update(self) -> None:
        """Count the new records."""
        cursor, mark, end = self._cursor, published(self.values.path), last_index(self.values.path)
        try:
            with cursor:  # which closes its segment, but keeps its place
                while cursor.next_index <= end and (records := cursor.read(10_000)):
                    for index, record in records:
                        self.counts.add(index, record)
        finally:  # also at damage, so that the next call does not start over
            if (index := cursor.next_index - 1) != self._last[0]:
                self._last = index, self.values.appended_s(index)
        self._mark = mark


def queue_status(
    path: Path,
    counts: JobCounts,
    locks: LockTable | None = None,
    appended_s: Callable[[int], float | None] | None = None,
) -> QueueStatus:
    """Return how a queue is doing whose records were counted. ``appended_s`` looks up the time of a record."""
    attempts = path / ATTEMPTS
    processes, tried, taken_s = describe_processes([locking_pid(attempts, locks)]), {}, 0.0
    with suppress(FileNotFoundError):  # nobody has taken a job yet
        tried = {index: recorded for index, recorded in AttemptsFile.look(attempts).items() if index in counts}
        taken_s = attempts.stat().st_mtime
    has_worker = bool(processes) or is_held(_FS, attempts)
    started = sum(recorded.was_running and has_worker for recorded in tried.values())
    waiting_s = None
    if appended_s and has_worker and not started and is_long_ago(taken_s):
        # Only a first attempt is known to be due. The delay before a retry is up to the worker.
        oldest = next((index for index in counts if index not in tried or not tried[index].attempts), None)
        waiting_s = None if oldest is None else appended_s(oldest)
    return QueueStatus(
        waiting=counts.left - started,
        in_progress=started,
        retried=sum(recorded.attempts > (recorded.was_running and has_worker) for recorded in tried.values()),
        failed=len(counts.failed),
        error=next(reversed(counts.failed.values()), ""),
        taken_s=taken_s,
        processes=processes,
        has_worker=has_worker,
        waiting_s=waiting_s,
    )
