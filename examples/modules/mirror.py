"""
A copy, in memory, of the state that another process keeps in a storage, in a directory or at a URL.

A mirror stores no position. Like the writer, it loads the newest snapshot and replays the entries after it. It starts
over for each new snapshot, which can hold data without an entry, and whenever the log no longer continues what it has
applied, as after a restore. For a state machine, use ``wal.StateReader`` instead.

Limits:

- Starting over calls ``apply`` again for the same entries. To deliver entries to another system, write them to a
  value log, and use a consumer.
- With ``only_committed``, entries that replace committed ones can be held back until the next hard state.
- ``refresh`` keeps the new entries in memory, and returns only once it has caught up. A bulk import can hold it up.
- Unlike the writer, a mirror decodes entries that were replaced, so its registry needs their classes too.
- Snapshot files must be next to the segments, so a plain ``WAL`` must save its snapshots as ``SnapshotData``.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import wal

ATTEMPTS = 10  # the writer can delete a snapshot, or the entries after it, before they are read


class Mirror[State]:
    """
    Follows one storage, without locking or changing it. Use it from one thread.

    Args:
        path: The directory or the URL of the storage.
        registry: The writer's record classes.
        load: Returns a new state for a snapshot's marker and data. Without a snapshot, it gets ``None`` and ``b""``.
        apply: Changes the state by one entry, in place. Its result is ignored.
        only_committed: Hold back entries until the hard state commits them, as for a Raft node. Without a hard state,
            they are held back forever.
    """

    def __init__(
        self,
        path: str | Path,
        registry: wal.RecordRegistry[Any, Any, Any],
        load: Callable[[Any, bytes], State],
        apply: Callable[[State, Any], None],
        *,
        only_committed: bool = False,
    ) -> None:
        self._path, self._registry, self._load, self._apply = path, registry, load, apply
        self._only_committed = only_committed
        self._remote = wal.open_reader(str(path), registry=registry) if "://" in str(path) else None
        self._replay: Replay | None = None
        self._tried: object = None  # a later snapshot that could not be loaded

    def refresh(self) -> State:
        """
        Catch up with the log, and return the state. After an error, the next call starts over.

        Do not change the state, or keep it: the next call changes or replaces it.

        Raises:
            WALNotFoundError: There is no log yet.
            CompactedError: No snapshot covers the entries that were dropped, all snapshot files are missing, or the
                writer keeps overtaking the mirror.
            CorruptionError: The log is damaged, or all of its snapshots are.
        """
        for _ in range(ATTEMPTS - 1):
            with suppress(wal.CompactedError, wal.CorruptionError):  # a replaced log looks damaged to a follower
                return self._catch_up()
        return self._catch_up()

    def close(self) -> None:
        self._end_replay()
        if self._remote is not None:
            self._remote.close()

    def _catch_up(self) -> State:
        try:
            if self._replay is None:
                marker, data = self._newest_snapshot()
                reader = self._remote or wal.WALReader(self._path, registry=self._registry)
                self._replay = Replay(reader, 0 if marker is None else marker.index, self._only_committed)
                entries = self._new_entries(self._replay)  # first, or the writer could delete them during a slow load
                if marker is None:  # a snapshot at index 0 can arrive unnoticed, until there is an entry
                    self._replay.require(self._newest_snapshot()[0] is None, "there is a snapshot now")
                    if not entries:
                        self._end_replay()
                self._state = self._load(marker, data)
            else:
                entries = self._new_entries(self._replay)
            for entry in entries:
                self._apply(self._state, entry)
            return self._state
        except BaseException:
            self._end_replay()
            raise

    def _new_entries(self, replay: Replay) -> list[Any]:
        """Start over for a later snapshot, but only once: it may be damaged, or not committed yet."""
        entries = replay.new_entries()
        tried, self._tried = self._tried, replay.later_snapshot
        replay.require(self._tried in (None, tried), "there is a later snapshot")
        return entries

    def _newest_snapshot(self) -> tuple[Any, bytes]:
        if self._remote is not None:
            recovered = self._remote.read_all()
            return (None, b"") if recovered.snapshot is None else (recovered.marker, recovered.snapshot.data)
        markers = {marker.index: marker for marker in wal.valid_snapshots(self._path, registry=self._registry)}
        snapshot = wal.Snapshotter(self._path).load(markers)  # a crash can leave a newer file without a marker
        if snapshot is not None:
            return markers[snapshot.index], snapshot.data
        if list(markers) != [0]:  # a new log has a marker at index 0, without a file
            raise wal.CompactedError(1, f"{self._path}: no valid snapshot has a file")
        return None, b""

    def _end_replay(self) -> None:
        replay, self._replay = self._replay, None
        if replay is not None:
            replay.close()


class Replay:
    """The entries after the snapshot at index ``start``. ``CompactedError`` means that a new replay is needed."""

    def __init__(
        self, reader: wal.WALReader[Any, Any] | wal.RemoteReader[Any, Any, Any], start: int, only_committed: bool
    ) -> None:
        self._start, self._only_committed = start, only_committed
        self._committed = self._snapshot = start
        self._returned = start  # the index of the last entry that the caller has
        self._pending: list[Any] = []  # the entries after that one
        self._records = reader.follow(start + 1, timeout_s=0)

    def new_entries(self) -> list[Any]:
        """Return the entries after those of the previous call."""
        for record in self._records:  # to the end of the log, because a later record can drop an entry
            self._process(record.type, record.value)
        last = min(self._committed, self._last_index) if self._only_committed else self._last_index
        count = self._pending_up_to(last)
        entries, self._pending = self._pending[:count], self._pending[count:]
        self._returned += count
        return entries

    @property
    def later_snapshot(self) -> tuple[int, bool] | None:
        """The index of the newest snapshot after ``start``, and whether a hard state has committed it."""
        return (self._snapshot, self._snapshot <= self._committed) if self._snapshot > self._start else None

    def close(self) -> None:
        self._records.close()

    def _process(self, kind: wal.RecordType, value: Any) -> None:
        if kind is wal.RecordType.ENTRY:
            self.require(value.index <= self._last_index + 1, "entries are missing")
            del self._pending[self._pending_up_to(value.index - 1) :]
            if value.index > self._start:  # a lower one replaced entries before the snapshot was taken
                self._pending.append(value)
        elif kind is wal.RecordType.TRUNCATE:
            # This is also how a leader's snapshot arrives, which may have overruled the dropped entries.
            self.require(value.first_index <= self._start + 1, "entries were dropped")
            del self._pending[self._pending_up_to(value.last_index) :]
        elif kind is wal.RecordType.SNAPSHOT:
            self.require(value.index <= self._last_index, "another snapshot skips entries")
            self._snapshot = max(self._snapshot, value.index)
        elif kind is wal.RecordType.STATE:
            self._committed = getattr(value, "committed", 0)

    @property
    def _last_index(self) -> int:
        return self._returned + len(self._pending)

    def _pending_up_to(self, index: int) -> int:
        """Count the pending entries up to an index. Raise if the caller already has a later entry."""
        count = max(index, self._start) - self._returned
        self.require(count >= 0, "applied entries were withdrawn")
        return count

    def require(self, condition: bool, problem: str) -> None:
        if not condition:
            raise wal.CompactedError(self._start + 1, f"cannot replay from index {self._start + 1}: {problem}")
