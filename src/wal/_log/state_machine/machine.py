# SPDX-License-Identifier: Apache-2.0
"""
``StateMachine``: updates and snapshots.

Only events are logged, and the state is what ``apply`` makes of them. These rules keep memory and log consistent:

1.  An event is applied and submitted under one lock, so both have the same order. Updates wait for the disk outside
    that lock, and share syncs. ``apply`` gets the event as it will come back from the log.
2.  If a signal handler raises in the middle of ``apply``, the state is reloaded before its next use.
3.  ``apply`` must not mutate the state and then reject the event, but that cannot be detected cheaply. So after a
    rejection, the next snapshot is rebuilt from the log and compared with memory.
4.  A snapshot must decode to the same state, since the events before it may be removed. The default codec verifies
    that. Verifying blocks updates, so a large snapshot is rebuilt from the log and verified there.
5.  Two snapshots are kept, with all events after the older one. Damage to the newer one loses nothing.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from operator import eq
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar, overload

from ..._codec.codec import Codec, check_codec
from ..._disk.files import OPERATING_SYSTEM, FileSystem
from ..._disk.ownership import Uncopyable
from ..._disk.threads import Lock, RLock
from ..._engine.calls import Calls, causes, find_interrupt, raise_interrupt
from ..._engine.observer import Observer, log_afterwards
from ..._errors import (
    FencedError,
    RecordTypeError,
    WALClosedError,
    WALError,
    WALFailedError,
)
from ..._options import flag
from ..._segment.batch import STATE_MACHINE
from ..._wal.snapshots import SnapshotData
from ..backends import Location, select
from ..log import Log, Pending
from ..log_reader import LogReader
from .codec import StateCodec
from .reducer import Reducer

if TYPE_CHECKING:
    from ..._remote.store import Store

S = TypeVar("S")
E = TypeVar("E")

SNAPSHOTS = 2
"""How many snapshots are kept."""

QUICK_BYTES = 1_000_000
"""
Up to this length, a snapshot is decoded and compared with the state while updates wait. Longer ones are made from the
disk, and updates need not wait for the comparison.
"""

CHECKED = 1, 10, 100, 1000
"""
After these events, the state is compared, too. So if it can have no snapshot, people learn that before the first one is
due, which may be long after the program was tested.
"""

_logger = logging.getLogger("wal")


class StateMachine(Uncopyable, Generic[S, E]):
    """
    An in-memory object that persists across crashes and restarts, by event sourcing::

        @dataclass
        class Bank:
            balances: dict[str, int] = field(default_factory=dict)

        def apply(bank: Bank, event: Deposit) -> None:
            bank.balances[event.account] = bank.balances.get(event.account, 0) + event.amount

        with wal.StateMachine("bank", apply, Bank(), codec=wal.JSON(Deposit)) as bank:
            bank.update(Deposit("alice", 5))
            print(bank.state.balances["alice"])

    It is thread-safe. One process at a time can open it; others can read its events with ``wal.open(path, "r")`` or a
    consumer. It can also adopt a log that ``wal.open`` created, whose values become the first events.

    If a signal handler raises during an update, the event may or may not be logged, and the state matches the log. If
    that interrupts the write or the sync, the log stops and must be reopened. To time out an update safely, run it in
    a thread.

    Args:
        path: A directory, a URL or a store, as for ``wal.open``. In a store, opening fences the previous owner.
        apply: Called with the state and an event. It mutates the state or returns a new one. To reject an event, it
            raises before changing anything. It must be deterministic and free of side effects, because events are
            replayed on opening, and for some snapshots.
        initial: The state before the first event: a dataclass, a msgspec Struct, or a built-in such as a ``dict``. It
            is copied.
        codec: Converts events to bytes and back. By default, events are ``bytes``. It does not apply to snapshots.
        state_codec: Converts the state to bytes and back, for other classes or to encrypt snapshots. The default is
            MessagePack, which needs ``msgspec``.
        snapshot_every: The number of events between snapshots.
        keep_events: With ``False``, events are removed once two snapshots cover them and all consumers have committed
            them.
        observer: Receives commits, failures and other events, for metrics.
        fs: The file system. Directories only.

    Raises:
        WALLockedError: Another writer has the log open.
        FencedError: Another process opened it in its store at the same time.
        StoreUnavailableError, StoreRefusedError: The store is unreachable, or refused the request.
        CorruptionError: The log is damaged, or all snapshots are and old events have been removed.
        RecordTypeError: The state cannot be stored, or its class does not match the snapshot.
    """

    @overload
    def __init__(
        self: StateMachine[S, bytes],
        path: str | os.PathLike[str] | Store,
        apply: Callable[[S, bytes], S | None],
        initial: S,
        *,
        codec: None = None,
        state_codec: Codec[S] | None = ...,
        snapshot_every: int = ...,
        keep_events: bool = ...,
        observer: Observer | None = ...,
        fs: FileSystem = ...,
    ) -> None: ...
    @overload
    def __init__(
        self,
        path: str | os.PathLike[str] | Store,
        apply: Callable[[S, E], S | None],
        initial: S,
        *,
        codec: Codec[E],
        state_codec: Codec[S] | None = ...,
        snapshot_every: int = ...,
        keep_events: bool = ...,
        observer: Observer | None = ...,
        fs: FileSystem = ...,
    ) -> None: ...
    def __init__(
        self,
        path: str | os.PathLike[str] | Store,
        apply: Callable[[S, Any], S | None],
        initial: S,
        *,
        codec: Codec[Any] | None = None,
        state_codec: Codec[S] | None = None,
        snapshot_every: int = 10_000,
        keep_events: bool = True,
        observer: Observer | None = None,
        fs: FileSystem = OPERATING_SYSTEM,
    ) -> None:
        check_codec(codec)
        check_codec(state_codec)
        if not hasattr(snapshot_every, "__float__"):
            raise TypeError(f"snapshot_every must be a number of events, not {snapshot_every!r:.80}")
        if not snapshot_every >= 1:
            raise ValueError(f"snapshot_every must be at least 1, not {snapshot_every}")
        self._reducer = Reducer(apply, initial, codec, state_codec)
        self._codec = codec
        self._state_codec = self._reducer.state_codec
        self._snapshot_every = snapshot_every
        self._keep_events = flag("keep_events", keep_events, default=True)
        self._lock = Lock()  # guards the state
        self._snapshot_lock = RLock()
        self._pending: Pending | None = None
        self._is_unknown = False
        """Whether the state in memory may lack events, or have others than the log."""
        self._is_doubtful = False
        """Whether ``apply`` has raised since the last snapshot."""
        self._is_closed = False
        self._state: S
        location = select(path, fs)
        if location.takes_over:
            self._rehearse(location)
        self._log: Log[bytes] = Log(path, None, observer=observer, owned=True, metadata=STATE_MACHINE, fs=fs)
        self.path = self._log.path
        self._calls = Calls(self.path)
        try:
            self._snapshotter = self._log._location.open_snapshots(self._log._source, observer)
            self._snapshotter.remove_temporary_files()
            self._load()
        except BaseException:
            self._log.close()
            raise

    # ----------------------------------------------------------------------------------------------- updates

    def update(self, event: E) -> int:
        """
        Apply and log an event, and return its index. The event is durable on return.

        Raises:
            WALClosedError: The state machine is closed.
            WALFailedError: A write or a sync failed, and the log has stopped. Close it and reopen it.
            FencedError: Another process has opened it at the same URL.
            Exception: Whatever ``apply`` or the codec raised. The event was not logged.
        """
        index: int = self._calls.call(log_afterwards, self._update, event)
        return index

    def _update(self, event: E) -> int:
        data: Any = event if self._codec is None else self._codec.encode(event)
        with self._lock:
            pending = self._apply_and_submit(data)
        index = pending.wait()[0]
        if self._applied >= self._next_snapshot and self._snapshot_lock.acquire(blocking=False):
            try:
                if self._applied >= self._next_snapshot:  # otherwise another thread has just done it
                    self._save_snapshot()
            finally:
                self._snapshot_lock.release()
        return index

    def _apply_and_submit(self, data: Any) -> Pending:
        if self._is_closed:
            raise WALClosedError(f"{self.path} is closed")
        if self._is_unknown:
            self._reload()
        event = self._reducer.decode_event(data)
        self._is_unknown = True
        try:
            state = self._reducer.apply(self._state, event)
        except Exception as error:
            self._is_doubtful = True
            self._is_unknown = _is_interrupt(error)
            raise
        self._state = self._reducer.next_state(self._state, state)
        self._pending = self._log.submit((data,))
        self._applied += 1
        self._is_unknown = False
        if self._applied in CHECKED and self._applied < self._next_snapshot:
            try:
                self._encode()
            except Exception as error:
                self._report_no_snapshot(error)
        return self._pending

    @property
    def state(self) -> S:
        """
        The state after the last event. All events that it includes are durable.

        This is the live object, not a copy: do not mutate it. For consistent reads during concurrent updates, have
        ``apply`` return a new state instead of mutating the old one.
        """
        state: S = self._calls.call(log_afterwards, self._read_state)
        return state

    def _read_state(self) -> S:
        with self._lock:
            if self._is_unknown:
                self._reload()
            state, pending = self._state, self._pending
        if pending:
            pending.wait()
        return state

    # ---------------------------------------------------------------------------------------------- recovery

    def _rehearse(self, location: Location) -> None:
        """Replay without taking over the log, so that a broken deployment does not fence a working one."""
        source = location.open_source()
        with LogReader[bytes](source.path, None, source) as log:
            try:
                self._reducer.replay(log, location.open_snapshots(source, None), log.last_index)
            except RecordTypeError:
                raise
            except WALError:
                pass  # the current owner may be changing the log, and opening it reports any real problem

    def _load(self) -> None:
        """Read the state from the disk."""
        self._applied = self._log.last_index
        self._state, snapshot = self._reducer.replay(self._log, self._snapshotter, self._applied)
        self._next_snapshot = snapshot + self._snapshot_every
        self._pending = None
        self._is_unknown = self._is_doubtful = False

    def _reload(self) -> None:
        with suppress(WALClosedError):  # then everything is on the disk
            self._log.submit(()).wait()
        self._load()

    # --------------------------------------------------------------------------------------------- snapshots

    def _save_snapshot(self) -> None:
        """Save a snapshot, and remove what it replaces. A failure is logged, since the event is durable anyway."""
        snapshots = self._snapshotter
        try:
            with self._lock:
                index, data, pending, is_doubtful = self._encode_state()
            if pending:
                pending.wait()  # otherwise the snapshot could have events that the log has not
            if is_doubtful:
                data = self._encode_from_disk(index, data)
            snapshots.save(SnapshotData(index, data))
            kept = list(islice(filter(snapshots.is_intact, snapshots.indexes()), SNAPSHOTS))
            if len(kept) == SNAPSHOTS:
                snapshots.remove_before(kept[-1])
                if not self._keep_events:
                    self._log._trim_consumed(kept[-1] + 1)
        except (WALClosedError, WALFailedError, FencedError):
            pass  # the next update raises it
        except Exception as error:
            self._is_doubtful = True  # the comparison may not have taken place
            self._report_no_snapshot(error)

    def _report_no_snapshot(self, error: Exception) -> None:
        """Log why there is no snapshot. If a signal handler has raised the exception, raise that again instead."""
        raise_interrupt(error)
        extra = {"wal_event": "snapshot_failed", "wal_path": str(self.path), "wal_error": repr(error)}
        message = "%s: cannot save a snapshot, so opening will replay all events since the last one: %s"
        _logger.error(message, self.path, error, extra=extra)

    def _encode_state(self) -> tuple[int, bytes, Pending | None, bool]:
        if self._is_unknown:
            self._reload()
        is_doubtful, self._is_doubtful = self._is_doubtful, False
        self._next_snapshot = self._applied + self._snapshot_every
        data = self._encode()
        is_doubtful |= isinstance(self._state_codec, StateCodec) and len(data) > QUICK_BYTES
        return self._applied, data, self._pending, is_doubtful

    def _encode(self) -> bytes:
        """Return the state as bytes. Raise an exception if it would come back changed, unless it is long."""
        codec = self._state_codec
        return codec.encode(self._state, QUICK_BYTES) if isinstance(codec, StateCodec) else codec.encode(self._state)

    def _encode_from_disk(self, index: int, data: bytes) -> bytes:
        """Return the state after an event, encoded. If it is not what was in memory, forget that."""
        state, _ = self._reducer.replay(self._log, self._snapshotter, index)
        codec = self._state_codec
        correct = codec.encode(state, expected=data) if isinstance(codec, StateCodec) else codec.encode(state)
        is_same = codec.same if isinstance(codec, StateCodec) else eq
        if correct != data and not is_same(state, codec.decode(data)):
            with self._lock:
                self._reload()
            extra = {"wal_event": "state_reloaded", "wal_path": str(self.path)}
            message = (
                "%s: apply has changed the state and then raised an exception. The state was reloaded from the log"
            )
            _logger.error(message, self.path, extra=extra)
        return correct

    # ------------------------------------------------------------------------------------------------- close

    def close(self) -> None:
        """
        Wait for any snapshot in progress, and close the log. Idempotent.

        If a signal handler calls this in the middle of another call, it returns at once, and the log is closed when
        that call finishes.
        """
        self._calls.call_close(self._close)

    def _close(self) -> None:
        self._is_closed = True
        with self._snapshot_lock:
            self._log.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _is_interrupt(error: BaseException) -> bool:
    """Return whether an exception may have ended ``apply`` anywhere, and not where it refuses an event."""
    is_cut_off = any(isinstance(cause, (MemoryError, RecursionError)) for cause in causes(error))
    return is_cut_off or find_interrupt(error) is not None
