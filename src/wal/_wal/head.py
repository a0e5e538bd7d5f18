# SPDX-License-Identifier: Apache-2.0
"""
The head of a ``WAL`` segment: what a reader that starts there must know about the segments before it::

    CRC  METADATA  [STATE]  [SNAPSHOT]  [TRUNCATE]  [BATCH]

A truncated log repeats its bounds in every head, and a packed log has an empty ``BATCH`` there. Neither record type
ever appears in a segment whose head lacks it. So a reader that does not know them rejects the head, instead of taking
such a record for a torn write and removing it.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from .._disk.files import FileSystem
from .._engine.directory import SegmentName, first_needed
from .._engine.findings import segments_after
from .._engine.kinds import read_head
from .._engine.saves import SaveReader
from .._errors import CorruptionError, SnapshotNotFoundError
from .._segment.format import Payload, RecordType
from .._segment.truncation import Truncation, decode_truncation
from .state import LogState


def extensions(state: LogState, *, packed: bool) -> list[Payload]:
    """Return the records of a head that etcd's format lacks."""
    records = [state.truncation_record()] if state.first_entry else []
    return [*records, (RecordType.BATCH, b"")] if packed else records


def read_first_entry(fs: FileSystem, path: Path, newest: SegmentName) -> int:
    """Return ``LogState.first_entry``."""
    found = read_truncation(fs, path, newest)
    return found[0].first_index if found else 0


def read_truncation(fs: FileSystem, path: Path, newest: SegmentName) -> tuple[Truncation, bytes] | None:
    """Return the last truncation and marker. This reads the newest segment, or only its head if there is none."""
    found = None
    with suppress(CorruptionError, FileNotFoundError, ValueError):  # replay reports these when it gets there
        if read_head(fs, path, newest).truncation:
            for block in SaveReader(fs, path, [newest]).blocks():
                if (number := block.types.rfind(RecordType.TRUNCATE)) >= 0:
                    found = decode_truncation(block.data[number])
                if found and (later := block.types.rfind(RecordType.SNAPSHOT)) > number:
                    found = found[0], block.data[later]
    return found


def segments_from(fs: FileSystem, path: Path, start: int | None) -> list[SegmentName]:
    """Like ``segments_after``, except that entries which were dropped by truncation do not count as missing."""
    try:
        return segments_after(fs, path, start)
    except SnapshotNotFoundError:
        names = segments_after(fs, path, None)
        if first_needed(names, read_first_entry(fs, path, names[-1]) - 1) is None:
            raise
        return names
