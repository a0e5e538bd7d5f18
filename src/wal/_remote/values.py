# SPDX-License-Identifier: Apache-2.0
"""
Logs of values in a store. Those of ``wal.open`` are such logs, and a storage is one of records (see ``storage``).

A group commit is one object, with one batch (see ``_log.batch``). Each object also says which values the log has, and
where. So the last object is enough to open the log, and a binary search finds any value. Trimming creates an object
without values that says where the log starts now, and then deletes what is before that.
"""

from __future__ import annotations

import math
import os
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple, TypeVar

from .._errors import (
    CompactedError,
    CorruptionError,
    FencedError,
    StoreUnavailableError,
    WALClosedError,
    WALExistsError,
)
from .._log.local.cursor import ValueCursor
from .._log.local.shared_writer import Written
from .._segment.batch import LOG, MAKERS, STATE_MACHINE, pack, unpack
from .log import LogObject, LogObjects, open_log
from .store import Store

KINDS = {metadata: f"log of {maker}" for metadata, maker in MAKERS.items()}
"""What a store with a log contains, for its first object."""

PACK_BYTES = 8 << 10
"""A batch has at most this many bytes besides its values and their lengths."""

RECENT_BYTES = 8 << 20
"""An owner remembers about this many bytes of what it has written last."""

OBJECT_BYTES = 200
"""About what an object takes up besides its records."""

LIST_S = 60.0
"""
A cursor at the end asks for the next object, and not for a list, which costs ten times as much. But if that object was
created and trimmed meanwhile, only a list shows that there are others. So it asks for one after this time.
"""

FEW = 3
"""It also asks for a list after it has found this many objects one by one."""


class Extent(NamedTuple):
    """Which values a log has, and where they are."""

    number: int = 0
    """The last object that was written for values, or by ``trim``."""
    last_index: int = 0
    first_index: int = 1
    start: int = 1
    """The object with the first value, or one before it that still exists."""
    written_bytes: int = 0
    """The length of all objects up to ``number``, also of deleted ones."""
    trimmed_bytes: int = 0
    """The length of those before ``start``."""
    time_s: int = 0
    """When ``number`` was written, in seconds since 1970."""
    index_before: int = 0
    """The index of the last value before ``number``."""
    bytes_before: int = 0
    """The length of all objects before ``number``."""
    note: Any = None
    """What the application says about the log up to here: a storage about its newest snapshot, for example."""

    @classmethod
    def of(cls, found: LogObject) -> Extent:
        """Return which values there were when an object was written."""
        return cls(*found.data)

    def next(self) -> Extent:
        """Return the extent with the next object, which has nothing yet."""
        return self._replace(number=self.number + 1, index_before=self.last_index, bytes_before=self.written_bytes)


