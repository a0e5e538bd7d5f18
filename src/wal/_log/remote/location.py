# SPDX-License-Identifier: Apache-2.0
"""Opening the parts of a log in a store."""

from __future__ import annotations

from collections.abc import Callable

from ..._engine.observer import Observer
from ..._remote.store import Store
from ..._remote.values import KINDS
from ..._storage.remote.snapshots import StoredSnapshots
from ..bookmark import Start
from ..protocols import Source
from ..retention import Keep
from .backend import RemoteLogBackend
from .position import RemotePosition
from .registry import Registry
from .source import RemoteSource, WriterSource


class RemoteLocation:
    """The ``Location`` of a store."""

    takes_over = True

    def __init__(self, store: Store) -> None:
        self._store = store

    def open_source(self) -> RemoteSource:
        return RemoteSource(self._store)

    def open_backend(
        self, *, keep: Keep, sync: bool, observer: Observer | None, segment_bytes: int, owned: bool, metadata: bytes
    ) -> RemoteLogBackend:
        if not sync:
            raise TypeError("sync=False applies only to directories: an append to a store is always durable")
        try:
            return RemoteLogBackend(WriterSource(self._store, KINDS[metadata]), self._registry(), keep)
        except BaseException:
            self._store.close()
            raise

    def open_position(self, name: str, start: Start, resolve: Callable[[Start], int]) -> RemotePosition:
        return RemotePosition(self._registry(), self._store.name, name, start, resolve)

    def remove_position(self, name: str) -> None:
        try:
            self._registry().remove(name)
        finally:
            self._store.close()

    def open_snapshots(self, source: Source, observer: Observer | None) -> StoredSnapshots:
        assert isinstance(source, RemoteSource)
        return StoredSnapshots(self._store, source)

    def _registry(self) -> Registry:
        return Registry(self._store, self.open_source().path)
