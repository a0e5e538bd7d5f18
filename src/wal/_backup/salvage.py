# SPDX-License-Identifier: Apache-2.0
"""Save the intact data of a damaged log in a new log of the same kind."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

from .._engine.inspection import RawRecord
from .._errors import CorruptionError, WALError
from .._segment.batch import LOG, Batch
from .._segment.entries import batch_records
from .._segment.format import RecordType
from .._wal.records.defaults import Entry
from .._wal.records.registry import RecordRegistry
from .copy import copy_positions, copy_snapshots
from .indexed import missing_ranges, write_local_log
from .progress import SegmentProgress
from .record_indexes import RecordIndexes
from .rewrite import rewrite_section
from .scan import LogScan
from .survey import Survey


@dataclass
class Salvaged:
    """
    The outcome of a salvage.

    Attributes:
        damage: The gaps in the old log.
        count: How many values or entries the new log has.
        saved, lost: The indexes that it has up to date, and those that it lacks; ``None`` if they are unknown.
        omitted: How many intact entries follow a gap, and so could not be kept.
        snapshot: The snapshot that stands in for damaged entries, or 0.
        has_metadata: Whether the metadata of a ``WAL`` survived.
        stale: The entries of the new log that were rewritten or truncated after the damage.
    """

    damage: list[CorruptionError]
    count: int
    saved: list[range] | None
    lost: list[range] | None
    omitted: int = 0
    snapshot: int = 0
    has_metadata: bool = True
    stale: range = range(0)


class UnsalvageableError(WALError):
    """The intact data does not make a valid log."""


def salvage_values(scan: LogScan, target: Path) -> Salvaged:
    """Salvage a log of values, a queue or a state machine. Lost values leave gaps."""
    damage: list[CorruptionError] = []

    def intact() -> Iterator[Batch]:
        for found in scan.batches():
            if isinstance(found, CorruptionError):
                damage.append(found)
            else:
                yield found

    expected = scan.expected_values()
    saved = write_local_log(target, scan.kind or LOG, expected, intact())
    copy_snapshots(scan.snapshots.path, target)
    copy_positions(scan.path, target)
    return Salvaged(damage, sum(map(len, saved)), saved, missing_ranges(saved, expected))


def salvage_wal(scan: LogScan, target: Path, registry: RecordRegistry[Any] | None) -> Salvaged:
    """Salvage a ``WAL`` or a storage. ``survey`` explains what survives."""
    survey = _survey(scan, registry)
    section = survey.survivor()
    if section is None:
        raise UnsalvageableError(f"{scan.path}: no intact snapshot marker was found at which a new log could start")
    rewrite_section(survey, section, target, SegmentProgress(scan.path, scan.names, scan.progress))
    copy_snapshots(scan.snapshots.path, target)
    kept = range(max(section.before, section.floor) + 1, section.last + 1)
    stale_from = max(survey.stale_from(section), kept.start) if kept and survey.is_exact else kept.stop
    saved = range(kept.start, stale_from)
    lost = range(stale_from, survey.last_index + 1)
    return Salvaged(
        survey.damage,
        count=len(kept) if survey.is_exact else section.entries,
        saved=([saved] if saved else []) if survey.is_exact else None,
        lost=([lost] if lost else [])
        if (survey.is_exact and survey.is_end_known) or section is survey.sections[-1]
        else None,
        omitted=sum(len(range(max(run.start, saved.stop), run.stop)) for _, run in survey.current),
        snapshot=0 if section is survey.sections[0] else section.base or 0,
        has_metadata=survey.metadata is not None,
        stale=range(stale_from, kept.stop),
    )


def salvage_entries_as_values(scan: LogScan, target: Path, registry: RecordRegistry[Any] | None) -> Salvaged:
    """Export every intact entry of a ``WAL`` or a storage to a log of values, which may have gaps."""
    survey = _survey(scan, registry)
    if not survey.is_exact:
        raise UnsalvageableError(f"{scan.path}: the indexes of the entries are unknown")

    def batches() -> Iterator[Batch]:
        entries, position = _entries(scan), 0
        for ordinal, run in survey.current:
            for index, entry in zip(run, islice(entries, ordinal - position, None), strict=False):
                yield Batch(0, index, 0, [_payload(entry)])
            position = ordinal + len(run)

    expected = range(survey.first_index, survey.last_index + 1)
    saved = write_local_log(target, LOG, expected, batches())
    return Salvaged(survey.damage, sum(map(len, saved)), saved, missing_ranges(saved, expected))


def _survey(scan: LogScan, registry: RecordRegistry[Any] | None) -> Survey:
    indexes = RecordIndexes(registry)
    indexes.calibrate(scan.records())
    return Survey(scan, indexes)


def _entries(scan: LogScan) -> Iterator[bytes]:
    for found in scan.records():
        if isinstance(found, RawRecord) and found.type is RecordType.ENTRY:
            yield found.data
        elif isinstance(found, RawRecord) and found.type is RecordType.BATCH:
            yield from batch_records(found.data)


def _payload(record: bytes) -> bytes:
    """Return the data of a plain ``Entry``, or the whole record of any other."""
    with suppress(ValueError):
        entry = Entry.unmarshal(record)
        if Entry(entry.index, entry.data).marshal() == record:
            return entry.data
    return record
