"""A store whose requests fail in every way in which a network can fail."""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence

from support.waiting import Period
from wal import StoreUnavailableError
from wal.stores import MemoryStore, Series


class UnreliableStore:
    """
    A store in memory that loses requests and answers, is slow, and carries out requests later, maybe a second time.

    Args:
        memory: Where the objects are.
        seed: For the random numbers.
    """

    timeout_s = 5.0

    def __init__(self, memory: MemoryStore, seed: int) -> None:
        self.name = "unreliable"
        self.random = random.Random(seed)
        self._memory = memory
        self._lock = threading.Lock()
        self._late: list[Callable[[], object]] = []

    def series(self, name: str) -> UnreliableSeries:
        return UnreliableSeries(self._memory.series(name), self)

    def close(self) -> None:
        pass

    def later(self, request: Callable[[], object]) -> None:
        with self._lock:
            self._late.append(request)

    def carry_out_a_late_request(self) -> None:
        with self._lock:
            request = self._late.pop(self.random.randrange(len(self._late))) if self._late else None
        if request:
            request()

    def disturb(self, running: Period) -> None:
        """Carry out late requests during a period, and some after it."""
        left = 100
        while running or (left := left - 1):
            self.carry_out_a_late_request()
            time.sleep(0.001)


class UnreliableSeries:
    max_bytes = 40_000
    poll_s = 0.001

    def __init__(self, series: Series, store: UnreliableStore) -> None:
        self._series = series
        self._store = store

    def create(self, number: int, data: bytes, after: bytes = b"") -> bool:
        luck = self._store.random.random()
        if luck < 0.05:
            self._store.later(lambda: self._series.create(number, data, after))
            raise StoreUnavailableError("the request is still on its way")
        if luck < 0.10:
            self._series.create(number, data, after)
            raise StoreUnavailableError("the answer was lost")
        if luck < 0.15:
            self._store.later(lambda: self._series.create(number, data, after))
        if luck > 0.9:
            time.sleep(0.001)
        return self._series.create(number, data, after)

    def read(self, number: int) -> bytes | None:
        if self._store.random.random() < 0.05:
            raise StoreUnavailableError("the answer was lost")
        return self._series.read(number)

    def numbers(self, start: int = 1) -> Iterator[int]:
        return self._series.numbers(start)

    def objects(self, start: int) -> Iterator[tuple[int, bytes]]:
        for number, data in self._series.objects(start):
            if self._store.random.random() < 0.02:
                raise StoreUnavailableError("the answer was cut off")
            yield number, data

    def delete(self, numbers: Sequence[int]) -> None:
        for number in numbers:
            if self._store.random.random() < 0.2:
                self._store.later(lambda number=number: self._series.delete([number]))  # type: ignore[misc]
            else:
                self._series.delete([number])
