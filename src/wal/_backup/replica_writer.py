# SPDX-License-Identifier: Apache-2.0
"""
Upload a local log to its replica. See ``replica`` for the format.

Only what is durable here is copied. So the copy never has anything that this machine can lose in a power cut, and then
write differently.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from contextlib import suppress
from pathlib import Path

from .._disk.files import READ, File, FileSystem, sync_directory
from .._engine.directory import SegmentName, list_segments, segments_after
from .._engine.expiry import stored_cutoff
from .._engine.findings import Use
from .._engine.inspection import Progress
from .._engine.kinds import is_shared, value_before
from .._engine.removal import forget_copy, keep_uncopied
from .._engine.saves import SaveReader
from .._engine.tail import UNSYNCED, published
from .._errors import CorruptionError, FencedError, StoreUnavailableError, WALExistsError, WALNotFoundError
from .._remote.objects import LogObject, LogObjects
from .._remote.store import Store, SubStore, former_identity_of, identity_of
from .._remote.values import Extent, ValueWriter
from .._segment.batch import MAKERS, MAX_HEADER_BYTES, read_header
from .._segment.decoder import FRAME_START_BYTES, Frame, Position, parse_frame
from .._segment.format import RecordType
from .._storage.layout import find_backup_layout
from .._wal.snapshots import Snapshotter
from .progress import SegmentProgress
from .replica import KIND, PIECE, CopiedSegment, ReplicaReader, needed_from
from .replica_snapshots import ReplicaSnapshots
from .snapshot_uploads import SnapshotUploads

MAX_OBJECT_BYTES = 4 << 20
"""The longest object. Readers may have 32 of them in memory."""

MAX_PIECES = 400
"""Merge so many pieces, or reading them would take long."""

_REFER_TO_SNAPSHOTS = RecordType.SNAPSHOT, RecordType.TRUNCATE


class ReplicaWriter:
    """
    Copies a log, and owns the copy. If a method raises, make a new object. Not thread-safe.

    Args:
        fs: The file system.
        path: The directory of the log.
        store: Where to copy it to.
        keep_s: Remove from the copy what the log did not have any more this many seconds ago; ``None``: nothing.
        owner: The ``owner`` of the object before, if that has raised. The copy must still be its own.
        retains: Whether the log must keep its segments until they are copied.

    Raises:
        WALNotFoundError: There is no log.
        WALExistsError: The store has a copy of another log, or something else.
        FencedError, CorruptionError, StoreUnavailableError, StoreRefusedError: See ``open_log``.
    """

    def __init__(
        self, fs: FileSystem, path: Path, store: Store, keep_s: float | None, owner: str = "", *, retains: bool = True
    ) -> None:
        self._fs, self._retains = fs, retains
        path, snapshots = find_backup_layout(path, fs)
        self._path = path
        self._name, self._identity = store.name, identity_of(store)
        self._keep_s = keep_s
        self._is_synced = self._needs_snapshots = False
        self._listed: list[SegmentName] = []  # the segments that existed when snapshots were last copied
        self._markers: list[bytes] = []  # the snapshot markers that were read but not uploaded
        self._last_value = 0  # the index of the last value that was read, in a value log
        names = segments_after(fs, path, None)
        self._has_values = is_shared(path, fs=fs)
        if keep_s is not None:
            stored_cutoff(fs, path, keep_s)  # read the clocks before the first upload is timestamped
        is_new = retains and keep_uncopied(fs, path, names[0], self._identity, replace=False)
        try:
            self._open(store, owner)
        except StoreUnavailableError:
            raise  # nothing is removed until the store has answered
        except BaseException:
            if is_new:
                forget_copy(fs, path, self._identity)
            raise
        names = [name for name in names if str(name) >= self._copied.name]
        self._oldest = self._copied.oldest or str(names[0])
        self._retain(names[0])
        if (former := former_identity_of(store)) != self._identity:
            sync_directory(fs, path)  # the new file must be durable before the one that it replaces is deleted
            with suppress(FileNotFoundError):
                forget_copy(fs, path, former)
        start = Position(self._copied.size, self._copied.crc) if self._copied.name else None
        self._reader = SaveReader(fs, path, names, start=start, limit=self._limit)
        self._uploads = SnapshotUploads(fs, path, Snapshotter(snapshots, fs=fs), self._snapshots)
        if self._has_values:
            self._resume_values()

    def _open(self, store: Store, owner: str) -> None:
        """Take over the copy, or create it."""
        end = CopiedSegment()
        with suppress(WALNotFoundError):
            # Look at all of it first, since taking over stops another replicator, which may be the right one.
            end = ReplicaReader(store).look()[0]
        self._check_history(end)

        def check(last: LogObject) -> None:
            # One of the two logs may end earlier, in a segment that was replicated and has since been deleted.
            if (copied := CopiedSegment.of(Extent.of(last))) > end:
                self._check_history(copied)

        def check_owner(last: LogObject) -> None:
            if owner and owner != last.owner:
                raise FencedError(f"{store.name}: {LogObjects(store).opener(last)} has taken over the replica")
            check(last)

        self._newest = ValueWriter(store, KIND, owner=owner, check=check_owner)
        self._merged = ValueWriter(SubStore(store, "merged"), KIND, check=check)
        self._snapshots = ReplicaSnapshots(store, self._newest)
        self.owner = self._newest.log.fence.owner
        self._max_bytes = min(MAX_OBJECT_BYTES, self._merged.max_bytes - PIECE.size - 4)
        self._copied, merged = (CopiedSegment.of(log.extent()) for log in (self._newest, self._merged))
        if merged >= self._copied:
            self._copied = merged
            self._remove_newest()  # unless the process before this one has done that
        self._read_up_to = self._copied

    def _resume_values(self) -> None:
        """Find the last value in the replica, and delete the snapshots that earlier releases uploaded ahead of it."""
        if record := self._check_history(self._copied):
            self._last_value = self._copied.first_index - 1
            self._update_last_value(record)
            self._needs_snapshots = True  # the replicator before may have ended with deferred ones
        self._snapshots.remove_after(self._last_value)

    def _limit(self) -> tuple[int, int] | None:
        tail = published(self._path, fs=self._fs)
        self._is_synced = tail is not None and not tail.flags & UNSYNCED
        return (tail.sequence, tail.end) if tail else None

    def _check_history(self, copied: CopiedSegment) -> Frame | None:
        """Return the start of the last record that was copied. Raise ``WALExistsError`` if the log does not have it."""
        found = None
        if copied.name:
            with suppress(FileNotFoundError), File(self._fs, self._path / copied.name, READ) as file:
                found = parse_frame(file.read(copied.last, FRAME_START_BYTES + MAX_HEADER_BYTES), 0, copied.last)
            if found is None or (found.end, found.crc) != (copied.size, copied.crc):
                reason = (
                    f"this log does not match the replica in {self._name}: it is another log, or was rolled back,"
                    " repaired or purged by hand. Replicate it to a new location"
                )
                raise WALExistsError(self._path, reason)
        return found

    def copy(self, progress: Progress | None = None) -> None:
        """Copy everything that is complete. When this returns, it is durable here and in the store."""
        pending = self._reader.names[bisect_left(self._reader.names, self._reader.name) :]
        meter = SegmentProgress(self._path, pending, progress)
        try:
            self._copy(meter)
        except FencedError as error:
            self._newest.look()  # raises FencedError if another process has taken over
            raise StoreUnavailableError(f"{error}, but not the replica") from error  # it was too late for the other log

    def _copy(self, meter: SegmentProgress) -> None:
        before = self._copied
        self._uploads.start_pass()
        if self._needs_snapshots:
            self._copy_snapshots()
        for save in self._reader:
            if str(self._reader.name) != self._copied.name:
                self._copy_saves()
                self._start_segment(self._reader.name, save)
            elif save[-1].type in _REFER_TO_SNAPSHOTS and self._listed[-1:] <= [self._reader.name]:
                self._needs_snapshots = True
            self._remember(save)
            meter.advance(self._reader.path, save[-1].end)
            if self._read_up_to.size - self._copied.size >= self._max_bytes:
                self._copy_saves()
        self._copy_saves()
        if self._copied == before:
            # Another log or damage would look as if nothing was written.
            self._check_history(before)
        self._reader.check_end(Use.COPY)
        meter.finish()

    def _remember(self, save: list[Frame]) -> None:
        self._read_up_to = self._copied._replace(size=save[-1].end, last=save[-1].offset, crc=save[-1].crc)
        self._update_last_value(save[-1])
        self._markers += [frame.data for frame in save if frame.type is RecordType.SNAPSHOT]

    def _update_last_value(self, record: Frame) -> None:
        if self._has_values and record.type is RecordType.ENTRY:
            first, _, count = read_header(record.data)
            self._last_value = first + count - 1

    def _copy_saves(self) -> None:
        """Copy what was read."""
        copied, read = self._copied, self._read_up_to
        if read == copied:
            return
        if self._needs_snapshots:
            self._copy_snapshots()
        self._uploads.confirm(self._markers)
        self._markers.clear()
        with File(self._fs, self._path / read.name, READ) as file:
            if not self._is_synced:
                # Nothing on disk says whether the last saves of a WAL are synced. Its writer stops if a sync fails.
                file.sync()
            self._upload(file, copied.size, read)
        self._copied = read
        self._uploads.copy_deferred(self._last_value)

    def _upload(self, file: File, start: int, end: CopiedSegment) -> None:
        """Upload a range of a segment as one piece. Only one part of it is in memory at a time."""
        size, newest = end.size - start, self._newest.extent()
        count = newest.last_index + 1 - newest.first_index
        if not start or count >= MAX_PIECES or self._newest.size + size > self._max_bytes:
            self._merge()
        *offsets, last = range(start, end.size, self._max_bytes)
        log = self._newest if start and not offsets else self._merged
        for offset in offsets:  # readers ignore these parts unless the last one follows
            log.commit([PIECE.pack(0, 0, 0) + _read_exactly(file, offset, self._max_bytes)])
        log.commit([PIECE.pack(time.time(), start, len(offsets)) + _read_exactly(file, last, end.size - last)], end)

    def _merge(self) -> None:
        """Move the newest pieces to the others."""
        pieces: list[bytes] = []
        with self._newest.cursor(self._newest.first_index) as cursor:
            while values := cursor.read_batch(1 << 62):
                pieces += values
        if pieces:
            self._merged.commit(pieces, self._copied)
            self._remove_newest()

    def _remove_newest(self) -> None:
        extent = self._newest.extent()
        if extent.last_index >= extent.first_index:
            self._newest.delete_trimmed()  # what was merged the last time; somebody may still read the rest
            self._newest.trim(extent.next())

    def _start_segment(self, name: SegmentName, head: list[Frame]) -> None:
        """Start to copy a new segment. The one before is complete."""
        fs, path = self._fs, self._path
        sync_directory(fs, path)  # the writer may not have done that yet
        self._merge()
        if not self._listed or name >= self._listed[-1]:  # one listing serves a whole backlog
            self._listed = list_segments(fs, path)
            self._copy_snapshots()
        self._remove_old()
        has_values = len(head) > 1 and head[1].data in MAKERS  # a Go program writes each record separately
        first_index = value_before(fs, path, name) + 1 if has_values else name.first_index
        started = max(time.time(), self._copied.started)  # even if the clock was set back
        self._copied = CopiedSegment(str(name), started=started, first_index=first_index, oldest=self._oldest)
        self._last_value = first_index - 1
        self._remember(head)
        self._copy_saves()
        if name == self._listed[-1] == list_segments(fs, path)[-1]:
            self._oldest = str(self._listed[0])  # the next segment comes after all that these snapshots cover
        self._retain(name)

    def _retain(self, name: SegmentName) -> None:
        if self._retains:
            keep_uncopied(self._fs, self._path, name, self._identity)
        else:
            with suppress(OSError):  # left by a restore or a replicator; the directory may be read-only
                forget_copy(self._fs, self._path, self._identity)

    def _copy_snapshots(self) -> None:
        self._needs_snapshots = False
        self._uploads.copy(self._copied.first_index, self._last_value if self._has_values else None)

    def _remove_old(self) -> None:
        """Remove what only a log from before the retained time needs."""
        if self._keep_s is not None and self._copied.name:
            limit = stored_cutoff(self._fs, self._path, self._keep_s)
            first = needed_from(self._merged, self._merged.extent(), lambda segment: segment.started <= limit)
            if first.number > self._merged.extent().start:
                self._merged.trim(first)
                self._merged.delete_trimmed()
                start = CopiedSegment.of(first).first_index - 1
                older = [index for index in self._snapshots.indexes() if index <= start]
                self._snapshots.remove_before(max(older, default=start))  # a truncated log still needs that one


def _read_exactly(file: File, offset: int, length: int) -> bytes:
    data = file.read(offset, length)
    if len(data) < length:
        raise CorruptionError(file.path, offset, "the segment was truncated while it was copied")
    return data
