# SPDX-License-Identifier: Apache-2.0
"""
``wal.open`` at a URL: a log of values with one appending process.

Now and then, an append removes what ``keep`` does not ask for. That takes about 20 requests. Other threads continue.
"""

from __future__ import annotations

import math
import os
import threading
import time
import warnings
from collections.abc import Sequence
from functools import partial
from typing import TypeVar

from ..._codec.codec import Codec
from ..._disk.watch import Watch
from ..._engine.commit import MOST_BYTES, GroupCommit
from ..._engine.observer import Observer, log_afterwards
from ..._errors import EntryTooLargeError
from ..._remote.store import Store
from ..._remote.values import KINDS, Extent, StoredValues, ValueWriter
from ..._segment.batch import LOG
from ..._segment.batch import MOST_BYTES as MOST_VALUE_BYTES
from ..local.cursor import ValueCursor
from ..local.retention import Keep
from ..local.shared_writer import Written
from ..log import KEEP_ALL, Log, LogReader, Pending, advance
from .registry import Registered, Registry

V = TypeVar("V")

IDLE_CHECK_S = 9.0
"""
How often an owner that waits for values checks that it still is the owner. It may take another second until it looks at
the clock.
"""

REMOVAL_S = 60.0
"""How often an append removes what was consumed or is too old. Each time costs requests."""

KEPT_PART = 7 / 8
"""A log that has reached ``Keep.bytes`` is trimmed to this part of it."""


def read_remote_log(store: Store, codec: Codec[V] | None) -> LogReader[V]:
    """Open a log for reading. Its owner does not notice."""
    values = StoredValues(store)
    try:
        values.look()
    except BaseException:
        store.close()
        raise
    return LogReader(values.objects.path.parent, codec, values)


