# SPDX-License-Identifier: Apache-2.0
"""Read access to a log in a store."""

from __future__ import annotations

from ..._disk.watch import Watch
from ..._remote.values import StoredCursor, StoredValues, ValueWriter

IDLE_CHECK_S = 9.0
"""How often a writer that waits for values checks whether it was fenced."""


class RemoteSource:
    """The ``Source`` for a store. It polls for new values."""

    is_polled = True

    def __init__(self, values: StoredValues) -> None:
        self.values = values
        self.path = values.objects.path.parent
        self.name = values.objects.name
        self.interval_s = values.poll_s

    @property
    def first_index(self) -> int:
        return self.values.first_index

    @property
    def last_index(self) -> int:
        return self.values.last_index

    def cursor(self, next_index: int) -> StoredCursor:
        return self.values.cursor(next_index)

    def index_at(self, time_ns: int) -> int:
        return self.values.index_at(time_ns)

    def watch(self) -> Watch:
        return Watch(None)

    def change_token(self) -> object:
        return self.values.look_ahead()

    def check_kind(self) -> None:
        pass  # each object states its kind, so reading checks it

    def close(self) -> None:
        self.values.close()


class WriterSource(RemoteSource):
    """The ``Source`` of the only writer, which learns of new values without asking the store."""

    is_polled = False

    def __init__(self, writer: ValueWriter) -> None:
        super().__init__(writer)
        self.interval_s = IDLE_CHECK_S
        self._writer = writer
        self._watches: set[Watch] = set()

    @property
    def is_check_due(self) -> bool:
        """Whether it is time to check for a fence."""
        return self._writer.log.checked_s_ago() > IDLE_CHECK_S

    def watch(self) -> Watch:
        watch = Watch(None)
        self._watches.difference_update([old for old in self._watches.copy() if old.is_closed])
        self._watches.add(watch)
        return watch

    def change_token(self) -> object:
        return self._writer.log.checked_s_ago() // IDLE_CHECK_S

    def notify(self) -> None:
        """Wake the readers in this process."""
        for watch in self._watches.copy():
            watch.notify()
