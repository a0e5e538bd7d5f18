# SPDX-License-Identifier: Apache-2.0
"""
Delete the restore points that are older than ``keep_s``, and other garbage, beside the points that are being added.

Finding the oldest point to keep and its blobs takes reading many points. So an owner remembers a hundred of its own,
and searches the store only while it has points of earlier owners.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager
from functools import partial
from itertools import takewhile

from .._deprecation import old_replicas
from .._engine.expiry import stored_cutoff
from .._engine.logger import attributes, logger
from .._errors import CorruptionError, StoreRefusedError, StoreUnavailableError
from .._remote.store import Store
from .._remote.values import ValueWriter
from .capture import Capture
from .points import BLOB_BITS, Manifest, Point, Points
from .snapshot_uploads import Spawn
from .uploads import Uploads

BUDGET_S = 0.25
"""How long a point waits for the deletions that follow it."""


class Expiry:
    """The retention of a replica. Without ``spawn``, ``tidy`` deletes everything before it returns."""

    def __init__(
        self,
        capture: Capture,
        store: Store,
        points: Points,
        uploads: Uploads,
        keep_s: float | None,
        spawn: Spawn | None,
    ) -> None:
        self._capture, self._store, self._points, self._uploads = capture, store, points, uploads
        self._keep_s, self._spawn = keep_s, spawn
        self._searched = 0.0  # the cutoff of the last search
        self._own: dict[Point, Manifest] = {}
        self._running: Future[None] | None = None
        self._oldest: Point | None = None  # this and the next two are what is left to delete
        self._blobs: set[int] = set()
        self._receipts: set[int] = set()

    def oldest_to_keep(self) -> Point | None:
        """Return the newest point that is older than ``keep_s``, give or take 1% of that time, or ``None``."""
        if self._keep_s is None or not self._points.newest.number:
            return None
        cutoff = stored_cutoff(self._capture.fs, self._capture.path, self._keep_s)
        if abs(cutoff - self._searched) < self._keep_s / 100:
            return None
        self._searched = cutoff
        if expired := [point for point in self._own if point.time <= cutoff]:
            return expired[-1]
        if not any(point.number == self._points.newest.oldest for point in self._own):
            with self._housekeeping():
                return self._points.around(lambda point: point.time <= cutoff)[0]
        return None

    def note(self, manifest: Manifest, oldest: Point | None) -> None:
        """Note that the newest point has these files, and keeps what follows ``oldest``."""
        point, (blobs, receipts) = self._points.newest, self._uploads.settle(manifest)
        self._oldest = oldest or self._oldest
        self._blobs |= blobs
        self._receipts |= receipts
        if self._keep_s is not None:
            own = [each for each in self._own if each.number >= point.oldest]
            if len(own) > 1 and 0 <= point.time - own[-2].time < self._keep_s / 100:
                own.pop()
            self._own = {each: self._own[each] for each in own}
            self._own[point] = Manifest(dict(manifest.files), overflow=list(manifest.overflow))

    def tidy(self, *, to_the_end: bool = False) -> None:
        """Start the deletions that are due, unless the last ones are still running."""
        if self._running and (self._running.done() or to_the_end):
            self._running.result()
            self._running = None
        if not self._running and (self._oldest or self._blobs or self._receipts):
            known = self._own.get(self._oldest) if self._oldest else None
            delete = partial(self._delete, self._oldest, known, self._blobs, self._receipts)
            self._oldest, self._blobs, self._receipts = None, set(), set()
            if self._spawn and not to_the_end:
                self._running = self._spawn(delete)
                wait([self._running], BUDGET_S)
            else:
                delete()

    def _delete(self, oldest: Point | None, manifest: Manifest | None, garbage: set[int], receipts: set[int]) -> None:
        points = self._points
        self._uploads.discard_receipts(receipts)
        with self._housekeeping():
            if oldest:
                named = {blob[0] for blob in (manifest or points.manifest(oldest)).blobs()}
                older = takewhile(lambda number: number >> BLOB_BITS <= oldest.number, points.blobs.series.numbers())
                garbage |= set(older) - named
            if garbage:
                points.blobs.delete(sorted(garbage))
            if oldest:
                assert isinstance(points.log, ValueWriter)
                points.log.delete_trimmed()
                if points.newest.migrated:
                    old_replicas().remove(self._store)

    @contextmanager
    def _housekeeping(self) -> Iterator[None]:
        """A missing permission to delete, or damage to an old point, must not hold up new ones."""
        try:
            yield
        except (StoreRefusedError, StoreUnavailableError, CorruptionError) as error:
            extra = attributes("not_removed", self._capture.path, error=error)
            logger.warning("%s: cannot delete unused objects: %s", self._store.name, error, extra=extra)
