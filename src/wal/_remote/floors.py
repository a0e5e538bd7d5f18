# SPDX-License-Identifier: Apache-2.0
"""
How a process knows that an object is the last one of its log.

    Create ``floor/N`` before deleting anything below N. An object counts as the last, and a fence as effective, only
    if no floor is above it afterwards.

Without this rule, trimming can deceive a process in two ways:

* A listing that has several pages can miss the end of the log. Between two pages, the owner appends objects whose names
  belong on the first page, and deletes those that would have been on the second.
* An opener reads object 4 and then stalls, while the owner appends 5 to 9 and deletes everything below 8. The opener's
  fence gets the free number 5, where it stops nobody. If its next listing misses 8 and 9, the log has two owners.

In both cases the owner has created a floor first. So whoever lists the floors *after* finding an object, or after
creating a fence, sees one above it and starts again. A save needs no such check, because fences are never deleted.

A floor by itself never causes an error. These details ensure that, and keep the rule cheap:

1.  An owner finishes deleting below one floor, its own or an earlier owner's, before it creates the next. Otherwise a
    role that may not delete would pile up floors. It then keeps the newest ten, so that no listing misses them all.
2.  A floor can outlive its log, if the store is wiped or restored from a backup. It is a *leftover* if the log has no
    object at or above it, and a second listing shows the same floors. Readers ignore it, and the next owner deletes it.
3.  A busy owner could create floors faster than a distant reader checks them. So a reader that starts again accepts
    any object but a fence at or above the highest floor that it saw first. That object is not older than its call.
4.  If the store refuses floors, or lacks their series, the log works without them and is not protected. A full store
    must still be able to delete. A user's store may report a missing series like an outage. So if a kind of request
    for floors has never been answered, and fails five times while the log does answer, it counts as unsupported.

Release 0.7 creates no floors, and may share a log with this one. Two weaker checks exist only for that case: a listing
of a directory watches its mtime (``stores.directory``), and probing verifies its anchor (``objects``). Add no others.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeVar

from .._calls import raise_interrupt
from .._errors import StoreRefusedError, StoreUnavailableError, WALError
from .requests import RepeatedRequests, impatient
from .store import Store

KEPT_FLOORS = 10
"""A listing can miss the newest floors only if it has several pages, and outlasts this many trims."""

FIRST_ATTEMPTS = 5
"""How often a user's store may fail a request for floors that it has never answered."""

_T = TypeVar("_T")


class FloorsAbove(NamedTuple):
    """The numbers of the floors above an object, in ascending order. At most one of the two lists has any."""

    reached: Sequence[int] = ()
    """The log has reached at least the first of these, so the object is not the last one."""
    leftovers: Sequence[int] = ()


class Floors:
    """The floors of a log, whose objects are in ``log``. Thread-safe."""

    def __init__(self, store: Store, log: RepeatedRequests) -> None:
        self._log = log
        self._requests = _if_supported(lambda: RepeatedRequests(store.series("floor"), store.timeout_s))
        self._is_built_in = type(log.series).__module__.startswith("wal.")
        self._is_supported: dict[str, bool] = {}  # by the kind of request, once a user's store has shown it

    def above(self, number: int) -> FloorsAbove:
        """List the floors above an object. Call this after finding the object."""
        return self._classify(self._list(number + 1), number)

    def around_fence(self, number: int, trimmed: int) -> tuple[int, FloorsAbove]:
        """
        Do the same after creating a fence. Also return the floor whose deletions are unfinished, or 0.

        ``trimmed`` says how far the deletions have got.
        """
        floors = self._list(trimmed + 1)
        unfinished = max((floor for floor in floors if floor <= number), default=0)
        return unfinished, self._classify([floor for floor in floors if floor > number], number)

    def _classify(self, floors: list[int], number: int) -> FloorsAbove:
        """Tell whether the floors that a listing has found above an object are leftovers."""
        while floors and not self._log.numbers(floors[0]):
            before, floors = floors, self._list(number + 1)
            if floors == before:  # otherwise a trim may have hidden the objects from their listing
                return FloorsAbove(leftovers=floors)
        return FloorsAbove(reached=floors)

    def create(self, number: int, data: bytes) -> bool:
        """Create a floor, and return whether the store has accepted that. The same floor of another owner counts."""
        return self._request("create", lambda requests: requests.create(number, data)) is not None

    def discard_old(self, newest: int) -> None:
        """Try once to delete all but the last ten floors up to a number."""
        with suppress(StoreUnavailableError):  # the next trim makes up for it
            listed = self._request("list", lambda requests: list(requests.series.numbers())) or []
            self.discard([number for number in listed if number <= newest][:-KEPT_FLOORS])

    def discard(self, numbers: Sequence[int]) -> None:
        """Try once to delete floors, given in ascending order."""
        if numbers:
            self._request("delete", lambda requests: requests.discard_before(numbers[-1] + 1, numbers))

    def _list(self, start: int) -> list[int]:
        return self._request("list", lambda requests: requests.numbers(start)) or []

    def _request(self, kind: str, request: Callable[[RepeatedRequests], _T]) -> _T | None:
        """Return the result of a request, or ``None`` if the store does not support it: detail 4."""
        is_supported = self._is_built_in or self._is_supported.get(kind)
        if self._requests is None or is_supported is False:
            return None
        send = partial(request, self._requests)
        if is_supported:
            return _if_supported(send)
        for _ in range(FIRST_ATTEMPTS):
            with suppress(StoreUnavailableError), impatient(0):
                result = _if_supported(send)
                self._is_supported[kind] = True
                return result
            self._log.read(1)  # during a real outage, this waits or raises
        self._is_supported[kind] = False
        return None


def _if_supported(request: Callable[[], _T]) -> _T | None:
    """
    Return the result of a request for floors, or ``None`` if the store does not support it.

    A role may have permission only for the other series. A user's store with a table for each series was written before
    this one existed, and may answer its name with any exception.
    """
    try:
        return request()
    except Exception as error:
        raise_interrupt(error)
        if isinstance(error, WALError) and not isinstance(error, StoreRefusedError):
            raise
        return None
