# SPDX-License-Identifier: Apache-2.0
"""
The three record types that applications save: entries, hard states, and snapshot markers.

Use the default classes, or subclass ``LogEntry``, ``HardState``, or ``Snapshot`` and list your classes in a
``RecordRegistry``. A log stores bytes; the registry determines which classes they are decoded to.
"""

from .base import HardState, LogEntry, Record, Snapshot, entry_size
from .defaults import (
    AnyEntryT,
    CommitState,
    EntriesT,
    Entry,
    EntryT,
    MarkerT,
    NewEntryT,
    NewMarkerT,
    NewStateT,
    SnapshotMarker,
    StateT,
)
from .json_record import JSONRecord
from .registry import RecordCodec, RecordRegistry, register_record, resolve_registry, snapshot_index

__all__ = [
    "AnyEntryT",
    "CommitState",
    "EntriesT",
    "Entry",
    "EntryT",
    "HardState",
    "JSONRecord",
    "LogEntry",
    "MarkerT",
    "NewEntryT",
    "NewMarkerT",
    "NewStateT",
    "Record",
    "RecordCodec",
    "RecordRegistry",
    "Snapshot",
    "SnapshotMarker",
    "StateT",
    "entry_size",
    "register_record",
    "resolve_registry",
    "snapshot_index",
]
