# SPDX-License-Identifier: Apache-2.0
"""``wal jobs``: the jobs of a queue that have failed too often."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import typer

import wal

from .._queue.jobs import FailedJob, find_failed
from .._remote.urls import is_url
from .app import AsJson, Exit, LogPlace, argument, command, complain, explain, next_step, say, say_json
from .findings import count, retries
from .records import Full, open_log, shorten
from .rows import Row, text_or_hex
from .status import Meter

IN_STORE = "The program that has opened the queue can call queue.retry() or queue.discard()."


@command
def jobs(
    path: LogPlace,
    indexes: Annotated[
        list[int] | None,
        argument("[INDEX]...", "Some of the jobs; by default all."),
    ] = None,
    retry: Annotated[bool, typer.Option("--retry", help="Put them back into the queue.")] = False,
    discard: Annotated[bool, typer.Option("--discard", help="Remove them for good.")] = False,
    as_json: AsJson = False,
    full: Full = False,
) -> Exit:
    """
    Show which jobs of a queue have failed too often, and why.

    With --retry, they have all their attempts again. The program that takes the jobs may be running.

    \b
    Examples:
      wal jobs emails
      wal jobs emails 17 --discard
      wal jobs emails --retry
    """
    if retry and discard:
        complain("--retry and --discard exclude each other")
        return Exit.USAGE
    log = open_log(path)
    if not log.is_queue:
        complain(f"{path} is not a queue", "wal dump shows what is in it.")
        return Exit.USAGE
    damages: list[wal.CorruptionError] = []

    def records() -> Iterator[tuple[int, bytes]]:
        for row in log.read():
            if isinstance(row, Row):
                yield row.fields["index"], row.data
            elif not isinstance(row, wal.TornWriteError):
                damages.append(row)

    found: list[FailedJob[bytes]] = find_failed(None, records())
    if damages:
        complain(damages[0], next_step(damages[0]))
        if retry or discard:
            return Exit.FOUND  # what has happened to these jobs since may be lost
    failed = [job for job in found if not indexes or job.index in indexes]
    if missing := {*(indexes or [])} - {job.index for job in failed}:
        complain(f"{path} has no failed job {min(missing)}", "wal jobs shows them all.")
        return Exit.USAGE
    if retry or discard:
        if is_url(path):
            complain("this would take the queue over from the program that has opened it", IN_STORE)
            return Exit.USAGE
        owner = Path(path).stat().st_uid
        if os.geteuid() == 0 != owner:  # root may create a file that the programs of the queue cannot open
            complain(f"{path} belongs to another user", f"Run this as that user: sudo -u '#{owner}' wal jobs ...")
            return Exit.USAGE
        with wal.Queue(path) as queue:
            try:
                (queue.retry if retry else queue.discard)(*(job.index for job in failed))
            except LookupError as error:
                return complain(error, "Somebody else has just done this. Try again.")
        say(f"{path}: {count(len(failed), 'job')} been {'put back into the queue' if retry else 'removed'}")
        return Exit.OK
    for job in failed:
        shown = text_or_hex(job.data)
        if as_json:
            say_json({"path": path, "index": job.index, "error": job.error} | shown)
        else:
            ((kind, text),) = shown.items()
            say(f"{job.index:>10}  {shorten(job.error, False, 12, full=full)}")
            say(" " * 12 + shorten(text, kind == "hex", 12, full=full))
    if not as_json:
        explain(f"{path}: {count(len(failed), 'job')} failed too often{', as far as is known' if damages else ''}")
        if not is_url(path) and not damages and (status := Meter(Path(path), 1).queue_status()) and status.retried:
            explain(f"{path}: {retries(status)}")
        if failed and not damages:
            again = f"To try them again: wal jobs {shlex.quote(path)} --retry. To remove them: --discard."
            explain(f"  -> {IN_STORE if is_url(path) else again}")
    return Exit.FOUND if failed or damages else Exit.OK
