# SPDX-License-Identifier: Apache-2.0
"""
Find the indexes of a ``WAL``'s entries and snapshot markers, if possible without the application's record classes.

A packed log stores the indexes of its entries. The default classes, etcd's, and JSON objects with an ``index`` field
are recognized by their bytes. Anything else needs a registry.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from typing import Any

from .._engine.directory import SegmentName
from .._engine.inspection import RawRecord
from .._errors import CorruptionError, RecordTypeError
from .._segment.entries import batch_range, decode_batch
from .._segment.format import RecordType
from .._segment.protobuf import decode_message, varint
from .._segment.truncation import decode_truncation
from .._wal.records.defaults import Entry, SnapshotMarker
from .._wal.records.registry import RecordCodec, RecordRegistry

_SAMPLE = 200


class RecordIndexes:
    """Decodes indexes. Each method returns ``None`` if the record's class is unknown."""

    def __init__(self, registry: RecordRegistry[Any] | None = None) -> None:
        self.registry = registry
        self._recognizes_entries = True

    def calibrate(self, records: Iterable[RawRecord | CorruptionError]) -> None:
        """Stop recognizing entries if a sample shows that a custom class merely resembles a known one."""
        last, steps, consecutive = None, 0, 0
        for found in islice(records, _SAMPLE):
            if isinstance(found, CorruptionError) or found.type is RecordType.TRUNCATE:
                last = None
            elif found.type is RecordType.METADATA:
                last = max(SegmentName.parse(found.path.name).first_index - 1, 0)
            elif found.type is RecordType.SNAPSHOT and last is not None:
                last = max(last, _recognize_marker(found.data) or 0)
            elif found.type is RecordType.ENTRY:
                index = _recognize_entry(found.data)
                if not index or (last is not None and index > last + 2):  # a restart skips one
                    self._recognizes_entries = False
                    return
                steps += last is not None
                consecutive += last is not None and index > last
                last = index
        self._recognizes_entries = 2 * consecutive >= steps

    def entries(self, type: RecordType, data: bytes) -> range | None:
        """Return the indexes in an ``ENTRY`` or ``BATCH`` record."""
        if type is RecordType.BATCH:
            return batch_range(data)
        if self.registry:
            index: int | None = _unmarshal_index(self.registry.entry_codec, data)
        else:
            index = _recognize_entry(data) if self._recognizes_entries else None
        return range(index, index + 1) if index else None

    def marker(self, data: bytes) -> int | None:
        """Return the index of a snapshot marker."""
        return _unmarshal_index(self.registry.snapshot_codec, data) if self.registry else _recognize_marker(data)


def unambiguous_marker(data: bytes) -> int | None:
    """Return the index of a default or JSON marker. One that looks like etcd's may have its fields in another order."""
    index = _recognize_marker(data)
    return index if index is None or data == SnapshotMarker(index).marshal() else _json_index(data)


def empty_marker(registry: RecordRegistry[Any] | None, records: Iterable[RawRecord | CorruptionError]) -> bytes | None:
    """Return the marker of snapshot 0. Without a registry, the log must look as if it had the default marker class."""
    if registry:
        return registry.snapshot_codec.marshal(registry.snapshot_codec.empty())
    is_default = False
    for found in records:
        if isinstance(found, RawRecord) and found.type in (RecordType.SNAPSHOT, RecordType.TRUNCATE):
            data = found.data if found.type is RecordType.SNAPSHOT else decode_truncation(found.data)[1]
            is_default = _recognize_marker(data) is not None and _json_index(data) is None
            break
        if isinstance(found, RawRecord) and found.type is RecordType.ENTRY:
            is_default = _recognize_entry(found.data) is not None and _json_index(found.data) is None
        elif isinstance(found, RawRecord) and found.type is RecordType.BATCH and found.data and not is_default:
            is_default = decode_batch(found.data)[2]
    return SnapshotMarker(0).marshal() if is_default else None


def _unmarshal_index(codec: RecordCodec, data: bytes) -> int:
    try:
        return int(codec.unmarshal(data).index)
    except Exception as error:
        raise RecordTypeError(
            f"the registry does not match the log: {codec.name}.unmarshal raised {error!r}"
        ) from error


def _recognize_entry(data: bytes) -> int | None:
    with suppress(ValueError):  # etcd writes its three numbers even if they are 0
        kind, term, index, _ = decode_message(data, b"\x08\x10\x18\x22")
        if index and data.startswith(b"\x08%b\x10%b\x18" % (varint(kind), varint(term))):
            return int(index)
    with suppress(ValueError):
        entry = Entry.unmarshal(data)
        if entry.marshal() == data:
            return entry.index
    return _json_index(data)


def _recognize_marker(data: bytes) -> int | None:
    with suppress(ValueError):  # the default marker is a prefix of etcd's
        index, term, _ = decode_message(data, b"\x08\x10\x1a")
        if data == SnapshotMarker(index).marshal() or data.startswith(b"\x08%b\x10%b" % (varint(index), varint(term))):
            return int(index)
    return _json_index(data)


def _json_index(data: bytes) -> int | None:
    with suppress(ValueError, RecursionError):
        fields = json.loads(data) if data.startswith(b"{") else {}
        if len(fields) == 1 and "index" not in fields:  # the class name of a JSONRecord
            (fields,) = fields.values()
        if isinstance(fields, dict) and type(index := fields.get("index")) is int:
            return index
    return None
