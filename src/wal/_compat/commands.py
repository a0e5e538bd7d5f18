# SPDX-License-Identifier: Apache-2.0
"""Deprecated commands and flags. Their parser sees only the command lines that the current one rejects."""

import sys
import time
import warnings
from argparse import ArgumentParser, Namespace
from base64 import b64encode
from collections.abc import Mapping, Sequence
from enum import Enum
from pathlib import Path
from typing import Any

import wal

from .._cli.app import main
from .._cli.arguments import select_indexes
from .._cli.exits import Exit, run_command
from .._cli.output import complain, say, say_json
from .._cli.registries import import_registry
from .._core.engine.kinds import is_value_log
from .._core.records.registry import DEFAULT_REGISTRY
from .._errors import StoreError, UsageError
from .._locations import working_directory
from .._storage.layout import find_layout
from .._values.local.cursor import last_index
from . import archive as archives
from .archiver import Archiver
from .inspection import plan_repair, raw_records, summarize, survey

_SKIPPED_DAMAGE = 4

_SYNTAX = {
    "archive": ("path store --follow --interval --json --records --etcd", "wal replicate"),
    "bench": ("path --writes --seconds --bytes --json", "wal bench --appends"),
    "dump": ("path --from --to --type --json --raw --full --keep-going --records --etcd", "wal dump PATH"),
    "follow": ("path --from --json --full --records --etcd", "wal follow PATH"),
    "repair": ("path --yes --dry-run --force --etcd", "wal repair PATH"),
    "restore": ("store target --index --dry-run --json --records --etcd", "wal restore URL NEW, with a file:// URL"),
    "stat": ("path --json --records --etcd", "wal ls or wal verify --json"),
    "verify": ("path --json --raw --records --etcd", "wal verify PATH"),
}
_SHORT = {"--dry-run": ["-n"], "--follow": ["-f"], "--yes": ["-y"]}
_VALUES: dict[str, dict[str, Any]] = {
    "path": {"type": Path},
    "store": {},
    "target": {"nargs": "?"},
    "--bytes": {"default": 512},
    "--from": {"type": int, "dest": "first"},
    "--index": {"type": int},
    "--interval": {"type": float, "default": 10.0},
    "--records": {"metavar": "MODULE[:NAME]"},
    "--seconds": {"type": float},
    "--to": {"type": int, "dest": "last"},
    "--type": {"type": str.upper, "action": "append", "choices": ["METADATA", "ENTRY", "STATE", "SNAPSHOT"]},
    "--writes": {"type": int, "default": 1000},
}


def run(arguments: Sequence[str]) -> int:
    command, *rest = arguments
    names, replacement = _SYNTAX[command]
    notice = f"This form of wal {command} is deprecated; use {replacement}."
    parser = ArgumentParser(f"wal {command}", description=notice, allow_abbrev=False)
    parser.set_defaults(records=None, etcd=False)
    for name in names.split():
        parser.add_argument(*_SHORT.get(name, []), name, **_VALUES.get(name, {"action": "store_true"}))
    try:
        options = parser.parse_intermixed_args(rest)
    except SystemExit as ending:
        return Exit.USAGE if ending.code else Exit.OK

    def call() -> Any:
        try:
            options.registry = _registry(options)
            return globals()[command](options)  # each command has a function of its name below
        except (UsageError, ValueError, ModuleNotFoundError) as error:
            complain(error)
            return Exit.EXTRA_MISSING if isinstance(error, ModuleNotFoundError) else Exit.USAGE

    complain(notice)
    try:
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            return run_command(call)
    except KeyboardInterrupt:
        return Exit.INTERRUPTED


def _registry(options: Namespace) -> Any:
    if options.records is None:
        return wal.etcd.registry() if options.etcd else DEFAULT_REGISTRY
    if options.etcd:
        raise ValueError("--records and --etcd are mutually exclusive")
    if (here := working_directory()) is not None and str(here) not in sys.path:
        sys.path.insert(0, str(here))  # for good, as the record classes may import more later
    return import_registry(options.records, calls=True)


