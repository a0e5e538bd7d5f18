# SPDX-License-Identifier: Apache-2.0
"""Select the backend for a path, a URL or a store. Remote modules are imported only when they are needed."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._locations import check_not_a_store, is_url, local_path
from .local.backend import LocalLogBackend
from .local.cursor import LocalValues
from .protocols import LogBackend, Source
from .retention import Keep

if TYPE_CHECKING:
    from .._remote.store import Store


def open_source(path: str | os.PathLike[str] | Store, fs: FileSystem | None = None) -> Source:
    """Return the log that the user has named, without checking that it exists."""
    location = _locate(path, fs)
    if isinstance(location, Path):
        return LocalValues(OPERATING_SYSTEM if fs is None else fs, location)

    from .remote.source import RemoteSource

    return RemoteSource(location)


def open_backend(
    path: str | os.PathLike[str] | Store, fs: FileSystem | None, keep: Keep, sync: bool, metadata: bytes, **local: Any
) -> LogBackend:
    """Open a log for appending, creating or recovering it if necessary. Only a directory has ``local`` options."""
    location = _locate(path, fs)
    if isinstance(location, Path):
        return LocalLogBackend(OPERATING_SYSTEM if fs is None else fs, location, keep, sync, metadata, **local)
    if not sync:
        raise TypeError("sync=False applies only to directories: an append to a store is always durable")

    from .remote.backend import RemoteLogBackend

    try:
        return RemoteLogBackend(location, keep, metadata)
    except BaseException:
        location.close()
        raise


def _locate(path: str | os.PathLike[str] | Store, fs: FileSystem | None) -> Path | Store:
    if isinstance(path, (str, os.PathLike)) and not is_url(path):
        directory = local_path(path)
        check_not_a_store(directory)
        return directory

    from .._remote.urls import locate

    if fs not in (None, OPERATING_SYSTEM):
        raise TypeError("fs= applies only to directories, not to URLs or stores")
    return locate(path)
