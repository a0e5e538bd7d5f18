# SPDX-License-Identifier: Apache-2.0
"""Copy a local log to another directory, byte for byte, while it is in use."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain
from pathlib import Path

from .._disk.files import CREATE, OPERATING_SYSTEM, READ, READ_WRITE, File, make_directories
from .._engine.directory import SegmentName, segments_after
from .._engine.findings import Use
from .._engine.inspection import Progress
from .._engine.kinds import is_shared, read_metadata
from .._engine.saves import SaveReader, retry_if_purged
from .._engine.tail import CONSUMERS, published
from .._errors import WALExistsError
from .._log.local.position import position_files
from .._segment.batch import MAKERS
from .._segment.decoder import Frame
from .._segment.encoder import Encoder
from .._storage.layout import find_backup_layout
from .._storage.log_start import LogStart
from .._wal.snapshots import Snapshotter
from .progress import SegmentProgress
from .staging import clear_directory, new_directory

_FS = OPERATING_SYSTEM
_CHUNK_BYTES = 1 << 20


class NeedsReplicaError(WALExistsError):
    """This takes replication or a restore rather than a copy."""


def copy_log(source: Path, target: Path, progress: Progress | None = None) -> None:
    """
    Copy a log, its snapshots and its consumer positions to a new directory.

    The copy holds everything that was durable at the time of the call. It is verified and durable on return.

    Raises:
        CorruptionError: The log is damaged, or has lost the snapshot that it needs.
        WALNotFoundError: There is no log.
    """
    with new_directory(target, source) as staging:
        retry_if_purged(lambda: _copy(source, staging, progress))


def _copy(source: Path, target: Path, progress: Progress | None) -> None:
    clear_directory(target)  # of the previous attempt
    segments, snapshots = find_backup_layout(source, _FS)
    # Copy what refers to the log after its start is known and before its end is, so that the copy covers every
    # snapshot and every consumer position.
    reader = read_durable(segments, segments_after(_FS, segments, None))
    copy_snapshots(snapshots, target)
    copy_positions(segments, target)
    path, is_wal = reader.path, read_metadata(_FS, segments) not in MAKERS
    for _ in verified_saves(reader, progress):
        if reader.path != path:  # the previous segment is complete, and the log may soon delete it
            copy_file(path, target / path.name)
            path = reader.path
    end = reader.segment.end
    copy_file(reader.path, target / reader.path.name, end.offset)
    with File(_FS, target / reader.path.name, READ_WRITE) as last:
        Encoder(last, end.offset, end.crc or 0, marked=reader.segment.marked).write_footer()
    if is_wal:  # a restart or a truncation during the copy may depend on a newer snapshot
        copy_snapshots(snapshots, target)
    replace(LogStart.read(target), path=segments).check(Snapshotter(snapshots))  # errors must name the source


def copy_snapshots(source: Path, target: Path, patterns: Iterable[str] = ("*.snap", "*.snap.db")) -> None:
    """Copy the snapshot files that ``target`` does not have yet, with the databases of earlier releases."""
    for file in chain.from_iterable(map(source.glob, patterns)):
        if not (target / file.name).exists():
            copy_file(file, target / file.name)


def copy_positions(source: Path, target: Path) -> None:
    """Copy the positions of a log's consumers."""
    for file in position_files(source).values():
        make_directories(_FS, target / CONSUMERS)
        copy_file(file, target / file.relative_to(source))


def copy_file(source: Path, target: Path, length: int | None = None) -> None:
    """Copy a file, or its first ``length`` bytes, and sync the copy."""
    with File(_FS, source, READ) as old, File(_FS, target, CREATE) as new:
        end = old.size() if length is None else length
        for offset in range(0, end, _CHUNK_BYTES):
            new.write(old.read(offset, min(_CHUNK_BYTES, end - offset)), offset)
        _FS.fsync(new.fd)


def read_durable(path: Path, names: list[SegmentName]) -> SaveReader:
    """Return a reader that starts with these segments and stops at the last durable save."""

    def limit() -> tuple[int, int] | None:
        tail = published(path)
        return (tail.sequence, tail.end) if tail else None

    return SaveReader(_FS, path, names, limit=limit if is_shared(path) else None)


def verified_saves(reader: SaveReader, progress: Progress | None) -> Iterator[list[Frame]]:
    """Yield the saves of a log, then raise ``CorruptionError`` if its end is damaged or missing."""
    meter = SegmentProgress(reader.directory, reader.names, progress)
    for save in reader:
        meter.advance(reader.path, save[-1].end)
        yield save
    reader.check_end(Use.COPY)
    meter.finish()
