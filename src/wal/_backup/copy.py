# SPDX-License-Identifier: Apache-2.0
"""A copy of a log that others append to meanwhile."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .._disk.files import (
    CREATE,
    OPERATING_SYSTEM,
    READ,
    READ_WRITE,
    File,
    make_directories,
    real_path,
    share_owner,
    sync_directory,
)
from .._engine.directory import SegmentName, segments_after
from .._engine.repair import COPY_BYTES
from .._engine.saves import SaveReader, retry_if_purged
from .._engine.tail import published
from .._errors import WALExistsError
from .._log.local.position import position_files
from .._log.local.shared_writer import is_shared
from .._segment.encoder import SegmentWriter

_FS = OPERATING_SYSTEM


@contextmanager
def new_directory(path: str | os.PathLike[str], source: Path | None = None) -> Iterator[Path]:
    """
    Provide a path for a directory that gets its name when it is complete, durably.

    Args:
        path: Its name.
        source: If root calls this, the new directory gets the owner of this one; by default that of its parent.

    Raises:
        WALExistsError: There is something at ``path``.
    """
    target = real_path(path)
    if target.exists() and (not target.is_dir() or any(target.iterdir())):
        raise WALExistsError(target, "there is something here already; name a new directory")
    make_directories(_FS, target.parent)
    with tempfile.TemporaryDirectory(prefix=f"{target.name}.", suffix=".tmp", dir=target.parent) as temporary:
        new = Path(temporary, "log")
        yield new
        for file in [new, *new.rglob("*")]:
            share_owner(file, source or target.parent)
        sync_directory(_FS, new)
        _FS.rename(new, target)
    sync_directory(_FS, target.parent)


def copy_log(source: Path, target: Path) -> None:
    """
    Copy a log with its snapshots and the positions of its consumers.

    The copy has everything that was durable when this was called. When this returns, it is checked, and the files are
    durable, but not yet their names.

    Args:
        source: The directory of the log.
        target: A directory that does not exist.

    Raises:
        CorruptionError: The log is damaged.
        WALNotFoundError: There is no log.
    """
    retry_if_purged(lambda: _copy(source, target))


def _copy(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)  # from the last attempt
    _FS.mkdir(target)
    # What refers to the log is copied after its start is known, and before its end is. So the copy has all that is
    # needed after a snapshot or the position of a consumer.
    names = segments_after(_FS, source, None)
    copy_other_files(source, target)
    reader = read_durable(source, names)
    path = reader.path
    for _ in reader:  # this checks everything
        if reader.path != path:  # the segment before is complete. Copy it now, since the log may soon remove it
            _copy_file(path, target / path.name)
            path = reader.path
    reader.check_end()
    end = reader.segment.end
    _copy_file(reader.path, target / reader.path.name, end.offset)
    with File(_FS, target / reader.path.name, READ_WRITE) as last:
        SegmentWriter(last, end.offset, end.crc or 0, marked=reader.segment.marked).write_footer()


def copy_other_files(source: Path, target: Path) -> None:
    """Copy the snapshots of a log and the positions of its consumers."""
    for file in [*source.glob("*.snap"), *position_files(source).values()]:
        _copy_file(file, target / file.relative_to(source))


def _copy_file(source: Path, target: Path, length: int | None = None) -> None:
    """Copy a file, or its first ``length`` bytes. When this returns, the new file is durable."""
    if not _FS.is_directory(target.parent):
        _FS.mkdir(target.parent)
    with File(_FS, source, READ) as old, File(_FS, target, CREATE) as new:
        end = old.size() if length is None else length
        for offset in range(0, end, COPY_BYTES):
            new.write(old.read(offset, min(COPY_BYTES, end - offset)), offset)
        _FS.fsync(new.fd)


def read_durable(path: Path, names: list[SegmentName]) -> SaveReader:
    """Return a reader of the durable saves in some segments, up to the newest one."""

    def limit() -> tuple[int, int] | None:
        tail = published(path)
        return (tail.sequence, tail.end) if tail else None

    return SaveReader(_FS, path, names, limit=limit if is_shared(path) else None)
