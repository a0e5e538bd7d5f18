# SPDX-License-Identifier: Apache-2.0
"""What a state machine needs from the log of its events. ``values`` and ``records`` implement it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Protocol

from ..._engine.commit import GroupCommit, PendingSave
from ..._wal.snapshots import SnapshotData

Start = tuple[SnapshotData | None, Iterable[tuple[int, Any]]]
"""A snapshot, or ``None`` for the initial state, and the events after it with their indexes."""

VERSION = b"wal.StateMachine version "
"""The metadata of a snapshot is this, followed by the version in decimal."""


class Events(Protocol):
    """An open log, with its snapshots."""

    path: Path
    commits: GroupCommit

    @property
    def last_index(self) -> int:
        """The index of the last durable event."""

    def encode(self, event: Any) -> Any:
        """Do the part of validating an event that needs no lock."""

    def prepare(self, encoded: Any, index: int) -> tuple[Any, Any]:
        """Finish validating an event. Return it as replay will see it, and the argument for ``submit``."""

    def submit(self, prepared: Any) -> PendingSave:
        """Queue an event, without any I/O."""

    def starts(self, last: int) -> Iterator[Start]:
        """
        Yield each way to replay up to event ``last``: from the intact snapshots, newest first, then from the beginning.

        Raises:
            SnapshotNotFoundError: There is no further way, because events were removed.
        """

    def has_snapshot(self, index: int) -> bool:
        """Return whether there is an intact snapshot after this event."""

    def save_snapshot(self, snapshot: SnapshotData) -> None:
        """Save a snapshot durably."""

    def release(self, index: int) -> None:
        """If this snapshot is intact, remove the older ones, and the events before it unless they are to be kept."""

    def close(self) -> None:
        """Save what was submitted, and close the log."""
