# SPDX-License-Identifier: Apache-2.0
"""Deprecated methods of ``Snapshotter``."""

import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO

import wal
from wal import Snapshotter

from .._deprecation import warn
from .._disk.files import CREATE, File, list_if_present, make_directories, sync_directory


def files(self: Snapshotter, suffix: str) -> dict[int, str]:
    """Map indexes to the names of the files with this suffix, oldest first."""
    found = sorted(list_if_present(self._fs, self.path))
    return {int(name[:16], 16): name for name in found if re.fullmatch("[0-9a-f]{16}" + re.escape(suffix), name)}


def names(self: Snapshotter) -> list[str]:
    return list(reversed(files(self, ".snap").values()))


def save(method: Callable[..., Path], self: Snapshotter, snapshot: wal.SnapshotData, *, replace: bool) -> Path:
    warn("Snapshotter.save(replace=)", "save() replaces by default")
    if not replace and self.is_intact(snapshot.index) and self.read(snapshot.index) != snapshot:
        raise wal.WALExistsError(self.path, f"a different snapshot {snapshot.index} already exists")
    return method(self, snapshot)


def load_newest_available(self: Snapshotter, markers: Iterable[wal.Snapshot]) -> wal.SnapshotData:
    indexes = {marker.index for marker in markers}
    with suppress(wal.CorruptionError):  # listed in ``skipped``
        if snapshot := self.load(indexes):
            return snapshot
    reason = f"{self.path} has no intact snapshot for these markers ({len(self.skipped)} damaged)"
    raise wal.SnapshotNotFoundError(max(indexes, default=0), reason)


def save_db_from(
    self: Snapshotter, source: BinaryIO, index: int, *, progress: Callable[[int], None] | None = None
) -> Path:
    if not 1 <= index < 1 << 64:
        raise ValueError(f"index must be a positive 64-bit integer, not {index}")
    fs, path = self._fs, self.path / f"{index:016x}.snap.db"
    temporary = path.with_name(f"{path.name}.tmp")
    make_directories(fs, self.path)
    _remove(self, [temporary.name])
    try:
        with File(fs, temporary, CREATE) as file:
            size = 0
            while (chunk := source.read(1 << 20)) != b"":
                if chunk is None:
                    raise BlockingIOError("source must be a blocking stream")
                file.write(chunk, size)
                size += len(chunk)
                if progress:
                    progress(size)
            fs.fsync(file.fd)
        fs.rename(temporary, path)
    except BaseException:
        with suppress(OSError):
            fs.unlink(temporary)
        raise
    sync_directory(fs, self.path)
    return path


def db_path(self: Snapshotter, index: int) -> Path:
    if name := files(self, ".snap.db").get(index):
        return self.path / name
    raise wal.SnapshotNotFoundError(index, f"{self.path} has no database snapshot {index}")


def release(self: Snapshotter, index: int) -> list[str]:
    return _remove(self, [name for found, name in files(self, ".snap").items() if found < index])


def release_dbs(self: Snapshotter, index: int) -> list[str]:
    return _remove(self, [name for found, name in files(self, ".snap.db").items() if found < index])


def sweep(self: Snapshotter) -> list[str]:
    return _remove(self, sorted([*files(self, ".snap.tmp").values(), *files(self, ".snap.db.tmp").values()]))


def set_aside(self: Snapshotter, name: str) -> Path:
    if not re.fullmatch(r"[0-9a-f]{16}\.snap", name):
        raise ValueError(f"{name!r} is not the name of a snapshot file")
    taken = self._fs.listdir(self.path)
    candidates = (f"{name}.{number}.broken" if number else f"{name}.broken" for number in count())
    target = self.path / next(each for each in candidates if each not in taken)
    self._fs.rename(self.path / name, target)
    sync_directory(self._fs, self.path)
    return target


def _remove(self: Snapshotter, unwanted: list[str]) -> list[str]:
    removed = []
    for name in unwanted:
        with suppress(FileNotFoundError):
            self._fs.unlink(self.path / name)
            removed.append(name)
    if removed:
        sync_directory(self._fs, self.path)
    return removed
