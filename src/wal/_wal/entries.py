# SPDX-License-Identifier: Apache-2.0
"""
Entries by index, read from disk.

The first call reads the log to learn where its entries are, and later calls read what was written since. Only one place
in 16 KiB is kept, a *stretch*: the records from one frame to another. To get an entry, read its stretch::

    stretches   from entry 1       from entry 130        from entry 255
    segment     [CRC][METADATA][1][2] ... [129] | [130][131] ... [254] | [255] ...

An entry that replaces others removes their stretches. Those that it replaces within its own stretch are passed over
when that is read, since the last entry with an index counts. So the number of stretches depends on the length of the
log, and not on the number of its entries.
"""

from __future__ import annotations

import threading
from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import Generic

from .._disk.files import READ, File, FileSystem
from .._disk.forks import call_in_child
from .._engine.directory import segments_after
from .._engine.saves import Limit, SaveReader, retry_if_purged
from .._errors import CompactedError, CorruptionError, SnapshotNotFoundError, UnavailableError, WALNotFoundError
from .._segment.checksum import extend
from .._segment.decoder import read_frames
from .._segment.format import RecordType
from .records import DEFAULT_REGISTRY, EntryT, RecordRegistry
from .replay import Replay

STRETCH_BYTES = 1 << 14


@dataclass(slots=True)
class Stretch:
    """
    Where some entries are on disk.

    Attributes:
        index: The first of them. They end where the next stretch starts.
        path: The segment.
        start: The offset of the frame before the first one. Its CRC is needed to check the first one.
        last: The offset of the last frame.
        in_order: Whether the indexes grow by one from entry to entry, so that entries can be skipped unread.
    """

    index: int
    path: Path
    start: int
    last: int
    in_order: bool = True


class EntryIndex:
    """The stretches of a log, with ascending indexes."""

    def __init__(self, first_index: int) -> None:
        self.last_index = first_index - 1
        self._stretches: list[Stretch] = []
        self._current: Stretch | None = None
        self._before = 0  # the offset of the last frame

    @property
    def first_index(self) -> int:
        """The index of the first entry, or of the next one if there is none."""
        return self._stretches[0].index if self._stretches else self.last_index + 1

    def add(self, path: Path, offset: int, index: int | None) -> None:
        """Add the next record of the log. ``index`` is ``None`` if it is not an entry."""
        before, self._before = self._before, offset
        if index is None:
            return
        current = self._current
        if current is None or current.path is not path or offset - current.start >= STRETCH_BYTES:
            current = self._current = Stretch(index, path, before, offset)
        elif index != self.last_index + 1:
            current.in_order = False
        if index > self.last_index + 1:
            self._stretches.clear()  # a snapshot covers the entries between, and so all before
            current.index = index
        current.index = min(current.index, index)
        current.last = offset
        while self._stretches and self._stretches[-1].index >= current.index:
            self._stretches.pop()
        self._stretches.append(current)
        self.last_index = index

    def find(self, index: int) -> tuple[Stretch, int]:
        """Return the stretch that has an entry, and the index at which the next one starts."""
        place = bisect_right(self._stretches, index, key=attrgetter("index"))
        end = self._stretches[place].index if place < len(self._stretches) else self.last_index + 1
        return self._stretches[place - 1], end

    def forget(self, path: Path) -> None:
        """Remove the entries in a segment that was purged, and all before."""
        places = [place for place, stretch in enumerate(self._stretches, 1) if stretch.path == path]
        del self._stretches[: places[-1]]


