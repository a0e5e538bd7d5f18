# SPDX-License-Identifier: Apache-2.0
"""
Replay: what the records of a log mean, in the order in which they were written.

* Every segment starts with the same metadata.
* The last hard state counts.
* An entry with index i replaces all earlier entries from i on. It follows the entry or the snapshot before it.
* Reading from a snapshot returns the entries after it. The log must have its marker.
* A snapshot from another node starts the log again: nothing before it counts (see ``restart``).
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any, Generic, NamedTuple

from .._deprecation import legacy
from .._disk.files import FileSystem
from .._engine.directory import first_needed, segments_after
from .._engine.saves import SaveReader
from .._errors import CorruptionError, RecordDecodeError, SnapshotNotFoundError, TornWriteError
from .._segment.decoder import Frame
from .._segment.format import RecordType
from .records import DEFAULT_REGISTRY, EntryT, HardState, RecordRegistry
from .restart import has_restarted

_ENTRY, _CRC, _SNAPSHOT = RecordType.ENTRY, RecordType.CRC, RecordType.SNAPSHOT


def metadata_differs(path: Path, offset: int, metadata: bytes) -> CorruptionError:
    """Return the error for a segment that has other metadata than the one before."""
    return CorruptionError(path, offset, f"the segment is from another log, with the metadata {metadata!r:.40}")


class LogRecord(NamedTuple):
    """A record: METADATA as bytes, or an ENTRY, STATE, or SNAPSHOT as an object, and where it is on disk."""

    type: RecordType
    value: Any
    path: Path
    offset: int


@legacy
class LogContents(NamedTuple, Generic[EntryT]):
    """
    What a log holds.

    Attributes:
        metadata: The bytes given to ``WAL.create``.
        state: The last hard state, or the registered class's ``empty()``.
        entries: The entries after the snapshot at which reading started.
        tail: The torn write at the end, if there is one.
    """

    metadata: bytes
    state: HardState
    entries: list[EntryT]
    tail: TornWriteError | None


class Replay(Generic[EntryT]):
    """
    Reads the records of a log. Iterate over it, or call ``contents``, once.

    Args:
        fs: The file system.
        path: The directory of the log.
        start: Leave out entries up to this one, which is 0 or has a snapshot marker. ``None``: read everything.
        registry: The record classes.
        reader: Reads the saves; by default all that are needed to read from ``start`` on.

    The attributes tell what was read so far. ``restarted`` says whether the last snapshot has started the log again, so
    that all entries before it are to be forgotten.
    """

    def __init__(
        self,
        fs: FileSystem,
        path: Path,
        start: int | None,
        registry: RecordRegistry[EntryT] | None = None,
        *,
        reader: SaveReader | None = None,
    ) -> None:
        self.reader = reader or SaveReader(fs, path, segments_after(fs, path, start))
        self.registry: RecordRegistry[Any] = registry or DEFAULT_REGISTRY
        self.metadata: bytes | None = None
        self.state_data: bytes | None = None
        self.last_entry = self.last_snapshot = max(self.reader.name.first_index - 1, 0)
        self.tail: TornWriteError | None = None
        self.snapshots: list[Any] = []  # what ``contents`` has found
        self.restarted = False
        self._start = start
        self._skipped = start or 0  # entries up to this one are left out
        self._missing = 0  # the last entry that the log does not have; a snapshot covers it
        self._found_start = False
        self._oldest_snapshot: int | None = None
        self._last_entry_in_head = self.last_entry  # the last entry before the current segment

    def __iter__(self) -> Iterator[LogRecord]:
        """Yield all records of the log."""
        yield from self.read()
        self.tail = self.reader.check_end()
        if self._start is not None:
            self._find_start()

    def read(self) -> Generator[LogRecord]:
        """
        Yield the records that are there now. Call this again to get those that were written since.

        Entries up to the start are left out. But if they replace entries after the start, they are yielded, too.
        """
        for frame, value in self._read():
            yield LogRecord(frame.type, value, self.reader.path, frame.offset)

    def _read(self) -> Iterator[tuple[Frame, Any]]:
        unmarshal = self.registry.entry.unmarshal
        for save in self.reader:
            for frame in save:
                type = frame.type
                if type is _ENTRY:
                    try:
                        entry = unmarshal(frame.data)
                    except Exception as error:
                        raise self._refused(self.registry.entry, frame, error) from error
                    index = entry.index
                    if index != self.last_entry + 1:
                        self._jump_to(index, frame)
                    self.last_entry = index
                    if index > self._skipped:
                        yield frame, entry
                elif type is not _CRC:
                    yield frame, self._read_other(frame)

    def _jump_to(self, index: int, frame: Frame) -> None:
        """Take note of an entry that does not follow the last one, or raise ``CorruptionError``."""
        if not 0 < index <= max(self.last_entry, self.last_snapshot, self._skipped) + 1:
            reason = f"entry {index} follows index {self.last_index}: the entries between are missing"
            raise CorruptionError(self.reader.path, frame.offset, reason)
        if index > self.last_entry + 1:
            self._missing = index - 1
            self._oldest_snapshot = self.last_snapshot
        elif index <= self._skipped < self.last_entry:
            self._skipped = index - 1

    def _read_other(self, frame: Frame) -> Any:
        if frame.type is RecordType.METADATA:
            if self.metadata not in (None, frame.data):
                raise metadata_differs(self.reader.path, frame.offset, frame.data)
            self.metadata = frame.data
            self._last_entry_in_head = self.last_entry
            return frame.data
        if frame.type is RecordType.STATE:
            state = self._unmarshal(self.registry.state, frame)
            self.state_data = frame.data
            return state
        snapshot = self._unmarshal(self.registry.snapshot, frame)
        self._add_snapshot(snapshot.index)
        return snapshot

    def _add_snapshot(self, index: int) -> None:
        is_in_head = self.last_entry == self._last_entry_in_head
        self.restarted = has_restarted(self.reader.name, index, self.state.committed, is_in_head=is_in_head)
        if self.restarted:
            self.last_entry = self.last_snapshot = self._missing = index
            self._oldest_snapshot = None
        self.last_snapshot = max(self.last_snapshot, index)
        self._found_start = self._found_start or index == self._start
        if self._has_all_after(index) and (self._oldest_snapshot is None or index < self._oldest_snapshot):
            self._oldest_snapshot = index

    def _unmarshal(self, cls: type[Any], frame: Frame) -> Any:
        try:
            return cls.unmarshal(frame.data)
        except Exception as error:
            raise self._refused(cls, frame, error) from error

    def _refused(self, cls: type[Any], frame: Frame, error: Exception) -> RecordDecodeError:
        reason = f"{cls.__qualname__}.unmarshal refused {len(frame.data):,} intact bytes: {error}"
        return RecordDecodeError(self.reader.path, frame.offset, reason)

    def contents(self, *, after: int = 0) -> LogContents[EntryT]:
        """
        Read the whole log, and return the entries after the start. ``None`` stands for the oldest snapshot in the log.

        Args:
            after: Leave out entries up to this one, too. This saves their memory.

        Raises:
            CorruptionError: The log is damaged. The entries before the damage are in ``error.entries``.
            SnapshotNotFoundError: The log does not have this snapshot, or not all entries after it.
        """
        entries: list[Any] = []
        first = (self._start or self.last_entry) + 1  # the index of the first of them
        try:
            for frame, value in self._read():
                type = frame.type
                if type is _ENTRY:
                    if value.index <= after:
                        entries.clear()  # it replaces them
                        continue
                    place = value.index - first
                    if place != len(entries):
                        if not 0 <= place < len(entries):
                            first, place = value.index, 0
                        del entries[place:]
                    entries.append(value)
                elif type is _SNAPSHOT:
                    self.snapshots.append(value)
                    if self.restarted:
                        entries, first = [], value.index + 1
            self.tail = self.reader.check_end()
        except CorruptionError as error:
            error.entries = entries
            raise
        del entries[: max(self._find_start() + 1 - first, 0)]
        return LogContents(self.metadata or b"", self.state, entries, self.tail)

    def _find_start(self) -> int:
        if self._start is None and self._oldest_snapshot is not None:
            return self._oldest_snapshot
        if self._start is not None and self._found_start and self._has_all_after(self._start):
            return self._start
        index = self._start or 0
        raise SnapshotNotFoundError(
            index,
            f"{self.reader.directory} cannot be read from snapshot {index} on: the log has no such snapshot, or not all"
            " entries after it. valid_snapshots() lists those at which it can be opened",
        )

    def can_start_at(self, index: int) -> bool:
        """Return whether the log, which was read, can be opened at a snapshot that it has."""
        is_committed = self.state_data is None or index <= self.state.committed
        return is_committed and self._has_all_after(index)

    def valid_snapshots(self, found: list[Any]) -> list[Any]:
        """Return those snapshots at which the log, which was read, can be opened."""
        valid = [marker for marker in found if self.can_start_at(marker.index)]
        newest = max((marker.index for marker in valid), default=0)
        if newest > self.last_entry:  # it covers entries that are not in the log
            valid = [marker for marker in valid if marker.index == newest]
        return valid

    def _has_all_after(self, index: int) -> bool:
        return index >= self._missing and first_needed(self.reader.names, index) is not None

    @property
    def state(self) -> HardState:
        """The last hard state."""
        cls = self.registry.state
        return cls.empty() if self.state_data is None else cls.unmarshal(self.state_data)

    @property
    def last_index(self) -> int:
        """The index of the last entry or of the newest snapshot, whichever is greater."""
        return max(self.last_entry, self.last_snapshot)
