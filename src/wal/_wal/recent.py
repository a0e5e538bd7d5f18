# SPDX-License-Identifier: Apache-2.0
"""A cache of verified entries. It holds their bytes, so that each caller gets objects of its own."""

from __future__ import annotations

from collections import deque

CACHE_BYTES = 4 << 20
_OVERHEAD_BYTES = 140  # of an index and a bytes object in a dict


class RecentEntries:
    """
    The marshalled entries of the spans that were asked for repeatedly. Not thread-safe.

    A full cache starts over. Reloading the few spans in use is cheaper than tracking every use.

    Attributes:
        version: What the entries are valid for.
    """

    def __init__(self, version: object = None) -> None:
        self.version = version
        self._records: dict[int, bytes] = {}
        self._size = 0
        self._missed: deque[int] = deque(maxlen=16)

    def get(self, lo: int, hi: int) -> list[bytes] | None:
        """Return a range of entries, if all of them are here."""
        try:
            return [self._records[index] for index in range(lo, hi)]
        except KeyError:
            return None

    def note_miss(self, span: int) -> bool:
        """Return whether the span that starts at this index has just been missed, too. Only then is it worth adding."""
        if span in self._missed:
            self._missed.remove(span)
            return True
        self._missed.append(span)
        return False

    def add(self, first: int, records: list[bytes]) -> None:
        """Add consecutive entries, unless they alone exceed the budget."""
        if (size := sum(map(len, records)) + _OVERHEAD_BYTES * len(records)) <= CACHE_BYTES:
            if self._size + size > CACHE_BYTES:
                self._records, self._size = {}, 0
            self._size += size
            self._records.update(enumerate(records, first))
