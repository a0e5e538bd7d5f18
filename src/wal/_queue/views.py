# SPDX-License-Identifier: Apache-2.0
"""Answer ``len`` and ``failed`` in any process, reading each record once instead of once per call."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Generic, TypeVar

from .._disk.forks import call_in_child, current_process
from .._disk.threads import RLock
from .._errors import CompactedError
from .._log.log_reader import LogReader
from .jobs import JOB, Replaced

S = TypeVar("S", bound=Replaced)
T = TypeVar("T")


class Depth(Replaced):
    """Counts the jobs that are waiting or in progress. A sparse bitmap keeps a long backlog small."""

    def __init__(self) -> None:
        super().__init__()
        self.count = 0
        self._words: dict[int, int] = {}

    def add(self, index: int, record: bytes) -> None:
        if record.startswith(JOB):
            word, bit = divmod(index, 256)
            self._words[word] = self._words.get(word, 0) | 1 << bit
            self.count += 1
        super().add(index, record)

    def _replace(self, index: int) -> None:
        word, bit = divmod(index, 256)
        if self._words.get(word, 0) >> bit & 1:
            self._words[word] ^= 1 << bit
            self.count -= 1


@dataclass
class _Progress(Generic[S]):
    summary: S
    next_index: int
    built_at: int  # the end of the log when the summary was started


class View(Generic[S]):
    """A summary of a queue that is built on first use, and then updated with the new records. Thread-safe."""

    def __init__(self, log: LogReader[bytes], new_summary: Callable[[], S]) -> None:
        self._log = log
        self._new_summary = new_summary
        self._progress: _Progress[S] | None = None
        self._reset_lock()
        call_in_child(self, View._reset_lock)

    def _reset_lock(self) -> None:
        self._lock = RLock()

    def query(self, read: Callable[[S], T]) -> T:
        """Bring the summary up to date, and return what ``read`` extracts from it."""
        current_process()
        with self._lock:
            # Detached while in use, so that an exception, a signal handler or a fork never finds it half updated.
            progress, self._progress = self._progress, None
            progress = self._update(progress)
            result = read(progress.summary)
            self._progress = progress
            return result

    def _update(self, progress: _Progress[S] | None) -> _Progress[S]:
        while True:
            first = self._log.first_index  # before the last index, or a job that is moved in between would be missed
            end = self._log.last_index + 1
            # Starting over once the log has turned over bounds what the summary retains of finished jobs.
            if progress is None or progress.built_at < first or progress.next_index > end:
                progress = _Progress(self._new_summary(), first, end)
            with suppress(CompactedError):
                if progress.next_index < end:
                    for index, record in self._log.read(progress.next_index, end):
                        progress.summary.add(index, record)
                    progress.next_index = end
                return progress
            progress = None
