# SPDX-License-Identifier: Apache-2.0
"""
The writer of a log.

A save is checked and turned into records first; if that fails, nothing has changed (see ``marshal``). Then it is put in
a queue, and written and synced together with the saves that come at the same time (see ``commit``). If a write or a
sync fails, memory and disk may disagree: the log stops, and never tries to sync again.
"""

from __future__ import annotations

import logging
import os
import time
import warnings
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Generic, NamedTuple, NoReturn, Self, TypedDict, Unpack

from .._deprecation import legacy
from .._disk.files import FileSystem, real_path
from .._engine.commit import GroupCommit, PendingSave
from .._engine.directory import SegmentName
from .._engine.observer import SLOW_SYNC_S, Commit, Observer, Rotation, notify, report_commit, report_failure
from .._engine.tail import LiveNumbers
from .._errors import WALFailedError
from .._segment.format import Payload, RecordType
from .entries import EntryReader
from .marshal import MAX_INDEX, LogState, Marshaller
from .opening import Opened, Settings, create_log, create_segment, open_log
from .records import DEFAULT_REGISTRY, EntryT, HardState, NewEntryT, RecordRegistry, Snapshot
from .replay import LogContents

_STATE = RecordType.STATE.value

_logger = logging.getLogger("wal")


class Options(TypedDict, total=False):
    """The options of ``WAL.create``, ``WAL.open``, and ``read_wal``."""

    segment_bytes: int
    """Start a new segment once this one reaches this many bytes; at least 4096."""
    max_record_bytes: int
    """The longest record to accept, up to 256 MB. Readers written in Go accept up to 10 MiB."""
    sync: bool
    """``False`` skips the sync of each save. Saves then survive the end of the process, but not a power cut."""
    save_marks: bool
    """``False`` writes the same bytes as etcd, for programs that read them more strictly than etcd does."""
    observer: Observer | None
    """Is notified of what the log does."""
    fs: FileSystem
    """The file system."""


