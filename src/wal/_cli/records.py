# SPDX-License-Identifier: Apache-2.0
"""``wal dump`` and ``wal follow``: what is in a log."""

from __future__ import annotations

import shutil
import sys
import time
from pathlib import Path
from typing import Annotated

import typer

import wal

from .._remote.urls import is_url
from .app import AsJson, Exit, LogPlaces, command, complain, for_each, next_step, say, say_json, visible
from .rows import LogRows, Row
from .stored import StoredLog

PAUSE_S = 0.1

Last = Annotated[int, typer.Option("--last", metavar="N", min=0, help="Show the last N records.", show_default=False)]
Full = Annotated[bool, typer.Option("--full", help="Do not shorten long values.")]


@command
def dump(
    paths: LogPlaces,
    first: Annotated[int, typer.Option("--from", metavar="INDEX", help="Start here.", show_default=False)] = 0,
    to: Annotated[int, typer.Option("--to", metavar="INDEX", help="End here.", show_default=False)] = sys.maxsize,
    last: Last = 0,
    as_json: AsJson = False,
    full: Full = False,
) -> Exit:
    """
    Show what is in a log, also if it is damaged.

    Text is shown as text, and other data in hexadecimal. If a program saves entries of a class of its own, wal does not
    know their indexes, and --from and --to do not apply to them.

    \b
    Examples:
      wal dump events --last 20
      wal dump events --from 100 --to 199 --json | jq -r .text
    """
    is_range = first > 0 or to < sys.maxsize
    if last and is_range:
        complain("--last excludes --from and --to")
        return Exit.USAGE

    def show(path: str) -> Exit:
        log, start = open_log(path), f"{path}: " if len(paths) > 1 else ""
        code = Exit.OK
        for row in log.newest(last) if last else log.read(first):
            if isinstance(row, wal.CorruptionError):
                code = complain(row, next_step(row))
            elif not is_range or (
                row.type not in ("METADATA", "STATE") and first <= row.fields.get("index", first) <= to
            ):
                _show(row, log.path, start, as_json=as_json, full=full)
        return code

    return for_each(paths, show)


@command
def follow(paths: LogPlaces, last: Last = 0, as_json: AsJson = False, full: Full = False) -> Exit:
    """
    Show what is appended to logs.

    Press Ctrl-C to end it.

    \b
    Examples:
      wal follow events --last 20
      wal follow events orders --json | jq .index
    """
    logs = [open_log(path) for path in paths]
    starts = [f"{path}: " if len(paths) > 1 else "" for path in paths]
    followers = [log.follow(last) for log in logs]
    while True:
        rows = [
            (row, log.path, start)
            for log, start, follower in zip(logs, starts, followers, strict=True)
            for row in next(follower)
        ]
        for row, path, start in rows:
            _show(row, path, start, as_json=as_json, full=full)
        sys.stdout.flush()
        if not rows:
            time.sleep(PAUSE_S)


def open_log(path: str) -> LogRows | StoredLog:
    """Open what is at a path or a URL, for reading."""
    return StoredLog(path) if is_url(path) else LogRows(Path(path))


def _show(row: Row, path: Path | str, start: str, *, as_json: bool, full: bool) -> None:
    if as_json:
        place = {"segment": row.segment, "offset": row.offset} if row.segment else {}
        say_json({"path": path, **place, "type": row.type, **row.fields})
        return
    fields = dict(row.fields)
    start = visible(start) + f"{fields.pop('index', ''):>10}  "
    if row.type != "VALUE":
        start += f"{row.type.lower():<8}  "
    if "time" in fields:
        start += f"{fields.pop('time')}  "
    text = fields.pop("text", "") or fields.pop("hex", "")
    start += " ".join(
        [
            *(
                visible(f'{name}="{value}"' if " " in str(value) else f"{name}={value}")
                for name, value in fields.items()
            ),
            *[""][: len(text)],
        ]
    )
    say(start + shorten(text, "hex" in row.fields, len(start), full=full))


def shorten(text: str, is_hex: bool, start: int, *, full: bool) -> str:
    """Return as much of a value as fits after the start of a line."""
    text, space = visible(text), max(shutil.get_terminal_size().columns - start, 20)
    if len(text) <= space or full:
        return text
    more = f"… {len(text) // 2:,} bytes" if is_hex else f"… {len(text):,} characters"
    return text[: space - len(more)] + more
