# SPDX-License-Identifier: Apache-2.0
"""
Removing the segments that are not needed any more, oldest first.

It works next to a live writer: a segment that is locked is in use, and removing ends there. So whatever is left after a
crash is a log without a gap.

``remove_before`` frees space, and only logs what it must leave. ``erase_before`` gets rid of data, and raises.
"""

from __future__ import annotations

import errno
import math
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ..._disk.clock import monotonic
from ..._disk.files import (
    CREATE,
    OPERATING_SYSTEM,
    READ,
    READ_WRITE,
    File,
    FileSystem,
    finish_deletions,
    is_from_handler,
    sync_directory,
)
from ..._disk.probe import acquire, is_held
from ..._disk.system import status
from ..._errors import WALLockedError
from ..._logger import log_info, log_warning
from .commit import Rejected
from .directory import LogDirectory, SegmentName, first_needed, list_segments, locking_process
from .repair import list_backups
from .tail import LIVE, TAIL, read_tail

COPIED = "copied-"
"""
How the files start that keep segments. There is one for each place to which the log is copied.

It has, with spaces between them: the name of the first segment that was not copied completely; the fields of
``Copied`` and that name again, unless they are unknown; and the name of the store. A replicator locks it while it runs.
"""

OVERDUE_S = 60.0
"""A replica is reported when it has been behind for this long, and for three intervals if its replicator is running."""

_CONTENT = re.compile(r"([0-9a-f]{16}-[0-9a-f]{16}\.wal)?(?: (\d{20}) (\d{20}) (\d{20}) (\d{20}) (\S+))? ?(.*)", re.S)

_next_warning: dict[Path, float] = {}


class Copied(NamedTuple):
    """
    How far a log was copied to a store.

    Attributes:
        segment: The first segment that was not copied completely. It is empty, which keeps all, if that is unknown.
        store: What tells the store apart from others.
        size: How much of that segment was copied, or ``None`` if this and the rest is unknown.
        last_index: The last index that was copied.
        time: When the store last had everything, in seconds since 1970.
        interval_s: The pause between the replicator's uploads.
    """

    segment: str
    store: str
    size: int | None = None
    last_index: int = 0
    time: float = 0.0
    interval_s: float = 0.0

    def lag(self, directory: Path) -> tuple[int, float]:
        """Return by how many values and seconds the store is behind the log."""
        if (end := read_tail(directory / TAIL)) and end.value <= self.last_index:
            return 0, 0.0  # a log of values may start a segment just because it is opened
        end, size = end or read_tail(directory / LIVE), math.inf if self.size is None else self.size
        if not end or (str(SegmentName(*end[:2])), end.end) <= (self.segment, size):
            return 0, 0.0
        return max(end.value - self.last_index, 0), max(time.time() - self.time, 0.001)

    def is_overdue(self, *, is_running: bool) -> bool:
        """Return whether the store should have been brought up to date since ``time``."""
        return time.time() - self.time > max(OVERDUE_S, 3 * self.interval_s * is_running)


def keep_uncopied(fs: FileSystem, path: Path, copied: Copied, *, replace: bool = True) -> bool:
    """
    Record a position in a ``file_of_copy``, which keeps its segment and all later ones (see ``wal.Replicator``).

    Return whether the file is new; otherwise ``replace`` applies.
    """
    numbers = copied.size or 0, copied.last_index, copied.time * 1000, copied.interval_s * 1000
    fields = " ".join(f"{max(int(number), 0):020}" for number in numbers)  # fixed width, as it is overwritten in place
    try:
        file, is_new = File(fs, path, READ_WRITE), False
    except FileNotFoundError:
        file, is_new = File(fs, path, CREATE), True
    with file:
        if is_new or replace:
            file.write(f"{copied.segment} {fields} {copied.segment} {copied.store}".encode(), 0)
    return is_new


def file_of_copy(directory: Path, store: str) -> Path:
    """Return the file that keeps segments for a store."""
    from hashlib import sha256  # loads OpenSSL, which a log without replicas never needs

    return directory / f"{COPIED}{sha256(store.encode()).hexdigest()[:16]}"


def read_copies(fs: FileSystem, directory: Path) -> dict[Path, Copied]:
    """Return how far the log was copied to each store, by the file that says so."""
    copies = {}
    for path in sorted(directory / found for found in fs.listdir(directory) if found.startswith(COPIED)):
        with suppress(FileNotFoundError), File(fs, path, READ) as file:
            found = _CONTENT.match(file.read(0, file.size()).decode(errors="replace"))
            assert found
            name, size, index, time_ms, interval_ms, again, store = found.groups("")
            modified = status(path).st_mtime if fs is OPERATING_SYSTEM else 0.0
            if size and name == again:
                time_s = min(int(time_ms) / 1000, modified)
                copies[path] = Copied(name, store, int(size), int(index), time_s, int(interval_ms) / 1000)
            else:  # the file is from an earlier version, or it is damaged
                name = min(name, again or name)
                last = max(SegmentName.parse(name).first_index - 1, 0) if name and not again else 0
                copies[path] = Copied(name, store, None, last, modified)
    return copies


