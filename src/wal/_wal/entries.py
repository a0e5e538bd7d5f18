# SPDX-License-Identifier: Apache-2.0
"""
Reading entries by index.

The first lookup scans the log to build its index (see ``index``), unless recovery has done that. Later ones scan only
what was written since.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Generic

from .._disk.files import READ, File, FileSystem
from .._disk.forks import call_in_child
from .._disk.threads import RLock
from .._engine.directory import segments_after
from .._engine.saves import Limit, SaveReader, retry_if_purged
from .._errors import CompactedError, CorruptionError, SnapshotNotFoundError, UnavailableError, WALNotFoundError
from .._segment.decoder import Block, read_into
from .index import EntryIndex, Span
from .records import EntryT, RecordRegistry, entry_size, resolve_registry
from .replay import Replay
from .runs import EntryRun, split_block

PAGE_BYTES = 1 << 18

_Piece = tuple[EntryRun, int, int]
"""A run, and the range of indexes to take from it."""


class EntryReader(Generic[EntryT]):
    """
    Reads entries by index. Thread-safe.

    Args:
        fs: The file system.
        path: The directory of the log.
        start: Entries up to this one are not needed.
        registry: The record classes.
        limit: Returns how far the log may be read. A writer excludes the saves that it has not completed.
        replay: A finished scan of the log, to continue from.
    """

    def __init__(
        self,
        fs: FileSystem,
        path: Path,
        start: int | None = None,
        registry: RecordRegistry[EntryT, Any] | None = None,
        limit: Limit | None = None,
        replay: Replay[EntryT] | None = None,
    ) -> None:
        self._fs = fs
        self._path = path
        self._start = start
        self._registry: RecordRegistry[EntryT, Any] = resolve_registry(registry)
        self._limit = limit
        self._lock = RLock()  # reentrant, since a signal handler may ask for an entry, too
        self._replay = replay
        if replay:
            replay.reader.limit = limit
        call_in_child(self, EntryReader._reset)  # another thread may have been reading

    def _reset(self) -> None:
        self._lock, self._replay = RLock(), None

    @property
    def first_index(self) -> int:
        """The index of the first entry, or of the next one if there is none."""
        with self._lock:
            index = self._catch_up()
            while index.first_index <= index.last_index:
                try:
                    self._open(index.find(index.first_index).path).close()
                    break
                except WALNotFoundError as error:
                    index.forget(error.path)
            return index.first_index

    @property
    def last_index(self) -> int:
        """The index of the last entry, or ``first_index - 1`` if there is none."""
        with self._lock:
            last = self._catch_up().last_index
            if replay := self._replay:
                replay.check_certain(max(last, replay.last_snapshot + 1))
            return last

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> list[EntryT]:
        """See ``WAL.entries``."""
        found: list[EntryT] = []
        size, codec = 0, self._registry.entry_codec
        with self._lock:
            for run, start, stop in self._find(lo, hi):
                entries = run.decode(codec, start, stop)
                if max_size is not None:
                    for count, entry in enumerate(entries):
                        size += entry_size(entry)
                        if size > max_size and (found or count):
                            return found + entries[:count]
                found += entries
        return found

    def page(self, lo: int, hi: int) -> list[EntryT]:
        """Like ``entries``, but stop after about ``PAGE_BYTES`` of the log, which takes no ``size()`` calls."""
        found: list[EntryT] = []
        size = 0
        with self._lock:
            for run, start, stop in self._find(lo, hi):
                found += run.decode(self._registry.entry_codec, start, stop)
                size += run.block.offsets[run.numbers[-1] + 1] - run.offset(start)
                if size >= PAGE_BYTES:
                    break
        return found

    def marshalled(self, index: int) -> bytes:
        """Return the stored bytes of an entry."""
        with self._lock:
            [(run, _, _)] = self._find(index, index + 1)
            return run.marshalled(index)

    def _find(self, lo: int, hi: int) -> Iterator[_Piece]:
        if lo > hi:
            raise ValueError(f"there are no entries from {lo} to {hi}")
        index = self._catch_up()
        _check_range(index, lo, hi)
        if self._replay and lo < hi:
            self._replay.check_certain(lo)
        at = lo
        while at < hi:
            span = index.find(at)
            try:
                pieces = self._read_span(span, at, min(span.next_index, hi))
            except WALNotFoundError:
                index.forget(span.path)
                _check_range(index, lo, hi)
                raise
            yield from pieces
            at = span.next_index

    def _read_span(self, span: Span, lo: int, hi: int) -> list[_Piece]:
        block = Block.at(span.start)
        with self._open(span.path) as file:
            size = file.size()
            while (at := block.offsets[-1]) < span.end:
                if not read_into(block, file.read, size, span.end - at):
                    raise CorruptionError(span.path, at, "this record was damaged after the log was indexed")
        pieces = []
        parts = split_block(block, span.path, self._registry.entry_codec, lambda: 0)  # a span never has a gap
        for run in reversed([part for part in parts if isinstance(part, EntryRun)]):  # the last one wins
            if run.unplaced:
                raise run.unplaced
            if run.first < hi <= run.stop:
                pieces.append((run, max(run.first, lo), hi))
                if (hi := run.first) <= lo:
                    return pieces[::-1]
        raise CorruptionError(span.path, span.start.offset, f"entry {hi - 1} has disappeared since the log was indexed")

    def _open(self, path: Path) -> File:
        try:
            return File(self._fs, path, READ)
        except FileNotFoundError:
            raise WALNotFoundError(path, "the segment was purged") from None

    def _catch_up(self) -> EntryIndex:
        replay = self._replay
        if replay and self._limit and self._limit() == (replay.reader.name.sequence, replay.reader.segment.end.offset):
            return replay.index
        return retry_if_purged(self._scan)

    def _scan(self) -> EntryIndex:
        known, self._replay = self._replay, None  # if this is interrupted, the next call starts over
        replay = known or self._start_replay()
        replay.scan()
        replay.snapshots.clear()
        if known is None and self._limit is None:
            replay.reader.check_end()  # or damage would look like the end of the log
        self._replay = replay
        return replay.index

    def _start_replay(self) -> Replay[EntryT]:
        try:
            names = segments_after(self._fs, self._path, self._start)
        except SnapshotNotFoundError:
            names = segments_after(self._fs, self._path, None)
        reader = SaveReader(self._fs, self._path, names, limit=self._limit)
        return Replay(self._fs, self._path, None, self._registry, reader=reader)


def _check_range(index: EntryIndex, lo: int, hi: int) -> None:
    if lo < index.first_index:
        raise CompactedError(lo, f"entry {lo} was purged or truncated; the first one is {index.first_index}")
    if hi > index.last_index + 1:
        raise UnavailableError(hi - 1, f"entry {hi - 1} is not in the log; the last one is {index.last_index}")
