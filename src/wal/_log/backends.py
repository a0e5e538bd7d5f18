# SPDX-License-Identifier: Apache-2.0
"""Select the backend for a path, a URL or a store. Remote modules are imported only when they are needed."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._engine.observer import Observer
from .._locations import check_not_a_store, is_url, local_path
from .bookmark import Start
from .local.location import LocalLocation
from .protocols import ConsumerPosition, LogBackend, Source
from .retention import Keep

if TYPE_CHECKING:
    from .._remote.store import Store
    from .._wal.snapshots import Snapshotter


class Location(Protocol):
    """Opens the parts of one log."""

    takes_over: bool
    """Whether opening the backend fences the current writer."""

    def open_source(self) -> Source:
        """Return read access, without checking that the log exists."""

    def open_backend(
        self, *, keep: Keep, sync: bool, observer: Observer | None, segment_bytes: int, owned: bool, metadata: bytes
    ) -> LogBackend:
        """Open the log for appending, creating or recovering it if necessary."""

    def open_position(self, name: str, start: Start, resolve: Callable[[Start], int]) -> ConsumerPosition:
        """Claim a consumer name. ``resolve`` returns the index before a start, or raises if it is out of range."""

    def remove_position(self, name: str) -> None:
        """Remove a consumer, or raise ``FileNotFoundError``."""

    def open_snapshots(self, source: Source, observer: Observer | None) -> Snapshotter:
        """Return the snapshots of a state machine."""


def select(path: str | os.PathLike[str] | Store, fs: FileSystem | None = None) -> Location:
    """Return the location that the user has named."""
    if isinstance(path, (str, os.PathLike)) and not is_url(path):
        directory = local_path(path)
        check_not_a_store(directory)
        return LocalLocation(OPERATING_SYSTEM if fs is None else fs, directory)

    from .._remote.urls import locate
    from .remote.location import RemoteLocation

    if fs not in (None, OPERATING_SYSTEM):
        raise TypeError("fs= applies only to directories, not to URLs or stores")
    located = locate(path)
    assert not isinstance(located, Path)
    return RemoteLocation(located)