def stat(options: Namespace) -> int:
    found = survey(_log(options), registry=options.registry)
    newest = max((marker.index for marker in found.markers), default=0)
    purgeable = [] if found.damage else [each for each in found.segments if each.first_index <= newest][:-1]
    report = {
        "path": found.path,
        "metadata": found.metadata,
        "state": found.state,
        "last_index": last_index(found.path) if is_value_log(found.path) and not found.damage else found.last_index,
        "snapshots": found.markers,
        "segments": [
            {"name": each.path.name, "from_index": each.first_index, "size": each.size}
            | {key: getattr(each, key) if each.read else None for key in ("last_index", "records", "entries", "bytes")}
            for each in found.segments
        ],
        "rest_bytes": sum(each.size - each.bytes for each in found.segments if each.read),
        "purgeable_bytes": sum(each.size for each in purgeable),
        "other_files": {file.name: file.stat().st_size for file in found.path.iterdir() if file.suffix != ".wal"},
    }
    layout = find_layout(options.path)
    snapshots = {file.name: file.stat().st_size for file in layout.snapshots.glob("*.snap*")}
    if snapshots or layout.snapshots != layout.segments:
        report["snapshot_files"] = snapshots
    return _report_damage(options, report, [found.damage, found.tail])


def verify(options: Namespace) -> int:
    path, report = _log(options), dict[str, Any]()
    if options.raw:
        raw = wal.inspect(path)
        report, errors = {"records": raw.records, "entries": raw.entries}, list[Any]([raw.damage, raw.tail])
    else:
        found = survey(path, registry=options.registry)
        report = vars(summarize(found)) | {"segments": len(found.segments)}
        errors = [found.damage, report.pop("tail")]
        layout = find_layout(options.path)
        snapshotter = wal.Snapshotter(layout.snapshots)
        if not options.etcd and (snapshotter.indexes() or layout.snapshots != layout.segments):
            report |= _verify_snapshots(snapshotter, {marker.index for marker in found.markers}, errors)
    return _report_damage(options, report | {"path": path, "in_order": not any(errors)}, errors)


def _verify_snapshots(snapshotter: wal.Snapshotter, known: set[int], errors: list[Any]) -> dict[str, Any]:
    files, usable = [], known & {0}
    for index in snapshotter.indexes():
        path, intact = snapshotter.path / f"{index:016x}.snap", True
        try:
            snapshotter.read(index)
            usable |= known & {index}
        except wal.CorruptionError as error:
            errors.append(error)
            intact = False
        size = path.stat().st_size
        files.append({"path": path, "index": index, "bytes": size, "intact": intact, "known": index in known})
    if not usable:
        errors.append(wal.CorruptionError(snapshotter.path, 0, "there is no intact snapshot to recover from"))
    return {"snapshots": files, "recovers_from": max(usable, default=None)}


def dump(options: Namespace) -> int:
    errors: list[Exception] = []
    is_range = options.first is not None or options.last is not None
    wanted = select_indexes(
        options.first or 0, options.last, lambda: wal.WALReader(_log(options), registry=options.registry).last_index
    )
    if not wanted:
        raise ValueError("--from must not exceed --to")

    def skip(error: Exception) -> None:
        if not options.keep_going:
            raise error
        complain(error)
        errors.append(error)

    for record in raw_records(_log(options), from_index=wanted.start, on_damage=skip):
        if options.type and record.type.name not in options.type:
            continue
        value: Any = record.data
        if record.type is not wal.RecordType.METADATA and (is_range or not options.raw):
            try:
                value = getattr(options.registry, record.type.name.lower()).unmarshal(value)
            except Exception as error:
                skip(wal.RecordDecodeError(record.path, record.offset, f"{error}; pass --records or --etcd"))
                continue
        fields = _fields(record, value) if is_range or not options.raw else {}
        if not is_range or fields.get("index", -1) in wanted:
            _show(
                options, record, {"length": record.end - record.offset, "data": record.data} if options.raw else fields
            )
    return _SKIPPED_DAMAGE if errors else Exit.OK


def follow(options: Namespace) -> int:
    reader = wal.WALReader(_log(options), registry=options.registry)
    first = reader.last_index + 1 if options.first is None else options.first
    with reader.follow(max(reader.last_index + 1 + first, reader.first_index) if first < 0 else first) as records:
        for record in records:
            _show(options, record, _fields(record, record.value))
            sys.stdout.flush()
    return Exit.OK


