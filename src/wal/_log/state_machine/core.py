# SPDX-License-Identifier: Apache-2.0
"""
The steps of updates and snapshots, which ``StateMachine`` orders with a lock, and its asyncio form with the event loop.

Only events are logged, and the state is what ``apply`` makes of them. These rules keep memory and log consistent:

1.  An event is validated, applied and submitted in one step, so memory and log have the same order. Updates wait for
    the disk afterwards, and share syncs. ``apply`` gets the event as it will come back from the log.
2.  If a signal handler raises in the middle of ``apply``, the state is reloaded before its next use.
3.  ``apply`` must not mutate the state and then reject the event, but that cannot be detected cheaply. So after a
    rejection, the next snapshot is rebuilt from the log and compared with memory.
4.  A snapshot must decode to the same state, since the events before it may be removed. The default codec verifies
    that. Verifying blocks updates, so a large snapshot is rebuilt from the log and verified there.
5.  Two snapshots of this version are kept, with all events after the older one. Damage to the newer one loses nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from operator import eq
from typing import Any, Generic, TypeVar

from ..._engine.calls import causes, find_interrupt, raise_interrupt
from ..._engine.commit import PendingSave
from ..._engine.logger import log_error
from ..._errors import FencedError, WALClosedError, WALFailedError
from ..._wal.snapshots import SnapshotData
from .codec import StateCodec
from .records import RecordEvents
from .reducer import Reducer
from .values import ValueEvents

S = TypeVar("S")

Capture = tuple[int, bytes, bool]
"""The index of the last event, the encoded state after it, and whether that must be checked against the log."""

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


class Core(Generic[S]):
    """
    A state and the log of its events.

    ``submit``, ``capture`` and ``restore`` do no I/O, and must not overlap. ``store`` may run beside them.

    Attributes:
        pending: The save of the last event in the state.
        is_unknown: Whether the state may lack events, or have others than the log. It must then be restored.
    """

    state: S
    pending: PendingSave | None

    def __init__(self, events: ValueEvents | RecordEvents, reducer: Reducer[S], snapshot_every: int) -> None:
        self.events, self._reducer, self._snapshot_every = events, reducer, snapshot_every
        self._codec = reducer.state_codec
        self._applied = events.last_index
        self.restore(reducer.replay(events.path, events.starts(self._applied), warns=True))

    # ----------------------------------------------------------------------------------------------- updates

    def submit(self, encoded: Any) -> tuple[int, PendingSave]:
        """Apply and queue what ``events.encode`` has returned. Return its index, and its save."""
        index, events = self._applied + 1, self.events
        event, prepared = events.prepare(encoded, index)
        self.is_unknown = True
        try:
            state = self._reducer.apply(self.state, event)
        except Exception as error:
            self._is_doubtful = True
            self.is_unknown = _is_interrupt(error)
            raise
        self.state = self._reducer.next_state(self.state, state)
        self.pending = pending = events.submit(prepared)
        self._applied, self.is_unknown = index, False
        self.is_snapshot_due = index >= self._next_snapshot
        if index in CHECKED and not self.is_snapshot_due:
            try:
                self._encode()
            except Exception as error:
                self.report_no_snapshot(error)
        return index, pending

    def rebuild(self) -> tuple[S, int]:
        """Complete all saves, and read the state from the disk, for ``restore``."""
        with suppress(WALClosedError):  # then everything is on the disk
            self.events.commits.flush()
            self.events.commits.check_open()
        self._applied = self.events.last_index
        return self._reducer.replay(self.events.path, self.events.starts(self._applied))

    def restore(self, rebuilt: tuple[S, int]) -> None:
        """Replace the state with a replayed one."""
        self.state, self._last_snapshot = rebuilt
        self._next_snapshot = self._last_snapshot + self._snapshot_every
        self.pending = None
        self.is_unknown = self.is_snapshot_due = self._is_doubtful = False

    # --------------------------------------------------------------------------------------------- snapshots

    def capture(self) -> Capture | None:
        """Encode the state for ``store``, unless there has been no event since the last snapshot."""
        self._next_snapshot, self.is_snapshot_due = self._applied + self._snapshot_every, False
        if self._applied == self._last_snapshot:
            return None
        data = self._encode()
        is_doubtful, self._is_doubtful = self._is_doubtful, False
        return self._applied, data, is_doubtful or (isinstance(self._codec, StateCodec) and len(data) > QUICK_BYTES)

    def store(self, capture: Capture, reload: Callable[[], object]) -> None:
        """Save a snapshot, and remove what it replaces. Call ``reload`` if the state in memory is found to be wrong."""
        (index, data, is_doubtful), events, previous = capture, self.events, self._last_snapshot
        try:
            events.commits.flush()  # otherwise the snapshot could have events that the log has not
            if is_doubtful:
                data = self._encode_from_disk(index, data, reload)
            if index != previous:  # in asyncio, two calls can capture the same state
                events.save_snapshot(SnapshotData(index, data, self._reducer.metadata))
                self._last_snapshot = index
                if previous:
                    events.release(previous)
        except BaseException:
            self._is_doubtful = True  # the comparison may not have taken place
            raise

    def report_no_snapshot(self, error: BaseException) -> None:
        """Log why there is no snapshot. If a signal handler has raised the exception, raise that again instead."""
        raise_interrupt(error)
        if not isinstance(error, (WALClosedError, WALFailedError, FencedError)):  # the next update raises these
            message = "cannot save a snapshot, so opening will replay all events since the last one: %s"
            log_error("snapshot_failed", self.events.path, message, error)

    def _encode(self) -> bytes:
        """Return the state as bytes. Raise an exception if it would come back changed, unless it is long."""
        codec = self._codec
        return codec.encode(self.state, QUICK_BYTES) if isinstance(codec, StateCodec) else codec.encode(self.state)

    def _encode_from_disk(self, index: int, data: bytes, reload: Callable[[], object]) -> bytes:
        """Return the state after an event, encoded. If it is not what was in memory, forget that."""
        codec, path = self._codec, self.events.path
        state, _ = self._reducer.replay(path, self.events.starts(index))
        correct = codec.encode(state, expected=data) if isinstance(codec, StateCodec) else codec.encode(state)
        is_same = codec.same if isinstance(codec, StateCodec) else eq
        if correct != data and not is_same(state, codec.decode(data)):
            reload()
            message = "apply has changed the state and then raised an exception. The state was reloaded from the log"
            log_error("state_reloaded", path, message)
        return correct


def _is_interrupt(error: BaseException) -> bool:
    """Return whether an exception may have ended ``apply`` anywhere, and not where it refuses an event."""
    is_cut_off = any(isinstance(cause, (MemoryError, RecursionError)) for cause in causes(error))
    return is_cut_off or find_interrupt(error) is not None
