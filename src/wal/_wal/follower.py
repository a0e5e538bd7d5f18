# SPDX-License-Identifier: Apache-2.0
"""
Following a log: its records, and then each new one as it is written.

A look at the log resumes where the last complete save ended. So half a save is not seen yet, a torn write that the next
writer truncates never is, and nothing is returned twice, whatever happens to the writer.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Generic, Self

from .._deprecation import legacy
from .._disk.files import FileSystem
from .._disk.ownership import Uncopyable
from .._disk.watch import Watch
from .._engine.directory import exists, segments_after
from .._engine.saves import SaveReader
from .._errors import CompactedError, SnapshotNotFoundError, WALNotFoundError
from .._segment.format import RecordType
from .records import EntryT, RecordRegistry
from .replay import LogRecord, Replay

PAUSE_S = 0.001
"""The shortest time between two looks, so that a busy writer costs one look for many saves."""

RECHECK_S = 1.0
"""After this time without a change, look anyway: the disk may be that of another machine."""

POLL_S = 0.01
"""How often to look where the system does not report changes."""

CHECK_SHARE = 100
"""Checking for damage may read the rest of a segment. It takes no more than one part in 100 of a follower's time."""

BATCH_RECORDS, BATCH_BYTES = 1000, 1 << 20


@legacy
class Follower(Uncopyable, Generic[EntryT]):
    """
    An iterator over the records of a log that waits for new ones. ``WALReader.follow`` returns it.

    You get every record of every complete save once, in the order of writing, across new segments, purges, and restarts
    of the writer. If entries are replaced that you got before, you get all the new ones. While nothing is written, it
    sleeps.

    **A record may come a moment before the writer has synced it.** It survives the end of the writer's process, but a
    power cut can still remove it, and the next writer then writes something else in its place. Nothing on disk tells
    whether the last saves are synced, until more is written or the log is closed.

    Use it as a context manager, or call ``close``. One thread iterates; any thread, and a signal handler, may close it,
    which ends the iteration. With a timeout, you can iterate again after it.
    """

    def __init__(
        self,
        fs: FileSystem,
        path: Path,
        start: int | None,
        index: int | None,
        registry: RecordRegistry[EntryT] | None,
        timeout_s: float | None,
    ) -> None:
        if index is not None and index < 1:
            raise ValueError(f"index must be at least 1, not {index}")
        self.path = path
        self._fs = fs
        self._timeout_s = timeout_s
        self._skip_to = index
        if index is None:
            self._replay = Replay(fs, path, start, registry)
        else:
            try:
                reader = SaveReader(fs, path, segments_after(fs, path, index))
            except SnapshotNotFoundError:
                raise CompactedError(index, f"{path}: entry {index} was purged") from None
            self._replay = Replay(fs, path, index - 1, registry, reader=reader)
        self._reading = self._replay.read()
        self._batch: Iterator[LogRecord] = iter(())
        self._failure: Exception | None = None
        self._last_look = time.monotonic()
        self._next_check = self._last_look + RECHECK_S
        self._is_closed = False
        self._watch = Watch(path)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> LogRecord:
        """
        Wait for the next record.

        Raises:
            StopIteration: The follower is closed, or nothing came in time.
            CompactedError: The next record was purged before it was read. Start again at a later entry.
            CorruptionError: The log is damaged.
            RecordDecodeError: The registry is not the one that the log was written with.
            WALNotFoundError: The log was removed.
        """
        start = time.monotonic()
        while not self._is_closed:
            record = next(self._batch, None)
            if record is not None:
                return record
            batch = self.poll()
            self._batch = iter(batch)
            if not batch:
                left = RECHECK_S if self._watch.is_notified else POLL_S
                if self._timeout_s is not None:
                    left = min(left, start + self._timeout_s - time.monotonic())
                    if left <= 0:
                        break
                if self._watch.wait(left):
                    time.sleep(max(0.0, self._last_look + PAUSE_S - time.monotonic()))
        raise StopIteration

    def poll(self) -> list[LogRecord]:
        """
        Return some of the next records without waiting, or an empty list if there are none now.
        """
        if self._failure:
            raise self._failure
        records: list[LogRecord] = []
        self._watch.wait(0)  # forget the changes so far
        self._last_look = time.monotonic()
        try:
            self._read(records)
            if records:
                self._next_check = max(self._next_check, self._last_look + RECHECK_S)
            elif self._last_look >= self._next_check:
                self._check()
        except Exception as error:
            self._failure = self._explain(error)
            if not records:
                raise self._failure from error
        except BaseException:
            self._failure = InterruptedError("following the log was interrupted; start again after the last record")
            raise
        finally:
            if self._is_closed:
                self._reading.close()
        return records

    def _read(self, records: list[LogRecord]) -> None:
        for record in self._reading:
            if self._skip_to:
                if record.type is not RecordType.ENTRY and self._replay.last_entry < self._skip_to - 1:
                    continue
                self._skip_to = None
            records.append(record)
            if len(records) == BATCH_RECORDS or record.offset - records[0].offset > BATCH_BYTES:
                return
        self._reading = self._replay.read()

    def _check(self) -> None:
        """Nothing comes. See whether that is because of damage."""
        self._replay.reader.check_end()
        now = time.monotonic()
        self._next_check = now + max(RECHECK_S, (now - self._last_look) * CHECK_SHARE)

    def _explain(self, error: Exception) -> Exception:
        if isinstance(error, WALNotFoundError) and exists(self.path, fs=self._fs):
            index = self._replay.last_entry + 1
            return CompactedError(index, f"{self.path}: what follows entry {index - 1} was purged before it was read")
        return error

    def close(self) -> None:
        """End the iteration, also in another thread, and free everything. A second call does nothing."""
        self._is_closed = True
        self._watch.close()
        with suppress(ValueError):  # another thread is reading, and closes the file when it is done
            self._reading.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Follower of {str(self.path)!r} after entry {self._replay.last_entry}>"
