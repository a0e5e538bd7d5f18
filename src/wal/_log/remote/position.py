# SPDX-License-Identifier: Apache-2.0
"""
The position of a consumer in a store.

It is a series of bookmarks, of which the newest counts. Opening a consumer creates one too, so another process with
the same name finds its next number taken and gets ``FencedError``. New names are added to the ``registry``.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable

from ..._errors import CompactedError, FencedError
from ..bookmark import BOOKMARK_BYTES, Bookmark, Start
from .registry import Registry, create_next


class RemotePosition:
    """The ``ConsumerPosition`` for a store. It takes over the name, but not the log."""

    def __init__(
        self, registry: Registry, log_name: str, name: str, start: Start, resolve: Callable[[Start], int]
    ) -> None:
        self._registry = registry
        self._log_name = log_name
        self._name = name
        self._resolve = resolve
        self._series = registry.positions(name)
        self._owner = secrets.token_hex(8).encode()
        self._is_in_doubt = False  # whether the last save went unanswered
        while not self._take_over(start):
            pass

    def _take_over(self, start: Start) -> bool:
        """Create the next bookmark. Return ``False`` if another process was faster."""
        number, newest = self._registry.newest_position(self._name)
        self.committed = newest or Bookmark(number, 0, 0)
        self._previous = newest.encode() if newest else b""
        try:
            if newest and self._name in self._registry.read().names:
                self.save(newest.position, newest.checksum)
            else:
                self._register(start)
        except FencedError:
            return False
        return True

    def _register(self, start: Start) -> None:
        """Commit a position so that the writer sees it before it deletes anything: rules 1 and 3 of ``registry``."""
        while True:
            registered = self._registry.read()
            position = self._resolve(start)
            if position + 1 < registered.start:  # the values in between are about to be deleted
                if start != "oldest":
                    reason = f"{self._log_name}: value {start} was trimmed. The log starts at {registered.start}"
                    raise CompactedError(position + 1, reason)
                position = registered.start - 1
            self.save(position, 0)
            if self._registry.replace(registered, names=sorted({*registered.names, self._name})):
                return

    def save(self, index: int, checksum: int) -> None:
        self._is_in_doubt = True
        number, previous = self.committed.number + 1, self._previous
        while True:
            bookmark = Bookmark(number, index, checksum)
            data = bookmark.encode()
            is_created, found = create_next(self._series, number, data + self._owner, previous)
            if is_created:
                break
            if found is None or not found.endswith(self._owner):
                raise FencedError(f"{self._log_name}: another process has opened or removed consumer {self._name!r}")
            number, previous = number + 1, found[:BOOKMARK_BYTES]  # an unanswered save had succeeded
        self.committed, self._previous = bookmark, data
        self._is_in_doubt = False

    def seek(self, start: Start) -> None:
        before = self.committed
        try:
            self._register(start)
        except CompactedError:
            if self.committed != before:  # the value was trimmed during the seek
                self.save(before.position, before.checksum)
            raise

    def refresh(self) -> None:
        if self._is_in_doubt:  # if the save succeeded, the values before it may be gone
            number, newest = self._registry.newest_position(self._name)
            data = self._series.read(number) or b""
            if newest and data.endswith(self._owner):
                self.committed, self._previous = newest, data[:BOOKMARK_BYTES]
            self._is_in_doubt = False

    def check(self) -> None:
        pass  # a save is conditional on the previous bookmark

    def close(self) -> None:
        pass  # a name is fenced rather than locked
