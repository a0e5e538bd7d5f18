# SPDX-License-Identifier: Apache-2.0
"""Whether a log is in use. Locks decide: they are visible across containers and users; process lists are not."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._disk.probe import is_directory_locked, is_locked
from .directory import has_exclusive_writer
from .tail import CONSUMERS, TAIL


def has_writer(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> bool:
    """Return whether any process, including this one or a Go program, has a log open for appending."""
    with suppress(FileNotFoundError):
        if is_locked(fs, path / TAIL):
            return True
    return has_exclusive_writer(fs, path)


def is_held(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> bool:
    """Return whether a process holds an ``OwnedFile``, or keeps a log's directory locked."""
    try:
        return is_directory_locked(fs, path)
    except FileNotFoundError:
        return False


def is_in_use(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> bool:
    """Return whether a log has a writer or a running consumer."""
    if has_writer(path, fs=fs):
        return True
    consumers = path / CONSUMERS
    return fs.is_directory(consumers) and any(is_held(consumers / name, fs=fs) for name in fs.listdir(consumers))
