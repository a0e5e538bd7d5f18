"""Helpers for tests of ``wal.open``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import wal
from support.unsynced import UNSYNCED
from wal._values.log import Log


def small(path: Path, **options: Any) -> Log[bytes]:
    """Open a log with small segments, without syncs."""
    chosen: dict[str, Any] = {"segment_bytes": 4096, "fs": UNSYNCED} | options
    return Log(path, None, **chosen)


def values(log: wal.LogReader[bytes]) -> list[bytes]:
    return [value for _, value in log]


def fill(path: Path, count: int) -> None:
    with wal.open(path) as log:
        log.extend([b"%d" % (log.last_index + place) for place in range(1, count + 1)])


def indexes(found: list[tuple[int, bytes]]) -> list[int]:
    for index, value in found:
        assert value == b"%d" % index
    return [index for index, _ in found]
