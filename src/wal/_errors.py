# SPDX-License-Identifier: Apache-2.0
"""
The errors of the library.

Catch ``WALError`` for all of them, and ``CorruptionError`` for damage. An ``OSError`` that is none of them, such as a
missing permission or a full disk while a log is created, passes through unchanged.
"""

from __future__ import annotations

import errno
from collections.abc import Sequence
from pathlib import Path
from typing import Any

SALVAGE = "To save what is intact, use the command: wal salvage OLD NEW"
"""The end of messages about damage."""


class WALError(Exception):
    """
    The base class of every error that this library defines.

    Attributes:
        reason: What is wrong, and what to do next.
    """

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason

    def __str__(self) -> str:
        return self.reason

    def __repr__(self) -> str:
        return f"{type(self).__name__}({str(self)!r})"  # with the path, which is not in ``args``

    def __reduce__(self) -> tuple[Any, ...]:
        # The default calls the class with ``args``, which most of the constructors below do not accept.
        return _rebuild, (type(self), self.args, self.__dict__.copy())


class UsageError(WALError):
    """The caller could have avoided the error."""


class OperationalError(WALError):
    """The machine, a store or another process prevented the operation."""


def _rebuild(cls: type[WALError], args: tuple[Any, ...], attributes: dict[str, Any]) -> WALError:
    error = cls.__new__(cls)
    error.args = args
    error.__dict__.update(attributes)
    return error


def add_place(error: Exception, place: str) -> None:
    """Say in an error which value it is about. Notes are only shown with a traceback, so our own messages get it."""
    if isinstance(error, WALError):
        error.reason += f". {place}"
    else:
        error.add_note(place)


# ------------------------------------------------------------------- a call was wrong, and nothing has changed


class WALClosedError(UsageError):
    """The log is closed, or it was opened by the parent of this process."""


class RecordTypeError(UsageError, TypeError):
    """A value is not of the registered class, or a class cannot be registered."""


class EntryTooLargeError(UsageError, ValueError):
    """
    A record, or a save of many records, is longer than the log accepts.

    Attributes:
        size: The length in bytes.
        limit: The log's ``max_record_bytes``, or the limit of all saves.
    """

    def __init__(self, size: int, limit: int, reason: str | None = None) -> None:
        super().__init__(
            reason
            or f"a record of {size:,} bytes exceeds max_record_bytes={limit:,}; split it, or open the log with a"
            " greater limit"
        )
        self.size = size
        self.limit = limit


class IndexOrderError(UsageError, ValueError):
    """
    An index does not follow the ones before it.

    Attributes:
        found: The index that was given.
        expected: The greatest index that is possible there.
    """

    def __init__(self, found: int, expected: int, reason: str) -> None:
        super().__init__(reason)
        self.found = found
        self.expected = expected


class _NotThereError(UsageError, IndexError):
    """
    The base class for an index that is not there.

    Attributes:
        index: The index that was asked for.
    """

    def __init__(self, index: int, reason: str) -> None:
        super().__init__(reason)
        self.index = index


class SnapshotNotFoundError(_NotThereError):
    """There is no such snapshot, or the log cannot be opened at it."""


class CompactedError(_NotThereError):
    """The entry was purged."""


class UnavailableError(_NotThereError):
    """There is no such entry, or not yet."""


# ----------------------------------------------------------------------------------- something is wrong on disk


class CorruptionError(WALError):
    """
    The bytes on disk are not the bytes that were written. Nothing was changed.

    Attributes:
        path: The damaged file, or the directory if a segment is missing.
        offset: Where in the file the damage starts.
        entries: What ``read_wal`` or ``read_all`` had read before the damage.
    """

    def __init__(self, path: Path, offset: int, reason: str) -> None:
        super().__init__(reason)
        self.path = path
        self.offset = offset
        self.entries: Sequence[Any] = ()

    def __str__(self) -> str:
        return f"{self.path} at byte {self.offset:,}: {self.reason}"

    def __reduce__(self) -> tuple[Any, ...]:
        # Entries may be many, and their classes need not support pickling.
        return _rebuild, (type(self), self.args, {**self.__dict__, "entries": ()})


class TornWriteError(CorruptionError):
    """
    A crash interrupted the last save, which was never acknowledged.

    The last complete save ends at ``offset``. ``read_wal``, ``WAL.open`` and ``repair`` truncate the log there.
    """


class RecordDecodeError(UsageError, ValueError):
    """
    The registered class cannot read an intact record, probably because another class wrote it.

    Attributes:
        path: The segment.
        offset: Where in the segment the record starts.
    """

    def __init__(self, path: Path, offset: int, reason: str) -> None:
        super().__init__(reason)
        self.path = path
        self.offset = offset

    def __str__(self) -> str:
        return f"{self.path} at byte {self.offset:,}: {self.reason}"


# ------------------------------------------------------------------- the machine, or another process is in the way


class _PathError(OperationalError):
    """
    The base class for errors about a path.

    Attributes:
        path: The log's directory, or a file in it.
    """

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(reason)
        self.path = path

    def __str__(self) -> str:
        return f"{self.path}: {self.reason}"


class WALExistsError(_PathError, FileExistsError):
    """The directory already has a log."""

    errno: int = errno.EEXIST


class WALNotFoundError(_PathError, FileNotFoundError):
    """The directory has no log."""

    errno: int = errno.ENOENT


class WALLockedError(_PathError, BlockingIOError):
    """Another writer has the log open."""

    errno: int = errno.EAGAIN


class LogFullError(_PathError):
    """
    The log has reached ``Keep(consumed=True, bytes=...)``, and its consumers still need what is there. Or the disk of a
    queue is almost full.

    Nothing was appended, and the log stays open. Try again when the consumers have committed more, or jobs are done.
    """


class WALFailedError(_PathError):
    """
    A write or a sync failed, and the log has stopped. The first failure is the ``__cause__``.

    The save that failed is either in the log or not, but never in part. All saves that were acknowledged are there.
    Close the log and open it again.
    """


class FencedError(WALError):
    """Another process has taken over the log. Everything that was acknowledged is in the log."""


# ------------------------------------------------------------------------- the log is on another machine


class StoreError(OperationalError, OSError):
    """A request to a store failed."""


class StoreUnavailableError(StoreError, ConnectionError):
    """
    The store did not answer in time. Nobody knows whether it has done what it was asked for.

    If a save has raised this, open the storage again to see whether it was kept.
    """


class StoreRefusedError(StoreError):
    """The store has refused a request, because it is full, for example, or because a permission is missing."""
