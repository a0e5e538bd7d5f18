# SPDX-License-Identifier: Apache-2.0
"""Following a remote storage."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf
from typing import Any, Self

from ..._disk.clock import monotonic
from ..._disk.ownership import Uncopyable
from ..._errors import CompactedError
from ..._remote.values import StoredCursor
from ..._segment.format import RecordType
from ..._wal.records import RecordRegistry
from ..._wal.replay import LogRecord
from .format import read_records


class RemoteFollower(Uncopyable):
    """
    An iterator over the records of a remote storage that waits for new ones.

    Like ``Follower``, it is a context manager, any thread may close it, and iteration can resume after a timeout.

    Args:
        find_start: Returns where to start reading, and the first entry to yield.
        index: The entry that was requested, if any.
        registry: The record classes.
        timeout_s: How long to wait for a record, or ``None`` for no limit.
    """

    def __init__(
        self,
        find_start: Callable[[int | None], tuple[StoredCursor, int]],
        index: int | None,
        registry: RecordRegistry[Any, Any],
        timeout_s: float | None,
    ) -> None:
        self._find_start = find_start
        self._index = index
        self._registry = registry
        self._timeout_s = inf if timeout_s is None else timeout_s
        self._cursor: StoredCursor | None = None
        self._skip_to = 0
        self._batch: Iterator[LogRecord] = iter(())
        self._failure: Exception | None = None
        self._is_closed = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> LogRecord:
        if self._failure:  # the cursor may be past records that were never yielded
            raise self._failure
        try:
            record = self._next_record()
        except CompactedError as error:
            reason = "the next entries were deleted; start again with read_all()"
            self._failure = CompactedError(self._index or 0, reason)
            raise self._failure from error
        except Exception as error:
            self._failure = error
            raise
        except BaseException:
            self._failure = InterruptedError("following the log was interrupted; start again after the last record")
            raise
        if record is None:
            raise StopIteration
        return record

    def _next_record(self) -> LogRecord | None:
        if self._cursor is None and not self._is_closed:
            self._cursor, self._skip_to = self._find_start(self._index)
        deadline, has_timed_out = monotonic() + self._timeout_s, False
        while (cursor := self._cursor) and not self._is_closed:
            for record in self._batch:
                if record.type is RecordType.ENTRY:
                    if record.value.index < self._skip_to:
                        continue
                    self._skip_to = 0
                return record
            if found := list(read_records(cursor, self._registry)):
                self._batch = iter(found)
                deadline, has_timed_out = monotonic() + self._timeout_s, False
            elif has_timed_out:
                break
            elif not cursor.wait(min(deadline - monotonic(), cursor.recheck_s)):
                cursor.expire_listing()  # to ``wait``, a deleted save looks like the end of the log
                has_timed_out = monotonic() >= deadline
        return None

    def close(self) -> None:
        """End the iteration, also in another thread. Idempotent."""
        self._is_closed = True
        cursor, self._cursor = self._cursor, None  # a thread that is reading holds the last reference
        if cursor:
            cursor.wake()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
