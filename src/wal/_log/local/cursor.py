# SPDX-License-Identifier: Apache-2.0
"""
Reading the values of ``wal.open`` by index, from any process, without a lock.

The head of each segment says which value came before it. So a binary search over the heads finds the segment of a
value, and reading it from its start finds the value. ``Places`` remembers what was learned on the way.

A salvaged log has gaps where values are lost. Readers continue with the next value that is there.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from operator import itemgetter
from pathlib import Path
from typing import Self

from ..._disk.files import OPERATING_SYSTEM, File, FileSystem, open_directory
from ..._disk.watch import Watch
from ..._engine.directory import SegmentName, segments_after
from ..._engine.ending import classify_end
from ..._engine.kinds import value_before
from ..._engine.saves import SaveReader, retry_if_purged
from ..._engine.tail import Tail, check_tail, published
from ..._errors import SALVAGE, CompactedError, CorruptionError, TornWriteError, WALError, WALNotFoundError
from ..._segment.batch import unpack
from ..._segment.decoder import Frame, Position
from ..._segment.format import RecordType
from ..._segment.protobuf import read_varint

ENOUGH_BYTES = 4_000_000
"""``Cursor.read`` returns what it has once this many bytes were read."""

MARK_BYTES = 16 << 10
MOST_SEGMENTS = 16


class Places:
    """
    Where values are in a log, as far as its readers have noticed.

    It has one mark for each 16 KB of the segments that were read last.

    Any thread can use it, and a signal handler or a forked child while another call is under way. So there is no lock.
    Marks are replaced as a whole, and if two threads do that at once, one mark is lost, which costs only time.
    """

    def __init__(self, fs: FileSystem, path: Path) -> None:
        self._fs = fs
        self._path = path
        self._forget()

    def __reduce__(self) -> tuple[type[Self], tuple[FileSystem, Path]]:
        return type(self), (self._fs, self._path)  # a copy must not share the open directory

    def _forget(self) -> None:
        self._before: dict[SegmentName, int] = {}
        self._marks: dict[SegmentName, tuple[tuple[int, Position], ...]] = {}
        self._end = 0  # the last value that was found by reading
        self._directory: File | None = None

    @property
    def first_index(self) -> int:
        """The index of the first value that is there, or of the next one if there is none."""
        return first_index(self._path, fs=self._fs)

    @property
    def last_index(self) -> int:
        """The index of the last published value, or 0."""
        if tail := published(self._path, fs=self._fs):
            return tail.value
        return retry_if_purged(self._read_last_index)

    def _read_last_index(self) -> int:
        name = segments_after(self._fs, self._path, None)[-1]
        self._check_place()
        with self.cursor(max(self._end, self.value_before(name)) + 1) as cursor:
            while cursor.read_batch(1 << 62):
                pass
        self._end = cursor.next_index - 1
        return self._end

    def _check_place(self) -> None:
        """
        Forget everything if somebody has replaced the log.

        The open directory shows that. Without it, the new one could get the same number from the file system.
        """
        directory = self._directory
        if directory is None or not self._fs.is_at(directory.fd, self._path):
            self._forget()
            self._directory = open_directory(self._fs, self._path)

    def cursor(self, next_index: int) -> Cursor:
        """Return a cursor that starts at a value."""
        return Cursor(self._path, next_index, places=self, fs=self._fs)

    def close(self) -> None:
        """Close the directory. It is opened again for the next call."""
        self._forget()

    def value_before(self, name: SegmentName) -> int:
        """Return the index of the last value before a segment."""
        value = self._before.get(name)
        if value is None:
            value = self._before[name] = value_before(self._fs, self._path, name)
        return value

    def find(self, index: int) -> tuple[list[SegmentName], Position | None]:
        """
        Return the segments from the one with a value on, and a place in it that is at or before the value.

        Raises:
            CompactedError: The value was trimmed.
        """
        names = segments_after(self._fs, self._path, None)
        self._check_place()
        first = self.value_before(names[0]) + 1
        if index < first:
            raise CompactedError(index, f"{self._path}: value {index} was trimmed. The log starts at {first}")
        low, high = 0, len(names)
        while high - low > 1:
            middle = (low + high) // 2
            if self.value_before(names[middle]) < index:
                low = middle
            else:
                high = middle
        for name in self._before.copy().keys() - names:
            self._before.pop(name, None)
        marks = self._marks.get(names[low], ())
        place = bisect_right(marks, index, key=itemgetter(0)) - 1
        return names[low:], marks[place][1] if place >= 0 else None

    def add(self, name: SegmentName, next_value: int, position: Position) -> None:
        """Remember the place before a value."""
        marks = self._marks.get(name, ())
        if not marks or position.offset >= marks[-1][1].offset + MARK_BYTES:
            self._marks.pop(name, None)  # so that it becomes the last one
            self._marks[name] = (*marks, (next_value, position))
            for oldest in list(self._marks)[:-MOST_SEGMENTS]:
                self._marks.pop(oldest, None)


class ValueCursor:
    """
    One reader's place in a log. Not thread-safe.

    Attributes:
        next_index: The index of the value to return next. If values are lost at the end of a salvaged log, ``read``
            moves it past them.
        recheck_s: After this time, ``read`` again, even if ``wait`` has not noticed anything new.
    """

    recheck_s = 1.0

    def __init__(self, next_index: int) -> None:
        self.next_index = next_index
        self._batches: deque[tuple[int, list[bytes]]] = deque()
        """Values that were read, but not returned yet, and the index of the first one of each batch."""
        self._error: WALError | None = None
        """What ``read`` has found after the values that it returned last."""

    def read(self, most: int = 1000) -> list[tuple[int, bytes]]:
        """
        Return up to ``most`` values with their indexes, or an empty list if there is nothing new now.

        If they are long, it returns fewer. What is before damage is returned first, and the next call raises.

        Raises:
            CompactedError: The next value was trimmed.
            CorruptionError: The log is damaged.
            WALNotFoundError: There is no log.
        """
        error, self._error = self._error, None
        if error:
            raise error
        found: list[tuple[int, bytes]] = []
        size = 0
        try:
            while len(found) < most and size < ENOUGH_BYTES and (values := self.read_batch(most - len(found))):
                found += enumerate(values, self.next_index - len(values))
                size += sum(map(len, values))
        except (CompactedError, CorruptionError) as error:
            if not found:
                raise
            self._error = error
        return found

    def read_batch(self, most: int) -> list[bytes]:
        """
        Return up to ``most`` values that were saved together. The last one has the index ``next_index - 1``.

        The first one may have a later index than expected, since a salvaged log has gaps.
        """
        while not self._batches:
            if not self._read_save():
                return []
        first, values = self._batches.popleft()
        self.next_index = max(self.next_index, first)
        start = self.next_index - first
        if start > 0 or len(values) > most:
            if start + most < len(values):
                self._batches.appendleft((first, values))
            values = values[start : start + most]
        self.next_index += len(values)
        return values

    def _read_save(self) -> bool:
        """Read the next save, and return whether there is one. Add those of its values that are wanted."""
        raise NotImplementedError

    def wait(self, timeout_s: float) -> bool:
        """Wait until there may be something new, and return whether that happened within ``timeout_s`` seconds."""
        raise NotImplementedError

    def wake(self) -> None:
        """End the waiting of another thread, or of the one that a signal handler has interrupted."""
        raise NotImplementedError

    def close(self) -> None:
        """Free everything."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Cursor(ValueCursor):
    """
    A place in the log in a directory. It returns published values only, which are durable.

    Args:
        path: The directory of the log.
        next_index: The index of the value to return first.
        places: Share what is learned with other readers.
    """

    def __init__(
        self, path: Path, next_index: int, *, places: Places | None = None, fs: FileSystem = OPERATING_SYSTEM
    ) -> None:
        super().__init__(next_index)
        self.path = path
        self._fs = fs
        self._places = places
        self._reader: SaveReader | None = None
        self._saves: Iterator[list[Frame]] | None = None
        self._tail: Tail | None = None
        self._is_limited = False
        self._watch: Watch | None = None
        self._trimmed: Path | None = None

    def _read_save(self) -> bool:
        try:
            return self._read_next()
        except WALNotFoundError as error:  # a segment was trimmed, maybe with the next value
            if error.path == self._trimmed:
                raise CorruptionError(error.path, 0, f"this segment is missing. {SALVAGE}") from None
            self._trimmed = error.path
            self._saves = self._reader = None
            self._reader = retry_if_purged(self._find)
            return True

    def _read_next(self) -> bool:
        reader = self._reader = self._reader or retry_if_purged(self._find)
        save = next(self._saves, None) if self._saves else None
        if save is None:  # the iterator knows only what was published when it started
            self._saves = iter(reader)
            save = next(self._saves, None)
        if save is None:
            self._saves = None
            self._check_end(reader)
            return False
        for frame in save:
            if frame.type is RecordType.ENTRY:
                batch = unpack(frame.data)
                next_value = batch.first + len(batch.values)
                if next_value > self.next_index:
                    self._batches.append((batch.first, batch.values))
                if self._places and frame is save[-1]:
                    self._places.add(reader.name, next_value, reader.segment.end)
            elif frame.type is RecordType.STATE:  # the last value before this segment, which may be lost
                self.next_index = max(self.next_index, read_varint(frame.data, 1)[0] + 1)
        return True

    def _find(self) -> SaveReader:
        """Return a reader that starts at or before the next value."""
        tail = published(self.path, fs=self._fs)
        start: Position | None
        if tail and tail.value < self.next_index:
            names, start = [SegmentName(*tail[:2])], Position(tail.end, tail.crc)
        else:
            places = self._places or Places(self._fs, self.path)
            names, start = places.find(self.next_index)
        return SaveReader(self._fs, self.path, names, start=start, limit=self._limit)

    def _limit(self) -> tuple[int, int] | None:
        # Rule 9 of shared_writer: never read past the published end. Without one, everything is durable.
        self._tail, self._is_limited = check_tail(self._fs, self.path)
        return (self._tail.sequence, self._tail.end) if self._tail and self._is_limited else None

    def _check_end(self, reader: SaveReader) -> None:
        """Raise ``CorruptionError`` if something is missing at the end of what was read."""
        tail, end = self._tail, reader.segment.end.offset
        if tail and self._is_limited and (reader.name.sequence, end) >= (tail.sequence, tail.end):
            return
        damage = classify_end(reader.path, end, reader.check_end(), tail, is_current=self._is_limited)
        if damage and not isinstance(damage, TornWriteError):
            raise damage

    def wait(self, timeout_s: float) -> bool:
        """Wait until there may be something new, and return whether that happened within ``timeout_s`` seconds."""
        if self._watch is None:
            self._watch = Watch(self.path)
            return True  # something may have come before
        return self._watch.wait(timeout_s)

    def wake(self) -> None:
        if self._watch is not None:  # otherwise ``wait`` returns at once
            self._watch.notify()

    def close(self) -> None:
        """Free everything."""
        self._saves = self._reader = None
        if self._watch is not None:
            self._watch.close()


def first_index(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> int:
    """Return the index of the first value that is there, or of the next one if there is none."""
    return retry_if_purged(lambda: value_before(fs, path, segments_after(fs, path, None)[0]) + 1)


def last_index(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> int:
    """Return the index of the last published value, or 0."""
    if tail := published(path, fs=fs):
        return tail.value
    return read_last_index(path, fs=fs)


def read_last_index(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> int:
    """Read the last segment, and return the index of the last value, or 0. Raise ``CorruptionError`` for damage."""
    names = segments_after(fs, path, None)
    cursor = Cursor(path, value_before(fs, path, names[-1]) + 1, fs=fs)
    while cursor.read_batch(1 << 62):
        pass
    return cursor.next_index - 1
