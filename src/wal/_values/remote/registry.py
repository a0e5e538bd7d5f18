# SPDX-License-Identifier: Apache-2.0
"""
The consumers of a log in a store, and what its owner may delete.

Each consumer has a series of positions, and the newest one counts. But the owner must know which consumers there are,
and none may start at a value that is about to be deleted. In a directory, a lock ensures that. Here, they agree in a
series of *lists*, and the newest one counts, too::

    {"start": 1000, "consumers": ["search", "shipper"]}

The owner has decided that the log starts with value 1000.

Who wants to change the list reads the newest one, and creates the next one. If somebody was faster, it starts again
with the list of that one. So there is an order of all changes, without a lock and without a clock:

1.  A new consumer reads the list, creates a position that is not before ``start``, and then puts its name on the list.
    Only then does it read anything.
2.  The owner reads the list, then the positions, and then creates a list with the new ``start``. That fails if a
    consumer was added meanwhile. Only then does the owner delete anything. ``start`` never goes back, since a previous
    owner may still do the same.
3.  A consumer that goes back to an earlier value does the same as a new one, although its name is on the list.
4.  To remove a consumer, create a last position that says so, and then take it off the list. The owner ignores it from
    the first step on. A process that still uses it finds the number of its next position taken.
5.  If nobody knows whether a list was created, it may be. So a consumer that could not be opened may hold back the log
    until it is opened, or removed.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from ..._errors import CompactedError, CorruptionError, FencedError
from ..._remote.objects import LogObject
from ..._remote.requests import RepeatedRequests
from ..._remote.store import Store
from ..bookmark import BOOKMARK_BYTES, Bookmark, Start, check_name

KEPT = 100
"""
How many old objects are kept, so that a process that has slept finds the next number taken. If it sleeps for longer, it
finds that the object before is gone.
"""

REMOVED = b"removed"
"""The last position of a consumer that was removed."""


class Registered(NamedTuple):
    """A list: its number, the first value of the log, the names of the consumers, and what the object begins with."""

    number: int = 0
    start: int = 1
    names: Sequence[str] = ()
    head: bytes = b""
    clock: str = ""
    """The state of the writer's ``ExpiryClock``, so that its successor knows of clock jumps too."""


class Registry:
    """Reads and changes the list of consumers. Thread-safe."""

    def __init__(self, store: Store, path: Path) -> None:
        self._store = store
        self._path = path
        self._lists = RepeatedRequests(store.series("registry"), store.timeout_s)

    def read(self) -> Registered:
        """Return the newest list."""
        number, data = _read_newest(self._lists)
        if not number:
            return Registered()
        found = LogObject.decode(self._path / "registry", number, data)
        return Registered(
            number, found.data["start"], found.data["consumers"], found.start, found.data.get("clock", "")
        )

    def replace(self, old: Registered, **changes: object) -> bool:
        """Create the next list with some changes. Return ``False`` if somebody else was faster: read it again."""
        new = old._replace(number=old.number + 1, **changes)  # type: ignore[arg-type]
        data = {"start": new.start, "consumers": new.names}
        if new.clock:
            data["clock"] = new.clock
        encoded = LogObject(new.number, secrets.token_hex(8), data=data).encode()
        return _create_next(self._lists, new.number, encoded, old.head)[0]

    def positions(self, name: str) -> RepeatedRequests:
        """Return the positions of a consumer."""
        check_name(name)
        return RepeatedRequests(self._store.series(f"consumers/{name}"), self._store.timeout_s)

    def newest_position(self, name: str) -> tuple[int, Bookmark | None]:
        """
        Return the number of the newest position of a consumer, or 0, and what it says: nothing if that was removed.

        Raises:
            CorruptionError: It is damaged.
        """
        number, data = _read_newest(self.positions(name))
        if not number or data == REMOVED:
            return number, None
        commit = Bookmark.decode(data[:BOOKMARK_BYTES])
        if commit is None:
            path = self._path / "consumers" / name / str(number)
            raise CorruptionError(path, 0, "this position is damaged. Call remove_consumer(), and restart the consumer")
        return number, commit

    def committed(self, registered: Registered) -> dict[str, int]:
        """Return the index of the last value that each consumer has committed; 0 if that is damaged."""
        found = {}
        for name in registered.names:
            try:
                _, commit = self.newest_position(name)
            except CorruptionError:
                commit = Bookmark(0, 0, 0)
            if commit:
                found[name] = commit.position
        return found

    def add_all(self, start: int, positions: dict[str, int]) -> None:
        """Add consumers to a log that nobody can open yet. Others may wait for it already."""
        for name, position in positions.items():
            number = self.newest_position(name)[0] + 1
            self.positions(name).create(number, Bookmark(number, position, 0).encode() + secrets.token_hex(8).encode())
        while not self.replace(found := self.read(), start=start, names=sorted({*found.names, *positions})):
            pass  # another consumer has come, or an earlier copy was still doing the same

    def remove(self, name: str) -> None:
        """Remove a consumer. Raise ``FileNotFoundError`` if there is none with this name."""
        positions = self.positions(name)
        while True:
            registered = self.read()
            if name not in registered.names:
                raise FileNotFoundError(f"{self._store.name} has no consumer {name!r}")
            number, data = _read_newest(positions)
            if data != REMOVED:
                positions.create(number + 1, REMOVED)
            elif self.replace(registered, names=[other for other in registered.names if other != name]):
                positions.discard_before(number)
                return


class RemotePosition:
    """
    The ``ConsumerPosition`` for a store. It takes over the name, but not the log.

    Opening creates a position too, so another process with the name finds its next number taken: ``FencedError``.
    """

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
        """Commit a position so that the writer sees it before it deletes anything: rules 1 and 3."""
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
            is_created, found = _create_next(self._series, number, data + self._owner, previous)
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


def _read_newest(series: RepeatedRequests) -> tuple[int, bytes]:
    """Return the newest object of a series and its number, or 0."""
    while numbers := series.numbers():
        data = series.read(numbers[-1])
        if data is not None:
            return numbers[-1], data
    return 0, b""


def _create_next(series: RepeatedRequests, number: int, data: bytes, after: bytes) -> tuple[bool, bytes | None]:
    """Create the next object of a series, as ``RepeatedRequests.create`` does. Now and then, delete old ones."""
    is_created, found = series.create(number, data, after)
    if is_created and number % KEPT == 0:
        series.discard_before(number - KEPT)
    return is_created, found
