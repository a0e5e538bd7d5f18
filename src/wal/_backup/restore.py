# SPDX-License-Identifier: Apache-2.0
"""``wal.restore``: rebuild a log from its replica, as of any index or time."""

from __future__ import annotations

import os
from contextlib import closing
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

from .._deprecation import legacy
from .._disk.files import CREATE, OPERATING_SYSTEM, READ_WRITE, File
from .._engine.directory import SegmentName, exists
from .._engine.inspection import Progress, salvage_segments
from .._engine.removal import keep_uncopied
from .._errors import CompactedError, CorruptionError, UnavailableError
from .._locations import local_path
from .._remote.store import Store
from .._remote.urls import open_store
from .._segment.batch import QUEUE
from .._segment.decoder import FIRST_HEAD, HEAD, Decoder, Position
from .._segment.encoder import Encoder
from .._segment.format import Payload, RecordType
from .._times import Time
from .._wal.records import RecordRegistry
from .replica import CopiedSegment, ReplicaReader
from .restore_point import RestorePoint, UploadTimes
from .restore_snapshots import restore_snapshots
from .staging import new_directory

_FS = OPERATING_SYSTEM


@legacy
def restore(
    store: str | Store,
    path: str | os.PathLike[str],
    *,
    to_index: int | None = None,
    to_time: Time | None = None,
    registry: RecordRegistry[Any] | None = None,
    progress: Progress | None = None,
) -> None:
    """
    Restore a log from the replica that a ``Replicator`` wrote.

    On return, the log is complete, verified and durable. On error, nothing is left at ``path``.

    Args:
        store: The URL of the replica, or a store from ``wal.stores``.
        path: A directory that is empty or does not exist. It may be a mount point.
        to_index: The last value or entry to restore. A ``WAL`` is restored to the moment before it first went past
            this index, so later overwrites and truncations are undone.
        to_time: Restore the log as of this time: a ``datetime``, a ``date`` (its start), ISO 8601 text or a Unix
            timestamp. Values carry the time of their append; for a ``WAL``, the time of the upload counts.
        registry: The record classes of a ``WAL``. ``to_index`` needs them if they have a custom ``marshal``.
        progress: Called with the bytes downloaded and their estimated total.

    Raises:
        WALExistsError: ``path`` is not empty, or the store holds something other than a replica.
        WALNotFoundError: The store is empty.
        CorruptionError: An object of the replica is damaged or missing.
        CompactedError: The replica does not reach back that far, or lacks the snapshot that the log needs.
        UnavailableError: The replica ends before ``to_index``.
    """
    point, target = RestorePoint(to_index, to_time, registry), local_path(path)
    with closing(open_store(store)) as source, new_directory(target) as staging:
        restore_files(ReplicaReader(source), staging, point, progress)


class _Segment(NamedTuple):
    """A segment that was restored, and how much of it is wanted."""

    name: str
    found: Decoder
    wanted: Position
    rest: list[Payload] | None
    """What is wanted of the next save, if that goes too far."""
    has_saves: bool
    """Whether any of its saves is wanted, other than a head that changes nothing."""

    @property
    def is_cut(self) -> bool:
        """Whether it ends with saves that are not wanted."""
        return self.wanted.offset < self.found.end.offset


def restore_files(replica: ReplicaReader, directory: Path, point: RestorePoint, progress: Progress | None) -> None:
    """Write the files of a log to a directory, up to the restore point."""
    first, last, segment = CopiedSegment(), None, None
    unwanted: list[str] = []
    oldest = ""  # the log needed no segment before this one at the restore point
    pieces = replica.pieces(lambda segment: point.includes(segment.first_index, segment.started), progress)
    for name, some in groupby(pieces, lambda piece: piece.segment.name):
        with File(_FS, directory / name, CREATE) as file:
            times: UploadTimes = []
            for piece in some:
                first = first if first.name else piece.segment
                if point.includes(piece.segment.first_index, piece.segment.started):
                    oldest = piece.segment.oldest
                file.write(piece.records, piece.offset)
                times.append((piece.time, piece.offset + len(piece.records)))
            _FS.fsync(file.fd)
            if not last and point.index is not None:
                point.indexes.calibrate(salvage_segments(_FS, directory, [SegmentName.parse(name)]))
            segment = _check(file, replica.path / name, segment, times, point)
        if last and (segment.is_cut or last.is_cut) and not segment.has_saves and not segment.rest:
            unwanted.append(name)
            if segment.is_cut:  # this segment and all later ones are too late
                break
            continue  # it has only a head, which has no time
        last, unwanted = segment, []
        if last.rest is not None:
            break
    assert last is not None
    for name in unwanted:
        _FS.unlink(directory / name)
    if last.wanted.offset:
        with File(_FS, directory / last.name, READ_WRITE) as file:
            _FS.truncate(file.fd, last.wanted.offset)
            writer = Encoder(file, last.wanted.offset, last.wanted.crc or 0, marked=last.found.marked)
            writer.write([last.rest or []])
            writer.write_footer()
    else:
        _FS.unlink(directory / last.name)  # the log did not have this segment yet
    if point.is_latest:
        # This log can continue its replica, so it must not remove what follows.
        keep_uncopied(_FS, directory, SegmentName.parse(last.name), replica.identity)
    elif last.rest is None and point.index is not None and point.last_index < point.index:
        raise UnavailableError(point.index, f"{replica.path}: the replica ends with index {point.last_index}")
    # A queue may have had unfinished jobs in any segment that it still kept.
    is_partial = not point.is_latest and SegmentName.parse(first.name).sequence > 0 and oldest < first.name
    lacks_jobs = is_partial and point.metadata == QUEUE
    if lacks_jobs or not exists(directory) or not restore_snapshots(replica.snapshots, directory, first, point):
        reason = "the replica does not reach back that far, or lacks the snapshot for that point"
        if point.is_latest:
            reason = "the snapshot that the log needs is missing. If an upload was interrupted, restore an earlier time"
        raise CompactedError(point.index or 0, f"{replica.path}: {reason}")


def _check(file: File, name: Path, before: _Segment | None, times: UploadTimes, point: RestorePoint) -> _Segment:
    """Check that a segment continues the one before, and find out how much of it is wanted."""
    is_first = not SegmentName.parse(name.name).sequence
    crc = before.found.end.crc if before else 0 if is_first else None
    segment = Decoder(file.read, file.size(), Position(0, crc), FIRST_HEAD if is_first else HEAD)
    wanted, rest, has_saves = segment.end, None, False
    for save in segment:
        if save[0].type is RecordType.CRC and len(save) > 1:  # a Go program writes each record separately
            point.metadata = save[1].data
        if not point.is_late(save, times):  # otherwise, a later one may be in time, since clocks are sometimes wrong
            rest = point.cut(save)
            if rest is not None:
                break
            is_change = any(frame.type in (RecordType.SNAPSHOT, RecordType.TRUNCATE) for frame in save)
            wanted, has_saves = segment.end, is_change or save[0].type is not RecordType.CRC
    if rest is None and segment.end.offset < segment.size:
        reason = "the replica is damaged: this record does not continue the checksum chain"
        raise CorruptionError(name, segment.end.offset, reason)
    return _Segment(name.name, segment, wanted, rest, has_saves)
