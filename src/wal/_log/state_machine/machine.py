# SPDX-License-Identifier: Apache-2.0
"""``StateMachine``: opens the log of a ``Core``, and lets any number of threads use it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Generic, TypedDict, TypeVar, Unpack, overload

from ..._codec.codec import Codec, Serializer, check_codec
from ..._disk.files import OPERATING_SYSTEM, FileSystem
from ..._disk.ownership import Closing, Uncopyable
from ..._disk.threads import Lock, RLock
from ..._engine.calls import Calls
from ..._engine.locks import wait_for_owner
from ..._engine.logger import log_afterwards
from ..._engine.observer import Observer
from ..._errors import IndexOrderError, RecordDecodeError, RecordTypeError, WALClosedError, WALError
from ..._options import flag
from ..._segment.batch import STATE_MACHINE
from ..._storage.location import Location, resolve
from ..._storage.open_storage import open_storage
from ..._storage.retention import Retention
from ..._times import Duration, timeout
from ..._wal.options import Options
from ..._wal.records import LogEntry, RecordRegistry, resolve_registry
from ..backends import open_source
from ..log import Log
from .core import Core
from .records import RecordEvents
from .reducer import Reducer
from .values import ValueEvents, rehearse_values

S = TypeVar("S")
E = TypeVar("E")
R = TypeVar("R", bound=LogEntry)


class MachineOptions(TypedDict, Generic[S], total=False):
    """The options that do not depend on the kind of events."""

    state_codec: Codec[S] | Serializer[S] | None
    version: int
    snapshot_every: int
    keep_events: bool
    lock_timeout_s: Duration | None
    observer: Observer | None
    fs: FileSystem


class StateMachine(Uncopyable, Closing, Generic[S, E]):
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

    With ``registry=``, the events are entries in an ordinary storage, which ``read_wal`` and ``open_storage`` can open
    too. Otherwise they are values, which others can read with ``wal.open(path, "r")`` or a consumer. Either kind adopts
    an existing log. It is thread-safe, and one process at a time can open it.

    If a signal handler raises during an update, the event may or may not be logged, and the state matches the log. If
    that interrupts the write or the sync, the log stops and must be reopened. To time out an update safely, run it in
    a thread.

    Args:
        path: A directory, a URL or a store, as for ``wal.open``. In a store, opening fences the previous owner.
        apply: Called with the state and an event. It mutates the state or returns a new one. To reject an event, it
            raises before changing anything. It must be deterministic and free of side effects, because events are
            replayed on opening, and for some snapshots.
        initial: The state before the first event: a dataclass, an attrs class, a pydantic model, a msgspec Struct, or
            a built-in such as a ``dict``. It is copied.
        registry: The record classes, if the events are entries. If the log has a hard state, each update saves it again
            with ``committed`` advanced.
        codec: Converts events to bytes and back. By default, events are ``bytes``. It does not apply to snapshots.
        state_codec: Converts the state to bytes and back, for other classes or to encrypt snapshots. The default is
            MessagePack, which needs ``msgspec``.
        version: Stored with each snapshot. Snapshots of another version are ignored, and the state is rebuilt from the
            events. Change it when the state's class or the meaning of ``apply`` changes.
        snapshot_every: The number of events between snapshots.
        keep_events: With ``False``, events are removed once two snapshots cover them and all consumers have committed
            them.
        lock_timeout_s: How long to wait for the previous owner of a directory to close it.
        observer: Receives commits, failures and other events, for metrics.
        fs: The file system. Directories only.

    Raises:
        WALLockedError: Another writer has the log open.
        FencedError: Another process opened it in its store at the same time.
        StoreUnavailableError, StoreRefusedError: The store is unreachable, or refused the request.
        CorruptionError: The log is damaged, or all snapshots are and old events have been removed.
        RecordTypeError: The state cannot be stored; its class does not match the snapshot; or the snapshots have
            another version, and old events have been removed.
        IndexOrderError: The hard state leaves entries uncommitted.

    Warns:
        RuntimeWarning: The snapshot has this version, but other fields than the state's class.
    """

    @overload
    def __init__(
        self: StateMachine[S, bytes],
        path: Location,
        apply: Callable[[S, bytes], S | None],
        initial: S,
        *,
        codec: None = None,
        **options: Unpack[MachineOptions[S]],
    ) -> None: ...
    @overload
    def __init__(
        self,
        path: Location,
        apply: Callable[[S, E], S | None],
        initial: S,
        *,
        codec: Codec[E] | Serializer[E],
        **options: Unpack[MachineOptions[S]],
    ) -> None: ...
    @overload
    def __init__(
        self: StateMachine[S, R],
        path: Location,
        apply: Callable[[S, R], S | None],
        initial: S,
        *,
        registry: RecordRegistry[R, Any],
        **options: Unpack[MachineOptions[S]],
    ) -> None: ...
    def __init__(
        self,
        path: Location,
        apply: Callable[[S, Any], S | None],
        initial: S,
        *,
        registry: RecordRegistry[Any, Any] | None = None,
        codec: Codec[Any] | Serializer[Any] | None = None,
        state_codec: Codec[S] | Serializer[S] | None = None,
        version: int = 0,
        snapshot_every: int = 10_000,
        keep_events: bool = True,
        lock_timeout_s: Duration | None = 0,
        observer: Observer | None = None,
        fs: FileSystem = OPERATING_SYSTEM,
    ) -> None:
        if registry is not None and codec is not None:
            raise TypeError("pass registry= for entries, or codec= for other events, but not both")
        if isinstance(codec, RecordRegistry):
            raise TypeError("a RecordRegistry is not a codec. Pass it as registry=")
        codec, state_codec = check_codec(codec), check_codec(state_codec)
        if not hasattr(snapshot_every, "__float__"):
            raise TypeError(f"snapshot_every must be a number of events, not {snapshot_every!r:.80}")
        if not snapshot_every >= 1:
            raise ValueError(f"snapshot_every must be at least 1, not {snapshot_every}")
        reducer = Reducer(apply, initial, state_codec, version)
        keep_events = flag("keep_events", keep_events, default=True)
        wait_s = timeout("lock_timeout_s", 0 if lock_timeout_s is None else lock_timeout_s)
        with ExitStack() as undo:
            events: ValueEvents | RecordEvents
            if registry is None:
                if (source := open_source(path, fs)).takes_over:
                    _rehearse(rehearse_values, reducer, source, codec)
                open_log = partial(Log, path, None, observer=observer, owned=True, metadata=STATE_MACHINE, fs=fs)
                events = ValueEvents(undo.enter_context(wait_for_owner(open_log, wait_s)), codec, keep_events)
            else:
                registry, resolved = resolve_registry(registry), resolve(path)
                retention = None if keep_events else Retention(1)  # the core releases the older of its two
                if isinstance(resolved, Path):
                    options: Options = {"lock_timeout_s": lock_timeout_s, "observer": observer, "fs": fs}
                    storage, found = open_storage(
                        resolved, registry=registry, retention=retention, lazy=True, **options
                    )
                    events = RecordEvents(undo.enter_context(storage), found)
                else:
                    from .remote_records import open_records, rehearse_records

                    if fs not in (None, OPERATING_SYSTEM):
                        raise TypeError("fs is an option for directories only")
                    _rehearse(rehearse_records, reducer, resolved, registry)
                    events = open_records(undo, resolved, registry, retention, observer)
            self._core = Core(events, reducer, snapshot_every)
            self.path = events.path
            self._calls = Calls(self.path)
            self._lock = Lock()  # guards the state
            self._snapshot_lock = RLock()
            self._is_closed = False
            undo.pop_all()

    def update(self, event: E) -> int:
        """
        Apply and log an event, and return its index. The event is durable on return.

        An entry must have the index ``wal.NEXT``. ``apply`` gets a numbered copy, as replay will.

        Raises:
            WALClosedError: The state machine is closed.
            WALFailedError: A write or a sync failed, and the log has stopped. Close it and reopen it.
            FencedError: Another process has opened it at the same URL.
            Exception: Whatever ``apply`` or validating the event raised. The event was not logged.
        """
        index: int = self._calls.call(log_afterwards, self._update, event)
        return index

    def _update(self, event: E) -> int:
        core = self._core
        encoded = core.events.encode(event)
        with self._lock:
            self._check_open()
            index, pending = self._known().submit(encoded)
        pending.wait()
        if core.is_snapshot_due and self._snapshot_lock.acquire(blocking=False):
            try:
                if core.is_snapshot_due:  # otherwise another thread has just done it
                    self._save_snapshot()
            except Exception as error:  # the event is durable anyway
                core.report_no_snapshot(error)
            finally:
                self._snapshot_lock.release()
        return index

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
            state, pending = self._known().state, self._core.pending
        if pending:
            pending.wait()
        return state

    def snapshot(self) -> None:
        """
        Save a snapshot now, unless there has been no event since the last one. It is durable on return.

        Raises:
            RecordTypeError: The state cannot be stored.
            OSError: The snapshot could not be written. The log is intact.
            WALClosedError, WALFailedError, FencedError: As for ``update``.
        """
        self._calls.call(log_afterwards, self._snapshot_now)

    def _snapshot_now(self) -> None:
        with self._snapshot_lock:
            self._check_open()
            self._save_snapshot()

    def _save_snapshot(self) -> None:
        with self._lock:
            capture = self._known().capture()
        if capture:
            self._core.store(capture, self._reload)

    def _known(self) -> Core[S]:
        """Return the core, after reloading its state if that is unknown."""
        if self._core.is_unknown:
            self._core.restore(self._core.rebuild())
        return self._core

    def _reload(self) -> None:
        with self._lock:
            self._core.is_unknown = True
            self._known()

    def _check_open(self) -> None:
        if self._is_closed:
            raise WALClosedError(f"{self.path} is closed")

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
            self._core.events.close()


def _rehearse(replay: Callable[..., None], *arguments: Any) -> None:
    """Replay without taking over a log in a store, so that a broken deployment does not fence a working one."""
    try:
        replay(*arguments)
    except (RecordTypeError, RecordDecodeError, IndexOrderError):
        raise
    except WALError:
        pass  # the current owner may be changing the log, and opening it reports any real problem
