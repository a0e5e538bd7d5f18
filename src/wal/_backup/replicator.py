# SPDX-License-Identifier: Apache-2.0
"""``wal.Replicator``: continuous replication of a local log to a store."""

from __future__ import annotations

import logging
import os
import threading
from contextlib import suppress
from typing import Self

from .._disk.files import OPERATING_SYSTEM
from .._disk.ownership import Uncopyable
from .._disk.threads import Lock
from .._engine.calls import Calls
from .._engine.inspection import Progress
from .._errors import FencedError, StoreUnavailableError, WALClosedError, WALExistsError
from .._locations import local_path
from .._remote.store import Series, Store, former_identity_of, identity_of
from .._remote.urls import open_store
from .._times import Duration, optional_seconds, timeout
from .replica_writer import ReplicaWriter

MAX_BACKOFF_S = 60.0

START_S = 3.0
"""How long the constructor waits for the store."""

_PERMANENT = FencedError, WALExistsError
"""The replica belongs to another replicator or another log, so retrying cannot help."""

_logger = logging.getLogger("wal")


class _StartupStore(Store):
    """A store with a short timeout. After an error, the replicator reopens the replica with the full timeout."""

    def __init__(self, store: Store) -> None:
        self.name, self.place = store.name, identity_of(store)
        self._former_identity = former_identity_of(store)
        self.timeout_s = min(store.timeout_s, START_S)
        self._store = store

    def series(self, name: str) -> Series:
        return self._store.series(name)


class Replicator(Uncopyable):
    """
    Replicate a local log to a store in a background thread. Use ``wal.restore`` to get it back.

    This works for every kind of local log, whichever process writes it. Each upload adds a restore point::

        with wal.open("events") as log, wal.Replicator("events", "s3://bucket/events"):
            log.append(b"a book")

    The log retains each segment until it is replicated, even while no replicator is running. To retire a replica,
    delete its ``copied-*`` file from the log directory.

    A replica has one writer: a new ``Replicator`` fences the previous one. Other errors, such as an outage of the
    store, are logged and retried with exponential backoff.

    Args:
        path: The log directory.
        store: A URL, or a store from ``wal.stores``. It must be empty or hold a replica of this log.
        interval_s: The pause between uploads, in seconds or as a ``timedelta``.
        keep_s: How far back the replica can be restored; by default, to its first upload. This must be longer than a
            restore takes.
        progress: Called during each upload with the bytes done and their estimated total.

    Raises:
        WALNotFoundError: There is no log at ``path``.
        WALExistsError: The store holds other data, or the history of the log has diverged from the replica.
        FencedError: Another replicator started at the same time.
        StoreRefusedError: The store refused a request, for example for lack of permission.
    """

    _retains = True

    def __init__(
        self,
        path: str | os.PathLike[str],
        store: str | Store,
        *,
        interval_s: Duration = 1.0,
        keep_s: Duration | None = None,
        progress: Progress | None = None,
    ) -> None:
        self._interval_s = timeout("interval_s", interval_s)
        self._keep_s = optional_seconds("keep_s", keep_s)
        self.path = local_path(path)
        self._store = open_store(store)
        self._progress = progress
        self._calls = Calls(self.path)
        self._lock = Lock()
        self._closing = threading.Event()
        self._is_closed = False
        self._failure: BaseException | None = None
        self._owner = ""
        self._writer: ReplicaWriter | None = None
        with suppress(StoreUnavailableError):  # an outage must not keep the application from starting
            self._writer = self._open(_StartupStore(self._store))
        self._thread = threading.Thread(target=self._run, name="wal-replicator", daemon=True)
        self._thread.start()

    def _open(self, store: Store) -> ReplicaWriter:
        writer = ReplicaWriter(OPERATING_SYSTEM, self.path, store, self._keep_s, self._owner, retains=self._retains)
        self._owner = writer.owner
        return writer

    def sync(self) -> None:
        """
        Wait until the store has a restore point with everything that is durable now.

        Raises:
            FencedError: Another replicator took over. This one has stopped.
            WALExistsError: The log no longer matches the replica. This replicator has stopped.
            CorruptionError: The log or the replica is damaged, or the log has lost the snapshot that it needs.
            StoreUnavailableError, StoreRefusedError: The store did not respond, or refused a request.
        """
        self._calls.call(self._sync)

    def _sync(self) -> None:
        with self._lock:
            if self._failure:
                raise self._failure
            if self._is_closed:
                raise WALClosedError(f"the replicator of {self.path} is closed")
            writer, self._writer = self._writer, None  # after an error, only the store knows what it has
            try:
                writer = writer or self._open(self._store)
                writer.copy(self._progress)
            except _PERMANENT as error:
                self._failure = error
                raise
            self._writer = writer

    def _run(self) -> None:
        try:
            self._replicate_until_closed()
        except BaseException as error:  # whatever ends the thread must reach sync, wait and close
            self._failure = error
            with suppress(Exception):  # a logging handler may be the cause
                _logger.error("%s: replication stopped: %s", self.path, error, extra=self._log_fields(error))

    def _replicate_until_closed(self) -> None:
        pause_s: float | None = 0.0
        while not self._closing.wait(pause_s):
            try:
                self.sync()
                pause_s = self._interval_s
            except _PERMANENT:
                raise
            except Exception as error:
                pause_s = min(2 * pause_s if pause_s else self._interval_s or 1.0, MAX_BACKOFF_S)
                message = "%s: replication failed, retrying in %g s: %s"
                _logger.warning(message, self.path, pause_s, error, extra=self._log_fields(error))

    def _log_fields(self, error: BaseException) -> dict[str, str]:
        return {"wal_event": "not_copied", "wal_path": str(self.path), "wal_error": repr(error)}

    def wait(self) -> None:
        """Block until the replicator is closed, or raise the error that stops it."""
        while self._thread.is_alive():
            self._thread.join(0.5)  # not every platform runs signal handlers during a wait
        if self._failure:
            raise self._failure

    def close(self) -> None:
        """
        Replicate what is left, then stop. Closing twice has no effect.

        If this raises, the replica may be incomplete; the replicator is closed regardless.

        Safe to call from a signal handler. If the handler interrupted ``sync``, closing is deferred until it ends.
        """
        self._calls.call_close(self._close)

    def _close(self) -> None:
        if self._is_closed:
            return
        self._closing.set()
        self._thread.join()
        try:
            self._sync()
        finally:
            self._is_closed = True
            self._store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