@legacy
class WAL(Generic[EntryT]):
    """
    A write-ahead log, open for appending.

    Use ``WAL.create``, ``WAL.open``, or ``wal.read_wal`` to get one. It is thread-safe, and a context manager that
    closes itself. A forked child cannot use the log of its parent.

    >>> with WAL.create("example") as log:
    ...     log.save(CommitState(1), [Entry(1, b"one"), Entry(2, b"two")])
    ...     log.last_index
    2

    Attributes:
        path: The directory of the log.
        registry: The record classes.
        metadata: The bytes given to ``WAL.create``.
        repaired: What was truncated when the log was opened, or ``None``.
    """

    _process = 0  # until the log is ready

    def __init__(self, opened: Opened) -> None:
        if not isinstance(opened, Opened):
            raise TypeError("use WAL.create, WAL.open, or wal.read_wal")
        self.path = opened.directory.path
        self.registry: RecordRegistry[EntryT] = opened.marshaller.registry
        self.metadata = opened.metadata
        self.repaired = opened.repaired
        self._marshaller = opened.marshaller
        self._settings = settings = opened.settings
        self._directory = opened.directory
        self._writer = opened.writer
        self._full_at = opened.full_at
        self._opened_at = opened.start
        self._commits = GroupCommit(self.path, opened.state, self._write_group, self._stop_error)
        self._readable_end = self._directory.newest[0].sequence, self._writer.offset  # ``entries`` reads up to here
        self._entries = EntryReader(settings.fs, self.path, None, self.registry, limit=lambda: self._readable_end)
        segment, _ = self._directory.newest
        self._live_numbers = LiveNumbers(settings.fs, self.path, segment, self._writer.offset, opened.state.last_index)
        self._process = os.getpid()
        if self.repaired and settings.observer:
            notify(settings.observer.repaired, self.repaired)

    # --------------------------------------------------------------------------------------- create and open

    @classmethod
    def create(
        cls,
        path: str | os.PathLike[str],
        metadata: bytes = b"",
        *,
        registry: RecordRegistry[NewEntryT] | None = None,
        **options: Unpack[Options],
    ) -> WAL[NewEntryT]:
        """
        Create a log. When this returns, it is durable. If this raises, nothing has changed.

        Args:
            path: A directory without a log. It is created if it does not exist.
            metadata: Bytes that every reader gets, such as the name of a node.
            registry: The record classes.
            options: See ``Options``.

        Raises:
            WALExistsError: There is a log already. ``WAL.open`` and ``read_wal`` open it.
            WALLockedError: Another writer is creating one there.
        """
        settings, marshaller = _prepare(registry, options)
        return create_log(real_path(path), metadata, settings, marshaller, WAL)

    @classmethod
    def open(
        cls,
        path: str | os.PathLike[str],
        snapshot: Snapshot | None = None,
        *,
        registry: RecordRegistry[NewEntryT] | None = None,
        **options: Unpack[Options],
    ) -> WAL[NewEntryT]:
        """
        Open a log for appending, after whatever happened to it.

        A torn write at the end is truncated, and kept in a file with the extension ``.broken``. When this returns,
        everything in the log is durable. ``read_wal`` does the same and returns what the log holds.

        Args:
            path: The directory of the log.
            snapshot: Start at this snapshot; by default at the oldest one in the log.
            registry: The record classes.
            options: See ``Options``.

        Raises:
            CorruptionError: The log is damaged, and not just by a torn write. Nothing has changed.
            WALNotFoundError: There is no log.
            WALExistsError: ``wal.open`` has made this log.
            WALLockedError: Another writer has the log open.
            SnapshotNotFoundError: The log does not have this snapshot.
        """
        settings, marshaller = _prepare(registry, options)
        return open_log(real_path(path), snapshot, settings, marshaller, lambda opened, _: WAL(opened), after=MAX_INDEX)

    # ------------------------------------------------------------------------------------------------- save

    def save(self, state: HardState | None, entries: Iterable[EntryT] | None) -> None:
        """
        Append entries and the hard state, all or nothing. When this returns, they are durable.

        Args:
            state: The new hard state; ``None`` keeps the last one.
            entries: Entries with consecutive indexes, the first between 1 and ``last_index + 1``. An entry replaces all
                earlier ones from its index on. 256 MB at most.

        Raises:
            IndexOrderError, EntryTooLargeError, RecordTypeError: An argument is wrong. Nothing has changed.
            WALClosedError: The log is closed.
            WALFailedError: This save or an earlier one failed. The log has stopped.
            KeyboardInterrupt: The save was interrupted. It may be in the log or not.
        """
        self.submit(state, entries).wait()

    def submit(self, state: HardState | None, entries: Iterable[EntryT] | None) -> PendingSave:
        """
        Start a save, and return without waiting for the disk. Call ``wait()`` on the result to complete it.

        Saves take effect in the order in which they were submitted.
        """
        records, size, last, state_data = self._marshaller.marshal_save(state, entries)
        return self._commits.submit(
            records, size, self._settings.sync, self._marshaller.advance, records, last, state_data
        )

    def save_entry(self, entries: Iterable[EntryT]) -> None:
        """Append entries: ``save(None, entries)``."""
        self.save(None, entries)

    def save_state(self, state: HardState) -> None:
        """Append the hard state: ``save(state, None)``."""
        self.save(state, None)

    def save_snap(self, snapshot: Snapshot, state: HardState | None = None) -> None:
        """
        Append the marker of a snapshot, at which the log can be opened later. When this returns, it is durable.

        Args:
            snapshot: The marker. The snapshot itself must be durable before.
            state: Save this hard state, too, all or nothing. Pass it with a snapshot that came from another node and
                covers entries that were not committed here. The log then starts again at the snapshot: the entries that
                it had before are replaced, also those with a greater index.

        Raises:
            IndexOrderError: The snapshot came from another node, and the state does not commit all that it covers.
        """
        marker = self._marshaller.marshal_snapshot(snapshot)
        state_data = None if state is None else self._marshaller.marshal(state, self.registry.state)
        records: list[Payload] = []
        self._commits.submit(
            records,
            len(marker[1]) + len(state_data or b""),
            self._settings.sync,
            self._marshaller.advance_to_snapshot,
            records,
            marker,
            snapshot.index,
            state_data,
            alone=state is not None,  # it may start the log again, in a new segment
        ).wait()

    # --------------------------------------------------------------------------------- write, as the leader

    def _write_group(self, group: list[PendingSave]) -> Callable[[], None] | None:
        """Write and sync saves. Return what to call when they are done."""
        observer, saves = self._settings.observer, [save.records for save in group if save.records]
        try:
            if saves or not self._writer.synced:
                self._directory.check_newest(self._writer.offset)
            rotation = self._rotate_if_due(group[-1].state, saves)
            writer = self._writer
            started, offset = time.perf_counter() if observer else 0.0, writer.offset
            if saves:
                writer.write(saves)
            written = synced = time.perf_counter()
            if not writer.synced and (self._settings.sync or any(save.sync for save in group)):
                writer.sync()
                synced = time.perf_counter()
            self._readable_end = self._readable_end[0], writer.offset
            if saves:
                self._live_numbers.commit(writer.offset, group[-1].state.last_index, synced - written)
        except BaseException as error:
            self._live_numbers.fail()
            report_failure(self.path, observer, error)
            raise
        if observer is None and synced - written <= SLOW_SYNC_S:
            return None
        sizes = [len(save.records) for save in group if save.records]
        commit = Commit(len(sizes), sum(sizes), writer.offset - offset, written - started, synced - written)
        return partial(self._report, rotation, commit)

    def _rotate_if_due(self, after: LogState, saves: list[list[Payload]]) -> Rotation | None:
        """Start a new segment if the last one is full, or if a snapshot from another node starts the log again."""
        before: LogState = self._commits.state
        if after.restarted_at != before.restarted_at:
            rotation = self._rotate(after.restarted_at, saves.pop())  # this save is a group by itself
            self._directory.unlock_before(after.restarted_at)
            return rotation
        if saves and self._writer.offset >= self._full_at and before.last_index <= MAX_INDEX:
            return self._rotate(before.last_index + 1, [(_STATE, before.state_data)] if before.state_data else [])
        return None

    def _rotate(self, first_index: int, records: list[Payload]) -> Rotation:
        """Start a new segment, with these records in its head. Everything in the old one is durable before."""
        started, old, fs = time.perf_counter(), self._writer, self._settings.fs
        fs.truncate(old.file.fd, old.offset)
        fs.fsync(old.file.fd)
        name = SegmentName(self._directory.newest[0].sequence + 1, first_index)
        marked = self._settings.save_marks
        self._writer = create_segment(self._directory, name, old.crc, self.metadata, records, marked=marked)
        self._full_at = self._settings.segment_bytes
        self._readable_end = name.sequence, self._writer.offset
        self._live_numbers.rotate(name)
        return Rotation(self._writer.file.path, old.offset, time.perf_counter() - started)

    def _report(self, rotation: Rotation | None, commit: Commit) -> None:
        observer = self._settings.observer
        if observer and rotation:
            notify(observer.rotated, rotation)
        report_commit(self.path, observer, commit)

    # ------------------------------------------------------------------------------------------ sync, close

    def sync(self) -> None:
        """Make every save durable. This matters only with ``sync=False``."""
        self._commits.submit([], 0, True, lambda state: state).wait()

    def release(self, snapshot: Snapshot) -> None:
        """Unlock the segments that are not needed to read from this snapshot on, so that they can be purged."""
        self._commits.between_groups(lambda: self._directory.unlock_before(snapshot.index))

    def close(self) -> None:
        """
        Sync, unlock, and close the log. A second call does nothing.

        When this returns, every save is durable, and the log says on disk where it ends, so that later damage is not
        mistaken for a torn write. If this raises, the log is closed anyway.

        A signal handler can call this at any time. If it has interrupted another call of the log in the same thread,
        this returns immediately, and the log is closed when that call is done.

        Raises:
            WALFailedError: The last saves could not be synced.
        """
        if os.getpid() != self._process:
            self._commits.closed = True
            self._live_numbers.close()
            self._directory.close(unlock=False)
        else:
            self._commits.close(self._close_directory)

    def _close_directory(self) -> None:
        try:
            if self._directory.is_open and self._commits.failure is None:
                self._writer.write_footer()
        except OSError as error:  # only damage to the last saves would be taken for a torn write
            extra = {"wal_event": "no_footer", "wal_path": str(self.path), "wal_error": repr(error)}
            _logger.warning("%s: closed, but the footer could not be written: %s", self.path, error, extra=extra)
        finally:
            self._live_numbers.close()
            self._directory.close()

    def _stop_error(self, failure: BaseException) -> WALFailedError:
        reason = f"the log has stopped after a failure ({failure!r}). The last saves may be in it or not. Open it again"
        return WALFailedError(self.path, reason)

    # ------------------------------------------------------------------------------------- entries by index

    def entry(self, index: int) -> EntryT:
        """Return one entry. See ``entries`` for the errors."""
        return self.entries(index, index + 1)[0]

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> list[EntryT]:
        """
        Return the entries from ``lo`` up to, but not including, ``hi``. They are durable.

        The first call reads the log to learn where its entries are.

        Args:
            lo: At least ``first_index``.
            hi: At most ``last_index + 1``.
            max_size: Stop before the entries' ``size()`` adds up to more bytes than this, but return at least one.

        Raises:
            CompactedError: Entry ``lo`` was purged.
            UnavailableError: Entry ``hi - 1`` has not been written yet.
            CorruptionError: The log is damaged.
        """
        return self._commits.call(self._entries.entries, lo, hi, max_size)

    @property
    def first_index(self) -> int:
        """The index of the first entry that is there, or of the next one if there is none."""
        return self._commits.call(lambda: self._entries.first_index)

    # -------------------------------------------------------------------------------------------- properties

    @property
    def state(self) -> Any:
        """The last hard state that was written."""
        data = self._commits.state.state_data
        return self.registry.state.empty() if data is None else self.registry.state.unmarshal(data)

    @property
    def last_index(self) -> int:
        """The index of the last entry or of the newest snapshot, whichever is greater."""
        state: LogState = self._commits.state
        return state.last_index

    @property
    def closed(self) -> bool:
        """Whether the log is closed."""
        return self._commits.closed

    def __repr__(self) -> str:
        status = "closed" if self.closed else "failed" if self._commits.failure else "open"
        return f"<{type(self).__name__} {str(self.path)!r} {status}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        if os.getpid() == self._process and not self.closed:
            with suppress(Exception):
                self._directory.close()
            warnings.warn(f"{self!r} was not closed", ResourceWarning, stacklevel=2)

    def __reduce__(self) -> NoReturn:
        raise TypeError("an open log cannot be pickled or copied; pass its path or its URL")


@legacy
class OpenedLog(NamedTuple, Generic[EntryT]):
    """A log that is ready for appending, and what it holds."""

    wal: WAL[EntryT]
    metadata: bytes
    state: Any
    entries: list[EntryT]


@legacy
def read_wal(
    path: str | os.PathLike[str],
    snapshot: Snapshot | None = None,
    *,
    registry: RecordRegistry[EntryT] | None = None,
    **options: Unpack[Options],
) -> OpenedLog[EntryT]:
    """Open a log and return it with its metadata, its last hard state, and its entries. See ``WAL.open``."""
    settings, marshaller = _prepare(registry, options)

    def make(opened: Opened, contents: LogContents[EntryT]) -> OpenedLog[EntryT]:
        return OpenedLog(WAL(opened), contents.metadata, contents.state, contents.entries)

    return open_log(real_path(path), snapshot, settings, marshaller, make)


def _prepare(registry: RecordRegistry[Any] | None, options: Options) -> tuple[Settings, Marshaller]:
    """Check the options, before anything is created or opened."""
    settings = Settings(**options)
    return settings, Marshaller((registry or DEFAULT_REGISTRY).copy(), settings.max_record_bytes)