class RemoteLog(Log[V]):
    """
    A log in a store. Opening it takes it over: the previous owner gets ``FencedError`` when it appends.

    A forked child cannot use it.
    """

    _save_bytes = 16_000  # an object is worth deleting even if it is short, since reading it costs a request

    def __init__(
        self,
        store: Store,
        codec: Codec[V] | None,
        observer: Observer | None = None,
        metadata: bytes = LOG,
        keep: Keep = KEEP_ALL,
    ) -> None:
        try:
            self._values = ValueWriter(store, KINDS[metadata])
        except BaseException:
            store.close()
            raise
        LogReader.__init__(self, self._values.objects.path.parent, codec, self._values)
        self._observer = observer
        self._writer = None
        self._process = os.getpid()
        self._keep = keep
        self._refuses = keep.refuses
        self._room = 0
        self._look_s = max(Log._look_s, self._values.poll_s)
        self._next_look = 0.0
        self._most_bytes = math.inf if keep.bytes is None or keep.refuses else keep.bytes
        self._next_removal = 0.0 if keep.consumed or keep.seconds is not None else math.inf
        self._removal_lock = threading.RLock()  # reentrant, for a signal handler that interrupts its owner
        self._watches: list[Watch] = []
        self._appended = threading.Condition()
        self._longest_value = min(MOST_VALUE_BYTES, self._values.max_bytes - 4)
        self._registry = Registry(store, self.path)
        self._committed: dict[str, int] = {}
        self._applied: dict[str, int] = {}
        """The position of a state machine, which is like that of a consumer."""
        self._group_bytes = keep.group_bytes(min(MOST_BYTES, self._values.max_bytes))
        self._commits = GroupCommit(
            store.name, None, self._write_group, self._values.log.error_after, most_bytes=self._group_bytes
        )

    def append(self, value: V) -> int:
        return self._submit([self._encode_one(value)]).wait().start

    def _check_size(self, data: list[bytes]) -> None:
        size, limit = _size(data), self._values.max_bytes
        if size > limit:
            name = self._values.objects.name
            reason = f"{size:,} bytes of values exceed the {limit:,} that {name} accepts at once; split them"
            raise EntryTooLargeError(size, limit, reason)

    def _submit(self, data: list[bytes]) -> Pending:
        self._check_size(data)
        size = _size(data)
        if self._keep != KEEP_ALL:
            self._commits.call(self._commits.check_open)
            if self._refuses:
                self._reserve(data)
            log_afterwards(self._remove_if_due, size)
        return Pending(self._commits.submit(data, size, True, advance))

    def _write(self, values: Sequence[bytes], size: int) -> Written:
        written = self._values.commit(values)
        for watch in self._watches:
            watch.notify()
        with self._appended:
            self._appended.notify_all()
        return written

    def _wait(self, cursor: ValueCursor, timeout_s: float) -> bool:
        with self._appended:  # nobody else appends, so this need not ask the store
            return self._appended.wait_for(
                lambda: self._is_closed or not self._is_end(cursor.next_index), min(timeout_s, IDLE_CHECK_S)
            )

    def _new_watch(self) -> Watch:
        # Nobody else appends, so this need not ask the store.
        watch = Watch(None)
        self._watches = [*(watch for watch in self._watches if not watch.is_closed), watch]
        return watch

    def _look(self) -> object:
        return self._values.log.checked_s_ago() > IDLE_CHECK_S  # so that a waiting thread calls _check

    def _is_end(self, index: int) -> bool:
        return index > self.last_index

    def _check(self) -> None:
        self._commits.call(self._commits.check_open)
        if self._values.log.checked_s_ago() > IDLE_CHECK_S:
            self._commits.between_groups(self._values.log.check_owner, must_succeed=True)

    # ------------------------------------------------------------------------------------------------- remove

    def trim(self, before: int) -> int:
        """
        Delete the objects that have only values before an index.

        Returns:
            The new ``first_index``, which may be lower than ``before``.
        """
        self._commits.call(self._commits.check_open)
        self._remove(before)
        return self.first_index

    def _remove_if_due(self, size: int) -> None:
        """Remove old values if the last time was long ago, or if the log would be too long."""

        def is_due() -> bool:
            return time.monotonic() >= self._next_removal or self._values.size + size > self._most_bytes

        if is_due():
            with self._removal_lock:
                if is_due():  # otherwise another thread has just done it
                    self._next_removal = max(self._next_removal, time.monotonic() + REMOVAL_S)
                    self._try_to_remove()

    def _remove(self, before: int | None) -> bool:
        with self._removal_lock:
            while True:
                registered = self._registry.read()
                first = self._first_to_keep(before, registered)
                if first is None:
                    break
                self._values.look()  # raises FencedError if another process has taken over
                # That may also happen just now. So the start never goes back.
                if self._registry.replace(registered, start=max(first.index_before + 1, registered.start)):
                    self._commits.between_groups(partial(self._values.trim, first), must_succeed=True)
                    break
            self._values.delete_trimmed()
        if self._commits.closed:
            self._values.close()  # the last request has opened a connection again
        return False

    def _first_to_keep(self, before: int | None, registered: Registered) -> Extent | None:
        """Return the first object that must stay, or ``None`` if all must."""
        if before is None and (self._keep.consumed or self._applied):
            self._committed = self._registry.committed(registered) | self._applied
            before = min(self._committed.values(), default=-1) + 1
        newest = self._values.extent()
        oldest_s = -math.inf if self._keep.seconds is None else time.time() - self._keep.seconds
        needless_bytes = newest.written_bytes - KEPT_PART * self._most_bytes

        def can_go(extent: Extent) -> bool:
            if before is not None:
                return extent.last_index < before
            return extent.number < newest.number and (extent.time_s < oldest_s or extent.bytes_before < needless_bytes)

        if before is not None and before <= newest.first_index:
            return None
        first = self._values.first_to_keep(can_go)
        return first if first.index_before >= newest.first_index else None

    def _find_room(self, size: int) -> bool:
        self._commits.call(self._commits.check_open)  # another thread may have closed the log meanwhile
        if self._free_bytes() < size and time.monotonic() >= self._next_look:
            self._next_look = time.monotonic() + self._look_s
            self._remove(None)
        room = self._free_bytes()
        self._room = min(room, max(size, int(self._keep.bytes or 0) // 100))
        return room >= size

    def _free_bytes(self) -> int:
        """Return how many bytes can still be appended, up to a hundredth of the limit."""
        under_way = sum(save.size for save in self._commits.saves[1:])
        return int((self._keep.bytes or 0) * 0.99) - self._values.size - under_way

    def _positions(self) -> dict[str, int]:
        return self._committed

    def _remove_applied(self, before: int) -> None:
        self._applied = {"": before - 1}
        self._try_to_remove()

    def _end_followers(self) -> None:
        super()._end_followers()
        if os.getpid() == self._process:  # in a forked child, nobody may ever release the lock
            with self._appended:
                self._appended.notify_all()

    def _release(self) -> None:
        self._values.close()

    def __del__(self) -> None:
        if hasattr(self, "_commits") and not self._commits.closed and os.getpid() == self._process:
            reason = f"the log {self._values.objects.name} was not closed"
            warnings.warn(reason, ResourceWarning, stacklevel=2)


def _size(data: list[bytes]) -> int:
    """Return the length of values with their lengths."""
    return sum(map(len, data)) + 4 * len(data)
