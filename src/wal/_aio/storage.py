# SPDX-License-Identifier: Apache-2.0
"""``open_storage`` for asyncio."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, Literal, Unpack, overload

from .._storage.opening import open_storage as _open_storage
from .._storage.recovered import Recovered
from .._storage.retention import DEFAULT_RETENTION, Retention
from .._wal.options import Options
from .._wal.records import EntryT, NewEntryT, NewStateT, RecordRegistry, StateT
from .wal import AsyncWAL
from .worker import Worker

if TYPE_CHECKING:
    from .._remote.store import Store


class AsyncStorage(AsyncWAL[EntryT, StateT]):
    """
    A storage whose methods do not block the event loop. ``wal.aio.open_storage`` returns one.

    As in ``FileStorage`` and ``RemoteStorage``, it is recovered from its newest snapshot, and ``release`` deletes what
    precedes one.
    """


@overload
async def open_storage(
    path: str | os.PathLike[str] | Store,
    metadata: bytes = b"",
    *,
    registry: RecordRegistry[NewEntryT, NewStateT] | None = None,
    retention: Retention | None = DEFAULT_RETENTION,
    lazy: Literal[False] = False,
    **options: Unpack[Options],
) -> tuple[AsyncStorage[NewEntryT, NewStateT], Recovered[NewEntryT, NewStateT]]: ...
@overload
async def open_storage(
    path: str | os.PathLike[str] | Store,
    metadata: bytes = b"",
    *,
    registry: RecordRegistry[NewEntryT, NewStateT] | None = None,
    retention: Retention | None = DEFAULT_RETENTION,
    lazy: bool,
    **options: Unpack[Options],
) -> tuple[AsyncStorage[NewEntryT, NewStateT], Recovered[NewEntryT, NewStateT, Sequence[NewEntryT]]]: ...
async def open_storage(
    path: str | os.PathLike[str] | Store,
    metadata: bytes = b"",
    *,
    registry: RecordRegistry[NewEntryT, NewStateT] | None = None,
    retention: Retention | None = DEFAULT_RETENTION,
    lazy: bool = False,
    **options: Unpack[Options],
) -> tuple[AsyncStorage[NewEntryT, NewStateT], Recovered[NewEntryT, NewStateT, Sequence[NewEntryT]]]:
    """
    Recover or create a storage in a directory or a store, and return ``(storage, recovered)``.

    See ``wal.open_storage`` for the arguments. With ``lazy=True``, the entries and the snapshot are read when you use
    them: do that in ``asyncio.to_thread`` to keep the event loop responsive.
    """
    worker = Worker(path)
    storage, recovered = await worker.open(
        lambda: _open_storage(path, metadata, registry=registry, retention=retention, lazy=lazy, **options),
        lambda opened: opened[0].close(),
    )
    return AsyncStorage(worker, storage), recovered
