# SPDX-License-Identifier: Apache-2.0
"""``wal.archive.restore`` and ``verify``, for archives in the earlier format and for replicas."""

import os
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Protocol, runtime_checkable

import wal
from wal import stores

from .._backup.capture import snapshot_index
from .._backup.record_indexes import RecordIndexes
from .._backup.replication.cut import Limit
from .._backup.replication.point_restore import PointRestore
from .._backup.replication.points import RESTORED_FROM
from .._backup.replication.replica import Replica
from .._backup.salvaging.scan import LogScan
from .._backup.salvaging.survey import Survey
from .._backup.staging import clear_directory, new_directory, write_file
from .._core.engine.directory import SegmentName
from .._core.engine.kinds import is_value_log
from .._core.engine.replicas import file_of_copy
from .._deprecation import LegacyFormatError, warn
from .._disk.files import OPERATING_SYSTEM
from .._inspection.log_start import LogStart
from .._inspection.progress import Progress
from .._locations import local_path
from .._storage.location import locate
from .._values.local.cursor import last_index as last_value
from .archive_format import Archive
from .history import History


@runtime_checkable
class ObjectStore(Protocol):
    """Deprecated: a store of obstore."""

    def put(self, path: str, file: bytes, *, mode: Any) -> Any: ...
    def get(self, path: str) -> Any: ...
    def list(self, prefix: str | None = None) -> Any: ...
    def delete(self, paths: str) -> Any: ...


@dataclass(frozen=True)
class RestoreReport:
    path: Path
    last_index: int
    snapshot: int | None
    segments: int
    bytes: int
    orphans: tuple[str, ...]


@dataclass(frozen=True)
class ArchiveVerifyReport:
    segments: int
    snapshots: int
    bytes: int
    first_index: int
    last_index: int
    epoch: int | None
    owner: str | None
    orphans: tuple[str, ...]


def connect(store: Any, fs: wal.FileSystem = OPERATING_SYSTEM) -> Any:
    """Return the store for a URL, a directory, or a store of obstore."""
    if fs is not OPERATING_SYSTEM:
        raise TypeError("wal.archive does not support fs=; use wal.Replicator and wal.restore() on a real directory")
    if type(store).__name__ == "LocalStore":  # obstore does not sync its files
        store = store.prefix or "/"
    if isinstance(store, ObjectStore):
        wrapped = stores.ObjectStore("memory:///")
        wrapped._bucket = wrapped._patient = wrapped._repeating = store
        wrapped.name = wrapped.place = repr(store)
        return wrapped
    if isinstance(store, os.PathLike) or (isinstance(store, str) and "://" not in store):
        return stores.DirectoryStore(store)
    found = locate(store)
    if not isinstance(found, stores.DirectoryStore | stores.ObjectStore):
        raise ValueError("an archive is in a bucket or a directory; for other stores, use wal.Replicator")
    return found


def restore(
    store: Any,
    path: Any,
    *,
    index: int | None = None,
    registry: Any = None,
    progress: Progress | None = None,
    fs: wal.FileSystem = OPERATING_SYSTEM,
) -> RestoreReport:
    """Deprecated: use ``wal.restore``."""
    warn("wal.archive.restore()", "use wal.restore()")
    store, path = connect(store, fs), local_path(path)
    archive, orphans = Archive(store), tuple[str, ...]()
    if archive.manifest:
        _import(archive, path, index, registry, progress)
        last_index, orphans = index or archive.manifest["segments"][-1]["last_index"], archive.orphans()
    else:
        _restore_replica(store, path, index, registry, progress)
        try:
            last_index = last_index_of(wal.WALReader(path, registry=registry))
        except wal.RecordDecodeError:  # counting the entries is a last resort: it is too high if some were replaced
            point = Replica(store).points.newest
            last_index = index or point.last_index or Survey(LogScan(path), RecordIndexes()).last_index
    report, snapshot = wal.verify(path), max(wal.Snapshotter(path).indexes(), default=None)
    return RestoreReport(path, last_index, snapshot, len(report.segments), _size(report), orphans)


def restore_imported(
    refusal: LegacyFormatError,
    /,
    store: Any,
    path: Any,
    *,
    to_index: int | None = None,
    to_time: object = None,
    registry: Any = None,
    progress: Progress | None = None,
) -> None:
    store = locate(store)
    if isinstance(store, stores.EtcdStore):
        raise refusal
    if to_time is not None:
        raise wal.StoreRefusedError(f"{store.name} is an archive without timestamps; restore it to an index instead")
    _import(Archive(store), path, to_index, registry, progress)


def verify(store: Any, *, progress: Progress | None = None, registry: Any = None) -> ArchiveVerifyReport:
    """Deprecated: use ``wal.restore`` with a temporary directory."""
    warn("wal.archive.verify()", "use wal.restore() with a temporary directory")
    store = connect(store)
    archive = Archive(store)
    if manifest := archive.manifest:
        segments = manifest["segments"]
        return ArchiveVerifyReport(
            len(segments),
            len(manifest["snapshots"]),
            sum(len(data) for _, data in archive.fetch(archive.objects, progress)),
            SegmentName.parse(segments[0]["name"]).first_index if segments else 0,
            segments[-1]["last_index"] if segments else 0,
            manifest["epoch"],
            "process {process} on {host}".format_map(manifest["owner"]),
            archive.orphans(),
        )
    with TemporaryDirectory() as directory:
        path = Path(directory, "log")
        wal.restore(store, path, registry=registry)
        report, snapshots = wal.verify(path, progress=progress), wal.Snapshotter(path).indexes()
        indexes = report.segments[0].first_index, last_index_of(wal.WALReader(path, registry=registry))
        return ArchiveVerifyReport(len(report.segments), len(snapshots), _size(report), *indexes, None, None, ())


