# SPDX-License-Identifier: Apache-2.0
"""Telling the writers of a value log that a sync has failed outside them, as in a replicator."""

from __future__ import annotations

from pathlib import Path

from ..._core.engine.high_water import (
    FAILED,
    MARK_BYTES,
    TAIL,
    UNSYNCED,
    has_shared_writer,
    publish_failure,
    read_high_water_mark,
)
from ..._core.engine.locks import wait_for_lock
from ..._disk.files import READ_WRITE, File, FileSystem, open_directory


def publish_failed_sync(fs: FileSystem, path: Path) -> None:
    """Publish a failed sync of a segment if it may have dropped values (rule 19 of ``shared_writer``)."""
    if not _is_at_risk(fs, path):
        return
    with open_directory(fs, path) as directory:
        try:
            wait_for_lock(directory)
            if _is_at_risk(fs, path):  # the holder of the lock may have closed the log
                with File(fs, path / TAIL, READ_WRITE) as tail:
                    publish_failure(tail, tail.read(0, MARK_BYTES))
        finally:
            fs.unlock_directory(directory.fd)


def _is_at_risk(fs: FileSystem, path: Path) -> bool:
    """Return whether a new writer would trust unsynced values. One that is alone recovers the log instead (rule 5)."""
    mark = read_high_water_mark(path / TAIL, fs)
    if mark is None or mark.flags & FAILED:
        return False
    return bool(mark.flags & UNSYNCED) and has_shared_writer(fs, path)
