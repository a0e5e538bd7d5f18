# SPDX-License-Identifier: Apache-2.0
"""``wal replicate`` and ``wal restore``: a copy of a log in a store, and back."""

from __future__ import annotations

import logging
from contextlib import ExitStack
from typing import Annotated

import typer

import wal

from .._times import timestamp
from .app import Exit, LogPath, NewPath, argument, command, complain, say, url
from .signals import deferred_termination

DAY_S = 86_400

Url = Annotated[str, argument("URL", "Where the copy is, such as s3://bucket/events.", url)]


def _time(text: str) -> str:
    try:
        timestamp("TIME", text)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from None
    return text


class _Complaints(logging.Handler):
    """Shows what the library logs."""

    def emit(self, record: logging.LogRecord) -> None:
        complain(record.getMessage())


@command
def replicate(
    path: LogPath,
    store: Url,
    interval_s: Annotated[float, typer.Option("--interval", min=0.01, help="Copy every so many seconds.")] = 1.0,
    keep_days: Annotated[
        float | None,
        typer.Option(
            "--keep-days",
            min=0,
            help="Keep what the log has removed for so many days; by default forever.",
            show_default=False,
        ),
    ] = None,
) -> Exit:
    """
    Copy a log to a store as it grows.

    Press Ctrl-C to end it. The log may be in use. You can start this again at any time: it continues where it was.
    Credentials come from the environment.

    \b
    Example:
      wal replicate events s3://bucket/events
    """
    logger, complaints = logging.getLogger("wal"), _Complaints(logging.WARNING)
    logger.addHandler(complaints)
    try:
        keep_s = None if keep_days is None else keep_days * DAY_S
        with ExitStack() as stack:
            with deferred_termination():
                replicator = stack.enter_context(wal.Replicator(path, store, interval_s=interval_s, keep_s=keep_s))
            replicator.wait()
    finally:
        logger.removeHandler(complaints)
    return Exit.OK


@command
def restore(
    store: Url,
    path: NewPath,
    index: Annotated[
        int | None,
        typer.Option("--to-index", metavar="INDEX", help="The last value or entry to restore.", show_default=False),
    ] = None,
    time: Annotated[
        str | None,
        typer.Option(
            "--to-time",
            parser=_time,
            help="Restore the log as it was at this time.",
            show_default=False,
        ),
    ] = None,
) -> Exit:
    """
    Bring back a log that wal replicate has copied.

    Everything is checked. If it fails, the directory does not exist.

    \b
    Examples:
      wal restore s3://bucket/events events
      wal restore s3://bucket/events yesterday --to-time "2027-01-31 18:00:00"
    """
    wal.restore(store, path, to_index=index, to_time=time)
    say(f"{path} is restored. wal ls shows how it is")
    return Exit.OK
