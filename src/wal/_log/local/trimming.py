# SPDX-License-Identifier: Apache-2.0
"""Applying ``Keep`` and ``trim`` to a directory, in whole segments."""

from __future__ import annotations

import math
import time
from itertools import pairwise
from pathlib import Path

from ..._disk.files import READ, File, FileSystem
from ..._engine.directory import SegmentName, list_segments, segment_size
from ..._engine.expiry import stored_cutoff
from ..._engine.kinds import value_before
from ..._engine.removal import remove_before
from ..._engine.tail import NOTHING, TAIL, read_tail
from ..._segment.batch import read_header
from ..._segment.decoder import Decoder, Position
from ..._segment.format import RecordType
from ..retention import Keep


def trim(fs: FileSystem, path: Path, before: int, max_segments: int = 1 << 62) -> list[str]:
    """
    Remove the segments that hold only values before an index. Call this under the ``retention_lock``.

    Args:
        fs: The file system.
        path: The directory of the log.
        before: The index.
        max_segments: Remove at most this many segments.

    Returns:
        The names of the removed segments.
    """
    tail, oldest = read_tail(path / TAIL, fs) or NOTHING, None
    for name in list_segments(fs, path)[: max_segments + 1]:
        if name > tail[:2] or value_before(fs, path, name) >= before:  # rule 14 of shared_writer
            break
        oldest = name
    return remove_before(fs, path, oldest) if oldest else []


def first_to_keep(fs: FileSystem, path: Path, keep: Keep) -> int:
    """Return the index before which values can go, by their size or their age."""
    names, first = list_segments(fs, path), None
    max_bytes = (
        math.inf if keep.bytes is None else keep.bytes - 2 * keep.segment_bytes(keep.bytes)
    )  # the newest one grows
    size = sum(segment_size(fs, path, name) for name in names[:-1]) if keep.bytes else 0
    now = time.time()
    cutoff = 0.0 if keep.seconds is None else stored_cutoff(fs, path, keep.seconds)
    newest = 0.0  # when the last value before ``following`` was saved, as far as is known
    for name, following in pairwise(names):  # oldest first, so that this reads little of what is kept
        if size > max_bytes:
            size -= segment_size(fs, path, name)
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


def _start_time(fs: FileSystem, path: Path, name: SegmentName) -> float:
    """Return when the first value in a segment was saved."""
    with File(fs, path / str(name), READ) as file:
        for save in Decoder(file.read, file.size(), Position(0, None)):
            if save[0].type is RecordType.ENTRY:
                return read_header(save[0].data)[1] / 1e9
    return float("inf")
