"""Which classes the reference shows with a signature, and with whose. The tests import this without Sphinx."""

from enum import Enum
from typing import Protocol, is_typeddict

import wal
import wal.aio
import wal.stores
import wal.testing

RETURNED = {
    *(wal.WAL, wal.PendingSave, wal.Follower, wal.FileStorage, wal.RemoteStorage, wal.RemoteReader),
    *(wal.Log, wal.LogReader, wal.Pending, wal.Consumer, wal.FailedJob, wal.Transaction),
    *(wal.aio.AsyncWAL, wal.aio.AsyncPendingSave, wal.aio.AsyncFollower, wal.aio.AsyncStorage),
    *(wal.aio.AsyncSnapshotFile, wal.aio.Log, wal.aio.LogReader, wal.aio.Consumer, wal.aio.Opening),
}
"""Users get these from a call, and their constructors are private."""

BASES = {
    *(wal.Record, wal.LogEntry, wal.HardState, wal.Snapshot, wal.JSONRecord, wal.Observer),
    *(wal.stores.Store, wal.stores.Series, wal.testing.StorageConformance),
}
"""Users only subclass these."""

FORWARDS_TO = {wal.aio.StateMachine: wal.StateMachine}
"""These take ``**options`` of a private type, so they are shown with the signature of the class that gets them."""


def has_public_constructor(cls: type) -> bool:
    """Whether users instantiate or unpack the class."""
    is_only_a_type = Protocol in cls.__bases__ or is_typeddict(cls) or issubclass(cls, Enum | Exception)
    return not is_only_a_type and cls not in RETURNED | BASES
