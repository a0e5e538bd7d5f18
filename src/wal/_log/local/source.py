# SPDX-License-Identifier: Apache-2.0
"""Read access to a log in a directory."""

from __future__ import annotations

from pathlib import Path

from ..._disk.files import FileSystem
from ..._disk.watch import RECHECK_S, Watch
from ..._engine.directory import exists
from ..._engine.kinds import read_metadata
from ..._engine.tail import published
from ..._errors import WALExistsError
from ..._segment.batch import QUEUE
from .cursor import LocalValues


class LocalSource(LocalValues):
    """The ``Source`` for a directory."""

    is_polled = False
    interval_s = RECHECK_S

    def __init__(self, fs: FileSystem, path: Path) -> None:
        super().__init__(fs, path)
        self.path = path
        self.name = str(path)

    def watch(self) -> Watch:
        return Watch(self.path)

    def change_token(self) -> object:
        return published(self.path, fs=self._fs)

    def check_kind(self) -> None:
        if exists(self.path, fs=self._fs) and read_metadata(self._fs, self.path) == QUEUE:
            raise WALExistsError(self.path, "this is a queue. Open it with wal.Queue")
