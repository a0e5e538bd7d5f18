# SPDX-License-Identifier: Apache-2.0
"""Deprecated functions that inspect and repair a log."""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import wal

from .._core.engine.directory import first_needed, list_segments
from .._core.segment.decoder import find_frames
from .._deprecation import warn
from .._disk.files import OPERATING_SYSTEM, READ, File
from .._inspection.progress import Progress
from .._locations import local_path


@dataclass(frozen=True)
class SegmentSurvey:
    path: Path
    first_index: int
    last_index: int
    size: int
    bytes: int
    records: int
    entries: int
    read: bool


@dataclass(frozen=True)
class LogSurvey:
    path: Path
    segments: tuple[SegmentSurvey, ...]
    metadata: bytes
    state: Any
    markers: tuple[wal.Snapshot, ...]
    last_index: int
    tail: wal.TornWriteError | None
    damage: wal.CorruptionError | None


@dataclass(frozen=True)
class VerifyReport:
    path: Path
    segments: int
    records: int
    entries: int
    bytes: int
    last_index: int
    tail: wal.TornWriteError | None


@dataclass(frozen=True)
class RepairPlan:
    path: Path
    offset: int
    bytes_cut: int
    records_cut: int
    backup: Path | None
    torn: bool
    reason: str


def survey(
    path: Any,
    snapshot: wal.Snapshot | None = None,
    *,
    registry: Any = None,
    progress: Progress | None = None,
    fs: wal.FileSystem = OPERATING_SYSTEM,
) -> LogSurvey:
    reader = wal.WALReader(path, snapshot, registry=registry, fs=fs)
    records: Counter[Path] = Counter()
    entries: Counter[Path] = Counter()
    last_indexes: dict[Path, int] = {}
    markers, state, damage = [], None, None
    last_entry = last_marker = 0
    try:
        for record in reader:
            if record.type is wal.RecordType.ENTRY:
                entries[record.path] += 1
                last_entry = record.value.index
            elif record.type is wal.RecordType.SNAPSHOT:
                markers.append(record.value)
                last_marker = max(last_marker, record.value.index)
            elif record.type is wal.RecordType.STATE:
                state = record.value
            elif record.type is wal.RecordType.TRUNCATE:
                last_entry = record.value.last_index
            records[record.path] += 1
            last_indexes[record.path] = max(last_entry, last_marker)
    except wal.CorruptionError as error:
        damage = error

    def describe(segment: wal.SegmentReport) -> SegmentSurvey:
        file, counts = segment.path, (segment.bytes, segment.records, segment.entries)
        if file not in records:
            counts = 0, 0, 0
        elif damage and damage.path == file:
            counts = damage.offset, records[file], entries[file]
        last_index = last_indexes.get(file, 0)
        return SegmentSurvey(file, segment.first_index, last_index, segment.size, *counts, file in records)

    report = wal.inspect(path, progress=progress, fs=fs)
    return LogSurvey(
        report.path,
        tuple(map(describe, report.segments)),
        report.metadata or b"",
        wal.MemoryStorage(registry=registry).hard_state if state is None else state,
        tuple(marker for marker in markers if state is None or marker.index <= state.committed),
        max(last_entry, last_marker),
        reader.tail,
        damage,
    )


def summarize(found: LogSurvey) -> VerifyReport:
    return VerifyReport(
        found.path,
        sum(segment.read for segment in found.segments),
        sum(segment.records for segment in found.segments),
        sum(segment.entries for segment in found.segments),
        sum(segment.bytes for segment in found.segments),
        found.last_index,
        found.tail,
    )


def verify(_: object, /, *args: Any, **kwargs: Any) -> VerifyReport:
    warn("verify(snapshot=, registry=)", "use verify(path), or iterate over a wal.WALReader to check the records")
    found = survey(*args, **kwargs)
    if found.damage:
        raise found.damage
    return summarize(found)


def raw_records(
    path: Any,
    *,
    from_index: int = 0,
    on_damage: Callable[[wal.CorruptionError], None] | None = None,
    fs: wal.FileSystem = OPERATING_SYSTEM,
) -> Iterator[wal.RawRecord]:
    salvaged = wal.salvage(path, fs=fs)
    names = list_segments(fs, local_path(path))
    first = str(names[first_needed(names, from_index) or 0])
    for found in salvaged:
        if found.path.name < first:
            continue
        if isinstance(found, wal.RawRecord):
            yield found
        elif on_damage:
            on_damage(found)
        else:
            raise found


def plan_repair(
    path: Any, *, force: bool = False, progress: Progress | None = None, fs: wal.FileSystem = OPERATING_SYSTEM
) -> RepairPlan:
    found = wal.inspect(path, progress=progress, fs=fs)
    report = wal.repair(path, force=force, dry_run=True, fs=fs)
    if not (found.damage or found.tail):
        return RepairPlan(report.path, report.offset, 0, 0, None, False, report.reason)
    with File(fs, report.path, READ) as file:
        records = sum(1 for _ in find_frames(file.read, file.size(), report.offset))
    stem, taken = f"{report.path.name}.{report.offset:016x}", fs.listdir(found.path)
    candidates = (f"{stem}.{number}.broken" if number else f"{stem}.broken" for number in count())
    backup = found.path / next(name for name in candidates if name not in taken)
    return RepairPlan(report.path, report.offset, report.bytes_cut, records, backup, not found.damage, report.reason)


def repair(
    function: Callable[..., wal.RepairReport],
    /,
    path: Any,
    *,
    confirm: Callable[[RepairPlan], bool] | None = None,
    progress: Progress | None = None,
    **options: Any,
) -> wal.RepairReport:
    warn("repair(confirm=, progress=)", "call repair(dry_run=True) first")
    plan = plan_repair(path, progress=progress, **options)
    if confirm and plan.backup:
        if not confirm(plan):
            return wal.RepairReport(plan.path, plan.offset, 0, None, f"not confirmed: {plan.reason}")
        if plan_repair(path, **options) != plan:
            raise wal.WALLockedError(plan.path, "the log changed while the repair awaited confirmation; try again")
    return function(path, **options)
