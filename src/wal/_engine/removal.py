# SPDX-License-Identifier: Apache-2.0
"""
Removing the segments that are not needed any more, oldest first.

It works next to a live writer: a segment that is locked is in use, and removing ends there. So whatever is left after a
crash is a log without a gap.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from pathlib import Path

from .._disk.files import CREATE, READ, READ_WRITE, File, FileSystem, sync_directory
from .directory import SegmentName, first_needed, list_segments

COPIED = "copied-"
"""
How the files start that keep segments. There is one for each place to which the log is copied.

It has the name of the first segment that was not copied completely, a space, and the name of the store.
"""

_logger = logging.getLogger("wal")


def keep_uncopied(fs: FileSystem, directory: Path, name: SegmentName, store: str, *, replace: bool = True) -> bool:
    """
    Keep a segment and all later ones, because they were not copied to a store yet (see ``wal.Replicator``).

    Args:
        fs: The file system.
        directory: The directory of the log.
        name: The segment.
        store: What tells the store apart from others.
        replace: Whether to replace what is recorded for this store already.

    Returns:
        Whether nothing was recorded for this store.
    """
    path, is_new = _file_of_copy(directory, store), False
    try:
        file = File(fs, path, READ_WRITE)
    except FileNotFoundError:
        file, is_new = File(fs, path, CREATE), True
    with file:
        if is_new or replace:
            file.write(f"{name} {store}".encode(), 0)
    return is_new


def forget_copy(fs: FileSystem, directory: Path, store: str) -> None:
    """Keep nothing for a store any more."""
    fs.unlink(_file_of_copy(directory, store))


def _file_of_copy(directory: Path, store: str) -> Path:
    from hashlib import sha256  # loads OpenSSL, which a log without replicas never needs

    return directory / f"{COPIED}{sha256(store.encode()).hexdigest()[:16]}"


def first_uncopied(fs: FileSystem, directory: Path) -> tuple[str, str] | None:
    """Return the first segment that must still be copied, and the name of the store, or ``None``."""
    uncopied = []
    for found in fs.listdir(directory):
        if found.startswith(COPIED):
            with suppress(FileNotFoundError), File(fs, directory / found, READ) as file:
                name, _, store = file.read(0, file.size()).decode(errors="replace").partition(" ")
                uncopied.append((name, store))  # if a power cut has left an empty file, this keeps all segments
    return min(uncopied, default=None)


def remove_segments(fs: FileSystem, directory: Path, index: int) -> list[str]:
    """Remove unlocked segments that are not needed to read entries after ``index``."""
    names = list_segments(fs, directory)
    return remove_before(fs, directory, names[first_needed(names, index) or 0])


def remove_before(fs: FileSystem, directory: Path, first: SegmentName) -> list[str]:
    """Remove unlocked segments that are older than ``first``, and return their names."""
    removed = []
    uncopied = first_uncopied(fs, directory)
    for name in list_segments(fs, directory):
        if name >= first:
            break
        if uncopied and str(name) >= uncopied[0]:
            extra = {"wal_event": "segment_not_copied", "wal_path": str(directory), "wal_segment": str(name)}
            message = "%s: segment %s and later ones are kept until they are replicated to %s"
            _logger.info(message, directory, name, uncopied[1], extra=extra)
            break
        try:
            with File(fs, directory / str(name), READ_WRITE) as file:
                fs.lock(file.fd)
                try:
                    fs.unlink(file.path)
                finally:
                    fs.unlock(file.fd)
        except FileNotFoundError:
            break  # another purge is at work
        except BlockingIOError:
            extra = {"wal_event": "segment_in_use", "wal_path": str(directory), "wal_segment": str(name)}
            _logger.warning("%s: segment %s is in use; it and later ones are kept", directory, name, extra=extra)
            break
        sync_directory(fs, directory)  # one by one, so that a power cut leaves no gap
        removed.append(str(name))
    return removed
