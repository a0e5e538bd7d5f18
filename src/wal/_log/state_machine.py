# SPDX-License-Identifier: Apache-2.0
"""
``StateMachine``: an object that survives.

The state is never written when it changes. Each event is logged, and the state is what ``apply`` makes of all events::

    update(event)     apply the event, append it to the log, wait until it is durable
    open              read the newest snapshot, and apply the events after it

The order of applying is the order in the log, since both happen under one lock. Updates wait for the disk outside of
it, so that several threads share a sync. ``apply`` gets the event as it will come back from the log.

Memory and log differ if a signal handler raises an exception in the middle of ``apply``, such as Ctrl-C or a time
limit. Then the state is read from the disk again when it is used next. In the middle of a write or a sync, such an
exception stops the log, like any failure.

They also differ if ``apply`` changes something and then refuses the event, which it must not do. This cannot be seen at
once. So after an error in ``apply``, the next snapshot is made from the disk alone, and then compared with the memory.

A snapshot must come back as the same state, since the events before it are not applied again, and may be removed. So
each one is decoded and compared before it is saved. The state in memory can only be compared while updates wait. This
would take long if it is large, so then the snapshot is made from the disk, too.

Two snapshots are kept, and at least the events after the older one. So if the newer one is damaged, nothing is lost.

A directory and a store differ only in the classes that ``_open`` returns: of the log, and of its snapshots.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from math import inf
from operator import eq
from pathlib import Path
from typing import Any, Generic, Self, TypeVar, overload

from .._codec.classes import import_msgspec
from .._codec.codec import Codec, check_codec
from .._codec.comparison import Comparison
from .._disk.ownership import Uncopyable
from .._engine.calls import Calls, causes, find_interrupt, raise_interrupt
from .._engine.observer import log_afterwards
from .._errors import (
    CorruptionError,
    FencedError,
    RecordTypeError,
    SnapshotNotFoundError,
    WALClosedError,
    WALError,
    WALFailedError,
    add_place,
)
from .._options import flag
from .._remote.store import Store
from .._remote.urls import locate
from .._remote.values import KINDS, StoredValues
from .._segment.batch import LOG, STATE_MACHINE
from .._storage.protocol import SnapshotData
from .._storage.remote.snapshots import StoredSnapshots
from .._wal.snapshots import Snapshotter
from .log import Log, LogReader, Pending
from .remote.log import RemoteLog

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
    An object that survives crashes and restarts, since each change to it is logged::

        @dataclass
        class Bank:
            balances: dict[str, int] = field(default_factory=dict)

        def apply(bank: Bank, event: Deposit) -> None:
            bank.balances[event.account] = bank.balances.get(event.account, 0) + event.amount

        with wal.StateMachine("bank", apply, Bank(), codec=wal.JSON(Deposit)) as bank:
            bank.update(Deposit("alice", 5))
            print(bank.state.balances["alice"])

    It is thread-safe. One process at a time can have it open. Others can read the events, with ``wal.open(path, "r")``
    or a consumer.

    If a signal handler raises an exception during an update, such as Ctrl-C or a time limit, the event is in the log or
    not, and the state always is what the log says. But if that interrupts the write or the sync, the log stops, and you
    must open the state machine again. So for time limits, call ``update`` in a thread, and wait with a timeout.

    You can also open a log that ``wal.open`` has made. Its values are the first events.

    Args:
        path: The directory of the log, a URL, or a store, as for ``wal.open``. At a URL, opening takes over the state
            machine: the previous owner gets ``FencedError`` at its next update.
        apply: Is called with the state and an event. It changes the state, or returns a new one. To refuse an event, it
            raises an exception before it changes anything. It must do the same each time: it gets the events again
            when the log is opened, or when a state of more than 1 MB is saved, with another copy of the state. So it
            must not look at the clock, send anything, or change anything else.
        initial: The state before the first event: a dataclass, a msgspec Struct, or something builtin such as a
            ``dict``. The state machine works on a copy.
        codec: Turns events into bytes and back; by default events are ``bytes``.
        state_codec: Turns the state into bytes and back. You need it for states of other classes.
        snapshot_every: Save a snapshot of the state after this many events.
        keep_events: Keep all events. If this is false, they are removed when two later snapshots and all consumers have
            them.

    Raises:
        WALLockedError: Another process has the log open.
        FencedError: Another process has opened it at the URL at the same time.
        StoreUnavailableError, StoreRefusedError: The store at the URL did not answer, or refused.
        CorruptionError: The log is damaged; or all snapshots are, and it no longer has all events.
        RecordTypeError: The state cannot be stored, or its class does not fit the one in the snapshot.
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
    ) -> None:
        check_codec(codec)
        check_codec(state_codec)
        if not snapshot_every >= 1:
            raise ValueError(f"snapshot_every must be at least 1, not {snapshot_every}")
        self._apply = apply
        self._codec = codec
        self._state_codec = state_codec or _StateCodec(initial)
        self._state_class: type[Any] = object if state_codec else type(initial)
        self._initial = self._state_codec.encode(initial)
        self._snapshot_every = snapshot_every
        self._keep_events = flag("keep_events", keep_events, default=True)
        self._lock = threading.Lock()  # guards the state
        self._snapshot_lock = threading.RLock()
        self._pending: Pending | None = None
        self._is_unknown = False
        """Whether the state in memory may lack events, or have others than the log."""
        self._is_doubtful = False
        """Whether ``apply`` has raised since the last snapshot."""
        self._is_closed = False
        self._state: S
        place = locate(path)
        if not isinstance(place, Path):
            self._try(place)
        self._log, self._snapshotter = _open(place)
        self.path = self._log.path
        self._calls = Calls(self.path)
        try:
            self._snapshotter.remove_temporary_files()
            self._load()
        except BaseException:
            self._log.close()
            raise

    # ----------------------------------------------------------------------------------------------- updates

    def update(self, event: E) -> int:
        """
        Apply an event, and return its index in the log. When this returns, the event is durable.

        Raises:
            WALClosedError: The state machine is closed.
            WALFailedError: A write or a sync failed, and the log has stopped. Open the state machine again.
            FencedError: Another process has opened it at the same URL.
            Exception: What ``apply`` or the codec has raised. The event was not logged.
        """
        index: int = self._calls.call(log_afterwards, self._update, event)
        return index

    def _update(self, event: E) -> int:
        data: Any = self._codec.encode(event) if self._codec else event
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
            self._load_again()
        event = self._decode(data)
        self._is_unknown = True
        try:
            state = self._apply(self._state, event)
        except Exception as error:
            self._is_doubtful = True
            self._is_unknown = _is_interrupt(error)
            raise
        self._state = self._after(self._state, state)
        self._pending = self._log.submit((data,))
        self._applied += 1
        self._is_unknown = False
        if self._applied in CHECKED and self._applied < self._next_snapshot:
            try:
                self._encode()
            except Exception as error:
                self._report_no_snapshot(error)
        return self._pending

    def _decode(self, data: bytes) -> Any:
        return self._codec.decode(data) if self._codec else data

    def _after(self, state: S, result: S | None) -> S:
        """Return the state after an event: what ``apply`` has returned, or the old object."""
        if result is None:
            return state
        if not isinstance(result, self._state_class):
            name = self._state_class.__name__
            raise TypeError(f"apply returned {result!r:.80}. It must return the new {name}, or None if it changed it")
        new: S = result
        return new

    @property
    def state(self) -> S:
        """
        The state after the last event. All events that it includes are durable.

        Do not change it. If other threads update the state machine while you read a state with many parts, let
        ``apply`` return a new state instead of changing the old one.
        """
        state: S = self._calls.call(log_afterwards, self._read_state)
        return state

    def _read_state(self) -> S:
        with self._lock:
            if self._is_unknown:
                self._load_again()
            state, pending = self._state, self._pending
        if pending:
            pending.wait()
        return state

    # ---------------------------------------------------------------------------------------------- recovery

    def _try(self, store: Store) -> None:
        """Read the state without taking over the log. An error here must not stop the program that has it open."""
        values = StoredValues(store, [KINDS[STATE_MACHINE], KINDS[LOG]])
        self.path, self._snapshotter = values.objects.path.parent, StoredSnapshots(store, values)
        self._log = LogReader(self.path, None, values)  # type: ignore[assignment]
        try:
            self._load()
        except BaseException as error:
            store.close()
            if isinstance(error, RecordTypeError) or not isinstance(error, WALError):
                raise  # all others may come from the changes that the owner makes meanwhile

    def _load(self) -> None:
        """Read the state from the disk."""
        self._applied = self._log.last_index
        self._state, snapshot = self._read(self._applied)
        self._next_snapshot = snapshot + self._snapshot_every
        self._pending = None
        self._is_unknown = self._is_doubtful = False

    def _load_again(self) -> None:
        with suppress(WALClosedError):  # then everything is on the disk
            self._log.submit(()).wait()
        self._load()

    def _read(self, last: int) -> tuple[S, int]:
        """Return the state after event ``last``, and the index of the snapshot that it was made from."""
        snapshot = self._read_snapshot(last)
        index, data = (snapshot.index, snapshot.data) if snapshot else (0, self._initial)
        try:
            state = self._state_codec.decode(data)
        except Exception as error:
            raise_interrupt(error)
            reason = f"{self.path}: the snapshot of the state after event {index} does not fit its class: {error}"
            raise RecordTypeError(reason) from error
        expected, is_complete = index + 1, True
        for number, data in self._log.read(index + 1, last + 1):
            if number != expected:
                extra = {"wal_event": "lost_events", "wal_path": str(self.path)}
                message = "%s: events %d to %d were lost when the log was salvaged, so the state is made without them"
                _logger.error(message, self.path, expected, number - 1, extra=extra)
                is_complete = False
            expected = number + 1
            try:
                state = self._after(state, self._apply(state, self._decode(data)))
            except Exception as error:
                place = f"This happened when event {number} of {self.path} was applied again"
                if not is_complete:
                    place += ". It may need one that is lost. Let apply accept or ignore it, since it has happened"
                add_place(error, place)
                raise
        return state, index

    def _read_snapshot(self, last: int) -> SnapshotData | None:
        """Return the newest intact snapshot, or ``None`` if the log has all events."""
        snapshots, first = self._snapshotter, self._log.first_index
        try:
            snapshot = snapshots.load()
        except CorruptionError:
            snapshot = None
        index = snapshot.index if snapshot else 0
        if index > last:
            reason = f"there is a snapshot of the state after event {index}, but the log ends at event {last}"
            raise CorruptionError(self.path, 0, reason)
        if index + 1 < first:
            reason = f"events before {first} were removed, and there is no intact snapshot of the state after them"
            if not snapshots.skipped:
                raise SnapshotNotFoundError(first - 1, f"{self.path}: {reason}")
            damage = snapshots.skipped[0]
            raise CorruptionError(damage.path, damage.offset, f"{damage.reason}; {reason}") from damage
        return snapshot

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
                    self._log._remove_applied(kept[-1] + 1)
        except (WALClosedError, WALFailedError, FencedError):
            pass  # the next update raises it
        except Exception as error:
            self._is_doubtful = True  # the comparison may not have taken place
            self._report_no_snapshot(error)

    def _report_no_snapshot(self, error: Exception) -> None:
        """Log why there is no snapshot. If a signal handler has raised the exception, raise that again instead."""
        raise_interrupt(error)
        extra = {"wal_event": "snapshot_failed", "wal_path": str(self.path), "wal_error": repr(error)}
        message = "%s: cannot save a snapshot, so opening it will apply all events since the last one: %s"
        _logger.error(message, self.path, error, extra=extra)

    def _encode_state(self) -> tuple[int, bytes, Pending | None, bool]:
        if self._is_unknown:
            self._load_again()
        is_doubtful, self._is_doubtful = self._is_doubtful, False
        self._next_snapshot = self._applied + self._snapshot_every
        data = self._encode()
        is_doubtful |= isinstance(self._state_codec, _StateCodec) and len(data) > QUICK_BYTES
        return self._applied, data, self._pending, is_doubtful

    def _encode(self) -> bytes:
        """Return the state as bytes. Raise an exception if it would come back changed, unless it is long."""
        codec = self._state_codec
        return codec.encode(self._state, QUICK_BYTES) if isinstance(codec, _StateCodec) else codec.encode(self._state)

    def _encode_from_disk(self, index: int, data: bytes) -> bytes:
        """Return the state after an event, encoded. If it is not what was in memory, forget that."""
        state, _ = self._read(index)
        codec = self._state_codec
        correct = codec.encode(state)
        is_same = codec.same if isinstance(codec, _StateCodec) else eq
        if correct != data and not is_same(state, codec.decode(data)):
            with self._lock:
                self._load_again()
            extra = {"wal_event": "state_reloaded", "wal_path": str(self.path)}
            message = (
                "%s: apply has changed the state and then raised an exception. The state was read from the disk again"
            )
            _logger.error(message, self.path, extra=extra)
        return correct

    # ------------------------------------------------------------------------------------------------- close

    def close(self) -> None:
        """
        Close the log, after a snapshot that another thread is saving. A second call does nothing.

        A signal handler can call this at any time. If it has interrupted another call of the state machine in the same
        thread, this returns immediately, and the log is closed when that call is done.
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


