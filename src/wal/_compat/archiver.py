# SPDX-License-Identifier: Apache-2.0
"""``wal.archive.Archiver`` on top of ``Replicator``."""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import wal

from .._backup.replication.replica import Replica
from .._core.engine.directory import SegmentName
from .._core.engine.findings import LostSnapshotError
from .._deprecation import warn
from .._disk.files import OPERATING_SYSTEM
from .._disk.ownership import Closing
from .._inspection.progress import Progress
from .._locations import local_path
from .._storage.layout import find_layout
from .archive import connect, last_index_of
from .archive_format import Archive

_INTERVAL_S = 86400
"""The program decides when to upload, by calling ``run``."""


@dataclass(frozen=True)
class ArchiveReport:
    segments: tuple[str, ...]
    snapshots: tuple[str, ...]
    bytes: int
    adopted: tuple[str, ...]
    damaged: tuple[wal.CorruptionError, ...]
    last_index: int


class _Uploader(wal.Replicator):
    """An archiver never holds back retention. Programs opt into that with ``Retention(archived=archiver.holds)``."""

    _retains = False


class Archiver(Closing):
    """Deprecated: use ``wal.Replicator``."""

    orphans: tuple[str, ...] = ()

    def __init__(self, path: Any, store: Any, *, registry: Any = None, fs: wal.FileSystem = OPERATING_SYSTEM) -> None:
        warn("wal.archive.Archiver", "use wal.Replicator")
        self._layout = find_layout(local_path(path))
        self._reader = wal.WALReader(self._layout.segments, registry=registry)
        self._store = connect(store, fs)
        if Archive(self._store).manifest:
            reason = "this archive is in an earlier format and is read-only; use wal.Replicator with a new location"
            raise wal.WALExistsError(Path(self._store.name), reason)
        self._newest_segment, self._snapshots = self._contents()
        self.last_index = max(SegmentName.parse(self._newest_segment).first_index - 1, 0) if self._newest_segment else 0
        self._replicator = _Uploader(path, self._store, interval_s=_INTERVAL_S)

    def run(self, *, progress: Progress | None = None) -> ArchiveReport:
        """Upload everything that was saved, and report the segments and snapshots that are newly complete."""
        files = [*self._layout.segments.glob("*.wal"), *self._layout.snapshots.glob("*.snap")]
        pending = [file for file in sorted(files) if not self.holds(file)]
        last_index, lost = last_index_of(self._reader), None
        try:
            self._replicator.sync()
        except LostSnapshotError as error:
            last_index, lost = self.last_index, error
        self._newest_segment, self._snapshots = self._contents()
        self.last_index = last_index
        size, damaged = 0, []
        for file in pending:
            try:
                if self.holds(file):
                    size += file.stat().st_size
                elif file.suffix == ".snap":
                    wal.Snapshotter(file.parent).read(int(file.stem, 16))
            except FileNotFoundError:
                continue  # released in the meantime
            except wal.CorruptionError as error:
                damaged.append(error)
        if lost and not damaged:
            damaged.append(lost)
        if progress:
            progress(size, size)
        segments, snapshots = (
            tuple(file.name for file in pending if file.suffix == suffix and self.holds(file))
            for suffix in (".wal", ".snap")
        )
        if any(self._layout.snapshots.glob("*.snap.db")):
            reason = "the log was uploaded, but not its .snap.db files; store databases in a wal.SnapshotData"
            raise wal.StoreRefusedError(f"{self._layout.snapshots}: {reason}")
        return ArchiveReport(segments, snapshots, size, (), tuple(damaged), last_index)

    def holds(self, path: Any) -> bool:
        """Return whether a segment or snapshot of this log was complete in the store at the last ``run``."""
        file = local_path(path)
        if file.suffix == ".wal":
            return file.parent == self._layout.segments and file.name < self._newest_segment
        return file.parent == self._layout.snapshots and file.name in self._snapshots

    @property
    def epoch(self) -> int:
        raise AttributeError("wal.Replicator has no epochs; catch wal.FencedError to detect a takeover")

    def close(self) -> None:
        with suppress(wal.FencedError, LostSnapshotError):
            self._replicator.close()

    def _contents(self) -> tuple[str, set[str]]:
        try:
            replica = Replica(self._store)
            if replica.old and not replica.points.newest.number:
                return replica.old.look()[0].name, {f"{index:016x}.snap" for index in replica.old.snapshots.indexes()}
            return replica.points.newest.end.segment, set(replica.points.manifest(replica.points.newest).names(".snap"))
        except wal.WALNotFoundError:
            return "", set()
