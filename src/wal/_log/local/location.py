# SPDX-License-Identifier: Apache-2.0
"""Opening the parts of a log in a directory."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from ..._disk.files import FileSystem
from ..._engine.observer import Observer
from ..._wal.snapshots import Snapshotter
from ..bookmark import Start
from ..capacity import KEEP_ALL
from ..protocols import Source
from ..retention import Keep
from .backend import LocalLogBackend
from .cursor import LocalValues
from .position import LocalPosition, remove_position
from .shared_writer import SharedWriter


class LocalLocation:
    """The ``Location`` of a directory."""

    takes_over = False

    def __init__(self, fs: FileSystem, path: Path) -> None:
        self._fs = fs
        self._path = path

    def open_source(self) -> LocalValues:
        return LocalValues(self._fs, self._path)

    def open_backend(
        self, *, keep: Keep, sync: bool, observer: Observer | None, segment_bytes: int, owned: bool, metadata: bytes
    ) -> LocalLogBackend:
        fs, path = self._fs, self._path
        if keep != KEEP_ALL and fs.is_directory(path) and any(name.endswith(".snap") for name in fs.listdir(path)):
            raise ValueError(f"{path}: keep= would remove events that a state machine still needs. Omit it")
        segment_bytes = keep.segment_bytes(segment_bytes)
        open_writer = partial(
            SharedWriter, fs, path, segment_bytes=segment_bytes, sync=sync, owned=owned, metadata=metadata
        )
        return LocalLogBackend(fs, path, open_writer, keep, observer, metadata)

    def open_position(self, name: str, start: Start, resolve: Callable[[Start], int]) -> LocalPosition:
        return LocalPosition(self._fs, self._path, name, start, resolve)

    def remove_position(self, name: str) -> None:
        remove_position(self._fs, self._path, name)

    def open_snapshots(self, source: Source, observer: Observer | None) -> Snapshotter:
        return Snapshotter(self._path, observer=observer, fs=self._fs)