class StoredValues:
    """
    Finds the values of a log, and changes nothing. Thread-safe.

    Args:
        store: The store.
        kinds: What the log may contain. The records of a queue mean nothing to most readers.

    Attributes:
        poll_s: How often to look for new values.
        awaited: The number of the next object, as far as a cursor knows.
    """

    def __init__(self, store: Store, kinds: Sequence[str] = (KINDS[LOG], KINDS[STATE_MACHINE])) -> None:
        self.objects = LogObjects(store)
        self.poll_s = self.objects.requests.series.poll_s
        self.awaited = 1
        self._store = store
        self._kinds = kinds

    def look(self) -> Extent:
        """
        Ask the store which values there are.

        Raises:
            WALNotFoundError: There is no log.
            WALExistsError: There is something else.
        """
        return self.extent_of(self.objects.read_last())

    def extent_of(self, last: LogObject) -> Extent:
        """Return what an object says about the log. Raise ``WALExistsError`` if the log is of another kind."""
        if last.kind not in self._kinds:
            reason = f"there is a {last.kind} here, and not a {self._kinds[0]}"
            raise WALExistsError(self.objects.path.parent, reason)
        return Extent.of(last)

    def look_ahead(self) -> object:
        """Return something else than before if there may be new values. This takes one request."""
        number = self.awaited
        return number, self.objects.find(number) is not None, time.monotonic() // LIST_S

    def extent(self) -> Extent:
        """Return which values there are."""
        return self.look()

    @property
    def first_index(self) -> int:
        """The index of the first value that is there, or of the next one if there is none."""
        return self.extent().first_index

    @property
    def last_index(self) -> int:
        """The index of the last value, or 0."""
        return self.extent().last_index

    def cursor(self, next_index: int) -> StoredCursor:
        """Return a cursor that starts at a value."""
        return StoredCursor(self, next_index)

    def cursor_at(self, number: int) -> StoredCursor:
        """Return a cursor that starts at an object. See ``read`` for the errors."""
        cursor = StoredCursor(self, 1)
        cursor.add(self.read(number))
        return cursor

    def read(self, number: int) -> LogObject:
        """
        Return an object that is no fence.

        Raises:
            CompactedError: It was trimmed.
        """
        found = self.objects.find(number)
        if found is not None and not found.fence:
            return found
        if number >= self.look().start:  # otherwise a late request may have created a fence there
            raise self.objects.missing(number)
        raise CompactedError(0, f"{self.objects.name}: object {number} was trimmed")

    def close(self) -> None:
        """Close all connections."""
        self._store.close()

    def find(self, index: int) -> LogObject | Extent:
        """
        Return the object with a value, or the extent of the log if it ends before the value.

        Raises:
            CompactedError: The value was trimmed.
        """
        extent = self.extent()
        while True:
            if index < extent.first_index:
                reason = f"{self.objects.name}: value {index} was trimmed. The log starts at {extent.first_index}"
                raise CompactedError(index, reason)
            if index > extent.last_index:
                return extent
            try:
                found = self.search(extent, lambda at: -1 if at.last_index < index else int(at.index_before >= index))
                if found:
                    return found
                raise CorruptionError(self.objects.path, 0, f"no object has value {index}")
            except CorruptionError:
                before, extent = extent, self.look()
                if extent.start == before.start:  # otherwise the object was trimmed meanwhile
                    raise

    def search(self, extent: Extent, compare: Callable[[Extent], int]) -> LogObject | None:
        """
        Return the object that is wanted, by binary search, or ``None`` if it would come after all others.

        Args:
            extent: Which values there are.
            compare: Gets the extent of the log up to an object. Returns a negative number if the wanted object comes
                later, 0 if it is this one, and a positive number if it is this one or an earlier one.
        """
        low, high, wanted = extent.start, extent.number, None
        middle = high  # most readers want the last values
        while low <= high:
            found = self.objects.read(middle)
            at = Extent.of(found)  # of a fence, that is the object before it
            side = -1 if at.number < low else compare(at)
            if side < 0:
                low = middle + 1
            else:
                wanted, high = found if at.number == middle else self.objects.read(at.number), at.number - 1
                if not side:
                    break
            middle = (low + high) // 2
        return wanted


_FoundT = TypeVar("_FoundT", LogObject, LogObject | None)


