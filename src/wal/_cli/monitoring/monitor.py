# SPDX-License-Identifier: Apache-2.0
"""Find logs and sample all of them."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ..._disk.files import OPERATING_SYSTEM
from ..._disk.processes import lock_table, open_files
from ..._engine.findings import had_log
from ..._engine.tail import LIVE, TAIL
from .meter import Meter
from .status import LogStatus

SAMPLES = 9
"""Rates and latencies are computed over this many samples."""


def find_logs(paths: Sequence[Path]) -> list[Path]:
    """Return the logs in and below some directories; by default those that a process has open for appending."""
    found = [Path(name) for name in (() if paths else open_files()) if os.path.isdir(name) and _is_log(Path(name))]
    for path in paths:
        for name, directories, _ in os.walk(path.resolve()):
            if _is_log(Path(name)):
                found.append(Path(name))
                directories.clear()
    return sorted(set(found))


def _is_log(path: Path) -> bool:
    with suppress(OSError):  # it may be unreadable
        is_pipe = (path / TAIL).is_fifo() or (path / LIVE).is_fifo()  # of another program; opening it would block
        return not is_pipe and had_log(OPERATING_SYSTEM, path)
    return False


class Monitor:
    """The state of some logs, as it changes."""

    def __init__(self, paths: list[Path] | None) -> None:
        self._paths = paths or []
        self._meters: dict[Path, Meter] = {}

    def measure(self, pause_s: float, looks: int) -> list[LogStatus]:
        """Look at all logs several times, and return how they are doing."""
        logs = find_logs(self._paths)
        self._meters = {path: self._meters.get(path) or Meter(path, SAMPLES) for path in logs}
        for look in range(looks):
            if look:
                time.sleep(pause_s)
            locks = lock_table()
            for path in list(self._meters):
                try:
                    self._meters[path].look(locks)
                except (FileNotFoundError, PermissionError):
                    del self._meters[path]  # it was removed, or belongs to another user
        files, statuses = open_files(), []
        for meter in self._meters.values():
            with suppress(FileNotFoundError, PermissionError):
                if _is_log(meter.path):
                    statuses.append(meter.status(files))
        return statuses
