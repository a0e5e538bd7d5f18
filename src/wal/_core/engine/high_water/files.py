# SPDX-License-Identifier: Apache-2.0
"""Finding, adding and removing the high-water mark of a log, whether it is in ``live`` or in ``tail``."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ...._disk.files import CREATE, READ, File, FileSystem, sync_directory
from ...segment.batch import LOG, QUEUE, STATE_MACHINE
from ..directory import ATTEMPTS, SegmentName, list_segments
from ..kinds import is_shared, read_metadata
from . import live, tail
from .format import LIVE, TAIL, HighWaterMark, read_high_water_mark
from .verdict import Shortfall, Verdict

Judge = Callable[[Shortfall], Verdict]


def find_mark(fs: FileSystem, path: Path) -> HighWaterMark | None:
    """Return the high-water mark of a directory, without checking which kind of log it holds."""
    return read_high_water_mark(path / TAIL, fs) or live.read_live_mark(fs, path)


def find_mark_beyond(last: File, end: int) -> tuple[HighWaterMark, Judge] | None:
    """
    Return the high-water mark if it lies beyond this offset in the last segment, and the function that judges that.

    A file that belongs to the other kind of log is ignored, since an earlier log in this directory has left it.
    """
    fs, path, sequence = last.fs, last.path.parent, SegmentName.parse(last.path.name).sequence
    in_tail, in_live = read_high_water_mark(path / TAIL, fs), live.read_live_mark(fs, path)
    if in_tail and (sequence, end) < (in_tail.sequence, in_tail.end) and is_shared(path, fs=fs):
        return in_tail, tail.judge
    if in_live and (sequence, end) < (in_live.sequence, in_live.end) and not is_shared(path, fs=fs):
        return in_live, live.judge
    return None


def add_backup_mark(fs: FileSystem, path: Path) -> None:
    """
    Give a backup a mark that only names its last segment. To all but ``is_passed``, that is no mark at all.

    If the backup is put over other files, it replaces their mark.
    """
    metadata = read_metadata(fs, path)
    if metadata not in (None, LOG, QUEUE):  # in the last two, leftovers are an error anyway
        mark = path / (TAIL if metadata == STATE_MACHINE else LIVE)
        with suppress(FileExistsError), File(fs, mark, CREATE) as file:
            file.write(str(list_segments(fs, path)[-1]).encode(), 0)


def is_passed(fs: FileSystem, mark: Path, name: SegmentName) -> bool:
    """Return whether a mark, which may be from ``add_backup_mark``, names a later segment than this one."""
    with suppress(FileNotFoundError, PermissionError, IsADirectoryError, ValueError), File(fs, mark, READ) as file:
        tail = read_high_water_mark(mark, fs)
        return (tail[:2] if tail else SegmentName.parse(file.read(0, len(str(name))).decode())) > name
    return False


def remove_high_water_mark(fs: FileSystem, path: Path) -> None:
    """
    Durably remove the record of how long a log was. This must precede making it shorter, or starting a new one.

    A queue's count of attempts goes too, since new jobs will get the indexes of the lost ones.
    """
    if names := sorted({TAIL, LIVE, ATTEMPTS}.intersection(fs.listdir(path))):
        for name in names:
            fs.unlink(path / name)
        sync_directory(fs, path)
