# SPDX-License-Identifier: Apache-2.0
"""``wal ls`` and ``wal top``: how all logs are doing."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import wal

from .._remote.urls import is_url
from .._remote.values import KINDS
from .._segment.batch import QUEUE
from .app import AsJson, Exit, argument, command, complain, directory, for_each, place, say, say_json, visible, wrap
from .findings import Severity, duration, findings, join, retries, size
from .status import LogStatus, Meter, find_logs, open_files
from .stored import StoredLog, StoredStatus

_HELP = "Logs, or directories with logs somewhere below; by default all logs that a process has open."

Directories = Annotated[list[Path] | None, argument("[PATH]...", _HELP, directory)]
Places = Annotated[list[str] | None, argument("[PATH]...", f"{_HELP} Or URLs.", place)]

LOOKS = 9
MEASURED_S = 1.0
NUMBERS = " {:>13} {:>7} {:>7} {:>9} {:>6} {:>6} {:<8}"
NUMBERS_WIDTH = 63
PROBLEM = "  !! "


class Screen:
    """The state of some logs, as it changes."""

    def __init__(self, paths: list[Path] | None) -> None:
        self._paths = paths or []
        self._meters: dict[Path, Meter] = {}

    def measure(self, pause_s: float, looks: int) -> list[LogStatus]:
        """Look at all logs several times, and return how they are doing."""
        files = open_files()
        logs = find_logs(self._paths, files)
        self._meters = {path: self._meters.get(path) or Meter(path, LOOKS) for path in logs}
        for look in range(looks):
            if look:
                time.sleep(pause_s)
            for path in list(self._meters):
                try:
                    self._meters[path].look()
                except (FileNotFoundError, PermissionError):
                    del self._meters[path]  # it was removed, or belongs to another user
        files = open_files()
        return [meter.status(files) for meter in self._meters.values() if wal.exists(meter.path)]


def lines(statuses: Sequence[LogStatus | StoredStatus], width: int) -> list[str]:
    """Return the state of some logs as text."""
    rows = _row("LOG", width, "LAST INDEX", "PER S", "SIZE", "GROWTH", "LAST", "SYNC", "")
    for status in statuses:
        rows += _stored_log(status, width) if isinstance(status, StoredStatus) else _log(status, width)
    return rows


def _row(name: str, width: int, *numbers: str) -> list[str]:
    row = NUMBERS.format(*numbers).rstrip()
    if len(name) > width - NUMBERS_WIDTH:
        return [name, " " * (width - NUMBERS_WIDTH) + row]
    return [name.ljust(width - NUMBERS_WIDTH) + row]


def _log(status: LogStatus, width: int) -> list[str]:
    rows = _row(
        visible(str(_relative(status.path))),
        width,
        _number(status.last_index),
        f"{status.values_per_s:,.0f}",
        size(status.bytes),
        f"{size(status.bytes_per_s)}/s" if status.bytes_per_s else "0",
        _age(status.appended_s),
        "" if status.sync_s is None else duration(status.sync_s),
        "".join(map(_bar, status.syncs_s)),
    )
    for _, problem, next_step in findings(status):
        rows += wrap(PROBLEM, problem, width) + wrap("  -> ", next_step, width)
    if status.processes:
        rows += wrap("  open in ", join(status.processes), width)
    for consumer in status.consumers:
        text = f"{consumer.lag:,} behind, committed {_age(consumer.committed_s)} ago"
        text += f", runs in {join(consumer.processes)}" if consumer.processes else ", does not run"
        rows += wrap(f"  consumer {consumer.name}: ", text, width)
    if queue := status.queue:
        text = f"{queue.waiting:,} wait, {queue.in_progress:,} in progress, {queue.failed:,} failed"
        text += f", taken by {join(queue.processes)}" if queue.processes else ""
        rows += wrap("  jobs: ", text, width)
        rows += wrap("  retries: ", retries(queue), width) if queue.retried else []
    return rows


def _stored_log(status: StoredStatus, width: int) -> list[str]:
    length = "" if status.bytes is None else size(status.bytes)
    last = "" if status.appended_s is None else _age(status.appended_s)
    rows = _row(visible(status.path), width, _number(status.last_index), "", length, "", last, "", "")
    start = "" if status.first_index is None else f" from value {status.first_index:,} on"
    rows += wrap("  ", f"{status.kind}{start}, last opened by {status.owner}", width)
    if status.kind == KINDS[QUEUE]:
        rows += wrap("  ", f"To see jobs that have failed too often: wal jobs {status.path}", width)
    for name, lag in status.lags.items():
        rows += wrap(f"  consumer {name}: ", f"{lag:,} behind", width)
    return rows


def _number(index: int | None) -> str:
    return "?" if index is None else f"{index:,}"


def _age(time_s: float) -> str:
    return duration(max(time.time() - time_s, 0))


def cut(text: list[str], height: int) -> list[str]:
    """Return the lines that fit on a screen. If some do not, the last line says how many, and how many problems."""
    if len(text) <= height:
        return text
    hidden = text[height - 1 :]
    problems = sum(line.startswith(PROBLEM) for line in hidden)
    what = f"{len(hidden)} more lines" + (f" with {problems} more problems" if problems else "")
    return [*text[: height - 1], f"{what}. wal ls shows all."]


def _severity(status: LogStatus) -> int:
    return min((finding.severity for finding in findings(status)), default=len(Severity))


def _relative(path: Path) -> Path:
    here = Path.cwd()
    return path.relative_to(here) if here in path.parents and here.name else path


def _bar(seconds: float | None) -> str:
    """Return a bar that is one step higher for each factor of four: from 256 µs to 4 s."""
    if seconds is None:
        return " "
    bars = "▁▂▃▄▅▆▇█" if (sys.stdout.encoding or "").lower().startswith("utf") else "_.-=+*%#"
    return bars[min(max(int(seconds * 1e6).bit_length() - 8, 0) // 2, 7)]


@command
def ls(paths: Places = None, as_json: AsJson = False) -> Exit:
    """
    Show how logs are doing, and what to do if something is wrong.

    Only root sees the logs and processes of all users. It measures for a second. LAST is the time since the last
    append. SYNC is how long the disk takes to make an append durable: 99 % were faster.

    \b
    Examples:
      wal ls
      wal ls /var/lib --json | jq .findings
      wal ls s3://bucket/orders
    """
    directories: list[Path] = []
    stored: list[StoredStatus] = []

    def find(path: str) -> Exit:
        if is_url(path):
            stored.append(StoredLog(path).status())
        elif Path(path).exists():
            directories.append(Path(path))
        else:
            complain(f"{path} does not exist")
            return Exit.SYSTEM
        return Exit.OK

    code = for_each(paths, find) if paths else Exit.OK
    statuses = Screen(directories).measure(MEASURED_S / (LOOKS - 1), LOOKS) if directories or not paths else []
    if not statuses and not stored:
        if code is Exit.OK:
            if paths:
                complain(f"There is no log in {', '.join(paths)}.", "Without a path, wal ls finds all logs in use.")
            else:
                problem = "No process has a log open, as far as you may see."
                complain(problem, "Name a directory, such as wal ls /var. Or run this as root.")
        return code or Exit.SYSTEM
    if as_json:
        for status in statuses:
            found = [{"problem": problem, "next_step": next_step} for _, problem, next_step in findings(status)]
            say_json(asdict(status) | {"findings": found})
        for found_log in stored:
            say_json(asdict(found_log))
    else:
        for line in lines([*statuses, *stored], shutil.get_terminal_size().columns):
            say(line.rstrip())
        say()
        say("This does not read whole logs. To look for damaged bytes: wal verify PATH")
    return Exit.FOUND if any(map(findings, statuses)) else code


@command
def top(paths: Directories = None) -> Exit:
    """
    Show the same every second.

    The worst problems come first. Press Ctrl-C to end it.

    \b
    Example:
      wal top /var/lib/shop
    """
    screen, is_terminal = Screen(paths), sys.stdout.isatty()
    looks = LOOKS
    try:
        if is_terminal:
            sys.stdout.write("\x1b[?1049h\x1b[?25l")  # another screen, without a cursor
        while True:
            statuses = sorted(screen.measure(0.1, looks), key=_severity)
            width, height = shutil.get_terminal_size()
            text = [time.strftime("wal top   %H:%M:%S   Ctrl-C ends"), "", *lines(statuses, width)]
            if is_terminal:
                sys.stdout.write("\x1b[H" + "".join(f"{line}\x1b[K\n" for line in cut(text, height - 1)) + "\x1b[J")
            else:
                sys.stdout.write("\n".join(text) + "\n\n")
            sys.stdout.flush()
            looks = 1
            time.sleep(1)
    finally:
        if is_terminal:
            sys.stdout.write("\x1b[?25h\x1b[?1049l")
            sys.stdout.flush()
