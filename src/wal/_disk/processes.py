# SPDX-License-Identifier: Apache-2.0
"""
What ``/proc`` says about processes. Without it, as on macOS and Windows, every answer is "unknown".

These are hints for messages and monitoring. Processes of other users and containers are invisible, so decide whether a
log is in use with ``probe``.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from .files import is_from_handler
from .system import OperatingSystem, is_root


def _read(name: str) -> str:
    """Return the content of a file in ``/proc``, or an empty string."""
    try:
        return Path("/proc", name).read_text(errors="replace") if OperatingSystem.has_proc else ""
    except OSError as error:
        if is_from_handler(error):
            raise
        return ""


def boot_id() -> int:
    """Return a number that changes at every boot, or 0. Containers on one machine may see different ones."""
    digits = re.match("[0-9a-f]{8}", _read("sys/kernel/random/boot_id"))
    return int(digits[0], 16) if digits else 0


def locking_pid(path: Path, table: dict[str, int] | None = None) -> int:
    """Return the process that holds ``lock_directory`` on a path, or 0. For many paths, pass one ``lock_table``."""
    if table := lock_table() if table is None else table:
        with suppress(OSError):
            status = os.stat(path)
            return table.get(f"{os.major(status.st_dev):02x}:{os.minor(status.st_dev):02x}:{status.st_ino}", 0)
    return 0


def lock_table() -> dict[str, int]:
    """Return the holder of each locked file, by device and inode."""
    table: dict[str, int] = {}
    for line in _read("locks").splitlines():
        with suppress(ValueError):
            *_, pid, file, _, _ = line.split()
            table.setdefault(file, max(int(pid), 0))  # waiters come later, and OFD locks are listed with -1
    return table


def process_name(pid: int) -> str:
    """Return the name of a process's executable, or an empty string."""
    return _read(f"{pid}/comm").strip()


def command_line(pid: int) -> list[str]:
    """Return the program and the arguments of a process, or an empty list."""
    text = _read(f"{pid}/cmdline")
    return text.removesuffix("\0").split("\0") if text else []


def process_state(pid: int) -> tuple[str, int] | None:
    """Return the state letter of a process, as ``ps`` shows it, and the id of its parent; or ``None``."""
    fields = _read(f"{pid}/stat").rpartition(") ")[2].split()
    return (fields[0], int(fields[1])) if fields else None


def foreign_owner(path: Path) -> int | None:
    """Return the owner of a path if this process is root and the owner is not, otherwise ``None``."""
    return (os.stat(path).st_uid or None) if is_root() else None


def open_files() -> dict[str, set[int]]:
    """Return the paths that other processes have open, each with the ids of those processes."""
    from glob import iglob

    found: dict[str, set[int]] = defaultdict(set)
    if OperatingSystem.has_proc:
        for link in iglob("/proc/[0-9]*/fd/*"):
            pid = int(link.split("/")[2])
            if pid != os.getpid():
                with suppress(OSError):  # it has just been closed
                    found[os.readlink(link)].add(pid)
    return found
