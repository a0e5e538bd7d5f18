# SPDX-License-Identifier: Apache-2.0
"""The log for consensus in asyncio: ``AsyncWAL``, ``read_wal``, ``follow``."""

from __future__ import annotations

import os
from collections.abc import Coroutine, Iterable
from functools import partial
from typing import Any, Generic, NamedTuple, NoReturn, Self, Unpack

from .._deprecation import legacy
from .._wal.follower import Follower
from .._wal.options import Options
from .._wal.read_wal import OpenedLog
from .._wal.read_wal import read_wal as _read_wal
from .._wal.reader import WALReader
from .._wal.records import EntryT, HardState, NewEntryT, RecordRegistry, Snapshot
from .._wal.replay import LogRecord
from .._wal.wal import WAL
from .follower import AsyncFollower
from .tasks import Changes, GroupSaves, Opening, Worker, wait_for


@legacy
class AsyncWAL(Generic[EntryT]):
    """
    A write-ahead log, open for appending, whose methods do not block the event loop.

    Use ``AsyncWAL.create``, ``AsyncWAL.open``, or ``wal.aio.read_wal`` to get one. It is an asynchronous context
    manager that closes the log, and belongs to the event loop in which it was opened. Threads can use ``log`` at the
    same time.

    Cancelling a task stops its waiting, not the save.

    Attributes:
        log: The log, with its properties.
    """

    def __init__(self, worker: Worker, log: WAL[EntryT]) -> None:
        self.log = log
        self._worker = worker
        self._saves = GroupSaves(worker, wait_for)

    @staticmethod
    def create(
        path: str | os.PathLike[str],
        metadata: bytes = b"",
        *,
        registry: RecordRegistry[NewEntryT] | None = None,
        **options: Unpack[Options],
    ) -> Opening[AsyncWAL[NewEntryT]]:
        """Create a log. When this returns, it is durable. See ``WAL.create``."""

        async def create() -> AsyncWAL[NewEntryT]:
            worker = Worker(path)
            log = await worker.open(lambda: WAL.create(path, metadata, registry=registry, **options), WAL.close)
            return AsyncWAL(worker, log)

        return Opening(create())

    @staticmethod
    def open(
        path: str | os.PathLike[str],
        snapshot: Snapshot | None = None,
        *,
        registry: RecordRegistry[NewEntryT] | None = None,
        **options: Unpack[Options],
    ) -> Opening[AsyncWAL[NewEntryT]]:
        """Open a log for appending, after whatever happened to it. See ``WAL.open``."""

        async def open() -> AsyncWAL[NewEntryT]:
            worker = Worker(path)
            log = await worker.open(lambda: WAL.open(path, snapshot, registry=registry, **options), WAL.close)
            return AsyncWAL(worker, log)

        return Opening(open())

    def save(self, state: HardState | None, entries: Iterable[EntryT] | None) -> Coroutine[Any, Any, None]:
        """
        Append entries and the hard state, all or nothing. When the awaited call returns, they are durable.

        Saves take effect in the order in which this is called, whenever they are awaited. See ``WAL.save`` for the
        errors, which are raised when you await.
        """
        return self._saves.save(partial(self.log.submit, state), entries)

    def save_entry(self, entries: Iterable[EntryT]) -> Coroutine[Any, Any, None]:
        """Append entries: ``save(None, entries)``."""
        return self.save(None, entries)

    def save_state(self, state: HardState) -> Coroutine[Any, Any, None]:
        """Append the hard state: ``save(state, None)``."""
        return self.save(state, None)

    async def save_snap(self, snapshot: Snapshot, state: HardState | None = None) -> None:
        """Append the marker of a snapshot. When this returns, it is durable. See ``WAL.save_snap``."""
        await self._worker.call(self.log.save_snap, snapshot, state)

    async def sync(self) -> None:
        """Make every save durable. This matters only with ``sync=False``."""
        await self._worker.call(self.log.sync)

    async def release(self, snapshot: Snapshot) -> None:
        """Unlock the segments that are not needed to read from this snapshot on. See ``WAL.release``."""
        await self._worker.call(self.log.release, snapshot)

    async def close(self) -> None:
        """
        Complete all saves, and close the log. A second call does nothing. See ``WAL.close``.

        If this is cancelled, the log is closed anyway.
        """
        self._saves.flush()
        await self._worker.close()

    @property
    def last_index(self) -> int:
        """The index of the last entry or of the newest snapshot, whichever is greater."""
        return self.log.last_index

    def __repr__(self) -> str:
        return f"<AsyncWAL {str(self.log.path)!r}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("an open log cannot be pickled or copied; pass its path")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


@legacy
class AsyncOpenedLog(NamedTuple, Generic[EntryT]):
    """A log that is ready for appending, and what it holds."""

    wal: AsyncWAL[EntryT]
    metadata: bytes
    state: Any
    entries: list[EntryT]


@legacy
async def read_wal(
    path: str | os.PathLike[str],
    snapshot: Snapshot | None = None,
    *,
    registry: RecordRegistry[EntryT] | None = None,
    **options: Unpack[Options],
) -> AsyncOpenedLog[EntryT]:
    """Open a log and return it with its metadata, its last hard state, and its entries. See ``WAL.open``."""

    def close(opened: OpenedLog[EntryT]) -> None:
        opened.wal.close()

    worker = Worker(path)
    opened = await worker.open(lambda: _read_wal(path, snapshot, registry=registry, **options), close)
    return AsyncOpenedLog(AsyncWAL(worker, opened.wal), opened.metadata, opened.state, opened.entries)


def follow(reader: WALReader[EntryT], index: int | None = None) -> AsyncFollower[LogRecord]:
    """
    Return an asynchronous iterator over the records of a log that waits for new ones. See ``WALReader.follow``.

    ::

        async with wal.aio.follow(wal.WALReader("data/wal")) as records:
            async for record in records:
                ...

    Args:
        reader: Reads the log.
        index: Start with this entry, which may still have to be written.
    """
    follower: Follower[EntryT] = reader.follow(index)
    changes = Changes(follower.path, follower._watch, object)

    def close() -> None:
        changes.close()
        follower.close()

    return AsyncFollower(lambda: follower.poll() or None, changes, release=close)