class StoredCursor(ValueCursor):
    """
    A place in a log in a store.

    Attributes:
        time_ns: When the values that were read last were appended, in nanoseconds since 1970.
        next_number: The number of the next object to read; 0 if that is not known.
        note: What the application says about the log up to the object that was read last.
    """

    def __init__(self, values: StoredValues, next_index: int) -> None:
        super().__init__(next_index)
        self.time_ns = 0
        self.next_number = 0
        self.note: Any = None
        self._values = values
        self._last_index = 0  # of the last value before the next object
        self._objects: Iterator[LogObject] | None = None
        self._left = 0  # how many objects to ask for one by one
        self._list_at = 0.0
        self._woken: SimpleQueue[None] = SimpleQueue()  # unlike an Event, a signal handler can use it
        self.recheck_s = max(LIST_S, values.poll_s)

    def _read_save(self) -> bool:
        try:
            found = self._next_object()
        except CorruptionError:
            self._objects = None
            if not self.next_number:
                raise
            extent = self._values.look()
            if extent.start <= self.next_number and extent.first_index <= self._last_index + 1:
                raise
            self.next_number = 0  # the object was trimmed, so find the next value again
            return True
        if found is not None:
            self.add(found)
        return found is not None

    @property
    def path(self) -> Path:
        """The name of the object that was read last, for errors."""
        return self._values.objects.path / str(self.next_number - 1)

    def add(self, found: LogObject) -> None:
        """Continue with the values of an object."""
        self.next_number = found.number + 1
        if not found.fence:
            extent = Extent.of(found)
            self._last_index, self.note = extent.last_index, extent.note
            if found.records and self._last_index >= self.next_index:
                batch = unpack(found.records)
                self.time_ns = batch.time_ns
                self._batches.append((batch.first, batch.values))
            elif not found.records:  # the last values before it may be lost
                self.next_index = max(self.next_index, self._last_index + 1)

    def _next_object(self) -> LogObject | None:
        """Return the next object, or ``None`` if there is none yet."""
        if not self.next_number:
            found = self._values.find(self.next_index)
            if isinstance(found, LogObject):
                return found
            self.next_number, self._last_index = found.number + 1, found.last_index
        if self._objects is None and self._left and time.monotonic() < self._list_at:
            following = self._values.objects.find(self.next_number)
            self._left -= 1
        else:
            if self._objects is None:
                self._objects = self._values.objects.objects(self.next_number)
                self._list_at = time.monotonic() + LIST_S
            following = next(self._objects, None)
        if following is None:
            self._objects = None
            self._left = FEW
            self._values.awaited = max(self._values.awaited, self.next_number)
        else:
            extent = Extent.of(following)
            if self._last_index != (extent.last_index if following.fence else extent.index_before):
                # A late request has created a fence where an object was trimmed.
                raise self._values.objects.missing(self.next_number - 1)
        return following

    def wait(self, timeout_s: float) -> bool:
        """See ``ValueCursor``. This asks for one object only, which is cheaper than a list."""
        series, end = self._values.objects.requests.series, time.monotonic() + timeout_s
        while self.next_number and (left := end - time.monotonic()) > 0:
            with suppress(Empty):
                self._woken.get(timeout=min(series.poll_s, left))
                return True
            with suppress(StoreUnavailableError):
                if series.read(self.next_number) is not None:
                    return True
        return not self.next_number

    def wake(self) -> None:
        self._woken.put(None)

    def close(self) -> None:
        self._objects = None


class RecentObjects(LogObjects):
    """
    The objects of an owner. It remembers what it has written last, and need not ask the store for that.

    Attributes:
        fence: That of the owner, as long as it is one. Then reading an object of another one raises ``FencedError``.
    """

    fence: LogObject | None = None

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self._recent: dict[int, LogObject] = {}
        self._size = 0

    def remember(self, made: LogObject) -> None:
        """Keep an object in memory, and forget old ones."""
        self._recent[made.number] = made
        self._size += len(made.records) + PACK_BYTES
        while self._size > RECENT_BYTES:
            self._size -= len(self._recent.pop(next(iter(self._recent))).records) + PACK_BYTES

    def find(self, number: int) -> LogObject | None:
        return self._recent.get(number) or self._check(super().find(number))

    def _check(self, found: _FoundT) -> _FoundT:
        if found and self.fence and found.number > self.fence.number and found.owner != self.fence.owner:
            raise FencedError(f"{self.name}: {self.opener(found)} has taken over the log")
        return found

    def objects(self, start: int) -> Iterator[LogObject]:
        is_end = False
        while not is_end:
            while found := self._recent.get(start):
                yield found
                start += 1
            is_end = True
            for found in super().objects(start):
                yield self._check(found)
                start += 1
                is_end = False  # more may have been written meanwhile


