# SPDX-License-Identifier: Apache-2.0
"""
Upload restore points of a local log. See ``points`` for the format. These rules keep every point restorable:

1.  Only what is durable here is uploaded. Otherwise a power cut could make the log diverge from its replica.
2.  The order is blobs, the point, the ``copied-*`` file, retention. So an interruption leaves only garbage, and the log
    still has every segment from the end of the newest point on.
3.  Blobs are numbered after the point that they are for, and that number belongs to one owner of the fenced log. So a
    replicator that was replaced can add garbage, but cannot change a point.
4.  A blob that a point no longer names is never named again. So retention needs only the oldest point that it keeps.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import takewhile
from pathlib import Path

from .._deprecation import old_replicas
from .._disk.files import FileSystem, sync_directory
from .._engine.directory import SegmentName
from .._engine.expiry import stored_cutoff
from .._engine.inspection import Progress
from .._engine.removal import forget_copy, keep_uncopied
from .._engine.saves import retry_if_purged
from .._errors import CorruptionError, FencedError, StoreRefusedError, StoreUnavailableError, WALExistsError
from .._remote.objects import WENT_BACK, LogObject, LogObjects
from .._remote.store import Store, former_identity_of, identity_of
from .._remote.values import Extent, ValueWriter
from .._segment.checksum import extend
from .._storage.log_start import LogStart
from .capture import Capture, End, Image, read_chunks, snapshot_index
from .points import BLOB_BITS, KIND, OLD_KIND, RESTORED_FROM, Blob, Manifest, Point, Points, StoredFile, pack_text
from .progress import ByteProgress

BLOB_BYTES = 4 << 20
"""The longest blob, and the longest tail."""

MERGED_BYTES = 1 << 19
"""Short blobs are merged up to this length. Each merge stores their bytes once more."""

CHAIN_POINTS = 256
CHAIN_BYTES = 16 << 20
"""A base follows after so many points or bytes. A restore reads that much besides the files."""

_logger = logging.getLogger("wal")


class _PointLog(ValueWriter):
    """The fenced log of a replica. It takes over one in the old format too, whose kind the first point changes."""

    def extent_of(self, last: LogObject) -> Extent:
        return Extent.of(last) if last.kind == OLD_KIND else super().extent_of(last)

    def add(self, point: Point, records: bytes, start: int) -> None:
        """Commit a point. The objects before ``start`` are no longer needed."""
        self.log.fence = replace(self.log.fence, kind=KIND)
        self._append(records, self._extent.next()._replace(last_index=point.number, start=start, note=point))


class ReplicaWriter:
    """
    Replicates a log, and owns the replica. If a method raises, make a new object. Not thread-safe.

    Args:
        fs: The file system.
        path: The directory of the log.
        store: Where to replicate it to.
        keep_s: Remove the points that were superseded this many seconds ago; ``None``: none.
        owner: The ``owner`` of the object before, if that has raised. The replica must still be its own.
        retains: Whether the log must keep its segments until they are replicated.

    Raises:
        WALNotFoundError: There is no log.
        WALExistsError: The store has a replica of another log, or something else.
        FencedError, CorruptionError, StoreUnavailableError, StoreRefusedError: See ``open_log``.
    """

    def __init__(
        self, fs: FileSystem, path: Path, store: Store, keep_s: float | None, owner: str = "", *, retains: bool = True
    ) -> None:
        self._fs, self._store, self._keep_s, self._retains = fs, store, keep_s, retains
        self._capture = Capture(fs, path)
        path, identity = self._capture.path, identity_of(store)
        if keep_s is not None:
            stored_cutoff(fs, path, keep_s)  # read the clocks before the first point is timestamped
        is_new = retains and keep_uncopied(fs, path, self._capture.first_segment, identity, replace=False)
        try:
            self._take_over(owner)
        except StoreUnavailableError:
            raise  # nothing is removed until the store has answered
        except BaseException:
            if is_new:
                forget_copy(fs, path, identity)
            raise
        newest = self._points.newest
        self._retain(newest.end.segment or str(self._capture.first_segment))
        sync_directory(fs, path)  # the new file must be durable before those that it replaces are deleted
        for former in {former_identity_of(store), RESTORED_FROM} - {identity}:
            with suppress(FileNotFoundError if retains else OSError):
                forget_copy(fs, path, former)
        self._manifest = self._points.manifest(newest) if newest.number else Manifest()
        self._blob_bytes = min(BLOB_BYTES, self._points.blobs.max_bytes, self._log.max_bytes // 2)
        self._chain_bytes = self._next_blob = 0
        if newest.number:
            base = Extent.of(self._log.objects.read(newest.base))
            self._chain_bytes = self._points.extent.written_bytes - base.written_bytes
        self._searched = 0.0  # the cutoff of the last search for expired points
        self._checked: object = None
        self._is_in_doubt = False
        with self._housekeeping():
            self._remove_unfinished()

    def _take_over(self, owner: str) -> None:
        store = self._store

        def check(last: LogObject) -> None:
            if owner and owner != last.owner:
                raise FencedError(f"{store.name}: {LogObjects(store).opener(last)} has taken over the replica")
            if last.kind == OLD_KIND:
                self._check_history(old_replicas().OldReplica(store).end())
            else:
                self._check_history(Point.of(Extent.of(last)).end)

        self._log = _PointLog(store, KIND, owner=owner, check=check)
        self.owner = self._log.log.fence.owner
        self._points = Points(store, self._log, self._log.log.fence)
        if not self._points.newest.number and self._points.old:
            self._check_history(end := old_replicas().stop_writer(store))
            self._points.old *= bool(end.segment)

    def _check_history(self, end: End) -> None:
        if end.segment and not self._capture.last_record(end):
            reason = (
                f"this log does not match the replica in {self._store.name}: the replica has received more"
                " since this log was restored from it, or this is another log, or it was rolled back, repaired or"
                " purged by hand. Replicate it to a new location, or restore it again"
            )
            raise WALExistsError(self._capture.path, reason)

    def _retain(self, segment: str) -> None:
        if self._retains:
            keep_uncopied(self._fs, self._capture.path, SegmentName.parse(segment), identity_of(self._store))
        else:
            with suppress(OSError):  # left by a replicator; the directory may be read-only
                forget_copy(self._fs, self._capture.path, identity_of(self._store))

    def copy(self, progress: Progress | None = None) -> None:
        """Add a point with everything that is complete, unless nothing has changed. On return, it is durable."""
        retry_if_purged(lambda: self._copy(progress))

    def _copy(self, progress: Progress | None) -> None:
        before, old = self._points.newest, self._manifest.files
        self._check_history(before.end)
        with self._capture.take(before.end) as image:
            captured, number = time.time(), self._log.log.next_number
            self._next_blob = max(self._next_blob, number << BLOB_BITS)
            is_base = not before.number or number - before.base >= CHAIN_POINTS or self._chain_bytes >= CHAIN_BYTES
            meter = ByteProgress(progress, sum(image.sizes.values()) - before.end.size)
            files = self._upload_snapshots(image, meter)
            files |= {name: StoredFile([], pack_text(data)) for name, data in image.positions.items()}
            files |= {name: old[name] for name in image.segments if name in old}
            if files != old or image.end != before.end:
                kept, tail = self._upload_segments(image, files, meter, is_base)
                self._commit(self._next_point(image, files, captured, is_base), files, kept, tail)
        meter.finish()

    def _upload_snapshots(self, image: Image, meter: ByteProgress) -> dict[str, StoredFile]:
        """Return the snapshots of the next point. If the log has lost the one that it needs, there is no such point."""
        old, files = self._manifest, {}
        for name, fingerprint in image.snapshots.items():
            if name in old.files and old.files[name].text == fingerprint:
                files[name] = old.files[name]
            elif self._capture.is_intact(name, fingerprint):
                with self._capture.open(name) as file:
                    meter.total += file.size()
                    blobs = self._upload(meter.count(read_chunks(file, 0, file.size(), self._blob_bytes)))
                files[name] = StoredFile(blobs, fingerprint)
        if not files and old.names(".snap") and LogStart.read(self._capture.path, self._fs).index:
            # Or a storage that has lost its files would pass for a WAL that keeps its snapshots elsewhere.
            files = {name: old.files[name] for name in old.names(".snap")}
        self._check_start(sorted(map(snapshot_index, files)), image.segments[0])
        return files

    def _check_start(self, indexes: list[int], first_segment: str) -> None:
        """Raise if the log has lost the snapshot that it needs. That takes reading, so it is done only on a change."""
        is_cut_off = bool(indexes) and indexes[-1] < self._capture.first_entry - 1
        if (inputs := (indexes, first_segment, is_cut_off)) != self._checked:
            start = LogStart.read(path := self._capture.path, self._fs)
            start.check(self._capture.snapshots, intact=indexes)
            self._checked, self._is_in_doubt = inputs, bool(indexes) and start.is_in_doubt(indexes)
            if self._is_in_doubt:
                message = "%s: a restore opens only if snapshot %d is the newest. Check with wal verify --registry"
                _logger.warning(message, path, indexes[-1], extra={"wal_event": "not_checked", "wal_path": str(path)})

    def _upload_segments(
        self, image: Image, files: dict[str, StoredFile], meter: ByteProgress, is_base: bool
    ) -> tuple[int, bytes]:
        """Add the new saves to ``files``. Return how much of the old tail remains, and what the point adds to it."""
        before, tail = self._points.newest.end, self._manifest.tail
        if files.keys() != self._manifest.files.keys() or image.end.segment != before.segment:
            for directory in {self._capture.path, self._capture.snapshots.path}:
                sync_directory(self._fs, directory)  # the writer may not have done that yet
        with self._capture.open(image.end.segment) as file:
            file.sync()  # nothing on disk says whether the last saves of a WAL are synced
        for name in (name for name in image.segments if name >= before.segment):
            start, carried = (before.size, tail) if name == before.segment else (0, bytearray())
            size, blobs = image.sizes[name], list(files[name].blobs if name in files else ())
            split = min(start + self._blob_bytes - len(carried), size)
            with self._capture.open(name) as file:
                new = b"".join(meter.count(read_chunks(file, start, split, self._blob_bytes)))
                if name == image.end.segment and split == size and not (is_base and carried):
                    files[name] = StoredFile(blobs)
                    return len(carried), new
                if data := b"".join([carried, new]):
                    # Merging as a binary counter does keeps the blobs of a slow log few, at a logarithmic cost.
                    while blobs and blobs[-1][1] <= min(2 * len(data), min(self._blob_bytes, MERGED_BYTES) - len(data)):
                        data = b"".join([*self._points.read([blobs.pop()]), data])
                    blobs += self._upload([data])
                blobs += self._upload(meter.count(read_chunks(file, split, size, self._blob_bytes)))
            files[name] = StoredFile(blobs)
        return 0, b""

    def _upload(self, chunks: Iterable[bytes]) -> list[Blob]:
        blobs = []
        for chunk in chunks:
            number, self._next_blob = self._next_blob, self._next_blob + 1
            if not self._points.blobs.create(number, chunk)[0]:
                raise CorruptionError(self._points.path / "blobs" / str(number), 0, WENT_BACK)
            blobs.append((number, len(chunk), extend(0, chunk)))
        return blobs

    def _next_point(self, image: Image, files: dict[str, StoredFile], captured: float, is_base: bool) -> Point:
        before, number = self._points.newest, self._log.log.next_number
        if not before.number:
            before = Point(era=number, era_time=captured, oldest=number, migrated=self._points.old)
        elif captured < before.era_time:  # this clock is the wrong one, as on a device that has just booted
            captured = before.time
        elif captured < before.time:
            before = before._replace(era=number, era_time=captured)
        return before._replace(
            number=number,
            time=captured,
            end=image.end,
            last_index=image.last_index,
            reach=max(before.reach, image.last_index),
            start=next(name for name in image.segments if name in files),
            base=number if is_base else before.base,
            has_values=self._capture.has_values,
            is_in_doubt=self._is_in_doubt,
        )

    def _commit(self, point: Point, files: dict[str, StoredFile], kept: int, tail: bytes) -> None:
        points, before = self._points, self._points.newest
        manifest = Manifest() if point.base == point.number else self._manifest
        old = manifest.files
        changes = {name: files.get(name) for name in old | files if files.get(name) != old.get(name)}
        text = json.dumps([kept, changes], separators=(",", ":")).encode()
        if len(text) >= self._blob_bytes:
            text = json.dumps(changes).encode()
            chunks = (text[at : at + self._blob_bytes] for at in range(0, len(text), self._blob_bytes))
            text = json.dumps([kept, self._upload(chunks)]).encode()
        records, start = b"%b\n%b" % (text, tail), points.extent.start if before.number else point.number
        oldest = None
        with self._housekeeping():
            oldest = self._oldest_to_keep()
        if oldest:
            point, start = point._replace(oldest=oldest.number, migrated=-abs(point.migrated)), oldest.base
        self._log.add(point, records, start)
        points.newest, points.extent = point, self._log.extent()
        points.apply(manifest, records)
        self._manifest = manifest
        self._chain_bytes = 0 if point.base == point.number else self._chain_bytes + len(records)
        if point.end.segment != before.end.segment:
            self._retain(point.end.segment)
        if oldest:
            with self._housekeeping():
                self._remove_expired(oldest)

    # ------------------------------------------------------------------------------------------------ retention

    def _oldest_to_keep(self) -> Point | None:
        """Return the newest point that is older than ``keep_s``. The search is skipped for 1% of that time."""
        if self._keep_s is None or not self._points.newest.number:
            return None
        cutoff = stored_cutoff(self._fs, self._capture.path, self._keep_s)
        if abs(cutoff - self._searched) < self._keep_s / 100:
            return None
        self._searched = cutoff
        return self._points.around(lambda point: point.time <= cutoff)[0]

    def _remove_expired(self, oldest: Point) -> None:
        named = {blob[0] for blob in self._points.manifest(oldest).blobs()}
        older = takewhile(lambda number: number >> BLOB_BITS <= oldest.number, self._points.blobs.series.numbers())
        if garbage := [number for number in older if number not in named]:
            self._points.blobs.delete(garbage)
        self._log.delete_trimmed()
        if self._points.newest.migrated:
            old_replicas().remove(self._store)

    def _remove_unfinished(self) -> None:
        """Delete the blobs of uploads that were interrupted since the newest point."""
        listed = self._points.blobs.numbers(self._points.newest.number + 1 << BLOB_BITS)
        if garbage := [number for number in listed if number >> BLOB_BITS < self._log.log.next_number]:
            self._points.blobs.delete(garbage)

    @contextmanager
    def _housekeeping(self) -> Iterator[None]:
        """A missing permission to delete, or damage to an old point, must not hold up new ones."""
        try:
            yield
        except (StoreRefusedError, StoreUnavailableError, CorruptionError) as error:
            extra = {"wal_event": "not_removed", "wal_path": str(self._capture.path), "wal_error": repr(error)}
            _logger.warning("%s: cannot delete unused objects: %s", self._store.name, error, extra=extra)
