# SPDX-License-Identifier: Apache-2.0
"""A cache of verified entries. It holds their bytes, so that each caller gets objects of its own."""

from __future__ import annotations

from collections import deque

CACHE_BYTES = 4 << 20
_MISSES = 4  # a span is cached when it accounts for this many of the last 48 misses
_OVERHEAD_BYTES = 140  # the memory for an index and a bytes object in a dict


class RecentEntries:
    """
    The marshalled entries of the spans that were asked for repeatedly. Not thread-safe.

    A full cache is emptied. Reloading the few spans in use is cheaper than tracking every use.

    Attributes:
        records: The entries by index.
        version: The ``WriterView.version`` for which they are valid.
        index_version: The ``EntryIndex.version`` for which they are valid.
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
        """Count a miss in the span that starts at this index, and return whether that span is now worth caching."""
        self._missed.append(span)
        return self._missed.count(span) >= _MISSES

    def add(self, first: int, records: list[bytes]) -> None:
        """Add consecutive entries, unless they alone exceed ``CACHE_BYTES``."""
        if (size := sum(map(len, records)) + _OVERHEAD_BYTES * len(records)) <= CACHE_BYTES:
            if self._size + size > CACHE_BYTES:
                self.records, self._size = {}, 0
            self._size += size
            self.records.update(enumerate(records, first))