def _open(place: Path | Store) -> tuple[Log[bytes], Snapshotter]:
    """Open the log for one owner. Return it and its snapshots."""
    if not isinstance(place, Path):
        remote: RemoteLog[bytes] = RemoteLog(place, None, metadata=STATE_MACHINE)
        return remote, StoredSnapshots(place, remote._values)
    log: Log[bytes] = Log(place, None, owned=True, metadata=STATE_MACHINE)
    return log, Snapshotter(log.path)


class _StateCodec(Generic[S]):
    """Stores states of one class as MessagePack, which is faster than JSON, and allows numbers as keys."""

    def __init__(self, initial: S) -> None:
        msgpack = import_msgspec("wal.StateMachine").msgpack
        if isinstance(initial, type):
            raise TypeError(f"the initial state is the class {initial.__name__}. Write {initial.__name__}()")
        try:
            self._comparison = Comparison(type(initial))
        except RecordTypeError as error:
            raise RecordTypeError(f"{error}, or pass state_codec=") from error
        self._encode: Callable[[S], bytes] = msgpack.Encoder().encode
        self.decode: Callable[[bytes], S] = msgpack.Decoder(type(initial)).decode
        self.same = self._comparison.same

    def encode(self, state: S, /, most_checked: float = inf) -> bytes:
        """
        Return the bytes to store.

        Raises:
            RecordTypeError: They would not come back as the same state. If there are more than ``most_checked`` bytes,
                this was not checked.
        """
        try:
            data = self._encode(state)
            if len(data) > most_checked:
                return data
            is_same = self.same(state, self.decode(data))
            shared = self._comparison.shared(state, set())
        except Exception as error:
            raise_interrupt(error)
            raise RecordTypeError(f"the state cannot be stored: {error}") from error
        if shared is not None:
            reason = "is in two places, and would come back as two objects. Keep it in one place, and its key in others"
            raise RecordTypeError(f"the state cannot be stored: {shared!r:.200} {reason}")
        if not is_same:
            back = self.decode(data)
            raise RecordTypeError(f"the state cannot be stored: {state!r:.200} would come back as {back!r:.200}")
        return data


def _is_interrupt(error: BaseException) -> bool:
    """Return whether an exception may have ended ``apply`` anywhere, and not where it refuses an event."""
    is_cut_off = any(isinstance(cause, (MemoryError, RecursionError)) for cause in causes(error))
    return is_cut_off or find_interrupt(error) is not None
