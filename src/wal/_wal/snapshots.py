# SPDX-License-Identifier: Apache-2.0
"""
Snapshot files.

A file is named ``<index>.snap``, with 16 hexadecimal digits, and holds two protobuf messages, one in the other::

    file      08 CRC-32C of the payload    12 length  payload
    payload   08 index    12 length  data    1a length  metadata

Go programs write the same. A file is written and synced under a temporary name, and then renamed. So it is complete
or not there. Whatever else can be wrong with it is damage, which the CRC shows.
"""

from __future__ import annotations

import logging
import os
import re
import time
from collections.abc import Container
from contextlib import suppress
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path
from typing import Any, cast

from .._deprecation import legacy
from .._disk.files import (
    CREATE,
    OPERATING_SYSTEM,
    READ,
    File,
    FileSystem,
    make_directories,
    sync_directory,
    sync_parent,
)
from .._engine.observer import Observer, SnapshotSave, notify
from .._errors import CorruptionError, RecordTypeError
from .._locations import local_path
from .._segment.checksum import extend
from .._segment.protobuf import data_field, read_varint, varint
from .records import RecordRegistry, Snapshot

CHUNK_BYTES = 1 << 20

_NAME = re.compile(r"([0-9a-f]{16})\.snap(\.tmp)?", re.ASCII)

_logger = logging.getLogger("wal")


@dataclass(frozen=True, slots=True)
class SnapshotData:
    """
    A snapshot of the application's state.

    Attributes:
        index: The index of the last entry that it covers.
        data: The state, in the application's own format.
        metadata: Additional bytes, such as the cluster membership.
    """

    index: int
    data: bytes = b""
    metadata: bytes = b""


def marker_of(registry: RecordRegistry[Any], snapshot: Snapshot | SnapshotData, marker: Snapshot | None) -> Snapshot:
    """Return the marker for the arguments of ``save_snap``. By default, it is built from the snapshot's index."""
    codec = registry.snapshot_codec
    if not isinstance(snapshot, SnapshotData):
        if not isinstance(snapshot, codec.classes):
            raise RecordTypeError(
                f"{snapshot!r:.80} is neither a SnapshotData nor of the registered class {codec.name}"
            )
        if marker is not None:
            raise RecordTypeError("marker= accompanies a SnapshotData, but the snapshot is itself a marker")
        return cast(Snapshot, snapshot)
    for name in "data", "metadata":
        if not isinstance(value := getattr(snapshot, name), bytes | bytearray | memoryview):
            raise RecordTypeError(f"SnapshotData.{name} must be bytes, not {type(value).__name__}")
    try:
        found: Snapshot = codec.classes[0](index=snapshot.index) if marker is None else marker
    except (TypeError, ValueError) as error:
        raise RecordTypeError(f"{codec.name} needs more than an index ({error}); pass marker=") from error
    if getattr(found, "index", None) != snapshot.index:
        raise RecordTypeError(f"the marker {found!r:.80} must have the snapshot's index, {snapshot.index}")
    return found


