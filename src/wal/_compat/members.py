# SPDX-License-Identifier: Apache-2.0
"""Deprecated methods and attributes of current classes."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import wal

from .._deprecation import warn
from . import snapshots


def _reader(log: Any) -> Any:
    if log.closed:
        raise wal.WALClosedError(f"{log.path} is closed")
    return wal.WALReader(log.path, log._backend.opened_at, registry=log.registry, fs=log._backend.settings.fs)


def _has_state(log: Any) -> bool:
    return wal.inspect(log.path, fs=log._backend.settings.fs).state is not None


def _stop(follower: Any) -> None:
    follower._batch = iter(())
    follower._stopping = asyncio.ensure_future(follower.close())


def _method(function: Callable[..., Any]) -> Callable[[Any], Any]:
    return lambda instance: partial(function, instance)


_OWN_FILES = "store the database in a SnapshotData, or manage the file yourself"
_MEMBERS: dict[str, tuple[Callable[[Any], Any], str]] = {
    "AsyncFollower.stop": (_method(_stop), "use close()"),
    "FileStorage.log": (lambda storage: storage, "a FileStorage is a WAL"),
    "Follower.stop": (lambda follower: follower.close, "use close()"),
    "LogReport.last_index": (lambda report: wal.WALReader(report.path).last_index, "use WALReader.last_index"),
    "RawRecord.length": (lambda record: record.end - record.offset, "use end - offset"),
    "Retention.archived": (lambda _: None, "use wal.Replicator"),
    "Retention.segments": (lambda _: 0, "keep more snapshots instead"),
    "SnapshotSave.database": (lambda event: event.path.suffix == ".db", "check the path"),
    "Snapshotter.db_path": (_method(snapshots.db_path), _OWN_FILES),
    "Snapshotter.fs": (lambda snapshotter: snapshotter._fs, "keep your own reference"),
    "Snapshotter.load_newest_available": (_method(snapshots.load_newest_available), "use load(indexes)"),
    "Snapshotter.names": (_method(snapshots.names), "use indexes()"),
    "Snapshotter.release": (_method(snapshots.release), "use remove_before()"),
    "Snapshotter.release_dbs": (_method(snapshots.release_dbs), _OWN_FILES),
    "Snapshotter.save_db_from": (_method(snapshots.save_db_from), _OWN_FILES),
    "Snapshotter.set_aside": (_method(snapshots.set_aside), "load() skips damaged snapshots"),
    "Snapshotter.sweep": (_method(snapshots.sweep), "use remove_temporary_files()"),
    "WAL.has_state": (_has_state, "use state"),
    "WAL.read_all": (_method(lambda log: _reader(log).read_all()), "use wal.read_wal()"),
    "WAL.replay": (_method(lambda log: iter(_reader(log))), "iterate over a wal.WALReader"),
}
_REMOVED = {
    "RemoteStorage.epoch": "catch wal.FencedError to detect a takeover",
    "SimulatedDisk.allocate": "extend the file with truncate()",
}


def lookup(owner: str, name: str, instance: object) -> Any:
    if hint := _REMOVED.get(f"{owner}.{name}"):
        raise AttributeError(f"{owner}.{name} is not supported; {hint}")
    get, advice = _MEMBERS[f"{owner}.{name}"]
    warn(f"{owner}.{name}", advice)
    return get(instance)
