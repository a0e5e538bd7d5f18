# SPDX-License-Identifier: Apache-2.0
"""``wal replicate``: continuous replication to a store."""

from __future__ import annotations

import logging
from contextlib import ExitStack, suppress
from typing import Annotated

import wal

from ..._times import parse_duration
from ..arguments import LogPath, ReplicaUrl, option
from ..exits import Exit
from ..output import complain
from ..progress import progress_bar
from ..signals import deferred_termination

_MIN_INTERVAL_S = 0.01


def _interval(text: str) -> float:
    interval_s = parse_duration("it", text)
    if interval_s < _MIN_INTERVAL_S:
        raise ValueError(f"it must be at least {_MIN_INTERVAL_S} seconds")
    return interval_s


def _days(text: str) -> float:
    return parse_duration("it", text, unit_s=86_400)


def replicate(
    path: LogPath,
    store: ReplicaUrl,
    interval_s: Annotated[
        float, option("--interval", "SECONDS", "The pause between uploads, such as 0.5 or 5m. Default: 1.", _interval)
    ] = 1.0,
    keep_s: Annotated[
        float | None,
        option("--keep-days", "DAYS", "How far back the log can be restored. Default: forever.", _days),
    ] = None,
) -> Exit:
    """
    Continuously replicate a log to a store.

    The log may be in use. On Ctrl-C or SIGTERM, the command uploads what is left and exits; when restarted, it resumes.
    Credentials come from the environment.

    \b
    Example:
      wal replicate events s3://bucket/events
    """
    logger, handler = logging.getLogger("wal"), _StderrHandler(logging.WARNING)
    with progress_bar("Replicating") as progress, ExitStack() as stack:
        logger.addHandler(handler)
        stack.callback(logger.removeHandler, handler)
        with deferred_termination():
            replicator = wal.Replicator(path, store, interval_s=interval_s, keep_s=keep_s, progress=progress)
            stack.callback(replicator.close)
        replicator.wait()
    return Exit.OK


class _StderrHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        with suppress(OSError):  # a closed terminal must not stop replication
            complain(record.getMessage())
