# SPDX-License-Identifier: Apache-2.0
"""``wal.restore``: rebuild a log from its replica, as of any index or time."""

from __future__ import annotations

import os
from contextlib import closing
from typing import Any

from .._deprecation import legacy
from .._engine.inspection import Progress
from .._locations import local_path
from .._remote.store import Store
from .._remote.urls import open_store
from .._times import Time
from .._wal.records import RecordRegistry
from .cut import Limit
from .replica import Replica
from .staging import new_directory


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
    Restore a log, with its snapshots and consumer positions, from the replica that a ``Replicator`` wrote.

    On return, the log is complete, verified and durable. On error, nothing is left at ``path``.

    Args:
        store: The URL of the replica, or a store from ``wal.stores``.
        path: A directory that is empty or does not exist. It may be a mount point.
        to_index: Restore the log as it was when this value or entry was its last. Later overwrites and truncations of
            a ``WAL`` are undone.
        to_time: Restore the log as of this time: a ``datetime``, a ``date`` (its start), ISO 8601 text or a Unix
            timestamp. Values carry the time of their append; a ``WAL`` gets the last restore point by then.
        registry: The record classes of a ``WAL``, with which the result is replayed before it is published.
            ``to_index`` needs them if they have a custom ``marshal``.
        progress: Called with the bytes downloaded and their estimated total.

    Raises:
        WALExistsError: ``path`` is not empty, or the store holds something other than a replica.
        WALNotFoundError: The store is empty, or the first upload has not finished.
        CorruptionError: An object of the replica is damaged or missing.
        CompactedError: The replica does not reach back that far, or lacks the snapshot that the log needs.
        UnavailableError: The replica ends before ``to_index``.
    """
    limit, target = Limit.of(to_index, to_time, registry), local_path(path)
    with closing(open_store(store)) as source, new_directory(target) as staging:
        Replica(source, progress).restore(staging, limit)
