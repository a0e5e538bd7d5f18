# SPDX-License-Identifier: Apache-2.0
"""One call for a storage, wherever it is."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Unpack, overload

from .._deprecation import legacy
from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._engine import directory
from .._remote.log import LogObjects
from .._remote.store import Store
from .._remote.urls import locate, open_store, resolve
from .._wal.options import Options
from .._wal.records import NewEntryT, RecordRegistry
from .file_storage import DEFAULT_RETENTION, FileStorage, open_file_storage
from .protocol import Recovered, Retention
from .remote.reader import RemoteReader
from .remote.storage import RemoteStorage, open_remote_storage


@overload
def open_storage(
    path: os.PathLike[str],
    metadata: bytes = ...,
    *,
    registry: RecordRegistry[NewEntryT] | None = ...,
    retention: Retention | None = ...,
    **options: Unpack[Options],
) -> tuple[FileStorage[NewEntryT], Recovered[NewEntryT]]: ...
@overload
def open_storage(
    path: Store,
    metadata: bytes = ...,
    *,
    registry: RecordRegistry[NewEntryT] | None = ...,
    retention: Retention | None = ...,
    **options: Unpack[Options],
) -> tuple[RemoteStorage[NewEntryT], Recovered[NewEntryT]]: ...
@overload
def open_storage(
    path: str | os.PathLike[str] | Store,
    metadata: bytes = ...,
    *,
    registry: RecordRegistry[NewEntryT] | None = ...,
    retention: Retention | None = ...,
    **options: Unpack[Options],
) -> tuple[FileStorage[NewEntryT] | RemoteStorage[NewEntryT], Recovered[NewEntryT]]: ...
@legacy
def open_storage(
    path: str | os.PathLike[str] | Store,
    metadata: bytes = b"",
    *,
    registry: RecordRegistry[NewEntryT] | None = None,
    retention: Retention | None = DEFAULT_RETENTION,
    **options: Unpack[Options],
) -> tuple[FileStorage[NewEntryT] | RemoteStorage[NewEntryT], Recovered[NewEntryT]]:
    """
    Open a storage after whatever happened to it, or create it.

    When this returns, the storage is ready for saving, and has everything that was acknowledged.

    Args:
        path: A directory, a URL, or a store of ``wal.stores``. These are the URLs: ``s3://BUCKET/NAME``, ``gs://...``,
            ``az://...``, ``etcd://HOST:PORT,HOST:PORT/NAME``, ``postgresql://HOST/DATABASE?log=NAME``, and
            ``file:///SHARED/DIRECTORY``. Opening a storage at a URL takes it over from the process that has it open.
        metadata: Bytes to keep in a new storage.
        registry: The record classes.
        retention: What ``release`` keeps; ``None`` keeps everything.
        options: See ``WAL.create``. With a URL, only ``max_record_bytes`` and ``observer``.

    Raises:
        CorruptionError: The storage is damaged, and not just by a torn write; or all snapshots from which it could be
            recovered are.
        SnapshotNotFoundError: The log was purged, and the snapshots of what was before are missing.
        WALNotFoundError: The directory has snapshots, but no log.
        WALLockedError: Another process has the directory open.
        FencedError: Another process has opened the storage at the URL at the same time.
        StoreUnavailableError, StoreRefusedError: The store at the URL did not answer, or refused.
    """
    place = locate(path)
    if isinstance(place, Path):
        return open_file_storage(place, metadata, registry=registry, retention=retention, **options)
    if options.get("sync") in (None, True):  # a store always syncs
        options.pop("sync", None)
    for name in options.keys() - {"max_record_bytes", "observer"}:
        raise TypeError(f"{name} is an option for directories only")
    more: Any = options
    return open_remote_storage(place, metadata, registry=registry, retention=retention, **more)


def exists(path: str | os.PathLike[str] | Store, *, fs: FileSystem = OPERATING_SYSTEM) -> bool:
    """Return whether there is a log in a directory, at a URL, or in a store of ``wal.stores``."""
    place = resolve(path)
    if isinstance(place, Path):
        return directory.exists(place, fs=fs)
    try:
        return LogObjects(place).exists()
    finally:
        place.close()


def open_reader(path: str | Store, *, registry: RecordRegistry[NewEntryT] | None = None) -> RemoteReader[NewEntryT]:
    """
    Read a storage at a URL without taking it over. For a directory, use ``WALReader``.

    Args:
        path: A URL, or a store of ``wal.stores``.
        registry: The record classes.
    """
    return RemoteReader(open_store(path, "path"), registry=registry)
