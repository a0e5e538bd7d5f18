# SPDX-License-Identifier: Apache-2.0
"""
A durable, append-only log that lives inside your program.

::

    import wal

    with wal.open("events") as log:
        index = log.append(b"a book")  # durable when this returns
        for index, value in log:
            print(index, value)

Start with these:

    open            a log of values
    JSON            to store dataclasses instead of bytes
    consumer        a reader with a name, whose position the log remembers
    Queue           jobs that are delivered until they are done
    StateMachine    an object that survives crashes and restarts
    aio             the same for asyncio

Databases and Raft nodes, which number and replace entries themselves, use ``open_storage``, or ``WAL`` and
``read_wal``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from . import etcd
from ._backup.replicator import Replicator
from ._backup.restore import restore
from ._codec.codec import Codec
from ._codec.json import JSON
from ._deprecation import legacy_name
from ._disk.files import FileSystem
from ._engine.commit import PendingSave
from ._engine.inspection import LogReport, RawRecord, SegmentReport, inspect, salvage, verify
from ._engine.observer import Commit, Observer, Rotation, SnapshotSave
from ._engine.repair import RepairReport, repair
from ._errors import (
    CompactedError,
    CorruptionError,
    EntryTooLargeError,
    FencedError,
    IndexOrderError,
    LogFullError,
    RecordDecodeError,
    RecordTypeError,
    SnapshotNotFoundError,
    StoreRefusedError,
    StoreUnavailableError,
    TornWriteError,
    UnavailableError,
    WALClosedError,
    WALError,
    WALExistsError,
    WALFailedError,
    WALLockedError,
    WALNotFoundError,
)
from ._log.consumer import Consumer, consumer, remove_consumer
from ._log.local.retention import Keep
from ._log.log import Log, LogReader, Pending, open
from ._log.state_machine import StateMachine
from ._queue.jobs import FailedJob
from ._queue.queue import Queue
from ._segment.format import RecordType
from ._storage.file_storage import FileStorage
from ._storage.memory import MemoryStorage
from ._storage.opening import exists, open_reader, open_storage
from ._storage.protocol import EntrySource, Recovered, Retention, SnapshotData, Storage
from ._storage.purge import purge
from ._storage.remote.reader import RemoteReader
from ._storage.remote.storage import RemoteStorage
from ._wal.follower import Follower
from ._wal.reader import WALReader, valid_snapshots
from ._wal.records import (
    CommitState,
    Entry,
    HardState,
    JSONRecord,
    LogEntry,
    Record,
    RecordRegistry,
    Snapshot,
    SnapshotMarker,
    register_record,
)
from ._wal.replay import LogContents, LogRecord
from ._wal.snapshots import Snapshotter
from ._wal.wal import WAL, OpenedLog, read_wal

__all__ = [
    "JSON",
    "WAL",
    "Codec",
    "Commit",
    "CommitState",
    "CompactedError",
    "Consumer",
    "CorruptionError",
    "Entry",
    "EntrySource",
    "EntryTooLargeError",
    "FailedJob",
    "FencedError",
    "FileStorage",
    "FileSystem",
    "Follower",
    "HardState",
    "IndexOrderError",
    "JSONRecord",
    "Keep",
    "Log",
    "LogContents",
    "LogEntry",
    "LogFullError",
    "LogReader",
    "LogRecord",
    "LogReport",
    "MemoryStorage",
    "Observer",
    "OpenedLog",
    "Pending",
    "PendingSave",
    "Queue",
    "RawRecord",
    "Record",
    "RecordDecodeError",
    "RecordRegistry",
    "RecordType",
    "RecordTypeError",
    "Recovered",
    "RemoteReader",
    "RemoteStorage",
    "RepairReport",
    "Replicator",
    "Retention",
    "Rotation",
    "SegmentReport",
    "Snapshot",
    "SnapshotData",
    "SnapshotMarker",
    "SnapshotNotFoundError",
    "SnapshotSave",
    "Snapshotter",
    "StateMachine",
    "Storage",
    "StoreRefusedError",
    "StoreUnavailableError",
    "TornWriteError",
    "UnavailableError",
    "WALClosedError",
    "WALError",
    "WALExistsError",
    "WALFailedError",
    "WALLockedError",
    "WALNotFoundError",
    "WALReader",
    "__version__",
    "consumer",
    "etcd",
    "exists",
    "inspect",
    "open",
    "open_reader",
    "open_storage",
    "purge",
    "read_wal",
    "register_record",
    "remove_consumer",
    "repair",
    "restore",
    "salvage",
    "valid_snapshots",
    "verify",
]

__version__ = "0.1.0"

if TYPE_CHECKING:
    from . import aio as aio
    from . import prometheus as prometheus
    from . import stores as stores
    from . import testing as testing
else:
    _MODULES = ("aio", "prometheus", "stores", "testing")

    def __dir__() -> list[str]:
        return [*__all__, *_MODULES]

    def __getattr__(name: str) -> object:
        """Import a public module when it is first used."""
        if name in _MODULES:
            from importlib import import_module

            try:
                return import_module(f"wal.{name}")
            except ModuleNotFoundError as error:  # otherwise, help(wal) would fail
                raise AttributeError(str(error)) from error
        return legacy_name(__name__, name)
