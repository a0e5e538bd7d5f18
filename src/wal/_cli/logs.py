# SPDX-License-Identifier: Apache-2.0
"""``wal verify``, ``repair``, ``salvage``, and ``copy``: the condition of a log, and how to save what is in it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

import wal

from .._backup.copy import copy_log, new_directory
from .._backup.salvage import first_unused_index, maker_metadata, save_salvaged
from .._backup.upload import copy_to_store
from .._disk.files import real_path
from .._log.local.cursor import last_index
from .._remote.urls import is_url, open_store
from .._segment.batch import LOG, MAKERS, Batch
from .app import (
    AsJson,
    Exit,
    LogPath,
    LogPaths,
    LogPlace,
    LogPlaces,
    NewPath,
    NewPlace,
    command,
    complain,
    explain,
    for_each,
    next_step,
    progress_bar,
    say,
    say_json,
)
from .findings import join, size
from .rows import LogRows, Row
from .status import find_logs, open_files, users
from .stored import StoredLog

MOST_GAPS = 5
"""``wal verify`` names no more; ``wal salvage`` lists all."""


@command
def verify(paths: LogPlaces, as_json: AsJson = False) -> Exit:
    """
    Read whole logs, and report damage.

    PATH can also be a directory with logs somewhere below, or the URL of a log or a copy.

    A program that is killed may leave a torn write at the end of a log. It was never acknowledged, and the next program
    that opens the log truncates it. But damage to the very last append before a crash can look the same.

    \b
    Examples:
      wal verify events && echo "no damage"
      wal verify /var/lib/shop s3://bucket/orders
      wal verify events --json | jq .segments[].entries
    """

    def check(path: Path) -> Exit:
        with progress_bar() as progress:
            report = wal.inspect(path, progress=progress)
        if as_json:
            say_json(asdict(report))
        found = [damage for damage in (*(segment.damage for segment in report.segments), report.tail) if damage]
        for damage in found:
            complain(damage, next_step(damage))
        if report.damage and not as_json:
            _explain_loss(path)
        if not found and not as_json:
            say(f"{path}: no damage in {report.records:,} records, {report.bytes:,} bytes")
        return Exit.FOUND if found else Exit.OK

    def check_all(name: str) -> Exit:
        if is_url(name):
            log = StoredLog(name)
            count = log.verify()
            if as_json:
                say_json({"path": name, log.unit: count})
            else:
                say(f"{name}: no damage. It has {count:,} {log.unit if count != 1 else log.unit[:-1]}")
            return Exit.OK
        path = Path(name)
        return check(path) if wal.exists(path) else for_each(find_logs([path], {}) or [path], check)

    return for_each(paths, check_all)


def _explain_loss(path: Path) -> None:
    """Say which values of a damaged log are lost."""
    if maker_metadata(path) is None:
        return  # nobody knows the indexes of other entries
    unused = first_unused_index(path)  # before the log is read, since a program may append meanwhile
    log = LogRows(path)
    saved: list[range] = []
    for batch in log.batches():
        if not isinstance(batch, wal.CorruptionError):
            start = saved.pop().start if saved and batch.first == saved[-1].stop else batch.first
            saved.append(range(start, batch.first + len(batch.values)))
    first, end = log.first_index(), max(unused, saved[-1].stop if saved else 0)
    if lost := _gaps(saved, first, end):
        shown = ", ".join(map(_range, lost[:MOST_GAPS])) + (", ..." if len(lost) > MOST_GAPS else "")
        values = f"value {shown} is" if sum(map(len, lost)) == 1 else f"values {shown} are"
        explain(f"{path}: {values} lost; {sum(map(len, saved)):,} of {end - first:,} are intact")


@command
def repair(
    paths: LogPaths,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be done.")] = False,
    force: Annotated[bool, typer.Option("--force", help="Also truncate at other damage in the last segment.")] = False,
    as_json: AsJson = False,
) -> Exit:
    """
    Truncate a torn write at the end of a log.

    The next program that opens the log does this by itself, so you rarely need it. What is removed is kept in a file
    that ends in ".broken".

    Other damage is in data that was acknowledged. Restore the log from a copy, or save what is intact with wal salvage.
    --force removes everything after the damage.

    \b
    Examples:
      wal repair events --dry-run
      wal repair events
    """

    def fix(path: Path) -> Exit:
        intact = _intact_after_damage(path) if force else 0
        report = wal.repair(path, force=force, dry_run=dry_run)
        if as_json:
            say_json(asdict(report) | {"intact_removed": intact})
        elif not report.bytes_cut and not report.backup:
            explain(f"{path}: {report.reason}")
        else:
            done = "would be removed" if dry_run else f"were removed, and are kept in {report.backup}"
            explain(f"{report.path} at byte {report.offset:,}: {report.reason}")
            explain(f"{report.bytes_cut:,} bytes {done}")
            if intact:
                first = f"would be removed, too. Save them first: wal salvage {shlex.quote(str(path))} NEW"
                fate = first if dry_run else "were removed, too"
                explain(f"{intact:,} intact values or records after the damage {fate}")
        return Exit.FOUND if dry_run and report.bytes_cut else Exit.OK

    return for_each(paths, fix)


def _intact_after_damage(path: Path) -> int:
    """Return how many intact values or records ``repair --force`` removes."""
    count, is_damaged = 0, False
    for row in LogRows(path).read_last_segment():
        if isinstance(row, wal.TornWriteError):
            break  # what is after it was never acknowledged
        is_damaged = is_damaged or isinstance(row, wal.CorruptionError)
        count += is_damaged and isinstance(row, Row)
    return count


@command
def salvage(path: LogPath, new: NewPath, as_json: AsJson = False) -> Exit:
    """
    Save what is intact of a damaged log in a new one.

    It lists what is lost. The damaged log is not changed. In the new one, values have the same indexes, and readers
    skip those that are lost. It has the snapshots, and the positions of the consumers, too. So it is still a queue or a
    state machine if the damaged one was. If WAL.create has made the damaged one, open the new one with wal.open.

    Stop the programs that use the log first. What they append meanwhile would be missing in the new one.

    The exit code is 0 if the new log has all that is intact, even if values are lost, and 1 if nothing is intact.

    \b
    Example:
      wal salvage events events.new
    """
    log, damages = LogRows(path), []
    _check_unused(log.path)

    def values() -> Iterator[tuple[int, int, bytes]]:
        for found in log.batches() if log.has_values else _entries(log):
            if isinstance(found, wal.CorruptionError):
                damages.append(found)
                complain(found)
            else:
                for index, value in enumerate(found.values, found.first):
                    yield index, found.time_ns, value

    with new_directory(new, log.path) as directory:
        saved = save_salvaged(log.path, directory, log.first_index(), values())
        _check_unused(log.path)  # a program may have been started meanwhile
    lost = _gaps(saved, log.first_index(), last_index(new) + 1)
    if as_json:
        found = {"saved": saved, "lost": lost}
        say_json({"path": new} | {name: [{"from": run[0], "to": run[-1]} for run in found[name]] for name in found})
    else:
        runs = [(run, "saved") for run in saved] + [(run, "lost ") for run in lost]
        for run, fate in sorted(runs, key=lambda found: found[0].start):
            say(f"{fate}  {_range(run)}")
        maker = MAKERS[maker_metadata(log.path) or LOG]
        if lost and maker == "wal.Queue":
            explain("A lost value may be a job, or the record that a job is done. Such a job is delivered again")
        explain(f'{new} has {sum(map(len, saved)):,} values. Open it with {maker}("{new}", ...)')
    return Exit.FOUND if damages and not saved else Exit.OK


def _check_unused(path: Path) -> None:
    """Raise if a process has the log open."""
    if processes := users(path, open_files()):
        reason = (
            f"the log is open in {join(processes)}. Stop that first, or the new log lacks what is appended meanwhile"
        )
        raise wal.WALLockedError(path, reason)


def _gaps(saved: Sequence[range], first: int, end: int) -> list[range]:
    """Return the indexes from ``first`` up to ``end``, without it, that were not saved."""
    stops, starts = [first, *(run.stop for run in saved)], [*(run.start for run in saved), end]
    return [range(stop, start) for stop, start in zip(stops, starts, strict=True) if stop < start]


def _range(run: range) -> str:
    return f"{run[0]:,}" if len(run) == 1 else f"{run[0]:,} to {run[-1]:,}"


def _entries(log: LogRows) -> Iterator[Batch | wal.CorruptionError]:
    """Yield the entries of a log of ``WAL.create``, each as a batch, and each gap."""
    index, replaced = 0, _replaced(log)
    for row in log.read():
        if isinstance(row, wal.CorruptionError):
            yield row
        elif row.type == "ENTRY" and (row.segment, row.offset) not in replaced:
            index = max(row.fields.get("index", 0), index + 1)
            yield Batch(0, index, 0, [_value(row)])


def _replaced(log: LogRows) -> set[tuple[str, int]]:
    """Return where the entries are that later ones replace."""
    replaced = set()
    left: list[tuple[int, tuple[str, int]]] = []
    for row in log.read():
        if isinstance(row, Row) and row.type == "ENTRY" and (index := row.fields.get("index")):
            while left and left[-1][0] >= index:
                replaced.add(left.pop()[1])
            left.append((index, (row.segment, row.offset)))
    return replaced


def _value(row: Row) -> bytes:
    """Return the data of an entry, or all of it if it has more than an index and data."""
    with suppress(ValueError):
        entry = wal.Entry.unmarshal(row.data)
        if wal.Entry(entry.index, entry.data).marshal() == row.data:
            return entry.data
    return row.data


@command
def copy(path: LogPlace, new: NewPlace) -> Exit:
    """
    Copy a log while programs append to it.

    The copy is complete up to the moment at which this starts. It is checked, and durable when this ends. It has the
    snapshots, and the positions of the consumers, too. Of a log at a URL, it has no consumers.

    If NEW is a URL, you can open the copy there with wal.open, wal.Queue, or wal.StateMachine. To move a log, stop its
    programs first. If this is interrupted, run it again: it starts from the beginning.

    \b
    Examples:
      wal copy events /backup/events
      wal copy s3://bucket/orders orders
      wal copy orders s3://bucket/orders
    """
    if is_url(new):
        if is_url(path):
            complain("One of the two must be a directory.", f"wal copy {shlex.quote(path)} DIRECTORY")
            return Exit.USAGE
        maker = copy_to_store(real_path(path), open_store(new))
        say(f'{new} is complete. Open it with {maker}("{new}", ...)')
        return Exit.OK
    source = None if is_url(path) else real_path(path)
    with new_directory(new, source) as directory:
        if source is None:
            StoredLog(path).copy(directory)
        else:
            copy_log(source, directory)
    say(f"{new} has {size(sum(file.stat().st_size for file in Path(new).iterdir()))}")
    return Exit.OK