def first_uncopied(fs: FileSystem, directory: Path) -> tuple[str, str] | None:
    """Return the first segment that must still be copied, and the name of the store, or ``None``."""
    return min((copied[:2] for copied in read_copies(fs, directory).values()), default=None)


def warn_of_replicas(fs: FileSystem, directory: Path, segment: str, *, is_kept: bool) -> None:
    """
    Warn of overdue replicas that lack a part of a segment, at most once a minute each.

    If the segment ``is_kept`` only for them, warn also of those without a replicator.
    """
    if fs is not OPERATING_SYSTEM:
        return  # a simulated disk has no times
    with suppress(OSError):
        for path, copied in read_copies(fs, directory).items():
            is_behind = copied.segment <= segment if is_kept or copied.size is not None else copied.segment < segment
            if is_behind and monotonic() >= _next_warning.get(path, 0.0):
                is_running = is_held(fs, path, retries=False)  # a mistake only postpones a warning
                if copied.is_overdue(is_running=is_running) or (is_kept and not is_running):
                    _next_warning[path] = monotonic() + OVERDUE_S
                    message = "replica %s is behind, and the log deletes nothing that it lacks. %s"
                    log_warning("replica_behind", directory, message, copied.store, replica_advice(path, is_running))


def replica_advice(file: Path, is_running: bool) -> str:
    """Say what to do about a replica that is behind."""
    if is_running:
        return "Its replicator is running. Check what it logs, the store, and the speed of the connection."
    return f"Start its replicator, or retire the replica by deleting {file}"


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
            message = "segment %s and later ones are kept until they are replicated to %s"
            log_info("segment_not_copied", directory, message, name, uncopied[1], segment=str(name))
            warn_of_replicas(fs, directory, str(name), is_kept=True)
            break
        try:
            _remove_segment(fs, directory / str(name), fs.lock)
        except FileNotFoundError:
            break  # another purge is at work
        except BlockingIOError:
            message = "segment %s is in use; it and later ones are kept"
            log_warning("segment_in_use", directory, message, name, segment=str(name))
            break
        sync_directory(fs, directory)  # one by one, so that a power cut leaves no gap
        removed.append(str(name))
    return removed


def _remove_segment(fs: FileSystem, path: Path, lock: Callable[[int], None]) -> None:
    with File(fs, path, READ_WRITE) as file:
        lock(file.fd)
        try:
            fs.unlink(path)
        finally:
            fs.unlock(file.fd)


def erase_before(directory: LogDirectory, index: int, removed: list[str]) -> None:
    """
    Durably remove the segments that are not needed after entry ``index``, and all that repairs have kept.

    The names of the segments are added to ``removed``, also if this raises.

    Raises:
        Rejected: A file must stay. The error is a ``WALLockedError``.
        OSError: A sync has failed.
    """
    fs, path = directory.fs, directory.path
    with _deleting(path):
        directory.unlock_before(index)
        names, backups, copies = list_segments(fs, path), list_backups(fs, path), read_copies(fs, path)
    for backup in backups:
        with _deleting(path / backup), _unless_gone(fs, path / backup):
            fs.unlink(path / backup)
    directory.sync()  # also for what others have deleted before the listing
    for name in map(str, names[: first_needed(names, index) or 0]):
        for file, copied in copies.items():
            if name >= copied.segment:
                advice = (
                    "That is normal, even if the replicator had caught up: wait for it, as with replicator.sync()."
                    f" Only if that replica no longer runs, retire it by deleting {file}"
                )
                raise _must_stay(path / name, f"it is not yet replicated to {copied.store}. {advice}")
        with _deleting(path / name), _unless_gone(fs, path / name):
            _remove_segment(fs, path / name, partial(acquire, fs.lock))
            removed.append(name)
        directory.sync()  # one by one, so that a power cut leaves no gap
    with _deleting(path):
        left = finish_deletions(fs, path)
    directory.sync()
    if left:
        raise _must_stay(path / left[0], "it is deleted, but a reader or another program still has it open")


@contextmanager
def _unless_gone(fs: FileSystem, path: Path) -> Iterator[None]:
    """Ignore that a purge was faster. The error alone is no proof, and skipping a segment would leave a gap."""
    try:
        yield
    except FileNotFoundError:
        if path.name in fs.listdir(path.parent):
            raise


@contextmanager
def _deleting(path: Path) -> Iterator[None]:
    """Turn an error of the system into one that names the file, and does not stop the log."""
    try:
        yield
    except OSError as error:
        if is_from_handler(error):
            raise
        is_locked = isinstance(error, BlockingIOError)
        rejected = _must_stay(path, f"{locking_process(path)} has locked it" if is_locked else str(error))
        rejected.error.__cause__ = error
        raise rejected from None


def _must_stay(path: Path, why: str) -> Rejected:
    reason = (
        f"the log was reset, but dropped entries remain here: {why}. Once the file can go, repeat the reset with"
        " erase=True. Save no entry before that, or it is dropped too"
    )
    return Rejected(WALLockedError(path, reason))


def not_reset(path: Path, error: OSError) -> OSError:
    """Explain an error that has prevented the new segment which erasing needs."""
    reason = f"{error.strerror}: {path} was not reset, because erasing needs a new segment"
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        reason += ". Free some space, and repeat the call. A reset without erase=True may free enough"
    return OSError(error.errno, reason)
