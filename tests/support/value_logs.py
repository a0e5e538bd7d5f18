"""Helpers for tests of ``wal.open``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import wal
from support.unsynced import UNSYNCED
from wal._log.log import Log


def small(path: Path, **options: Any) -> Log[bytes]:
    """Open a log with small segments, without syncs."""
    chosen: dict[str, Any] = {"segment_bytes": 4096, "fs": UNSYNCED} | options
    return Log(path, None, **chosen)


def values(log: wal.LogReader[bytes]) -> list[bytes]:
    return [value for _, value in log]
