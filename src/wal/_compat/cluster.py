# SPDX-License-Identifier: Apache-2.0
"""
``wal.cluster`` on top of ``RemoteStorage``.

A log in the earlier format is imported when it is first opened:

1.  Fence its writer, or that could acknowledge saves that the import misses.
2.  Copy it to a prefix of its own. Nothing refers to that yet, so a crash or a concurrent import does no harm.
3.  Commit by creating the object ``imported/1``, which names the prefix. Only one import can succeed.
4.  On every open, compare the source's tail with the imported one, or a rollback would fork the log unnoticed.
"""

import json
import re
import secrets
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Protocol

import wal
from wal.stores import EtcdStore, Store

from .._deprecation import LegacyFormatError, warn
from .._disk.ownership import Closing
from .._remote.requests import RepeatedRequests
from .._remote.store import SubStore
from .._storage.location import locate
from .._storage.remote.follower import find_start
from .._storage.remote.format import read_records
from .etcd_format import EtcdLog

_FILES = {"ca_file": "ca", "cert_file": "certificate", "key_file": "key"}
_STOP_CHECK_S = 0.1
_DEFAULT_RETENTION = wal.Retention()


class SnapshotStore(Protocol):
    """An obstore store with the large snapshots of a log to import."""

    def get(self, path: str) -> Any: ...


def open_storage(
    endpoints: Iterable[str],
    name: str,
    metadata: bytes = b"",
    *,
    registry: Any = None,
    retention: wal.Retention | None = _DEFAULT_RETENTION,
    snapshot_store: SnapshotStore | None = None,
    **options: Any,
) -> tuple[Any, Any]:
    """Deprecated: use ``wal.open_storage("etcd://HOST:PORT/NAME")``."""
    warn("wal.cluster.open_storage()", 'use wal.open_storage("etcd://HOST:PORT/NAME"), and enable etcd auto-compaction')
    if snapshot_store is not None:
        warn("snapshot_store=", "it is only read for the import, and new snapshots are stored in etcd")
    for ignored in "compact", "max_snapshot_bytes", "quota_bytes":
        if options.pop(ignored, None) is not None:
            warn(f"{ignored}=", "it has no effect")
    store = _connect(endpoints, name, options)
    storage, recovered = _open(store, snapshot_store, metadata, registry=registry, retention=retention)
    storage.name = name
    return storage, recovered


def open_imported(refusal: LegacyFormatError, /, path: Any, *args: Any, **options: Any) -> tuple[Any, Any]:
    store = locate(path)
    if not isinstance(store, EtcdStore):
        raise refusal
    return _open(store, None, *args, **options)


def follow(
    endpoints: Iterable[str], name: str, index: int | None = None, *, registry: Any = None, **options: Any
) -> "EtcdFollower":
    """Deprecated: use ``wal.open_reader(url).follow()``."""
    warn("wal.cluster.follow()", "use wal.open_reader(url).follow()")
    if index is not None and index < 1:
        raise ValueError(f"index must be at least 1, not {index}")
    with closing(_connect(endpoints, name, options)) as store:  # reconnects on demand
        return EtcdFollower(wal.open_reader(_imported(store) or store, registry=registry), index)


class EtcdFollower(Closing, Iterator[wal.LogRecord]):
    """Deprecated: iterates over the records of a storage until it is stopped."""

    def __init__(self, reader: Any, index: int | None) -> None:
        self._reader = reader
        self._is_stopped = False
        self._cursor, self._skip_to, _ = find_start(reader._values, index)
        self._records: deque[wal.LogRecord] = deque()
        if index is None:
            self._skip_to = 0
            while self._poll():
                pass

    def _poll(self) -> deque[wal.LogRecord]:
        return deque(read_records(self._cursor, self._reader._registry))

    def __next__(self) -> wal.LogRecord:
        while not self._is_stopped:
            self._records = self._records or self._poll()
            if not self._records:
                self._cursor.wait(_STOP_CHECK_S)
                continue
            record = self._records.popleft()
            if not self._skip_to or (record.type is wal.RecordType.ENTRY and record.value.index >= self._skip_to):
                self._skip_to = 0
                return record
        raise StopIteration

    def close(self) -> None:
        self._is_stopped = True
        self._reader.close()

    stop = close


def _connect(endpoints: Iterable[str], name: str, options: dict[str, Any]) -> EtcdStore:
    for old, new in _FILES.items():
        if (file := options.pop(old, None)) is not None:
            options[new] = Path(file).read_bytes()
    if isinstance(endpoints, str):
        raise TypeError(f"endpoints must be a list of addresses, not {endpoints!r}")
    addresses = list(endpoints)
    if any(address.startswith("https://") for address in addresses):
        options.setdefault("ca", b"")  # TLS with the default roots
    return EtcdStore([re.sub("^https?://|/$", "", address) for address in addresses], name, **options)


def _open(store: EtcdStore, snapshot_store: SnapshotStore | None, /, *args: Any, **options: Any) -> tuple[Any, Any]:
    with closing(store):  # reconnects on demand
        source = EtcdLog(store, snapshot_store)
        if not _imported(store) and (source.get("format") or source.get("tail")):
            _import(source, store, options.get("registry"))
        current = _imported(store) or store
    storage, recovered = wal.open_storage(current, *args, **options)
    if source.skipped:
        recovered = recovered._replace(skipped=(*source.skipped, *recovered.skipped))
    return storage, recovered


def _import(source: EtcdLog, store: EtcdStore, registry: Any) -> None:
    source.fence()
    prefix, tail = f"import-{secrets.token_hex(8)}", source.get("tail")
    try:
        source.copy_to(SubStore(store, prefix), registry)
    except Exception:
        with suppress(wal.WALError):
            source.delete_prefix(prefix)
        raise
    is_first, _ = _commits(store).create(1, json.dumps({"prefix": prefix, "tail": tail.decode()}).encode())
    if not is_first:
        source.delete_prefix(prefix)


def _imported(store: EtcdStore) -> Store | None:
    if not (found := _commits(store).read(1)):
        return None
    commit = json.loads(found)
    if EtcdLog(store).get("tail") not in (b"", commit["tail"].encode()):
        raise wal.StoreRefusedError(
            f"{store.name} was written by an earlier release after its import, so the two copies have diverged. Open"
            f" {store.name}/{commit['prefix']} to keep the imported one, or delete the keys under imported/ to import"
            " again"
        )
    return SubStore(store, commit["prefix"])


def _commits(store: EtcdStore) -> RepeatedRequests:
    return RepeatedRequests(store.series("imported"), store.timeout_s)