def last_index_of(reader: wal.WALReader[Any, Any]) -> int:
    """In a value log, ``reader.last_index`` would count batches."""
    return last_value(reader.path) if is_value_log(reader.path) else reader.last_index


def _size(report: wal.LogReport) -> int:
    return report.bytes + sum(file.stat().st_size for file in report.path.glob("*.snap*"))


def _import(archive: Archive, path: Any, index: int | None, registry: Any, progress: Progress | None) -> None:
    _check_index(index)
    with new_directory(local_path(path)) as new:

        def download(limit: int | None) -> wal.LogReport:
            for name, data in archive.fetch(archive.needed_for(limit), progress):
                write_file(new / name, [data])
            return _verify_whole(new)

        report = download(index)
        if index is not None:
            _rewrite_up_to(index, report, download, registry)


def _restore_replica(store: Any, path: Path, index: int | None, registry: Any, progress: Progress | None) -> None:
    """Unlike ``wal.restore``, which stops at the first version of an entry, restore the version written last."""
    _check_index(index)
    with closing(store), new_directory(path) as new:
        replica = Replica(store, progress)
        if index is not None:
            download = partial(_download_replica, replica, new, progress)
            report = download(index)
            if _can_rewrite(new):
                return _rewrite_up_to(index, report, download, registry)
            clear_directory(new)
        replica.restore(new, Limit.of(index, None, registry))
        with suppress(FileNotFoundError):
            OPERATING_SYSTEM.unlink(file_of_copy(new, RESTORED_FROM))  # an archive does not hold back retention


def _can_rewrite(path: Path) -> bool:
    """Values are never replaced, and ``History`` knows no truncation, which early 0.1 did not have."""
    return not is_value_log(path) and not LogStart.read(path).is_truncated


def _check_index(index: int | None) -> None:
    if index is not None and index < 1:
        raise ValueError(f"the index must be at least 1, not {index}")


def _rewrite_up_to(index: int, report: wal.LogReport, download: Callable[[int], wal.LogReport], registry: Any) -> None:
    """Replace a downloaded log with one that ends at ``index``. ``download`` takes a limit for the snapshot."""
    new = report.path
    history = _history_up_to(index, new, registry)
    if history.state is not None:
        # A snapshot is only valid once it is committed.
        while (snapshot := max(wal.Snapshotter(new).indexes(), default=0)) > (committed := history.state.committed):
            clear_directory(new)
            report = download(snapshot - 1)
            history = _history_up_to(index, new, registry)
        history.markers = {at: marker for at, marker in history.markers.items() if at <= committed}
    for segment in report.segments:
        OPERATING_SYSTEM.unlink(segment.path)
    with wal.WAL.create(new, report.metadata or b"", registry=registry, max_record_bytes=256_000_000) as log:
        history.write(log, log.save_snap)


def _download_replica(replica: Replica, directory: Path, progress: Progress | None, limit: int) -> wal.LogReport:
    """Download the newest snapshot up to ``limit``, and all segments from there on."""
    points, new = replica.points, PointRestore(replica.points, directory, progress)
    before, after = points.around(lambda point: point.reach <= limit) if points.newest.number else (None, None)
    if replica.old and not before:
        available = replica.old.snapshots.indexes()
        snapshot = max((index for index in available if index <= limit), default=0)
        pieces = replica.old.pieces(lambda segment: segment.first_index <= (snapshot if available else limit), progress)
        for name, some in groupby(pieces, lambda piece: piece.segment.name):
            write_file(directory / name, (piece.records for piece in some))
        if snapshot:
            replica.old.snapshots.download(snapshot, directory)
    else:
        manifests = [points.manifest(point) for point in (before, after) if point]
        available = {name: manifest.files[name] for manifest in manifests for name in manifest.names(".snap")}
        newest = sorted(name for name in available if snapshot_index(name) <= limit)[-1:]
        snapshot = snapshot_index(newest[0]) if newest else 0
        list(new.download_segments(before or after or points.newest, points.newest))
        new.download_snapshots({name: available[name] for name in newest})
    report = _verify_whole(directory)
    if _can_rewrite(directory) and report.segments[0].first_index > (snapshot if available else limit):
        raise wal.CompactedError(limit, f"{points.path}: the replica does not reach back that far")
    return report


def _verify_whole(directory: Path) -> wal.LogReport:
    report = wal.verify(directory)
    if report.tail:
        raise report.tail
    return report


def _history_up_to(index: int, path: Path, registry: Any) -> History:
    """Replay a log up to the last version of an entry, with the last state that does not commit beyond it."""
    history, state, is_past = History(), None, False
    for record in wal.WALReader(path, registry=registry):
        value = record.value
        if record.type is wal.RecordType.ENTRY:
            is_past = value.index > index
            if not is_past:
                history.add_entry(value)
        elif record.type is wal.RecordType.STATE:
            if value.committed <= index:
                state = value
            elif state is None:
                state = value.empty()
        elif record.type is wal.RecordType.SNAPSHOT and value.index <= index:
            history.markers[value.index] = value
        if not is_past:
            history.state = state
    if index not in history.markers and not (history.entries and history.entries[-1].index == index):
        raise wal.UnavailableError(index, f"entry {index} is not in the archive")
    return history
