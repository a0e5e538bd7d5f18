# SPDX-License-Identifier: Apache-2.0
"""Point out a backup that depends on a snapshot which it does not contain, or that could not be checked."""

from __future__ import annotations

from pathlib import Path

from .._locations import local_path
from .._storage.layout import find_backup_layout
from .._storage.log_start import LogStart
from .._wal.snapshots import Snapshotter
from .output import explain


def explain_external_snapshots(path: str | Path) -> bool:
    """Return whether that is so. It is normal for a ``WAL``, but a storage without its files looks the same."""
    segments, snapshots = find_backup_layout(local_path(path))
    start = LogStart() if Snapshotter(snapshots).indexes() else LogStart.read(segments)
    if start.index and not start.is_truncated:
        explain(
            f"{path} has no snapshot files, and needs a snapshot at index {start.index:,} or later. It opens with"
            " wal.read_wal, but not with wal.open_storage. Back up your snapshots separately."
        )
        return True
    return False


def explain_unchecked(path: str | Path) -> None:
    """Say that a new log could not be replayed."""
    explain(f"Whether {path} opens was not checked, because that needs a --registry with its record classes.")
