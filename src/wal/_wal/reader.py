# SPDX-License-Identifier: Apache-2.0
"""Reading without writing. Nothing here takes a lock or changes a file, so all of it works next to a live writer."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any, Generic

from .._deprecation import legacy
from .._disk.files import OPERATING_SYSTEM, FileSystem, real_path
from .._engine.directory import segments_after
from .._engine.saves import retry_if_purged
from .._errors import TornWriteError
from .._segment.format import RecordType
from .entries import EntryReader
from .follower import Follower
from .records import EntryT, RecordRegistry, Snapshot
from .replay import LogContents, LogRecord, Replay


@legacy
class WALReader(Generic[EntryT]):
    """
    Reads a log. Iterate over it, as often as you like, to get each record as it was written, oldest first.

    An entry replaces all earlier ones from its index on, and ``read_all`` leaves those out.

    Args:
        path: The directory of the log.
        snapshot: Read only entries after this snapshot. By default, reading starts with the oldest segment, and
            ``read_all`` returns the entries after the oldest snapshot in the log.
        registry: The record classes.
        fs: The file system.

    After reading, ``tail`` is the torn write at the end of the log, or ``None``. Next to a live writer that may be a
    save that is just being written.

    Raises:
        WALNotFoundError: There is no log.
        SnapshotNotFoundError: The log does not have the snapshot, or not all entries after it.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        snapshot: Snapshot | None = None,
        *,
        registry: RecordRegistry[EntryT] | None = None,
        fs: FileSystem = OPERATING_SYSTEM,
    ) -> None:
        self.path = real_path(path)
        self.tail: TornWriteError | None = None
        self._fs = fs
        self._start = snapshot.index if snapshot else None
        self._registry = registry
        self._entries = EntryReader(fs, self.path, self._start, registry)
        segments_after(fs, self.path, self._start)

    def __iter__(self) -> Iterator[LogRecord]:
        self.tail = None
        replay = Replay(self._fs, self.path, self._start, self._registry)
        yield from replay
        self.tail = replay.tail

    def read_all(self) -> LogContents[EntryT]:
        """Return everything the log holds. A ``CorruptionError`` has the entries before the damage."""
        self.tail = None
        contents = retry_if_purged(lambda: Replay(self._fs, self.path, self._start, self._registry).contents())
        self.tail = contents.tail
        return contents

    def follow(self, index: int | None = None, timeout_s: float | None = None) -> Follower[EntryT]:
        """
        Return an iterator over the records of the log that waits for new ones. See ``Follower``.

        >>> with WAL.create("followed") as log, WALReader("followed").follow() as records:
        ...     log.save_entry([Entry(1, b"one")])
        ...     [next(records).type.name for _ in range(3)]
        ['METADATA', 'SNAPSHOT', 'ENTRY']

        Args:
            index: Start with this entry, which may still have to be written. By default, start where iterating over
                the reader does.
            timeout_s: End the iteration after this many seconds without a new record. By default, wait forever.

        Raises:
            CompactedError: Entry ``index`` was purged.
            WALNotFoundError: There is no log.
        """
        return Follower(self._fs, self.path, self._start, index, self._registry, timeout_s)

    # ------------------------------------------------------------------------------------- entries by index

    @property
    def first_index(self) -> int:
        """The index of the first entry that is there, or of the next one if there is none."""
        return self._entries.first_index

    @property
    def last_index(self) -> int:
        """The index of the last entry; one less than ``first_index`` if there is none."""
        return self._entries.last_index

    def entry(self, index: int) -> EntryT:
        """Return one entry. See ``entries`` for the errors."""
        return self._entries.entry(index)

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> list[EntryT]:
        """
        Return the entries from ``lo`` up to, but not including, ``hi``.

        The first call reads the log to learn where its entries are, and later calls read what was written since. Any
        thread may call this.

        Args:
            lo: At least ``first_index``.
            hi: At most ``last_index + 1``.
            max_size: Stop before the entries' ``size()`` adds up to more bytes than this, but return at least one.

        Raises:
            CompactedError: Entry ``lo`` was purged.
            UnavailableError: Entry ``hi - 1`` has not been written yet.
            CorruptionError: The log is damaged.
        """
        return self._entries.entries(lo, hi, max_size)

    def __repr__(self) -> str:
        return f"<WALReader {str(self.path)!r}>"


def valid_snapshots(
    path: str | os.PathLike[str],
    *,
    registry: RecordRegistry[Any] | None = None,
    fs: FileSystem = OPERATING_SYSTEM,
) -> list[Any]:
    """
    Return the snapshots at which the log can be opened, in the order in which they were saved.

    They cover only committed entries, and the log has all entries after them.

    Raises:
        CorruptionError: The log is damaged.
        WALNotFoundError: There is no log.
    """

    def markers() -> list[Any]:
        replay = Replay(fs, real_path(path), None, registry)
        return replay.valid_snapshots([record.value for record in replay if record.type is RecordType.SNAPSHOT])

    return retry_if_purged(markers)
