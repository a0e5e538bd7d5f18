# SPDX-License-Identifier: Apache-2.0
"""
``wal.consumer`` at a URL.

The position is a series of numbered objects of its own, and the newest one counts. Opening a consumer creates one, too.
So if another process uses the same name, the next number is taken when it commits, and it gets ``FencedError``. New
names are registered, so that the log keeps what they need (see ``registry``).
"""

from __future__ import annotations

import os
import secrets
from typing import TypeVar

from ..._codec.codec import Codec
from ..._disk.watch import Watch
from ..._errors import CompactedError, FencedError
from ..._remote.store import Store
from ..._remote.values import StoredValues
from ..consumer import PACKED_BYTES, Commit, Consumer, Start, check_start, pack
from .registry import Registry, create_next

V = TypeVar("V")


class RemoteConsumer(Consumer[V]):
    """A consumer of a log in a store. It takes over the name, but not the log."""

    def __init__(self, store: Store, name: str, codec: Codec[V] | None, start: Start, missing_ok: bool) -> None:
        check_start(start)
        self.name = name
        self._store = store
        self._values = StoredValues(store)
        self._poll_s = self._values.poll_s
        self.path = self._values.objects.path.parent
        self._process = os.getpid()
        self._owner = secrets.token_hex(8).encode()
        self._prepare(codec, self._values, store.name, missing_ok)
        self._registry = Registry(store, self.path)
        self._positions = self._registry.positions(name)
        try:
            while not self._take_over(start):
                pass  # another process has changed something just now
            self._start()
            self._watch = Watch(None)  # only ``close`` ends the waiting
        except BaseException:
            store.close()
            raise

    def _take_over(self, start: Start) -> bool:
        """Create the next position. Return ``False`` if another process was faster."""
        number, commit = self._registry.newest_position(self.name)
        self._committed = commit or Commit(number, 0, 0)
        self._last = pack(commit) if commit else b""
        try:
            if commit and self.name in self._registry.read().names:
                self._save(commit.position, commit.value)
            else:
                self._start_at(start)
        except FencedError:
            return False
        return True

    def _start_at(self, start: Start) -> None:
        """Commit another position, so that the owner of the log notices it before it deletes anything."""
        while True:
            registered = self._registry.read()
            position = self._position_before(start)
            if position + 1 < registered.start:  # the values in between are about to be deleted
                if start != "oldest":
                    reason = f"{self._place}: value {start} was trimmed. The log starts at {registered.start}"
                    raise CompactedError(position + 1, reason)
                position = registered.start - 1
            self._save(position, 0)
            if self._registry.replace(registered, names=sorted({*registered.names, self.name})):
                return

    _is_unknown = False
    """Whether the last commit was not answered."""

    def _poll(self, most: int, deadline: float) -> list[tuple[int, V]]:
        if self._is_unknown:  # if it was carried out, the values before it may be gone
            number, commit = self._registry.newest_position(self.name)
            data = self._positions.read(number) or b""
            if commit and data.endswith(self._owner):
                self._committed, self._last = commit, data[:PACKED_BYTES]
            self._is_unknown = False
        return super()._poll(most, deadline)

    def _save(self, position: int, value: int) -> None:
        self._is_unknown = True
        number = self._committed.number + 1
        while True:
            commit = Commit(number, position, value)
            data = pack(commit)
            is_created, found = create_next(self._positions, number, data + self._owner, self._last)
            if is_created:
                break
            if found is None or not found.endswith(self._owner):
                raise FencedError(f"{self._place}: another process has opened or removed consumer {self.name!r}")
            number, self._last = number + 1, found[:PACKED_BYTES]  # an earlier commit was not answered, but carried out
        self._committed, self._last = commit, data
        self._is_unknown = False

    def _wait(self, timeout_s: float) -> None:
        self._watch.wait(min(timeout_s, self._poll_s))

    def _check_place(self) -> None:
        pass  # a commit notices it if another process has taken over

    def _check_kind(self) -> None:
        pass  # the cursor has done so

    def _seek(self, start: Start) -> None:
        before = self._committed
        try:
            self._start_at(start)
        except CompactedError:
            if self._committed != before:  # the value was there when this began
                self._save(before.position, before.value)
            raise
        self._read_up_to = self.position

    @property
    def _is_own(self) -> bool:
        return os.getpid() == self._process

    def _release(self) -> None:
        if self._is_own:  # otherwise the connections are those of the parent
            self._store.close()


def remove_remote_consumer(store: Store, name: str) -> None:
    """Remove a consumer. No process may use it."""
    try:
        Registry(store, StoredValues(store).objects.path.parent).remove(name)
    finally:
        store.close()
