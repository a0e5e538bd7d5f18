# SPDX-License-Identifier: Apache-2.0
"""
A snapshot from another node restarts the log.

A node that has fallen too far behind gets a snapshot instead of entries. The snapshot covers entries that were never
committed here, so whatever the log has is out of date: no entry before the snapshot counts, not even one with a greater
index. Two decisions make this work, one for writing and one for reading:

* ``WAL.save_snap`` gets such a snapshot together with the state that commits what it covers. That is how the log knows.
  Both are written to the head of a new segment, which appears atomically. So a crash leaves the old log or the
  new one.
* That segment is named after the index of the snapshot itself, and not after the next index, as others are. That is how
  a reader knows. The first segment of a log is the same case: it is named after snapshot 0, which covers nothing.

::

    0000000000000003-00000000000003e9.wal    CRC METADATA STATE  1001 1002 1003
    0000000000000004-00000000000007d0.wal    CRC METADATA STATE SNAPSHOT 2000  2001 2002 ...
"""

from __future__ import annotations

from collections.abc import Callable

from .engine.directory import SegmentName


def must_restart(snapshot: int, committed: int, *, has_state: bool) -> bool:
    """Return whether saving a snapshot restarts a log whose entries were ``committed`` up to that index before."""
    return has_state and snapshot > committed


def has_restarted(segment: SegmentName, snapshot: int, committed: Callable[[], int], *, is_in_head: bool) -> bool:
    """Return whether a marker in this segment has restarted the log. ``committed`` is lazy: it needs a class."""
    return 0 < snapshot == segment.first_index and is_in_head and snapshot <= committed()
