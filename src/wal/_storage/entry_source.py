# SPDX-License-Identifier: Apache-2.0
"""``EntrySource``: the protocol for reading entries by index."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol, TypeVar, runtime_checkable

from .._errors import CompactedError, UnavailableError
from .._wal.records import EntryT, LogEntry, entry_size

EntryT_co = TypeVar("EntryT_co", bound=LogEntry, covariant=True)


@runtime_checkable
class EntrySource(Protocol[EntryT_co]):
    """Random access to consecutive entries, as a Raft library needs."""

    @property
    def first_index(self) -> int:
        """The index of the first entry, or of the next one if there is none."""

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of the newest snapshot if no entry follows it."""

    def entry(self, index: int) -> EntryT_co:
        """Return one entry. Raise ``CompactedError`` or ``UnavailableError`` if it is not there."""

    def entries(self, lo: int, hi: int, max_size: int | None = None) -> Sequence[EntryT_co]:
        """
        Return the entries from ``lo`` up to, but not including, ``hi``.

        Args:
            lo: At least ``first_index``, or ``CompactedError`` must be raised.
            hi: At most ``last_index + 1``, or ``UnavailableError`` must be raised.
            max_size: A limit on the total ``size()`` of the entries, in bytes. The first entry is always returned.
        """


def check_range(lo: int, hi: int, first: int, last: int) -> None:
    """Raise unless a source with the entries from ``first`` to ``last`` has those that ``entries(lo, hi)`` asks for."""
    if lo > hi:
        raise ValueError(f"there are no entries from {lo} to {hi}")
    if lo < first:
        raise CompactedError(lo, f"entry {lo} was removed; the first one is {first}")
    if hi > last + 1:
        raise UnavailableError(hi - 1, f"entry {hi - 1} has not been appended; the last one is {last}")


def limited(entries: Iterable[EntryT], max_size: int | None) -> list[EntryT]:
    """Return the first entries, up to this many bytes in total, but at least one."""
    if max_size is None:
        return list(entries)
    found: list[EntryT] = []
    size = 0
    for entry in entries:
        size += entry_size(entry)
        if size > max_size and found:
            break
        found.append(entry)
    return found