class EntryReader(Generic[EntryT]):
    """
    Reads entries by index. Any thread may use it.

    Args:
        fs: The file system.
        path: The directory of the log.
        start: Entries up to this one are not needed.
        registry: The record classes.
        limit: Says how far the log may be read, each time. A writer leaves out what is not durable yet.
    """

    def __init__(
        self,
        fs: FileSystem,
        path: Path,
        start: int | None = None,
        registry: RecordRegistry[EntryT] | None = None,
        limit: Limit | None = None,
    ) -> None:
        self._fs = fs
        self._path = path
        self._start = start
        self._registry: RecordRegistry[EntryT] = registry or DEFAULT_REGISTRY
        self._limit = limit
        self._forget()
        call_in_child(self, EntryReader._forget)  # another thread may have been reading

    def _forget(self) -> None:
        self._lock = threading.RLock()  # reentrant, since a signal handler may ask for an entry, too
        self._progress: tuple[Replay[EntryT], EntryIndex] | None = None

    @property
    def first_index(self) -> int:
        """The index of the first entry that is there, or of the next one if there is none."""
        with self._lock:
            index = self._catch_up()
            while index.first_index <= index.last_index:
                stretch, _ = index.find(index.first_index)
                try:
                    self._open(stretch.path).close()
                    break
                except WALNotFoundError:
                    index.forget(stretch.path)
            return index.first_index

    @property
    def last_index(self) -> int:
        """The index of the last entry; one less than ``first_index`` if there is none."""
        with self._lock:
            return self._catch_up().last_index

    def entry(self, index: int) -> EntryT:
        """Return one entry. See ``entries`` for the errors."""
        return self.entries(index, index + 1)[0]

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> list[EntryT]:
        """
        Return the entries from ``lo`` up to, but not including, ``hi``.

        Args:
            lo: At least ``first_index``.
            hi: At most ``last_index + 1``.
            max_size: Stop before the entries' ``size()`` adds up to more bytes than this, but return at least one.

        Raises:
            CompactedError: Entry ``lo`` was purged.
            UnavailableError: Entry ``hi - 1`` has not been written yet.
            CorruptionError: The log is damaged.
        """
        if lo > hi:
            raise ValueError(f"there are no entries from {lo} to {hi}")
        with self._lock:
            index = self._catch_up()
            while True:
                if lo < index.first_index:
                    raise CompactedError(lo, f"entry {lo} was purged; the first one is {index.first_index}")
                if hi > index.last_index + 1:
                    raise UnavailableError(
                        hi - 1, f"entry {hi - 1} is not there yet; the last one is {index.last_index}"
                    )
                try:
                    return self._read(index, lo, hi, max_size)
                except WALNotFoundError as error:
                    index.forget(error.path)

    def _catch_up(self) -> EntryIndex:
        """Read what was written since the last time."""
        return retry_if_purged(self._read_new)

    def _read_new(self) -> EntryIndex:
        progress, self._progress = self._progress, None  # if this is interrupted, the next call starts again
        replay, index = progress or self._start_again()
        for type, value, path, offset in replay.read():
            if type is RecordType.SNAPSHOT and replay.restarted:
                index = EntryIndex(value.index + 1)
            index.add(path, offset, value.index if type is RecordType.ENTRY else None)
        if progress is None and self._limit is None:
            replay.reader.check_end()  # or damage would look like the end of the log
        self._progress = replay, index
        return index

    def _start_again(self) -> tuple[Replay[EntryT], EntryIndex]:
        try:
            names = segments_after(self._fs, self._path, self._start)
        except SnapshotNotFoundError:
            names = segments_after(self._fs, self._path, None)
        reader = SaveReader(self._fs, self._path, names, limit=self._limit)
        replay = Replay(self._fs, self._path, None, self._registry, reader=reader)
        return replay, EntryIndex(replay.last_entry + 1)

    def _read(self, stretches: EntryIndex, lo: int, hi: int, max_size: int | None) -> list[EntryT]:
        found: list[EntryT] = []
        size = 0
        while lo < hi:
            stretch, end = stretches.find(lo)
            end = min(end, hi)
            entries = self._read_stretch(stretch, lo, end)
            for index in range(lo, end):
                if index not in entries:
                    raise CorruptionError(stretch.path, stretch.start, f"entry {index} was here before, and is lost")
                if max_size is not None:
                    size += entries[index].size()
                    if size > max_size and found:
                        return found
                found.append(entries[index])
            lo = end
        return found

    def _read_stretch(self, stretch: Stretch, lo: int, hi: int) -> dict[int, EntryT]:
        """Return entries of a stretch by index, at least those from ``lo`` up to ``hi``."""
        unmarshal = self._registry.entry.unmarshal
        with self._open(stretch.path) as file:
            data = _entry_data(file, stretch.start, stretch.last)
            if stretch.in_order:
                data = islice(data, lo - stretch.index, hi - stretch.index)
            entries = map(unmarshal, data)
            return {entry.index: entry for entry in entries}  # of those with the same index, the last one counts

    def _open(self, path: Path) -> File:
        try:
            return File(self._fs, path, READ)
        except FileNotFoundError:
            raise WALNotFoundError(path, "the segment was purged") from None


def _entry_data(file: File, at: int, last: int) -> Iterator[bytes]:
    """Yield the data of the entries after the frame at ``at``, up to the one at ``last``."""
    crc: int | None = None
    for frame in read_frames(file.read, file.size(), at):
        if crc is not None:  # of the first frame, only the CRC is needed
            if extend(crc, frame.data) != frame.crc:
                break
            if frame.type is RecordType.ENTRY:
                yield frame.data
        if frame.offset == last:
            return
        at, crc = frame.end, frame.crc
    raise CorruptionError(file.path, at, "this record was intact before, and is damaged")
