# SPDX-License-Identifier: Apache-2.0
"""``wal.archive.restore`` and ``verify``, for archives in the earlier format and for replicas."""

import os
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Protocol, runtime_checkable

import wal
from wal import stores

from .._backup.staging import new_directory
from .._deprecation import LegacyFormatError, warn
from .._disk.files import CREATE, OPERATING_SYSTEM, File
from .._locations import local_path
from .._remote.urls import locate
from .archive_format import Archive, first_index
from .history import History
from .inspection import Progress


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
        wrapped._bucket = store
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
        wal.restore(store, path, to_index=index, registry=registry)
        last_index = wal.WALReader(path, registry=registry).last_index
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
            first_index(segments[0]["name"]) if segments else 0,
            segments[-1]["last_index"] if segments else 0,
            manifest["epoch"],
            "process {process} on {host}".format_map(manifest["owner"]),
            archive.orphans(),
        )
    with TemporaryDirectory() as directory:
        path = Path(directory, "log")
        wal.restore(store, path, registry=registry)
        report, snapshots = wal.verify(path, progress=progress), wal.Snapshotter(path).indexes()
        indexes = report.segments[0].first_index, wal.WALReader(path, registry=registry).last_index
        return ArchiveVerifyReport(len(report.segments), len(snapshots), _size(report), *indexes, None, None, ())


def _size(report: wal.LogReport) -> int:
    return report.bytes + sum(file.stat().st_size for file in report.path.glob("*.snap*"))


def _import(archive: Archive, path: Any, index: int | None, registry: Any, progress: Progress | None) -> None:
    if index is not None and index < 1:
        raise ValueError(f"the index must be at least 1, not {index}")
    with new_directory(local_path(path)) as new:
        report = _download(archive, archive.needed_for(index), new, progress)
        if index is None:
            return
        history = _history_up_to(index, new, registry)
        if history.state is not None:
            # A snapshot is only valid once it is committed.
            while (snapshot := max(wal.Snapshotter(new).indexes(), default=0)) > (committed := history.state.committed):
                for file in new.iterdir():
                    OPERATING_SYSTEM.unlink(file)
                report = _download(archive, archive.needed_for(snapshot - 1), new, progress)
                history = _history_up_to(index, new, registry)
            history.markers = {at: marker for at, marker in history.markers.items() if at <= committed}
        for segment in report.segments:
            OPERATING_SYSTEM.unlink(segment.path)
        with wal.WAL.create(new, report.metadata or b"", registry=registry, max_record_bytes=256_000_000) as log:
            history.write(log, log.save_snap)


def _download(archive: Archive, objects: list[Any], directory: Path, progress: Progress | None) -> wal.LogReport:
    for name, data in archive.fetch(objects, progress):
        with File(OPERATING_SYSTEM, directory / name, CREATE) as file:
            file.write(data, 0)
            OPERATING_SYSTEM.fsync(file.fd)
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
