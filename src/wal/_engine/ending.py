# SPDX-License-Identifier: Apache-2.0
"""
How a log ends: cleanly, with a torn write, or with damage.

``_segment.ending`` judges the bytes of the last segment. A shared log also has a tail, and unless that is marked as
failed or unsynced, everything up to it was once durable. The first row that applies counts:

======================================================================  =================
the segment is damaged                                                  that damage
the log reaches its tail, or there is no durable tail                   torn, or clean
the log was closed at its tail                                          the rest is lost
part of a save follows                                                  that save is lost
the tail has another boot id: this may be a copy of a live log          clean
anything else                                                           that save is lost
======================================================================  =================
"""

from __future__ import annotations

from pathlib import Path

from .._disk import processes
from .._errors import CorruptionError, TornWriteError
from .._segment.advice import salvage_advice
from .directory import SegmentName
from .tail import FAILED, UNSYNCED, Tail


def classify_end(
    path: Path, end: int, found: CorruptionError | None, tail: Tail | None, *, is_current: bool = False
) -> CorruptionError | None:
    """
    Return what is wrong with the end of a log, or ``None``. Only a ``TornWriteError`` may be truncated.

    Args:
        path: The last segment.
        end: Where its last intact save ends.
        found: What is wrong with that segment by itself.
        tail: What the tail file said before the segments were listed.
        is_current: The tail comes from ``published``, so the log must reach it, durable or not.
    """
    if found and not isinstance(found, TornWriteError):
        return found
    if tail is None or (SegmentName.parse(path.name).sequence, end) >= (tail.sequence, tail.end):
        return found
    if tail.flags & (FAILED | UNSYNCED) and not is_current:
        return found
    if is_current or tail.zeros_end == tail.end:
        reason = "the rest of the log is damaged or missing"
    elif found or tail.boot == processes.boot_id():
        reason = "the save that starts here was acknowledged, and is damaged or missing"
    else:
        return None
    return CorruptionError(path, end, f"{reason}. {salvage_advice(path)}")
