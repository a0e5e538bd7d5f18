# SPDX-License-Identifier: Apache-2.0
"""
Saves, checked and turned into records.

A save is checked completely before it is put in the queue. So a rejected save changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from .._errors import EntryTooLargeError, IndexOrderError, RecordTypeError
from .._segment.format import Payload, RecordType
from .records import CommitState, Entry, HardState, Record, RecordRegistry, Snapshot, SnapshotMarker
from .restart import must_restart

MAX_RECORD_BYTES = 10_000_000
MAX_SAVE_BYTES = 256_000_000
"""The most data in a save. It is in memory three times while it is written: as objects, as records, and as frames."""

MAX_INDEX = 2**64 - 2

_ENTRY, _STATE, _SNAPSHOT = RecordType.ENTRY.value, RecordType.STATE.value, RecordType.SNAPSHOT.value


class LogState(NamedTuple):
    """
    What a log holds after a save, as far as later saves depend on it.

    Attributes:
        last_entry: The index of the last entry.
        last_snapshot: The greatest index of a snapshot marker.
        state_data: The last hard state, if there is one.
        restarted_at: The snapshot that has started the log again since it was opened, or 0 (see ``restart``).
    """

    last_entry: int = 0
    last_snapshot: int = 0
    state_data: bytes | None = None
    restarted_at: int = 0

    @property
    def last_index(self) -> int:
        """The index of the last entry or of the newest snapshot, whichever is greater."""
        return max(self.last_entry, self.last_snapshot)

    def check_first(self, index: int) -> None:
        """Raise ``IndexOrderError`` if an entry with this index would leave a gap."""
        if not 0 < index <= self.last_index + 1:
            reason = f"entry {index} must have an index from 1 to {self.last_index + 1}"
            raise IndexOrderError(index, self.last_index + 1, reason)


class Marshaller:
    """Turns the records of callers into bytes, and refuses what a log cannot keep."""

    def __init__(self, registry: RecordRegistry[Any], max_record_bytes: int = MAX_RECORD_BYTES) -> None:
        if not 0 < max_record_bytes <= MAX_SAVE_BYTES:
            raise ValueError(f"max_record_bytes must be from 1 to {MAX_SAVE_BYTES:,}")
        self.registry = registry
        self.max_record_bytes = max_record_bytes
        self._empty_state = registry.state.empty().marshal()

    def marshal_save(
        self, state: HardState | None, entries: Iterable[Any] | None
    ) -> tuple[list[Payload], int, int, bytes | None]:
        """Return the records of the entries, the size and the last index of these, and the state's bytes."""
        records: list[Payload] = []
        index, size, cls, limit = 0, 0, self.registry.entry, self.max_record_bytes
        for entry in entries or ():
            if not isinstance(entry, cls):
                raise RecordTypeError(f"{entry!r:.80} is not of the registered class {cls.__name__}")
            previous, index = index, entry.index
            if type(index) is not int:
                raise RecordTypeError(f"the index of {entry!r:.80} is not an int")
            if index != previous + 1 and (records or not 0 < index <= MAX_INDEX):
                reason = f"the index of an entry must be from 1 to {MAX_INDEX}, not {index}"
                if records:
                    reason = f"entry {index} cannot follow entry {previous}"
                raise IndexOrderError(index, previous + 1, reason)
            data = entry.marshal() if type(entry) is Entry else self.marshal(entry, cls)
            size += len(data)
            if len(data) > limit or size > MAX_SAVE_BYTES:
                self._check_size(len(data), size)
            records.append((_ENTRY, data))
        return records, size, index, None if state is None else self.marshal(state, self.registry.state)

    def advance(self, before: LogState, records: list[Payload], last: int, state_data: bytes | None) -> LogState:
        """Add the state to a save's records if it must be written. Return the state of the log after the save."""
        last_entry, last_snapshot, old_state, restarted_at = before
        if records:
            if last - len(records) != last_entry:  # it replaces entries, or follows a snapshot
                before.check_first(last - len(records) + 1)
            last_entry = last
        if state_data is not None:
            # As in etcd, a state is repeated only next to entries.
            unchanged = self._empty_state if old_state is None else old_state
            if state_data != unchanged or (records and old_state is not None):
                records.append((_STATE, state_data))
                old_state = state_data
        return LogState(last_entry, last_snapshot, old_state, restarted_at)

    def marshal_snapshot(self, snapshot: Snapshot) -> Payload:
        """Return the record of a snapshot marker."""
        data = self.marshal(snapshot, self.registry.snapshot)
        if type(snapshot.index) is not int or not 0 <= snapshot.index <= MAX_INDEX:
            reason = f"{snapshot!r:.80} must have an index from 0 to {MAX_INDEX}"
            raise IndexOrderError(snapshot.index, MAX_INDEX, reason)
        return _SNAPSHOT, data

    def advance_to_snapshot(
        self, before: LogState, records: list[Payload], marker: Payload, index: int, state_data: bytes | None
    ) -> LogState:
        """Add the records of a snapshot, and perhaps a state. Return the state of the log after them."""
        after = self.advance(before, records, 0, state_data)
        records.append(marker)
        if must_restart(index, self.committed(before), has_state=state_data is not None):
            if index > self.committed(after):
                reason = f"the state commits entries up to {self.committed(after)}, and the snapshot covers {index}"
                raise IndexOrderError(index, self.committed(after), reason)
            return after._replace(last_entry=index, last_snapshot=index, restarted_at=index)
        return after._replace(last_snapshot=max(before.last_snapshot, index))

    def committed(self, state: LogState) -> int:
        """Return up to which index entries are committed."""
        return 0 if state.state_data is None else self.registry.state.unmarshal(state.state_data).committed

    def marshal(self, record: Record, cls: type[Record]) -> bytes:
        """Return the bytes of a record, which is read back as this class."""
        if not isinstance(record, cls):
            raise RecordTypeError(f"{record!r:.80} is not of the registered class {cls.__name__}")
        data = self.check_bytes(type(record).__name__, record.marshal())
        if type(record) not in (Entry, CommitState, SnapshotMarker):
            _check_that_it_comes_back(record, data, cls)
        return data

    def check_bytes(self, name: str, data: Any) -> bytes:
        """Return bytes that are not too long."""
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise RecordTypeError(f"{name} must be bytes, not {type(data).__name__}")
        self._check_size(len(data))
        return bytes(data)

    def _check_size(self, record: int, save: int = 0) -> None:
        if record > self.max_record_bytes:
            raise EntryTooLargeError(record, self.max_record_bytes)
        if save > MAX_SAVE_BYTES:
            reason = f"a save can have {MAX_SAVE_BYTES:,} bytes; split it"
            raise EntryTooLargeError(save, MAX_SAVE_BYTES, reason)


def _check_that_it_comes_back(record: Any, data: bytes, cls: type[Record]) -> None:
    """Raise ``RecordTypeError`` if a reader could not return the record. Otherwise nobody would notice until then."""
    key = "committed" if isinstance(record, HardState) else "index"
    try:
        again: Any = cls.unmarshal(data)
        is_same = again.marshal() == data and getattr(again, key) == getattr(record, key)
    except Exception as error:
        reason = f"{record!r:.80} was not saved: {cls.__name__}.unmarshal cannot read what marshal returns ({error!r})"
        raise RecordTypeError(reason) from error
    if not is_same:
        raise RecordTypeError(f"{record!r:.80} was not saved: it would be read back as {again!r:.80}")
