# SPDX-License-Identifier: Apache-2.0
"""Computing a state from events: one at a time, or by replaying the log from its newest snapshot."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from itertools import repeat
from typing import Any, Generic, TypeVar

from ..._codec.codec import Codec
from ..._codec.json import decode_run
from ..._engine.calls import raise_interrupt
from ..._errors import CorruptionError, RecordTypeError, SnapshotNotFoundError, add_context
from ..._wal.snapshots import Snapshotter
from ..log_reader import LogReader
from .codec import StateCodec

S = TypeVar("S")

_logger = logging.getLogger("wal")


class Reducer(Generic[S]):
    """The user's definition of a state machine. See ``StateMachine`` for the arguments."""

    def __init__(
        self, apply: Callable[[S, Any], S | None], initial: S, codec: Codec[Any] | None, state_codec: Codec[S] | None
    ) -> None:
        self.apply = apply
        self.state_codec: Codec[S] = StateCodec(initial) if state_codec is None else state_codec
        self._codec = codec
        self._state_class: type[Any] = type(initial) if state_codec is None else object
        self._initial = self.state_codec.encode(initial)

    def decode_event(self, data: bytes) -> Any:
        """Return an event as replay will see it."""
        return data if self._codec is None else self._codec.decode(data)

    def next_state(self, state: S, result: S | None) -> S:
        """Return the state after an event, given what ``apply`` returned."""
        if result is None:
            return state
        if not isinstance(result, self._state_class):
            name = self._state_class.__name__
            raise TypeError(f"apply returned {result!r:.80}. It must return the new {name}, or None after mutating it")
        new: S = result
        return new

    def replay(self, log: LogReader[bytes], snapshots: Snapshotter, last: int) -> tuple[S, int]:
        """Return the state after event ``last``, and the index of the snapshot that it started from."""
        start, data = _load_snapshot(log, snapshots, last) or (0, self._initial)
        try:
            state = self.state_codec.decode(data)
        except Exception as error:
            raise_interrupt(error)
            reason = f"{log.path}: the snapshot of the state after event {start} does not fit its class: {error!r}"
            raise RecordTypeError(reason) from error
        expected, is_complete = start + 1, True
        for (index, event), is_decoded in self._read_events(log, start + 1, last + 1):
            if index != expected:
                extra = {"wal_event": "lost_events", "wal_path": str(log.path)}
                message = "%s: events %d to %d were lost when the log was salvaged; replaying without them"
                _logger.error(message, log.path, expected, index - 1, extra=extra)
                is_complete = False
            expected = index + 1
            try:
                state = self.next_state(state, self.apply(state, event if is_decoded else self.decode_event(event)))
            except Exception as error:
                note = f"This happened while replaying event {index} of {log.path}"
                if not is_complete:
                    note += ". It may depend on a lost event. Make apply accept or ignore it"
                add_context(error, note)
                raise
        return state, start

    def _read_events(self, log: LogReader[bytes], start: int, stop: int) -> Iterator[tuple[tuple[int, Any], bool]]:
        """Yield each event with its index, and whether it was already decoded as part of a run."""
        for first, data in log._batches(start, stop):
            found = [*enumerate(data, first)]
            decoded = decode_run(self._codec, found)
            yield from zip(decoded or found, repeat(decoded is not None))


def _load_snapshot(log: LogReader[bytes], snapshots: Snapshotter, last: int) -> tuple[int, bytes] | None:
    """Return the index and data of the newest intact snapshot. Raise unless the log continues it."""
    first = log.first_index
    try:
        snapshot = snapshots.load()
    except CorruptionError:
        snapshot = None
    index = snapshot.index if snapshot else 0
    if index > last:
        reason = f"there is a snapshot of the state after event {index}, but the log ends at event {last}"
        raise CorruptionError(log.path, 0, reason)
    if index + 1 < first:
        reason = f"events before {first} were removed, and there is no intact snapshot of the state after them"
        if not snapshots.skipped:
            raise SnapshotNotFoundError(first - 1, f"{log.path}: {reason}")
        damage = snapshots.skipped[0]
        raise CorruptionError(damage.path, damage.offset, f"{damage.reason}; {reason}") from damage
    return (index, snapshot.data) if snapshot else None
