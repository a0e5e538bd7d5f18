"""Helpers for the tests of replication."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import wal
from support.logs import HANG, SMALL
from wal._log.log import Log
from wal.stores import Store


def open_log(path: Path) -> Log[bytes]:
    return Log(path, None, segment_bytes=SMALL)


def values(path: Path) -> dict[int, bytes]:
    return dict(wal.open(path, "r").read())


def replicator(path: Path, store: Store, **options: Any) -> wal.Replicator:
    """Return a replicator that copies when it is told to."""
    return wal.Replicator(path, store, interval_s=HANG, **options)


class Clock:
    """Replaces the module ``time``, and goes on by a second with each look."""

    now = 1e9
    jumped = 0.0

    def time(self) -> float:
        self.now += 1
        return self.now

    def monotonic(self) -> float:
        return self.now - self.jumped

    def time_ns(self) -> int:
        return int(self.time()) * 10**9
