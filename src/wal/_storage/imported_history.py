# SPDX-License-Identifier: Apache-2.0
"""Rewriting the records of an imported log in the current format."""

from bisect import bisect_left
from collections.abc import Callable
from typing import Any

from .._errors import SnapshotNotFoundError

_SAVE_BYTES = 256 << 10
"""Well below the request limit of every store."""


class ImportedHistory:
    """The entries and markers that remain after a replay, in memory."""

    def __init__(self) -> None:
        self.entries: list[Any] = []
        self.markers: dict[int, Any] = {}
        self.state: Any = None

    def add_entry(self, entry: Any) -> None:
        while self.entries and self.entries[-1].index >= entry.index:
            self.entries.pop()
        self.entries.append(entry)

    def write(self, log: Any, save_marker: Callable[[Any], None]) -> None:
        """
        Save everything to an empty log. Entries after a gap are left out if a later snapshot covers them.

        The log needs ``replace=True``, since a snapshot may skip indexes.
        """
        log._marshaller.checks_round_trips = log._marshaller.checks_sharing = False
        for index, marker in sorted(self.markers.items()):
            if index:
                self._write_entries(log)
                save_marker(marker)
        self._write_entries(log)
        if self.entries and log.last_index < self.entries[-1].index:
            reason = f"cannot import the log: entry {log.last_index + 1} is missing, and no intact snapshot covers it"
            raise SnapshotNotFoundError(log.last_index + 1, reason)
        log.save(self.state, None)
        log.sync()

    def _write_entries(self, log: Any) -> None:
        """Save the entries that continue the log, up to the next gap."""
        batch: list[Any] = []
        size, index = 0, log.last_index + 1
        position = bisect_left(self.entries, index, key=lambda entry: entry.index)
        while position < len(self.entries) and (entry := self.entries[position]).index == index:
            length = len(entry.marshal())
            if size + length > _SAVE_BYTES:
                log.save(None, batch)
                batch, size = [], 0
            batch.append(entry)
            size, index, position = size + length, index + 1, position + 1
        log.save(None, batch)
