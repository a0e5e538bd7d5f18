# SPDX-License-Identifier: Apache-2.0
"""
The snapshots in a store.

A snapshot is one object, or several if it is large. Their numbers come from its index::

    index << 16          the end of the data, how many parts come before it, the length of the metadata, and a CRC-32C
    index << 16 | 1      the first part
    index << 16 | 2      the second part, and so on

The one with the end is created last. So a snapshot is complete or not there.

An owner that was replaced may still save a snapshot. In a ``wal.StateMachine``, that is harmless: all events in it were
durable, so it is as good as one of the new owner. A storage numbers its snapshots, and its log says which ones count.
"""

from __future__ import annotations

import struct
from collections.abc import Container
from contextlib import suppress
from io import BytesIO
from pathlib import Path

from ..._errors import CorruptionError, WALExistsError
from ..._remote.requests import RepeatedRequests
from ..._remote.store import Store
from ..._remote.values import StoredValues
from ..._segment.checksum import extend
from ..._wal.snapshots import SnapshotData, Snapshotter

PART_BITS = 16
PART_BYTES = 8 << 20
"""A part has at most this size. So reading a snapshot takes few requests, and little more memory than its data."""

_END = struct.Struct("<III")


class StoredSnapshots(Snapshotter):
    """
    The snapshots in a store.

    Args:
        store: The store.
        log: The log. To save snapshots, this process must own it.
    """

    def __init__(self, store: Store, log: StoredValues) -> None:
        self.path = log.objects.path.with_name("snapshots")
        self.skipped = ()
        self._requests = RepeatedRequests(store.series("snapshots"), store.timeout_s)
        self._log = log
        self._intact: set[int] = set()  # those that this object has written or read

    def save(self, snapshot: SnapshotData) -> Path:
        """See ``Snapshotter``. There must be no snapshot with this index."""
        return self._save_at(snapshot.index << PART_BITS, snapshot)

    def _save_at(self, number: int, snapshot: SnapshotData) -> Path:
        data, metadata = bytes(snapshot.data), bytes(snapshot.metadata)
        size = min(PART_BYTES, self._requests.max_bytes - _END.size)

        def part(start: int) -> bytes:
            """Slice ``data + metadata`` without building it."""
            return data[start : start + size] + metadata[max(start - len(data), 0) : max(start + size - len(data), 0)]

        *starts, last = range(0, len(data) + len(metadata) or 1, size)
        for position, start in enumerate(starts, 1):
            self._create(number + position, part(start))
        self._create(number, part(last) + _END.pack(len(starts), len(metadata), _checksum(number, data, metadata)))
        self._intact.add(snapshot.index)
        return self.path / str(number)

    def _is_at(self, number: int, snapshot: SnapshotData) -> bool:
        """Return whether the snapshot that ends with this object has the checksum of the given one."""
        end = self._requests.read(number) or b""
        crc = _checksum(number, snapshot.data, snapshot.metadata)
        return len(end) >= _END.size and _END.unpack(end[-_END.size :])[2] == crc

    def _create(self, number: int, data: bytes) -> None:
        if not self._requests.create(number, data)[0]:
            raise WALExistsError(self.path / str(number), "there is another snapshot with this index")

    def load(self, indexes: Container[int] | None = None) -> SnapshotData | None:
        """
        See ``Snapshotter``.

        Raises:
            FencedError: Another process has taken over the log. So what was found may be newer than the log that this
                one knows, and what is missing may have been replaced.
        """
        try:
            found = super().load(indexes)
        except CorruptionError:
            self._log.look()
            raise
        self._log.look()
        return found

    def read(self, index: int) -> SnapshotData:
        return self._read_at(index << PART_BITS)

    def _read_at(self, number: int) -> SnapshotData:
        index, path, end = number >> PART_BITS, self.path / str(number), self._requests.read(number)
        if end is None:
            raise FileNotFoundError(f"{path} does not exist")
        if len(end) < _END.size:
            raise CorruptionError(path, 0, "this is not the end of a snapshot")
        count, metadata_bytes, crc = _END.unpack(end[-_END.size :])
        buffer = BytesIO()  # ``getvalue`` hands it over without a copy
        for position in range(1, count + 1):
            if not buffer.write(self._requests.read(number + position) or b""):
                raise CorruptionError(path, 0, f"part {position} of this snapshot is missing")
        buffer.write(memoryview(end)[: -_END.size])
        size = buffer.seek(max(buffer.tell() - metadata_bytes, 0))
        metadata = buffer.read()
        buffer.truncate(size)
        data = buffer.getvalue()
        if _checksum(number, data, metadata) != crc:
            raise CorruptionError(path, 0, "checksum mismatch in this snapshot")
        self._intact.add(index)
        return SnapshotData(index, data, metadata)

    def is_intact(self, index: int) -> bool:
        """See ``Snapshotter``. What this object has written or read counts as intact."""
        if index not in self._intact:
            with suppress(CorruptionError, FileNotFoundError):
                self.read(index)
        return index in self._intact

    def indexes(self) -> list[int]:
        numbers = self._requests.numbers()
        return [number >> PART_BITS for number in reversed(numbers) if not number % (1 << PART_BITS)]

    def remove_before(self, index: int) -> None:
        """Delete the snapshots that are older than this index, and what an interrupted ``save`` has left."""
        self._requests.delete([number for number in self._requests.numbers() if number < index << PART_BITS])

    def remove_temporary_files(self) -> None:
        """Do nothing: ``remove_before`` deletes them."""


def _checksum(number: int, data: bytes, metadata: bytes) -> int:
    return extend(extend(extend(0, struct.pack("<QI", number, len(metadata))), data), metadata)
