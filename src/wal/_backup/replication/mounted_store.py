# SPDX-License-Identifier: Apache-2.0
"""
A ``file://`` replica whose volume may be unmounted.

A ``DirectoryStore`` takes a missing directory for an empty store, and creates it at the first write. A replicator would
so start a second backup in the mount point, on the wrong disk. These classes turn a missing directory into an outage.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from ..._disk.system import status
from ..._errors import StoreUnavailableError
from ..._remote.store import ProbedSeries, Series, Store
from ..._remote.stores.directory import DirectorySeries, DirectoryStore, create_root
from ..._runtime.interrupts import raise_interrupt

GONE = "the replica's directory is gone. Check that its volume is mounted. For a new replica, create the directory"


def is_missing(store: DirectoryStore) -> bool:
    """Return whether the directory is known not to exist. Any other error is for the store's requests to report."""
    try:
        status(Path(store.name))
    except OSError as error:
        raise_interrupt(error)
        return isinstance(error, FileNotFoundError)
    return False


class MountedStore(Store):
    """
    A ``DirectoryStore`` that is unavailable while its directory is missing, once that has existed.

    Args:
        has_existed: Whether that is known already.
    """

    def __init__(self, store: DirectoryStore, *, has_existed: bool) -> None:
        self.name, self.timeout_s = store.name, store.timeout_s
        self._store, self._has_existed = store, has_existed

    def series(self, name: str) -> Series:
        series = self._store.series(name)
        return _MountedSeries(series, self._check) if isinstance(series, DirectorySeries) else series

    def create_if_new(self) -> None:
        """
        Create the directory of a new replica. This must precede its ``copied-*`` file.

        A crash can tear that file, which then counts as a sign of an upload. Without the directory, the next replicator
        would refuse to start.
        """
        if not self._has_existed and is_missing(self._store):
            create_root(Path(self.name))

    def _check(self) -> None:
        if not is_missing(self._store):
            self._has_existed = True
        elif self._has_existed:
            raise StoreUnavailableError(f"{self.name}: {GONE}")


class _MountedSeries(ProbedSeries):
    def __init__(self, series: DirectorySeries, check: Callable[[], None]) -> None:
        self.max_bytes, self.poll_s = series.max_bytes, series.poll_s
        self._series, self._check = series, check

    @contextmanager
    def _mounted(self) -> Iterator[DirectorySeries]:
        self._check()
        yield self._series
        self._check()  # if the volume has gone meanwhile, the answer was about the empty mount point

    def create(self, number: int, data: bytes, after: bytes = b"") -> bool:
        with self._mounted() as series:
            return series.create(number, data, after)

    def has(self, number: int, prefix: bytes = b"") -> bool:
        with self._mounted() as series:
            return series.has(number, prefix)

    def read(self, number: int) -> bytes | None:
        with self._mounted() as series:
            return series.read(number)

    def numbers(self, start: int = 1) -> Iterator[int]:
        with self._mounted() as series:
            return series.numbers(start)

    def delete(self, numbers: Sequence[int]) -> None:
        with self._mounted() as series:
            series.delete(numbers)

    def check_vacant(self) -> None:
        with self._mounted() as series:
            series.check_vacant()

    def sweep(self, last: int) -> None:
        with self._mounted() as series:
            series.sweep(last)
