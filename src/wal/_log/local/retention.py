# SPDX-License-Identifier: Apache-2.0
"""Removing old values of a log of ``wal.open``, in whole segments."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING

from ..._disk.files import READ, File, FileSystem
from ..._engine.directory import SegmentName, list_segments
from ..._engine.expiry import stored_cutoff
from ..._engine.kinds import value_before
from ..._engine.removal import remove_before
from ..._engine.tail import NOTHING, TAIL, read_tail
from ..._segment.batch import read_header
from ..._segment.decoder import Decoder, Position
from ..._segment.format import RecordType
from ..._times import Duration, optional_seconds

MIN_BYTES = 1_000_000
_MIN_SEGMENT_BYTES = 64 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Keep:
    """
    The retention policy of a log. The default keeps everything.

    A log in a directory removes whole segments, so it may keep more. The policy is not stored in the log: pass the same
    one in every process that appends.

    Attributes:
        consumed: Remove only what every consumer has committed. Without a consumer, nothing is removed.
        bytes: The size limit, at least 1 MB. The oldest values are removed to stay below it, though one large save can
            exceed it. With ``consumed=True``, a full log raises ``LogFullError`` instead, and a save is limited to 75%
            of this size.
        seconds: Remove values older than this, even if a consumer still needs them. Time that the system clock skips
            does not count. Accepts a ``timedelta``.
        wait_s: How long ``append`` waits for consumers before it raises ``LogFullError``; ``None`` waits forever.
    """

    consumed: bool = False
    bytes: int | None = None
    seconds: float | None = None
    wait_s: float | None = 0.0

    if TYPE_CHECKING:  # the arguments accept more than the attributes hold

        def __init__(
            self,
            *,
            consumed: bool = ...,
            bytes: int | None = ...,
            seconds: Duration | None = ...,
            wait_s: Duration | None = ...,
        ) -> None: ...

    def __post_init__(self) -> None:
        if not isinstance(self.consumed, bool):
            raise TypeError(f"consumed must be True or False, not {self.consumed!r}. It applies to all consumers")
        for name in "seconds", "wait_s":
            object.__setattr__(self, name, optional_seconds(name, getattr(self, name)))
        if isinstance(self.bytes, bool) or not isinstance(self.bytes, int | float | None):
            raise TypeError(f"bytes must be a number, such as bytes=100_000_000, not {self.bytes!r}")
        if self.bytes is not None and not self.bytes >= MIN_BYTES:
            raise ValueError(f"bytes must be at least {MIN_BYTES:,}, not {self.bytes:,}")
        if self.consumed and self.seconds is not None:
            raise ValueError("consumed=True cannot be combined with seconds: it retains unconsumed values of any age")
        if self.wait_s != 0 and not self.refuses:
            raise ValueError("wait_s needs a limit: Keep(consumed=True, bytes=100_000_000, wait_s=30)")

    @property
    def refuses(self) -> bool:
        """Whether a full log refuses new values."""
        return self.consumed and self.bytes is not None

    def group_bytes(self, most: int) -> int:
        """Return how many bytes can be saved together. A full log must have room for them when it is empty."""
        return min(most, int(self.bytes) * 3 // 4) if self.consumed and self.bytes is not None else most

    def segment_bytes(self, most: int) -> int:
        """Return the length of segments. Short ones allow the log to come close to its limit."""
        return most if self.bytes is None else min(most, max(int(self.bytes) // 16, _MIN_SEGMENT_BYTES))


def trim(fs: FileSystem, path: Path, before: int, most: int = 1 << 62) -> list[str]:
    """
    Remove the segments that hold only values before an index. Call this under the ``retention_lock``.

    Args:
        fs: The file system.
        path: The directory of the log.
        before: The index.
        most: Remove at most this many segments.

    Returns:
        The names of the removed segments.
    """
    tail, oldest = read_tail(path / TAIL, fs) or NOTHING, None
    for name in list_segments(fs, path)[: most + 1]:
        if name > tail[:2] or value_before(fs, path, name) >= before:  # rule 14 of shared_writer
            break
        oldest = name
    return remove_before(fs, path, oldest) if oldest else []


def first_to_keep(fs: FileSystem, path: Path, keep: Keep, consumed: int) -> int:
    """
    Return the index before which values can go.

    Args:
        fs: The file system.
        path: The directory of the log.
        keep: What to keep.
        consumed: The index before which consumers need nothing.
    """
    if keep.consumed:
        return consumed
    names, first = list_segments(fs, path), None
    most = math.inf if keep.bytes is None else keep.bytes - 2 * keep.segment_bytes(keep.bytes)  # the newest one grows
    size = sum(_size(fs, path, name) for name in names[:-1]) if keep.bytes else 0
    now = time.time()
    cutoff = 0.0 if keep.seconds is None else stored_cutoff(fs, path, keep.seconds)
    newest = 0.0  # when the last value before ``following`` was saved, as far as is known
    for name, following in pairwise(names):  # oldest first, so that this reads little of what is kept
        if size > most:
            size -= _size(fs, path, name)
            first = following
        elif keep.seconds is None:
            break
        else:
            # The clock may have been wrong at any time. A time in the future says nothing.
            times = [_start_time(fs, path, name), _start_time(fs, path, following)]
            newest = max([newest, *(each for each in times if each <= now)])
            if newest >= cutoff:
                break
            if times[1] <= now:
                first = following
    return value_before(fs, path, first) + 1 if first else 0


def size_on_disk(fs: FileSystem, path: Path) -> int:
    """Return how many bytes the segments of a log have."""
    return sum(_size(fs, path, name) for name in list_segments(fs, path))


def _size(fs: FileSystem, path: Path, name: SegmentName) -> int:
    try:
        with File(fs, path / str(name), READ) as file:
            return file.size()
    except FileNotFoundError:
        return 0  # it was just removed


def _start_time(fs: FileSystem, path: Path, name: SegmentName) -> float:
    """Return when the first value in a segment was saved."""
    with File(fs, path / str(name), READ) as file:
        for save in Decoder(file.read, file.size(), Position(0, None)):
            if save[0].type is RecordType.ENTRY:
                return read_header(save[0].data)[1] / 1e9
    return float("inf")