def repair(options: Namespace) -> int:
    flags = ["--force"] * options.force + ["--dry-run"] * options.dry_run
    if not (options.yes or options.dry_run) and plan_repair(_log(options), force=options.force).backup:
        complain("nothing was changed", "Pass --yes to repair the log, or --dry-run for a preview.")
        return Exit.FOUND
    return main(["repair", *flags, "--", str(_log(options))])


def bench(options: Namespace) -> int:
    if options.seconds is not None:
        complain("--seconds has no effect", "Limit the run with --appends.")
    flags = [f"--appends={options.writes}", f"--bytes={options.bytes}", *["--json"] * options.json]
    return main(["bench", *flags, "--", str(options.path)])


def archive(options: Namespace) -> int:
    is_split = find_layout(options.path).segments != options.path and not options.etcd
    with Archiver(options.path if is_split else _log(options), options.store, registry=options.registry) as archiver:
        while True:
            try:
                report = archiver.run()
            except StoreError as error:
                if not options.follow:
                    raise
                complain(error)
            else:
                if report.segments or report.snapshots or report.damaged or not options.follow:
                    _report(options, vars(report))
                if report.damaged or not options.follow:
                    return Exit.FOUND if report.damaged else Exit.OK
            sys.stdout.flush()
            time.sleep(options.interval)


def restore(options: Namespace) -> int:
    if options.dry_run:
        _report(options, {"in_order": True} | vars(archives.verify(options.store, registry=options.registry)))
    elif options.target is None:
        raise ValueError("name the directory to create, or pass --dry-run")
    else:
        report = archives.restore(options.store, options.target, index=options.index, registry=options.registry)
        _report(options, vars(report))
    return Exit.OK


def _log(options: Namespace) -> Path:
    """Find the segments of a log, a storage, or an etcd member."""
    path: Path = options.path
    if path.is_file():
        raise ValueError(f"{path} is a file; a log is a directory")
    candidates = [path, path / "wal", *[path / "member" / "wal"] * options.etcd]
    return next(filter(wal.exists, candidates), path)


def _fields(record: Any, value: Any) -> dict[str, Any]:
    return {"index": value.index, "value": value} if record.type.name in ("ENTRY", "SNAPSHOT") else {"value": value}


def _show(options: Namespace, record: Any, fields: dict[str, Any]) -> None:
    if options.json:
        say_json(_plain({"segment": record.path.name, "offset": record.offset, "type": record.type.name} | fields))
    else:
        text = fields["data"].hex() if "data" in fields else repr(fields["value"])
        text = text if options.full or len(text) <= 120 or not sys.stdout.isatty() else f"{text[:120]}..."
        say(f"{record.path.name} {record.offset:>12,}  {record.type.name:<8}  {text}")


def _report(options: Namespace, report: dict[str, Any]) -> None:
    if options.json:
        say_json(_plain(report))
        return
    for name, value in report.items():
        for each in value if isinstance(value, list | tuple) else [value]:
            say(f"{name.replace('_', ' '):<16} {each}")


def _report_damage(options: Namespace, report: dict[str, Any], errors: list[Any]) -> int:
    damage = [error for error in errors if error]
    _report(options, report | {"damage": damage})
    for error in damage:
        complain(error)
    return Exit.FOUND if damage else Exit.OK


def _plain(value: Any) -> Any:
    """Convert a value for JSON: bytes to base64, and objects to their public fields."""
    match value:
        case Enum():
            return _plain(value.value)
        case None | int() | float() | str() | Path():
            return value
        case bytes() | bytearray():
            return b64encode(value).decode()
        case wal.CorruptionError():
            return {"error": type(value).__name__, "path": value.path, "offset": value.offset, "reason": value.reason}
        case Mapping():
            return {str(key): _plain(each) for key, each in value.items()}
        case list() | tuple() | set() | frozenset():
            return list(map(_plain, value))
    slots = [name for cls in reversed(type(value).__mro__) for name in vars(cls).get("__slots__", ())]
    names = [name for name in [*slots, *getattr(value, "__dict__", ())] if name[0] != "_" and hasattr(value, name)]
    return {name: _plain(getattr(value, name)) for name in names} or str(value)
