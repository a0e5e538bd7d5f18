# SPDX-License-Identifier: Apache-2.0
"""Find the snapshot that a log would open from, beside a writer, and even if the log is damaged."""

from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from ..._arguments.locations import is_url
from ..._backup.record_indexes import RecordIndexes
from ..._backup.salvaging.scan import LogScan
from ..._core.records.registry import RecordRegistry
from ..._core.recovery.head import start_reading
from ..._core.recovery.replay import Replay
from ..._core.snapshots import SnapshotData, Snapshotter
from ..._disk.files import OPERATING_SYSTEM
from ..._errors import CorruptionError, SnapshotNotFoundError, WALError
from ..._inspection.log_start import LogStart
from ..._remote.objects import LogObject, LogObjects, last_intact
from ..._remote.urls import open_store
from ..._remote.values import KINDS, Extent, StoredValues
from ..._segments.directory.save_reader import retry_if_purged
from ..._segments.format.format import Payload
from ..._storage.layout import find_files, tool_path
from ..._storage.machine_snapshots import VERSION
from ..._storage.recovery import recover
from ..._storage.remote.format import KIND, Marker
from ..._storage.remote.recovery import Recovery
from ..._storage.remote.snapshots import StoredSnapshots
from ..rows.read_only_store import ReadOnlyStore
from ..rows.remote import RemoteRows, refuse_replica


@dataclass
class Found:
    """
    What a search has found.

    Attributes:
        marker: The snapshot's marker as it is stored, unless there is none that can be recognized.
        skipped: The errors for newer snapshots, which recovery skips too.
        damage: What keeps the log from opening.
    """

    snapshot: SnapshotData | None = None
    marker: bytes | None = None
    skipped: Sequence[CorruptionError] = ()
    damage: CorruptionError | None = None


def find_newest(location: str, registry: RecordRegistry[Any] | None) -> Found:
    """Search a directory or a store. A log without a snapshot has ``damage`` if it needs one."""
    if not is_url(location):
        path = tool_path(location)
        search = partial(retry_if_purged, lambda: _in_directory(LogScan(path), registry))
        return _repeat_if_overtaken(search, lambda: find_files(path)[1].indexes())
    with closing(ReadOnlyStore(open_store(location))) as store:
        values = StoredValues(store, [*KINDS.values(), KIND])
        snapshots = StoredSnapshots(store, values)

        def retained() -> object:
            refuse_replica(location, values.objects, (last := _last_object(values.objects)[0]).kind)
            return snapshots.indexes(), (extent := values.extent_of(last)).note, extent.start

        return _repeat_if_overtaken(lambda: _in_store(location, values, snapshots, registry), retained)


def _repeat_if_overtaken(search: Callable[[], Found], retained: Callable[[], object]) -> Found:
    """A writer may delete what a search has just listed. So believe a problem only if the same data is retained."""
    while True:
        before = retained()
        try:
            found = search()
        except WALError:
            if retained() == before:
                raise
        else:
            if (found.snapshot and not found.skipped and not found.damage) or retained() == before:
                return found
            del found  # it may be large


def _in_directory(scan: LogScan, registry: RecordRegistry[Any] | None) -> Found:
    snapshots, found = scan.snapshots, Found()
    if snapshots.indexes():
        found = _in_value_log(snapshots) if scan.kind else _in_storage(scan, registry)
    if not found.damage and (found.skipped or not found.snapshot):
        found.damage = LogStart.read(scan.path).find_lost_snapshot(snapshots)
    return found


def _in_value_log(snapshots: Snapshotter) -> Found:
    snapshot = snapshots.load()
    if snapshot and not snapshot.metadata:  # a machine of wal 0.3 or earlier stored no version
        snapshot = replace(snapshot, metadata=VERSION + b"0")
    return Found(snapshot, skipped=snapshots.skipped)


def _in_storage(scan: LogScan, registry: RecordRegistry[Any] | None) -> Found:
    def replay_from(start: int | None, entries: object) -> Replay:
        """Unlike ``scan_log``, this accepts entries of an unknown class."""
        replay = Replay(*start_reading(OPERATING_SYSTEM, scan.path, start, classes))
        replay.scan_to_end()
        return replay

    indexes, snapshots = RecordIndexes(registry, is_lenient=True), scan.snapshots
    indexes.calibrate(scan.records())
    classes = indexes.stand_ins(reads_committed=True)
    try:
        recovered, _ = recover(snapshots, replay_from, lazy_entries=True, lazy_snapshot=False)
    except SnapshotNotFoundError:
        return Found()
    except CorruptionError as error:
        if error.path.suffix == ".snap":
            raise
        # No replay is possible, so any intact marker counts, as in a salvage.
        records = ((each.type, each.data) for each in scan.records() if not isinstance(each, CorruptionError))
        markers = {index: data for index, data in indexes.markers(records) if snapshots._size(index) is not None}
        snapshot = None
        with suppress(CorruptionError):  # it is in ``skipped``
            snapshot = snapshots.load(markers)
        return Found(snapshot, markers[snapshot.index] if snapshot else None, snapshots.skipped, error)
    return Found(recovered.snapshot, recovered._marker.marshal() if recovered.snapshot else None, recovered.skipped)


def _in_store(
    url: str, values: StoredValues, snapshots: StoredSnapshots, registry: RecordRegistry[Any] | None
) -> Found:
    last, damage = _last_object(values.objects)
    found = Found() if last.kind == KIND else _in_value_log(snapshots)
    found.damage = damage
    if last.kind == KIND and Marker.of(extent := Extent.of(last)).number:
        try:
            _StoredSearch(found, RecordIndexes(registry, is_lenient=True), values, extent, snapshots)
        except CorruptionError as error:
            found.damage = error
    if not found.damage and (found.skipped or not found.snapshot):
        with closing(RemoteRows(url)) as log:
            found.damage = loss.error if (loss := log.find_snapshot_loss()) else None
    return found


class _StoredSearch(Recovery):
    """A recovery that decodes only markers. It fills in ``found`` as it goes, since it may end at damage."""

    def __init__(
        self, found: Found, indexes: RecordIndexes, values: StoredValues, extent: Extent, snapshots: StoredSnapshots
    ) -> None:
        self._found, self._indexes = found, indexes
        super().__init__(values, extent, snapshots, RecordRegistry())

    def _find_snapshot(
        self, values: StoredValues, extent: Extent, snapshots: StoredSnapshots
    ) -> tuple[Marker, SnapshotData | None]:
        start, self._found.snapshot = super()._find_snapshot(values, extent, snapshots)
        self._found.skipped = self._skipped
        return start, self._found.snapshot

    def _apply_object(self, payloads: list[tuple[int, Payload]], number: int, path: Path) -> None:
        markers = dict(self._indexes.markers(payload for _, payload in payloads))
        self._found.marker = markers.get(self.covered, self._found.marker)


def _last_object(objects: LogObjects) -> tuple[LogObject, CorruptionError | None]:
    """Return the last intact object of a log, and what is wrong with the ones after it."""
    try:
        return objects.read_last(), None
    except CorruptionError as error:
        if last := last_intact(objects, max(objects.numbers(1), default=0)):
            return last, error
        raise