@legacy
class Snapshotter:
    """
    The snapshot files in a directory. Other files are ignored.

    Only one process may save and remove snapshots at a time; ``FileStorage`` enforces this. Any number may read them.

    Attributes:
        path: The directory.
        skipped: The errors for damaged snapshots that the last ``load`` skipped, newest first.
    """

    def __init__(
        self, path: str | os.PathLike[str], *, observer: Observer | None = None, fs: FileSystem = OPERATING_SYSTEM
    ) -> None:
        self.path = local_path(path)
        self.skipped: tuple[CorruptionError, ...] = ()
        self._observer = observer
        self._fs = fs

    def save(self, snapshot: SnapshotData) -> Path:
        """
        Write a snapshot durably, and return its path.

        A snapshot with the same index is replaced atomically.
        """
        if not isinstance(snapshot, SnapshotData):
            raise RecordTypeError(f"{snapshot!r:.80} is not a SnapshotData")
        if snapshot.index < 1:
            raise ValueError(f"a snapshot covers at least entry 1, not {snapshot.index}")
        pieces, fs, path = _encode(snapshot), self._fs, self._file(snapshot.index)
        started, size = time.perf_counter(), 0
        temporary = path.with_name(f"{path.name}.tmp")
        make_directories(fs, self.path)
        sync_parent(fs, self.path)  # the process that created the directory may have been killed before
        with suppress(FileNotFoundError):
            fs.unlink(temporary)
        try:
            with File(fs, temporary, CREATE) as file:
                for piece in pieces:
                    file.write(piece, size)
                    size += len(piece)
                written = time.perf_counter()
                fs.fsync(file.fd)
                sync_s = time.perf_counter() - written
            fs.rename(temporary, path)
        except BaseException:
            with suppress(OSError):
                fs.unlink(temporary)
            raise
        sync_directory(fs, self.path)
        if self._observer:
            event = SnapshotSave(path, size, sync_s, time.perf_counter() - started)
            notify(self._observer.saved_snapshot, event)
        return path

    def load(self, indexes: Container[int] | None = None) -> SnapshotData | None:
        """
        Return the newest intact snapshot, or ``None`` if there are no snapshots.

        Args:
            indexes: Consider only these.

        Raises:
            CorruptionError: There are snapshots, but none is intact. The error describes the newest.
            OSError: A file cannot be read. It is not treated as damaged.
        """
        self.skipped = ()
        for index in self.indexes():
            if indexes is None or index in indexes:
                try:
                    return self.read(index)
                except FileNotFoundError:
                    continue  # it has just been removed
                except CorruptionError as error:
                    _log_damage(error)
                    self.skipped += (error,)
        if self.skipped:
            raise self.skipped[0]
        return None

    def read(self, index: int) -> SnapshotData:
        """Return one snapshot. Raise ``CorruptionError`` if it is damaged."""
        with File(self._fs, self._file(index), READ) as file:
            data, metadata = _check(file, index)
            return SnapshotData(index, _read(file, *data), _read(file, *metadata))

    def is_intact(self, index: int) -> bool:
        """Read a snapshot, and return whether it exists and is intact."""
        try:
            self._verify(index)
        except FileNotFoundError:
            return False
        except CorruptionError as error:
            _log_damage(error)
            return False
        return True

    def _fingerprint(self, index: int) -> bytes:
        """Return the start of a snapshot file, which has its checksum and its length."""
        with File(self._fs, self._file(index), READ) as file:
            return file.read(0, 16)

    def _verify(self, index: int) -> None:
        """Like ``read``, but in bounded memory, and without a result."""
        with File(self._fs, self._file(index), READ) as file:
            _check(file, index)

    def indexes(self) -> list[int]:
        """Return the indexes of all snapshots, the newest first."""
        return sorted((int(match[1], 16) for match in self._list() if not match[2]), reverse=True)

    def remove_before(self, index: int) -> None:
        """Remove the snapshots that are older than this index. When this returns, the removal is durable."""
        older = [self._file(found) for found in reversed(self.indexes()) if found < index]
        for path in older:
            with suppress(FileNotFoundError):
                self._fs.unlink(path)
        if older:
            sync_directory(self._fs, self.path)

    def remove_temporary_files(self) -> None:
        """Remove incomplete snapshots left by a crash."""
        for match in self._list():
            if match[2]:
                with suppress(IsADirectoryError):
                    self._fs.unlink(self.path / match[0])

    def _list(self) -> list[re.Match[str]]:
        try:
            names = self._fs.listdir(self.path)
        except FileNotFoundError:
            return []
        return [match for match in map(_NAME.fullmatch, names) if match]

    def _file(self, index: int) -> Path:
        return self.path / f"{index:016x}.snap"


def _encode(snapshot: SnapshotData) -> list[bytes]:
    """Return the content of a file in pieces, so that the data, which may be large, is not copied."""
    data, metadata = b"".join([snapshot.data]), b"".join([snapshot.metadata])  # copies buffers, but not bytes
    start = b"\x08" + varint(snapshot.index) + (b"\x12" + varint(len(data)) if data else b"")
    end = data_field(len(metadata)) + metadata
    crc = 0
    for piece in (start, data, end):
        crc = extend(crc, piece)
    length = len(start) + len(data) + len(end)
    return [(b"\x08" + varint(crc) if crc else b"") + b"\x12" + varint(length) + start, data, end]


def _read(file: File, offset: int, length: int) -> bytes:
    """Read a large field. Joining chunks would hold it twice, whereas ``getvalue`` hands over the buffer."""
    buffer = BytesIO()
    for at in range(0, length, CHUNK_BYTES):
        buffer.write(file.read(offset + at, min(CHUNK_BYTES, length - at)))
    return buffer.getvalue()


def _check(file: File, index: int) -> tuple[tuple[int, int], tuple[int, int]]:
    """Check a whole file, in chunks. Return the offset and the length of the data, and those of the metadata."""

    def number(at: int, tag: int) -> tuple[int, int]:
        """Return the number of the field at this place, and where it ends. A field that is 0 is left out."""
        if at > size:
            raise ValueError("the previous field extends past the end of the file")
        field = file.read(at, 11)
        if field[:1] != bytes([tag]):
            return 0, at
        value, length = read_varint(field, 1)
        return value, at + length

    size = file.size()
    try:
        expected, at = number(0, 0x08)
        length, start = number(at, 0x12)
        found, at = number(start, 0x08)
        data_length, data = number(at, 0x12)
        metadata_length, metadata = number(data + data_length, 0x1A)
    except (ValueError, IndexError):
        raise CorruptionError(file.path, 0, "this is not a snapshot, or its start is damaged") from None
    if start + length != size or metadata + metadata_length != size:
        raise CorruptionError(file.path, 0, f"the file has {size:,} bytes, which is not the length of this snapshot")
    crc = 0
    for at in range(start, size, CHUNK_BYTES):
        crc = extend(crc, file.read(at, CHUNK_BYTES))
    if crc != expected:
        raise CorruptionError(file.path, 0, "the checksum is wrong")
    if found != index:
        raise CorruptionError(file.path, 0, f"this is snapshot {found}, under a wrong name")
    return (data, data_length), (metadata, metadata_length)


def _log_damage(error: CorruptionError) -> None:
    extra = {"wal_event": "damaged_snapshot", "wal_path": str(error.path), "wal_offset": error.offset}
    _logger.error("%s. The snapshot is ignored; save a new snapshot", error, extra=extra)
