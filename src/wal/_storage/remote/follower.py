# SPDX-License-Identifier: Apache-2.0
"""Following a remote storage."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from math import inf
from typing import Any, Self

from ..._disk.clock import monotonic
from ..._disk.ownership import Uncopyable
from ..._errors import CompactedError, WALError
from ..._remote.values import StoredCursor
from ..._segment.format import RecordType
from ..._segment.truncation import Truncation
from ..._wal.records import RecordRegistry
from ..._wal.replay import LogRecord
from .format import Marker, read_records


class RemoteFollower(Uncopyable):
    """
    An iterator over the records of a remote storage that waits for new ones.

    Like ``Follower``, it is a context manager, any thread may close it, and iteration can resume after a timeout.

    Args:
        find_start: Returns where to start reading, the first entry to yield, and the last object so far.
        index: The entry that was requested, if any.
        registry: The record classes.
        timeout_s: How long to wait for a record, or ``None`` for no limit.
    """

    def __init__(
        self,
        find_start: Callable[[int | None], tuple[StoredCursor, int, int]],
        index: int | None,
        registry: RecordRegistry[Any, Any],
        timeout_s: float | None,
    ) -> None:
        self._find_start = find_start
        self._index = index
        self._registry = registry
        self._timeout_s = inf if timeout_s is None else timeout_s
        self._cursor: StoredCursor | None = None
        self._skip_to = 0  # the first entry to yield
        self._history_end = 0  # the last object that was written before following began
        self._last_entry = 0  # of the records that were read
        self._batch: Iterator[LogRecord] = iter(())
        self._failure: Exception | None = None
        self._is_closed = False
        if index is not None:  # starting later could skip a truncation that happens in between
            with suppress(WALError):  # iterating tries again, and raises
                self._start()

    def _start(self) -> None:
        """Read up to the first entry, so that deleting earlier objects cannot affect the follower."""
        cursor, self._skip_to, self._history_end = self._find_start(self._index)
        records: list[LogRecord] = []
        self._last_entry = 0
        while self._skip_to and cursor.next_number <= self._history_end:
            if (found := self._read_object(cursor)) is None:
                break
            records += found
        self._cursor, self._batch = cursor, iter(records)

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
            self._start()
        deadline, has_timed_out = monotonic() + self._timeout_s, False
        while (cursor := self._cursor) and not self._is_closed:
            for record in self._batch:
                return record
            if (found := self._read_object(cursor)) is not None:
                self._batch = iter(found)
                deadline, has_timed_out = monotonic() + self._timeout_s, False
            elif has_timed_out:
                break
            elif not cursor.wait(min(deadline - monotonic(), cursor.recheck_s)):
                cursor.expire_listing()  # to ``wait``, a deleted save looks like the end of the log
                has_timed_out = monotonic() >= deadline
        return None

    def _read_object(self, cursor: StoredCursor) -> list[LogRecord] | None:
        """Return what is wanted of the next object, if there is one. Add a truncation if a snapshot drops entries."""
        records = list(read_records(cursor, self._registry))
        if not records:
            return None
        if (last := records[-1]).type is RecordType.SNAPSHOT:  # it has the object to itself
            index = last.value.index
            if Marker(*cursor.note or ()).has_restarted or 0 < self._last_entry < index:
                records.append(last._replace(type=RecordType.TRUNCATE, value=Truncation(index + 1, index)))
        is_news = cursor.next_number - 1 > self._history_end
        return [record for record in records if self._is_wanted(record, is_news=is_news)]

    def _is_wanted(self, record: LogRecord, *, is_news: bool) -> bool:
        """Apply a record. The caller may have the entries before the start, so it must learn when they are dropped."""
        if is_news and self._last_entry + 1 >= self._skip_to:
            self._skip_to = 0
        if record.type is RecordType.ENTRY:
            self._last_entry = record.value.index
            if self._last_entry >= self._skip_to:
                self._skip_to = 0
            return not self._skip_to
        if record.type is RecordType.TRUNCATE:
            self._last_entry = record.value.last_index
            return is_news or self._last_entry + 1 >= self._skip_to
        if record.type is RecordType.SNAPSHOT:
            self._last_entry = max(self._last_entry, record.value.index)
        return True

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
