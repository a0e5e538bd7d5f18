"""An in-memory store that counts its requests and injects failures."""

from __future__ import annotations

from typing import Any

from wal.stores import MemoryStore


class FailingSeries:
    """Passes requests on, after ``before(request, number)``, which may raise."""

    def __init__(self, series: Any, store: FailingStore) -> None:
        self._series = series
        self._store = store
        self.max_bytes = store.max_bytes
        self.poll_s = 0.01

    def __getattr__(self, request: str) -> Any:
        def call(number: Any = 1, *arguments: Any) -> Any:
            self._store.before(request, number)
            answer = getattr(self._series, request)(number, *arguments)
            return self._store.after(request, answer)

        return call


class FailingStore(MemoryStore):
    """A store in memory that counts its requests and can fail."""

    max_bytes = 1 << 20

    def __init__(self) -> None:
        super().__init__()
        self.requests = 0
        self.timeout_s = 0.0

    def series(self, name: str) -> Any:
        return FailingSeries(super().series(name), self)

    def before(self, request: str, number: int) -> None:
        self.requests += 1

    def after(self, request: str, answer: Any) -> Any:
        return answer

    def clone(self):
        """Return a store with the objects that exist now, as a crash of the writer would leave them."""
        clone = MemoryStore()
        for name, series in self._series.items():
            for number, data in series.objects(1):
                clone.series(name).create(number, data)
        return clone
