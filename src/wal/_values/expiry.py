# SPDX-License-Identifier: Apache-2.0
"""
Deciding which timestamps have expired when the wall clock can jump.

A device without a battery-backed clock stamps values with a date in the past until NTP corrects it. Those values must
not expire at that moment. A jump shows as a change in the distance between the wall clock and the monotonic clock, and
the time that it skipped does not count towards the age of a value. Errors are on the side of keeping values longer.
"""

from __future__ import annotations

import json
import time
from contextlib import suppress
from pathlib import Path

from .._disk import processes
from .._disk.files import CREATE, READ, READ_WRITE, File, FileSystem, sync_directory

CLOCK = "clock"
"""The file in which the processes of a log share what they have observed."""

MIN_JUMP_S = 1.0
MAX_JUMPS = 64
MAX_BOOTS = 8


class ExpiryClock:
    """Tracks jumps of the wall clock. Create it before the first value is stamped. Not thread-safe."""

    def __init__(self, saved: bytes = b"") -> None:
        self._readings: dict[int, tuple[float, float]] = {}  # the wall clock and the monotonic clock, by boot id
        self._jumps: list[tuple[float, float]] = []  # when each was noticed, and its size
        with suppress(ValueError, TypeError):  # nothing was saved, or a power cut tore it
            readings, jumps = json.loads(saved)
            self._readings = {int(boot): (float(wall), float(steady)) for boot, wall, steady in readings}
            self._jumps = [(float(noticed), float(size)) for noticed, size in jumps]
        self._observe()

    def cutoff(self, seconds: float) -> float:
        """Return the Unix time before which a timestamp is more than ``seconds`` old."""
        earliest = cutoff = self._observe() - seconds
        for noticed, size in reversed(self._jumps):
            if noticed <= cutoff:
                break
            cutoff -= size
            earliest = min(earliest, cutoff)
        return earliest

    def to_bytes(self) -> bytes:
        """Return the state to pass to a later ``ExpiryClock``. It changes only after a jump or a reboot."""
        return json.dumps([[(boot, *reading) for boot, reading in self._readings.items()], self._jumps]).encode()

    def _observe(self) -> float:
        """Record a jump if there was one, and return the time."""
        # Not the clock for timeouts: a test that moves both clocks with freezegun expects values to expire.
        boot, wall, steady = processes.boot_id(), time.time(), time.monotonic()
        last = self._readings.get(boot)
        if last and (boot or steady >= last[1]):  # without a boot id, a lower reading means a reboot
            size = (wall - last[0]) - (steady - last[1])
            if abs(size) < MIN_JUMP_S:
                return wall
            self._jumps.append((wall, size))
            if len(self._jumps) > MAX_JUMPS:
                self._jumps[:2] = [(self._jumps[1][0], self._jumps[0][1] + self._jumps[1][1])]
        self._readings[boot] = wall, steady
        self._readings = dict(list(self._readings.items())[-MAX_BOOTS:])
        return wall


def stored_cutoff(fs: FileSystem, directory: Path, seconds: float) -> float:
    """Return ``ExpiryClock.cutoff``, including jumps since an earlier process called this for the same log."""
    saved = None
    with suppress(FileNotFoundError), File(fs, directory / CLOCK, READ) as file:
        saved = file.read(0, file.size())
    clock = ExpiryClock(saved or b"")
    cutoff = clock.cutoff(seconds)
    state = clock.to_bytes().ljust(len(saved or b""))
    if state != saved:
        # Overwrite in place and ignore errors: expiry must work on a full disk.
        with suppress(OSError), File(fs, directory / CLOCK, CREATE if saved is None else READ_WRITE) as file:
            file.write(state, 0)
            file.sync()
            sync_directory(fs, directory)
    return cutoff
