# SPDX-License-Identifier: Apache-2.0
"""
Reading an etcd log of early 0.1. Its keys, below the name of the log::

    format, owner, tail              JSON that ends with its own CRC-32C
    b/NUMBER                         frames as in a segment, the number (8 bytes), and a CRC-32C of both
    m/INDEX                          JSON: the location of a snapshot, and the last batch that it covers
    s/INDEX/UPLOAD/CHUNK             the bytes of a snapshot file
"""

import json
from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import wal
from wal.stores import EtcdStore

from .._core.segment.checksum import extend
from .._core.segment.protobuf import decode_message
from .._remote.requests import RepeatedRequests
from .._remote.stores.etcd import message, parse
from .history import History

_SEAL = b', "crc32c": "%08x"}'


class EtcdLog:
    def __init__(self, store: EtcdStore, snapshot_store: Any = None) -> None:
        self.skipped: list[wal.CorruptionError] = []
        self._store = store
        self._name = store._prefix
        self._snapshot_store = snapshot_store
        self._requests = RepeatedRequests(store.series("m"), store.timeout_s)

    def get(self, key: str) -> bytes:
        found = self._call("Range", message(_1=f"{self._name}/{key}".encode())).get(2)
        return parse(found[0]).get(5, [b""])[0] if found else b""

    def fence(self) -> None:
        """Stop a running writer. It compares the revision of ``owner``, so storing the same value is enough."""
        self._call("Put", message(_1=f"{self._name}/owner".encode(), _2=self.get("owner")))

    def delete_prefix(self, prefix: str) -> None:
        start = f"{self._name}/{prefix}".encode()
        self._call("DeleteRange", message(_1=start + b"/", _2=start + b"0"))

    def copy_to(self, target: Any, registry: Any) -> None:
        """Verify the log, and write it to an empty store."""
        tail, header = self._unseal("tail"), self._unseal("format")
        if header["format"] != 1:
            raise self._damage("format", f"unknown format {header['format']}")
        snapshots = dict(self._snapshots())
        storage, _ = wal.open_storage(target, b64decode(header["metadata"]), registry=registry)
        with storage:
            classes, history = storage.registry, History()
            for kind, data in self._records(tail):
                if kind == wal.RecordType.ENTRY:
                    history.add_entry(self._unmarshal(classes.entry, data))
                elif kind == wal.RecordType.SNAPSHOT:
                    marker = self._unmarshal(classes.snapshot, data)
                    if marker.index in snapshots:
                        history.markers[marker.index] = marker
            if tail["state"] is not None:
                history.state = self._unmarshal(classes.state, b64decode(tail["state"]))
            history.write(storage, lambda marker: storage.save_snap(snapshots[marker.index], marker=marker))
            if storage.last_index != max(tail["entry"], tail["marker"]):
                raise self._damage("tail", f"the intact entries and snapshots end early, at {storage.last_index}")

    def _records(self, tail: Any) -> Iterator[tuple[int, bytes]]:
        number, crc = tail["behind"]["batch"], int(tail["behind"]["chain"], 16)
        for found, batch in RepeatedRequests(self._store.series("b"), self._store.timeout_s).objects(number + 1):
            number += 1
            key = f"b/{number:020}"
            footer = number.to_bytes(8, "little") + extend(0, batch[:-4]).to_bytes(4, "little")
            if found != number or not batch.endswith(footer):
                raise self._damage(key, "the batch is missing or damaged")
            offset = 0
            while offset < len(batch) - len(footer):
                length = int.from_bytes(batch[offset : offset + 7], "little")
                kind, expected, data = decode_message(batch[offset + 8 : offset + 8 + length], b"\x08\x10\x1a")
                crc = extend(crc, data)
                if crc != expected:
                    raise self._damage(key, "the batch does not continue the checksum chain")
                yield kind, data
                offset += 8 + length + -length % 8
        if (number, crc) != (tail["batch"], int(tail["chain"], 16)):
            raise self._damage("tail", f"it does not match the last batch, {number}")

    def _snapshots(self) -> Iterator[tuple[int, wal.SnapshotData]]:
        for index in self._requests.numbers():
            try:
                yield index, self._snapshot(index)
            except wal.CorruptionError as error:
                self.skipped.append(error)

    def _snapshot(self, index: int) -> wal.SnapshotData:
        manifest = self._unseal(f"m/{index:020}")
        key = f"s/{index:020}/{manifest['upload']}"
        if not manifest["chunks"] and self._snapshot_store is None:
            reason = f"snapshot {index} is in an object store; pass snapshot_store= to wal.cluster.open_storage()"
            raise wal.SnapshotNotFoundError(index, reason)
        try:
            if manifest["chunks"]:
                content = b"".join(self.get(f"{key}/{chunk:06}") for chunk in range(manifest["chunks"]))
            else:
                name = f"{self._name.lstrip('/')}/{index:020}-{manifest['upload']}.snap"
                content = bytes(self._snapshot_store.get(name).bytes())
            crc, payload = decode_message(content, b"\x08\x12")
            snapshot = wal.SnapshotData(*decode_message(payload, b"\x08\x12\x1a"))
        except (FileNotFoundError, ValueError) as error:
            raise self._damage(key, "the snapshot is missing or damaged") from error
        if (crc, snapshot.index) != (extend(0, payload), index):
            raise self._damage(key, "the snapshot is missing or damaged")
        return snapshot

    def _unseal(self, key: str) -> Any:
        value = self.get(key)
        if not value.endswith(_SEAL % extend(0, value[: -len(_SEAL % 0)])):
            raise self._damage(key, "the key is missing or damaged")
        return json.loads(value)

    def _unmarshal(self, cls: Any, data: bytes) -> Any:
        try:
            return cls.unmarshal(data)
        except Exception as error:
            raised = f"{type(error).__name__}: {error}"
            reason = f"{cls.__qualname__}.unmarshal failed ({raised}); pass the registry that wrote the log"
            raise wal.RecordDecodeError(Path(self._name), 0, reason) from error

    def _call(self, method: str, request: bytes) -> dict[int, list[Any]]:
        return self._requests._repeat(lambda: self._store.call(f"/etcdserverpb.KV/{method}", request))

    def _damage(self, key: str, reason: str) -> wal.CorruptionError:
        return wal.CorruptionError(Path(self._name, key), 0, reason)
