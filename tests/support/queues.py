"""Shorthands for taking and failing jobs."""

from __future__ import annotations

from contextlib import suppress

import wal


def take(queue: wal.Queue[bytes], timeout_s: float = 30) -> bytes:
    with queue.take(timeout_s) as job:
        return job


def fail(queue: wal.Queue[bytes], error: BaseException, timeout_s: float = 30) -> bytes:
    with suppress(type(error)), queue.take(timeout_s) as job:
        raise error
    return job


def is_empty(queue: wal.Queue[bytes]) -> bool:
    try:
        with queue.take(timeout_s=0):
            return False
    except TimeoutError:
        return True
