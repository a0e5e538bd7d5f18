# SPDX-License-Identifier: Apache-2.0
"""
Keeping the saves, snapshots, and truncations of an ``AsyncWAL`` in call order.

A save is normally submitted in the event loop. Snapshots and truncations block, so they are deferred to the worker.
While any call is deferred, later saves are too: a save that overtook a truncation would be acknowledged, then dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from .._engine.commit import PendingSave
from .._wal.records import HardState, Snapshot
from .._wal.snapshots import SnapshotData, marker_of
from .._wal.wal import WAL
from .groups import wait_for

Write = PendingSave | Callable[[], PendingSave | None]
"""A submitted save, or a deferred call."""


class OrderedWrites:
    """Prepares the items of a ``Batcher`` in the event loop, and completes them in the worker."""

    def __init__(self, log: WAL[Any, Any]) -> None:
        self._log = log
        self._deferred = 0  # written only by the event loop
        self._called = 0  # written only by the worker

    def save(self, state: HardState | None, entries: Iterable[Any] | None) -> Write:
        """Marshal a save, and submit it unless that would overtake a deferred call."""
        marshalled = self._log._marshaller.marshal_save(state, entries)
        if self._called == self._deferred:
            return self._log._submit(*marshalled)
        return self.defer(partial(self._log._submit, *marshalled))

    def save_snap(self, snapshot: Snapshot | SnapshotData, state: HardState | None, marker: Snapshot | None) -> Write:
        """Defer a snapshot with copies of its arguments, which tasks may change before the worker reads them."""
        registry, marshaller = self._log.registry, self._log._marshaller
        _, marker_data = marshaller.marshal_snapshot(marker_of(registry, snapshot, marker))
        marker_copy = registry.snapshot_codec.unmarshal(marker_data)
        if state is not None:
            state = registry.state_codec.unmarshal(marshaller.marshal_state(state))
        if not isinstance(snapshot, SnapshotData):
            return self.defer(partial(self._log.save_snap, marker_copy, state))
        snapshot = SnapshotData(snapshot.index, bytes(snapshot.data), bytes(snapshot.metadata))  # bytes are not copied
        return self.defer(partial(self._log.save_snap, snapshot, state, marker=marker_copy))

    def defer(self, call: Callable[[], PendingSave | None]) -> Write:
        """Leave a call to the worker."""
        self._deferred += 1
        return call

    def complete(self, group: list[Write]) -> list[Exception | None]:
        """Return the outcome of each write. All are submitted before any wait, so that saves share a sync."""
        started = [self._call(write) if callable(write) else write for write in group]
        saves = [each for each in started if isinstance(each, PendingSave)]
        outcomes = iter(wait_for(saves) if saves else ())
        return [next(outcomes) if isinstance(each, PendingSave) else each for each in started]

    def _call(self, call: Callable[[], PendingSave | None]) -> PendingSave | Exception | None:
        try:
            return call()
        except Exception as error:
            return error
        finally:
            self._called += 1
