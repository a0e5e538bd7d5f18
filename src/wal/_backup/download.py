# SPDX-License-Identifier: Apache-2.0
"""Copy a log from a store to a directory, without taking it over."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

from .._engine.progress import Progress
from .._errors import CompactedError, WALExistsError
from .._remote.store import Store
from .._remote.values import KINDS, StoredValues
from .._segment.batch import Batch
from .._storage.log_start import LogStart
from .._storage.remote.snapshots import StoredSnapshots
from .._wal.snapshots import Snapshotter
from .copy import NeedsReplicaError
from .indexed import write_local_log
from .points import KIND, OLD_KIND
from .staging import clear_directory, new_directory

_ATTEMPTS = 5


def copy_from_store(store: Store, target: Path, progress: Progress | None = None) -> None:
    """Copy the values and the newest snapshot of a remote log to a new directory. The values keep their indexes."""
    values = StoredValues(store, [*KINDS.values()])
    kind = values.objects.read_last().kind
    metadata = next((metadata for metadata in KINDS if KINDS[metadata] == kind), None)
    if kind in (KIND, OLD_KIND):
        raise NeedsReplicaError(values.objects.path.parent, "this is a replica")
    if metadata is None:
        raise WALExistsError(values.objects.path.parent, f"this is a {kind}, and wal copy cannot copy it")
    with new_directory(target) as staging:
        for attempts_left in reversed(range(_ATTEMPTS)):
            try:
                return _copy(values, StoredSnapshots(store, values), metadata, staging, progress)
            except CompactedError:  # continuing after the trimmed values would leave a gap
                if not attempts_left:
                    raise
                clear_directory(staging)


def _copy(
    values: StoredValues, snapshots: StoredSnapshots, metadata: bytes, target: Path, progress: Progress | None
) -> None:
    snapshot = snapshots.load()
    extent = values.look()
    if snapshot and snapshot.index + 1 < extent.first_index:
        raise CompactedError(snapshot.index + 1, "events were removed during the copy. Try again")
    if not snapshot:
        LogStart.of_values(metadata, extent.first_index).check(snapshots)
    indexes = range(extent.first_index, extent.last_index + 1)

    def batches() -> Iterator[Batch]:
        with values.cursor(indexes.start) as cursor:
            while cursor.next_index < indexes.stop and (found := cursor.read_batch(sys.maxsize)):
                yield Batch(0, cursor.next_index - len(found), cursor.time_ns, found)
                if progress:
                    progress(cursor.next_index - indexes.start, len(indexes))

    write_local_log(target, metadata, indexes, batches())
    if snapshot:
        Snapshotter(target).save(snapshot)
