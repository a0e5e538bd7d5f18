"""Logs for the tests of readers."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import wal
from support import frames
from support.logs import SMALL, segments
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, RecordType, SnapshotMarker
from wal._core.segment_writer import SegmentWriter

ENTRY, METADATA, SNAPSHOT, STATE = RecordType.ENTRY, RecordType.METADATA, RecordType.SNAPSHOT, RecordType.STATE

READERS: list[Callable[..., Any]] = [
    lambda path, **options: list(wal.WALReader(path, **options)),
    lambda path, **options: wal.WALReader(path, **options).read_all(),
    lambda path, **options: wal.WALReader(path, **options).last_index,
    wal.valid_snapshots,
    wal.verify,
]


def create(path: Path, **options: Any) -> wal.WAL[Any]:
    return wal.WAL.create(path, b"node", segment_bytes=SMALL, fs=UNSYNCED, **options)


def markers_anywhere():
    """Within this context, a snapshot does not start a segment, as in a log of version 0.2."""
    return patch.object(SegmentWriter, "_ends_segment", lambda *_: False)


def numbered(first: int, last: int, data: bytes = b"") -> list[Entry]:
    """Return the entries from ``first`` to ``last``."""
    return [Entry(index, data or b"%d" % index) for index in range(first, last + 1)]


def create_segments(path: Path, number: int) -> list[Entry]:
    """
    Create a log with this many segments, and return its entries.

    Segment k has the entries 2k + 1 and 2k + 2, and between them the marker of the first.
    """
    entries = []
    with markers_anywhere(), create(path) as log:
        for index in range(1, 2 * number, 2):
            entries += [Entry(index, b"small"), Entry(index + 1, b"large" * 800)]
            log.save(CommitState(index), entries[-2:-1])
            log.save_snap(SnapshotMarker(index))
            log.save(CommitState(index + 1), entries[-1:])
    assert len(segments(path)) == number
    return entries


def forge(
    path: Path, *logs: frames.Save, metadata: tuple[bytes, ...] = (), first_index: int = 1, marks: bool = False
) -> list[Path]:
    """Write segments with intact heads and these records, which a writer would refuse."""
    path.mkdir(parents=True)
    crc = 0
    for number, records in enumerate(logs):
        head = [(frames.CRC, b""), (frames.METADATA, metadata[number] if metadata else b"node")]
        if not number:
            head.append((frames.SNAPSHOT, b""))
        data = frames.segment([head], [[record] for record in records], crc=crc, has_save_marks=marks)
        (path / f"{number:016x}-{first_index if number else 0:016x}.wal").write_bytes(data)
        crc = frames.frames(data)[-1].crc
    return segments(path)


def forged_entry(index: int) -> tuple[int, bytes]:
    return frames.ENTRY, Entry(index, b"%d" % index).marshal()
