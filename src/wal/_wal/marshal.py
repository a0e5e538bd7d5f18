# SPDX-License-Identifier: Apache-2.0
"""
Validating a save and turning it into records.

This has two steps. ``marshal_save`` runs the application's code, and keeps no state. ``advance`` runs in the order of
the saves, and checks each against the state that the previous one leaves. A save that fails either changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import chain, islice
from operator import countOf
from typing import Any

from .._codec.messages import redefinition
from .._errors import EntryTooLargeError, IndexOrderError, RecordTypeError
from .._segment.entries import encode_batch, encode_batches, encode_one_plain, encode_plain
from .._segment.format import Payload, Records, RecordType
from .lines import Encode, Stencil, encode_lines, make_stencil, records_of
from .numbering import NEXT, is_next, mixed_indexes
from .options import MAX_RECORD_BYTES
from .records import CommitState, Entry, HardState, RecordCodec, RecordRegistry, Snapshot, SnapshotMarker
from .records.json_record import json_codec
from .records.registry import INITIAL
from .restart import must_restart
from .round_trip import check_round_trip
from .state import MAX_INDEX, LogState

MAX_SAVE_BYTES = 256_000_000
MAX_SAVE_ENTRIES = 10_000_000
"""The limits of a save, which is held in memory as a whole when it is written and when it is read."""

USE_NEXT = "To append from several threads or tasks, give the entries the index wal.NEXT"

_MIN_BULK_ENTRIES = 16
_MAX_PLAIN_OVERHEAD = 17  # the index and the length of a plain entry, with their tags

_ENTRY, _STATE, _SNAPSHOT = RecordType.ENTRY.value, RecordType.STATE.value, RecordType.SNAPSHOT.value
_BATCH = RecordType.BATCH.value

_make_state = partial(tuple.__new__, LogState)  # the constructor of a named tuple is a Python function


class Marshaller:
    """
    Turns the application's records into bytes, and rejects what a log cannot store.

    Attributes:
        packed: Whether entries become ``BATCH`` records. Opening the log sets it.
    """

    def __init__(self, registry: RecordRegistry[Any, Any], max_record_bytes: int = MAX_RECORD_BYTES) -> None:
        if not 0 < max_record_bytes <= MAX_SAVE_BYTES:
            raise ValueError(f"max_record_bytes must be from 1 to {MAX_SAVE_BYTES:,}")
        self.registry = registry
        self.max_record_bytes = max_record_bytes
        self.packed = False
        self._plain_class = Entry if registry.entry is Entry else None
        self._max_plain_bytes = max_record_bytes - _MAX_PLAIN_OVERHEAD
        self._is_json_state = registry.state_codec.checks_round_trip
        self._encode_lines: Encode | None = None
        self._encode_unnumbered: Encode | None = None
        if registry.entry_codec.checks_round_trip:
            codec = json_codec(*registry.entry_codec.classes)
            self._encode_lines, self._encode_unnumbered = codec._encode_lines, codec._lines_encoder("index", NEXT)
        self._empty_state = registry.state_codec.marshal(registry.state_codec.empty())

    # ------------------------------------------------------------------------------------- objects to bytes

    def marshal_save(
        self, state: HardState | None, entries: Iterable[Any] | None
    ) -> tuple[Records, int, range, bytes | None]:
        """
        Return the records of the entries, their size, their indexes, and the marshalled state.

        Plain entries (see ``_segment.entries``) need no ``marshal`` call, so the loop only collects their data. It
        hands over to ``_marshal_entries`` at the first entry that is not plain, or that may be invalid. A long list
        of plain or JSON entries is first tried in bulk, and a single plain entry needs no loop.
        """
        if type(entries) is list and len(entries) == 1 and type(entry := entries[0]) is self._plain_class:
            index, data = entry.index, entry.data
            is_valid = type(index) is int and type(data) is bytes and 0 < index <= MAX_INDEX
            if is_valid and entry.type == 0 and (size := len(data)) <= self._max_plain_bytes:
                if self.packed:
                    record = _BATCH, encode_batch(index, [data], True)
                else:
                    record = _ENTRY, encode_one_plain(index, data)
                return [record], size, range(index, index + 1), None if state is None else self.marshal_state(state)
        values: list[bytes] = []
        plain, plain_class, safe_size, size, last = True, self._plain_class, self._max_plain_bytes, 0, 0
        remaining: Iterable[Any] = ()
        if type(entries) is not list or len(entries) > MAX_SAVE_ENTRIES:
            remaining = islice(entries or (), MAX_SAVE_ENTRIES + 1)
        elif len(entries) < _MIN_BULK_ENTRIES:
            remaining = iter(entries)
        elif plain_class and (bulk := _collect_plain(entries, safe_size)):
            values, size, last = bulk
        elif lines := self._marshal_run(entries):
            return self.finish_save(state, entries[0].index, len(entries), lines)
        else:
            remaining = iter(entries)
        for entry in remaining:
            if type(entry) is plain_class and entry.type == 0:
                index, data = entry.index, entry.data
                if type(index) is int and type(data) is bytes and (index == last + 1 or index > last == 0):
                    size += len(data)
                    if size <= safe_size or (len(data) <= safe_size and size <= MAX_SAVE_BYTES):
                        values.append(data)
                        last = index
                        continue
            plain, values = False, encode_plain(last + 1 - len(values), values)
            size, last = self._marshal_entries(chain([entry], remaining), values, last)
            break

        count = len(values)
        if count > MAX_SAVE_ENTRIES:
            reason = f"a save is limited to {MAX_SAVE_ENTRIES:,} entries; split it"
            raise EntryTooLargeError(count, MAX_SAVE_ENTRIES, reason)
        if last > MAX_INDEX:
            raise _index_out_of_range(last)
        first = last + 1 - count
        records: Records
        if not count:
            records = []
        elif self.packed:
            records = encode_batches(first, values, size, plain)
        else:
            values = encode_plain(first, values) if plain else values
            records = [(_ENTRY, values) if count > 1 else (_ENTRY, values[0])]
        return records, size, range(first, last + 1), None if state is None else self.marshal_state(state)

    def stencil(self, entries: list[Any]) -> Stencil | None:
        """Marshal entries that have ``NEXT`` before their indexes are known, if that is possible."""
        if self._encode_unnumbered is None or len(entries) > MAX_SAVE_ENTRIES:
            return None
        return make_stencil(self._encode_unnumbered, entries, self.max_record_bytes, MAX_SAVE_BYTES)

    def finish_save(
        self, state: HardState | None, first: int, count: int, lines: list[bytes]
    ) -> tuple[Records, int, range, bytes | None]:
        """Like ``marshal_save``, for entries that are lines already."""
        if first + count - 1 > MAX_INDEX:
            raise _index_out_of_range(first + count - 1)
        size, records = sum(map(len, lines)), records_of(first, count, lines, self.packed)
        return records, size, range(first, first + count), None if state is None else self.marshal_state(state)

    def _marshal_run(self, entries: list[Any]) -> list[bytes] | None:
        """Return the lines of entries that are all valid JSON records."""
        encode = self._encode_lines
        if encode and (lines := encode_lines(encode, entries, self.max_record_bytes, MAX_SAVE_BYTES)):
            indexes = [entry.index for entry in entries]  # only now is it certain that they are entries
            first, count = indexes[0], len(indexes)
            if countOf(map(type, indexes), int) == count and first > 0 and indexes == [*range(first, first + count)]:
                return lines if indexes[-1] <= MAX_INDEX else None
        return None

    def _marshal_entries(self, entries: Iterable[Any], values: list[bytes], last: int) -> tuple[int, int]:
        """Append marshalled entries to ``values``, which end at index ``last``. Return the new size and last index."""
        codec, limit, size = self.registry.entry_codec, self.max_record_bytes, sum(map(len, values))
        marshal, unmarshal = codec.marshal, codec.unmarshal
        cls, is_trusted, is_equal = None, False, True
        for entry in entries:
            if type(entry) is not cls:
                _check_class(entry, codec)
                cls = type(entry)
                is_trusted = codec.checks_round_trip or cls is Entry
            index = entry.index
            if type(index) is not int or index != last + 1:
                _check_first_index(entry, last)
            data = marshal(entry)
            if type(data) is not bytes or len(data) > limit:
                data = self.check_bytes(f"the result of {type(entry).__name__}.marshal", data)
            if not is_trusted:
                if is_equal:  # the usual outcome of check_round_trip, inlined for as long as it applies
                    try:
                        decoded = unmarshal(data)
                        is_equal = type(decoded) is cls and decoded.index == index and (decoded == entry) is True
                    except Exception:
                        is_equal = False
                if not is_equal:
                    check_round_trip(entry, data, codec, "index")
            size += len(data)
            if size > MAX_SAVE_BYTES:
                reason = f"a save is limited to {MAX_SAVE_BYTES:,} bytes; split it"
                raise EntryTooLargeError(size, MAX_SAVE_BYTES, reason)
            values.append(data)
            last = index
        return size, last

    def marshal_state(self, state: HardState) -> bytes:
        """Return a marshalled hard state."""
        if is_next(state, "committed"):
            raise IndexOrderError(NEXT, 0, "the state of a snapshot must commit an explicit index, not wal.NEXT")
        return self._marshal(state, self.registry.state_codec, "committed")

    def marshal_snapshot(self, snapshot: Snapshot) -> Payload:
        """Return the record of a snapshot marker."""
        data = self._marshal(snapshot, self.registry.snapshot_codec, "index")
        if type(snapshot.index) is not int or not 0 <= snapshot.index <= MAX_INDEX:
            reason = f"{snapshot!r:.80} must have an index from 0 to {MAX_INDEX}"
            raise IndexOrderError(snapshot.index, MAX_INDEX, reason)
        return _SNAPSHOT, data

    def _marshal(self, record: Any, codec: RecordCodec, key: str) -> bytes:
        if type(record) not in codec.classes:
            _check_class(record, codec)
        data = codec.marshal(record)
        if type(data) is not bytes or len(data) > self.max_record_bytes:
            data = self.check_bytes(f"the result of {type(record).__name__}.marshal", data)
        if not codec.checks_round_trip and type(record) not in (CommitState, SnapshotMarker):
            check_round_trip(record, data, codec, key)
        return data

    def check_bytes(self, name: str, data: Any) -> bytes:
        """Return a bytes-like object as ``bytes``, if it fits in a record."""
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise RecordTypeError(f"{name} must be bytes, not {type(data).__name__}")
        if (size := memoryview(data).nbytes) > self.max_record_bytes:
            raise EntryTooLargeError(size, self.max_record_bytes)
        return bytes(data)

    # ---------------------------------------------------------------------------- from one state to the next

    def advance(
        self, before: LogState, records: Records, indexes: range, state_data: bytes | None, appends: bool = False
    ) -> LogState:
        """
        Add the hard state to a save's records if it must be written. Return the state of the log after the save.

        With ``appends``, a save that would replace entries is rejected.
        """
        last_entry, last_snapshot, old_state, restarted_at, first_entry, marker, generation, appended_to = before
        if indexes:
            if indexes.start != last_entry + 1:  # the save replaces entries, or follows a snapshot
                if appends and indexes.start <= last_entry:
                    raise _lost_race(indexes.start, before)
                before.check_first(indexes.start)
                generation += 1
            last_entry = indexes.stop - 1
            if appends:
                appended_to = last_entry
            elif appended_to >= indexes.start:
                appended_to = indexes.start - 1
        if state_data is not None:
            if self._is_json_state and state_data + INITIAL == (old_state or self._empty_state + INITIAL):
                state_data += INITIAL
            # As in etcd, an unchanged state is repeated only next to entries.
            unchanged = self._empty_state if old_state is None else old_state
            if state_data != unchanged or (indexes and old_state is not None):
                records.append((_STATE, state_data))
                old_state = state_data
        return _make_state(
            (last_entry, last_snapshot, old_state, restarted_at, first_entry, marker, generation, appended_to)
        )

    def advance_to_snapshot(
        self, before: LogState, records: Records, marker: Payload, index: int, state_data: bytes | None
    ) -> LogState:
        """Add the records of a snapshot and of an optional hard state. Return the state of the log after them."""
        after = self.advance(before, records, range(0), state_data)
        records.append(marker)
        if must_restart(index, self.committed(before), has_state=state_data is not None):
            if index > self.committed(after):
                reason = f"the state commits entries up to {self.committed(after)}, but the snapshot covers {index}"
                raise IndexOrderError(index, self.committed(after), reason)
            first_entry = index + 1 if before.first_entry else 0
            return LogState(index, index, after.state_data, index, first_entry, marker[1], before.generation + 1)
        return after._replace(last_snapshot=index, marker=marker[1]) if index >= before.last_snapshot else after

    def committed(self, state: LogState) -> int:
        """Return the index of the last committed entry."""
        if state.state_data is None:
            return 0
        return getattr(self.registry.state_codec.unmarshal(state.state_data), "committed", 0)


def _collect_plain(entries: list[Any], max_size: int) -> tuple[list[bytes], int, int] | None:
    """Return the data, its size, and the last index of a list, if all its entries are plain and valid."""
    if type(entries[0]) is not Entry or type(first := entries[0].index) is not int or first < 1:
        return None
    values = [
        entry.data
        for index, entry in enumerate(entries, first)
        if type(entry) is Entry and entry.type == 0 and type(entry.data) is bytes
        if type(entry.index) is int and entry.index == index
    ]
    size = sum(map(len, values))
    return (values, size, first + len(values) - 1) if len(values) == len(entries) and size <= max_size else None


def _check_class(record: object, codec: RecordCodec) -> None:
    if not isinstance(record, codec.classes):
        advice = redefinition(record, codec.classes) or "pass your classes in a RecordRegistry"
        raise RecordTypeError(f"{record!r:.80} is not of the registered class {codec.name}: {advice}")


def _check_first_index(entry: Any, previous: int) -> None:
    """Validate an index that does not follow the previous one, which is 0 at the start of a save."""
    index = entry.index
    if is_next(entry, "index"):
        raise mixed_indexes(entry) if previous else _index_out_of_range(MAX_INDEX + 1)
    if type(index) is not int:
        raise RecordTypeError(f"the index of {entry!r:.80} is not an int")
    if previous:
        raise IndexOrderError(index, previous + 1, f"entry {index} cannot follow entry {previous}")
    if not 0 < index <= MAX_INDEX:
        raise _index_out_of_range(index)


def _lost_race(index: int, before: LogState) -> IndexOrderError:
    reason = (
        f"entry {index} was not saved: it would replace a concurrent save that last_index did not count yet."
        f" {USE_NEXT}. To replace entries on purpose, call truncate_after({index - 1}) first"
    )
    return IndexOrderError(index, before.last_index + 1, reason)


def _index_out_of_range(index: int) -> IndexOrderError:
    return IndexOrderError(index, 1, f"the index of an entry must be from 1 to {MAX_INDEX}, not {index}")
