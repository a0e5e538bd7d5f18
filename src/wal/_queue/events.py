# SPDX-License-Identifier: Apache-2.0
"""The messages that a queue sends to the ``wal`` logger."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from .._errors import WALLockedError

_logger = logging.getLogger("wal")


def describe(error: BaseException) -> str:
    """Return the class and the message of an exception."""
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:  # from its __str__
        return type(error).__name__


def attempt_failed(path: Path, job: int, attempt: int, delay_s: float | None, error: BaseException) -> None:
    """Log a failed attempt, and when the next one is due."""
    extra = {"wal_event": "attempt_failed", "wal_path": str(path), "wal_job": job, "wal_attempt": attempt}
    then = "" if delay_s is None else f", retrying in {delay_s:g} seconds"
    with suppress(Exception):  # the same outage may break a logging handler
        message = "%s: job %d failed on attempt %d%s: %r"
        _logger.warning(message, path, job, attempt, then, error, exc_info=error, extra=extra)


def dead_lettered(path: Path, job: int, attempts: int, error: str) -> None:
    """Log that a job has exhausted its attempts."""
    extra = {"wal_event": "job_failed", "wal_path": str(path), "wal_job": job}
    _logger.warning("%s: job %d was dead-lettered after attempt %d: %s", path, job, attempts, error, extra=extra)


def isolating(path: Path, jobs: Iterable[int]) -> None:
    """Log that the suspects of a crash will run alone."""
    extra = {"wal_event": "careful_start", "wal_path": str(path)}
    message = "%s: one of these jobs may have crashed the previous worker. They get one more attempt, one at a time: %s"
    _logger.warning(message, path, ", ".join(map(str, sorted(jobs))), extra=extra)


def standing_by(path: Path, error: WALLockedError) -> None:
    """Log that ``run`` is waiting for another process."""
    extra = {"wal_event": "standby", "wal_path": str(path)}
    _logger.info("%s: %s. Standing by to take over", path, error.reason, extra=extra)


def out_of_files(path: Path, error: OSError) -> None:
    """Log that ``run`` is waiting for a free file descriptor."""
    extra = {"wal_event": "no_files", "wal_path": str(path), "wal_error": repr(error)}
    _logger.warning("%s: cannot take a job because too many files are open. Retrying", path, extra=extra)


def run_failed(path: Path, error: Exception) -> None:
    """Log that ``run`` has failed. In a thread or a task, its exception may go unnoticed."""
    extra = {"wal_event": "run_failed", "wal_path": str(path), "wal_error": repr(error)}
    _logger.error("%s: run has failed and takes no more jobs: %s", path, describe(error), extra=extra)
