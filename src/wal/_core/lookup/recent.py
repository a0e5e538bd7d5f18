# SPDX-License-Identifier: Apache-2.0
"""A cache of verified entries. It holds their bytes, so that each caller gets objects of its own."""

from __future__ import annotations

from collections import deque

CACHE_BYTES = 4 << 20
_MISSES = 4  # among the last 48
_OVERHEAD_BYTES = 140  # of an index and a bytes object in a dict


class RecentEntries:
    """
    The marshalled entries of the spans that were asked for repeatedly. Not thread-safe.

    A full cache starts over. Reloading the few spans in use is cheaper than tracking every use.

    Attributes:
        records: The entries by index.
        version: The state of the writer for which they are valid.
        index_version: That of the index.
    """

    def __init__(self, version: object = None, index_version: object = None) -> None:
        self.version, self.index_version = version, index_version
        self.records: dict[int, bytes] = {}
        self._size = 0
        self._missed: deque[int] = deque(maxlen=48)

    def get(self, lo: int, hi: int) -> list[bytes] | None:
        """Return a range of entries, if all of them are here."""
        records = self.records
        return [records[index] for index in range(lo, hi)] if all(map(records.__contains__, range(lo, hi))) else None

    def note_miss(self, span: int) -> bool:
        """Return whether the span that starts at this index is missed often enough to be worth adding."""
        self._missed.append(span)
        return self._missed.count(span) >= _MISSES

    def add(self, first: int, records: list[bytes]) -> None:
        """Add consecutive entries, unless they alone exceed the budget."""
        if (size := sum(map(len, records)) + _OVERHEAD_BYTES * len(records)) <= CACHE_BYTES:
            if self._size + size > CACHE_BYTES:
                self.records, self._size = {}, 0
            self._size += size
            self.records.update(enumerate(records, first))