class ValueWriter(StoredValues):
    """
    Takes over a log, or creates it, and appends values. See ``open_log`` for the errors.

    If ``commit`` or ``trim`` raises, the log must be opened again. Only one thread may call them at a time.

    Args:
        store: The store.
        kind: What a new log contains.
        metadata: Bytes to keep with a new log.
        owner: The owner's name, if this opens its log again after an error; by default a new one.
        check: See ``open_log``.
    """

    def __init__(
        self,
        store: Store,
        kind: str = KINDS[LOG],
        metadata: bytes = b"",
        *,
        owner: str = "",
        check: Callable[[LogObject], object] = lambda last: None,
    ) -> None:
        # Any log of events can get a state, and remains what it is.
        super().__init__(store, [kind, KINDS[LOG]] if kind == KINDS[STATE_MACHINE] else [kind])
        self.objects: RecentObjects = RecentObjects(store)
        self._process = os.getpid()
        self._is_closed = False
        new = LogObject(1, owner or secrets.token_hex(8), kind, data=Extent(), records=metadata)
        self.log = open_log(store, new, lambda last: (self.extent_of(last), check(last)))
        self.objects.fence = self.log.fence
        self._extent = self.extent_of(self.log.fence)
        self.max_bytes = self.log.max_bytes - PACK_BYTES
        """The most bytes of values and their lengths, 4 bytes for each, in a commit."""

    def extent(self) -> Extent:
        """Return which values there are. The owner knows that until it is closed."""
        if os.getpid() != self._process:
            raise WALClosedError(f"{self.objects.name} was opened by the parent of this process")
        return self.look() if self._is_closed else self._extent

    def close(self) -> None:
        """Close all connections."""
        self._is_closed, self.objects.fence = True, None
        super().close()

    def commit(self, values: Sequence[bytes], note: Any = None) -> Written:
        """Append values. When this returns, they are durable. ``note`` replaces that of the extent."""
        started, extent = time.perf_counter(), self._extent.next()
        first = extent.last_index + 1
        batch = pack(self.log.next_number, first, time.time_ns(), values)
        self._append(batch, extent._replace(last_index=extent.last_index + len(values), note=note or extent.note))
        return Written(first, len(batch), 0.0, time.perf_counter() - started)

    @property
    def size(self) -> int:
        """How many bytes the objects of the log have, from the first value on."""
        return self._extent.written_bytes - self._extent.trimmed_bytes

    def first_to_keep(self, can_go: Callable[[Extent], bool]) -> Extent:
        """
        Return the extent up to the first object that must stay, which may be the next one to be written.

        Args:
            can_go: Says whether an object can go, from the extent up to it. Then all before it can go, too.

        Raises:
            FencedError: Another process has taken over the log.
        """
        extent = self._extent
        try:
            found = self.search(extent, lambda at: -1 if can_go(at) else 1)
        except CorruptionError:
            self.look()  # raises FencedError if a new owner has trimmed it
            raise
        return Extent.of(found) if found else extent.next()

    def trim(self, first: Extent) -> None:
        """Say that the log starts with an object. ``delete_trimmed`` deletes what is before that."""
        extent = self._extent.next()._replace(first_index=first.index_before + 1, start=first.number)
        self._append(b"", extent._replace(trimmed_bytes=first.bytes_before))

    def _append(self, batch: bytes, extent: Extent) -> None:
        written_bytes = extent.written_bytes + len(batch) + OBJECT_BYTES
        time_s = max(extent.time_s, math.ceil(time.time()))  # if the clock is set back, new values must not look old
        extent = extent._replace(number=self.log.next_number, written_bytes=written_bytes, time_s=time_s)
        self.log.append(batch, extent)
        self.objects.remember(self.log.last)
        self._extent = extent

    def delete_trimmed(self) -> None:
        """Delete the objects before the start of the log. One thread at a time may call this, also during a commit."""
        self.log.trim(self._extent.start)
