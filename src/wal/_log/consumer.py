# SPDX-License-Identifier: Apache-2.0
"""
``wal.consumer``: a reader with a name and a durable position.

The position is in the file ``consumers/NAME`` of the log, twice, in sectors of their own::

    magic             8 bytes: walread1
    position          8 bytes, little endian, like all of them: the index of the last value that was committed
    number            8 bytes: of the commit
    value             4 bytes: the CRC-32 of that value, or 0 if it is not known
    check             4 bytes: the CRC-32 of all that

A commit overwrites one copy and syncs it. Then it overwrites the other one, which the next commit syncs. So one copy is
always intact and durable. The log keeps what follows the lower position of both. That one moves last, when the commit
is durable.

The value shows whether this still is the log that the consumer has read. Otherwise, it would skip the first values of a
log that was created anew, or that has lost values in a power cut because of ``sync=False``.
"""

from __future__ import annotations

import math
import os
import re
import struct
import threading
import time
import warnings
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Generic, Literal, NamedTuple, Self, TypeVar, overload

from .._codec.codec import Codec, check_codec
from .._disk.files import (
    CREATE,
    OPERATING_SYSTEM,
    READ,
    File,
    FileSystem,
    make_directories,
    sync_directory,
)
from .._disk.names import from_file_name, to_file_name
from .._disk.ownership import Uncopyable
from .._disk.watch import Watch
from .._engine.calls import raise_interrupt
from .._engine.directory import exists
from .._engine.owned_file import OwnedFile
from .._engine.tail import CONSUMERS, check_place, retention_lock
from .._errors import (
    CompactedError,
    CorruptionError,
    UnavailableError,
    WALClosedError,
    WALExistsError,
    WALNotFoundError,
    add_place,
)
from .._options import flag
from .._remote.store import Store
from .._remote.urls import locate
from .._remote.values import StoredValues
from .._segment.batch import QUEUE
from .local.cursor import Places, ValueCursor
from .local.shared_writer import read_metadata

T = TypeVar("T")
V = TypeVar("V")

Start = int | Literal["oldest", "newest"]

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,99}", re.ASCII)
_FIELDS = struct.Struct("<8sQQI")
_CHECK = struct.Struct("<I")
PACKED_BYTES = _FIELDS.size + _CHECK.size
_MAGIC = b"walread1"
_SECTOR_BYTES = 4096


class Commit(NamedTuple):
    """A position, as it is stored. The newest one is the greatest."""

    number: int
    position: int
    value: int


class Consumer(Uncopyable, Generic[V]):
    """
    A reader with a name and a durable position. See ``wal.consumer``.

    One thread at a time can use it. Any thread, and a signal handler, can close it.

    Attributes:
        path: The directory of the log, or its place in a store.
        name: The name of the consumer.
    """

    def __init__(
        self,
        path: Path,
        name: str,
        codec: Codec[V] | None,
        start: Start,
        *,
        missing_ok: bool = False,
        fs: FileSystem = OPERATING_SYSTEM,
    ) -> None:
        check_start(start)
        self.path = path
        self.name = name
        self._fs = fs
        self._prepare(codec, Places(fs, path), str(path), missing_ok)
        check_not_a_queue(path, fs=fs)
        self._file = self._open_file(start)
        try:
            commits = _read_commits(self._file)
            if not commits:
                reason = (
                    f"both copies of the position are damaged. Call remove_consumer({str(path)!r}, {name!r}), and start"
                    " the consumer again at the index where it should continue"
                )
                raise CorruptionError(self._file.path, 0, reason)
            # If a process was killed in a commit, or its sync failed, the position may be in memory only. Without this,
            # the log would remove values because of it, and they would be missing after a power cut.
            self._write(max(commits))
            self._start()
            self._watch = Watch(path)
        except BaseException:
            self._file.close()
            raise

    def _prepare(self, codec: Codec[V] | None, places: Places | StoredValues, place: str, missing_ok: bool) -> None:
        self._missing_ok = flag("missing_ok", missing_ok, default=False)
        self._codec = codec
        self._places = places
        self._place = place  # what messages call the log
        self._in_call = threading.Lock()
        self._cursor: ValueCursor | None = None

    def _start(self) -> None:
        """Continue after the last commit."""
        self._read_up_to = self.position  # what commit() would commit
        self._last_read = (0, b"")
        self._check_log()

    def _open_file(self, start: Start) -> OwnedFile:
        """Open and lock the file with the position. Create it if the name is new."""
        check_name(self.name)
        fs = self._fs
        if not fs.is_directory(self.path / CONSUMERS):
            self._position_before(start)  # raises before anything is created
            make_directories(fs, self.path / CONSUMERS)
        # Rule 13: register under the lock that trim takes. Otherwise it may remove the oldest value in between.
        with retention_lock(self.path, fs=fs):
            path = _file_path(fs, self.path, self.name)
            if path.name not in fs.listdir(path.parent):
                position = self._position_before(start)
                temporary = path.with_name(f".{path.name}.tmp")
                with suppress(FileNotFoundError):
                    fs.unlink(temporary)  # a process was killed here
                with File(fs, temporary, CREATE) as file:
                    for number in (0, 1):
                        file.write(pack(Commit(number, position, 0)), number * _SECTOR_BYTES)
                    file.sync()
                fs.rename(temporary, path)
                sync_directory(fs, path.parent)
                sync_directory(fs, self.path)
            reason = f"consumer {self.name!r} is in use by {{}}. Close it there, or choose another name"
            return OwnedFile(fs, path, reason)

    def _position_before(self, start: Start) -> int:
        """Return the index of the last value that a consumer does not get if it starts there."""
        try:
            first, last = self._places.first_index, self._places.last_index
        except WALNotFoundError as error:
            if not self._missing_ok:
                reason = f"{error.reason}. If the consumer starts before the first writer, pass missing_ok=True"
                raise WALNotFoundError(error.path, reason) from None
            first, last = 1, 0
        if start == "oldest":
            return first - 1
        if start == "newest":
            return last
        if start < first:
            raise CompactedError(start, f"{self.path}: value {start} was trimmed. The log starts at {first}")
        if start > last + 1:
            raise UnavailableError(start, f"{self.path}: there is no value {start} yet. The last index is {last}")
        return start - 1

    def _check_log(self) -> None:
        """Raise if the log does not have the value that was committed last."""
        _, position, value = self._committed
        if not position:
            self._position_before("oldest")  # raises if there is no log
            return
        cursor = self._places.cursor(position)
        try:
            found = cursor.read(1)
        except WALNotFoundError:
            found = []
        except (CompactedError, CorruptionError):
            return  # nobody knows
        if (found[0][0] if found else cursor.next_index) > position:
            return  # the value was lost when the log was salvaged
        if not found or value not in (0, zlib.crc32(found[0][1])):
            reason = (
                f"{self.path}: consumer {self.name!r} has read up to value {position}, but the log"
                f" {'has another value there' if found else 'ends before'}. It was replaced, or it has lost values that"
                f" were not synced. Call remove_consumer({self._place!r}, {self.name!r}), and start the consumer"
                " again"
            )
            raise UnavailableError(position, reason)
        self._cursor = cursor

    # ------------------------------------------------------------------------------------------------ reading

    def poll(self, max_values: int = 1000, timeout_s: float | None = 1.0) -> list[tuple[int, V]]:
        """
        Return the values after the last commit with their indexes, oldest first. If there are none, wait for some.

        Until you call ``commit``, the next call returns the same values again. So if you fail to process them, just
        continue: none is skipped. Only durable values are returned. No writer needs to be alive.

        Args:
            max_values: Return this many at most, and fewer if they are longer than 4 MB together.
            timeout_s: After this many seconds without a new value, return an empty list; ``None`` waits forever.

        Raises:
            CompactedError: The next value was removed, because of ``Keep(bytes=...)`` or ``Keep(seconds=...)``, or by
                ``trim``. Call ``seek("oldest")`` to continue.
            CorruptionError: The log is damaged.
            WALFailedError: The log was moved, replaced, or deleted. Close the consumer, and open it again.
        """
        return self._call(self._poll, max_values, math.inf if timeout_s is None else time.monotonic() + timeout_s)

    def _poll(self, most: int, deadline: float) -> list[tuple[int, V]]:
        self._read_up_to = self.position
        found = self._read(most)
        while not found and (left := deadline - time.monotonic()) > 0:
            self._wait(left)
            self._check_open()
            found = self._read(most)
        if found:
            self._read_up_to = found[-1][0]
        return found

    def _wait(self, timeout_s: float) -> None:
        self._watch.wait(min(timeout_s, 1.0))

    def _read(self, most: int) -> list[tuple[int, Any]]:
        cursor, self._cursor = self._cursor, None  # so that whatever interrupts this, no value is skipped
        is_new = cursor is None or cursor.next_index != self.position + 1
        if cursor is None or is_new:
            cursor = self._places.cursor(self.position + 1)
        found: list[tuple[int, bytes]] = []
        try:
            try:
                found = cursor.read(most)
            finally:
                self._check_place()
            if found and is_new and self._missing_ok:
                self._check_kind()
        except WALNotFoundError:
            if self.position or not self._missing_ok:
                raise
            return []  # the consumer was started before the writer
        except CompactedError as error:
            reason = (
                f"{self.path}: value {error.index} was removed before consumer {self.name!r} has read it. To continue"
                ' with the oldest value that is left, call seek("oldest")'
            )
            raise CompactedError(error.index, reason) from None
        if not found and cursor.next_index > self.position + 1:  # the rest was lost when the log was salvaged
            self._read_up_to = cursor.next_index - 1
            self._commit()
        values = found if self._codec is None else self._decode(found, self._codec)
        if values:
            self._last_read = found[len(values) - 1]
        self._cursor = cursor
        return values

    def _check_place(self) -> None:
        """Raise if this is another log now."""
        check_place(self.path, self._file)

    def _check_kind(self) -> None:
        """Raise if what was missing at first is a queue."""
        check_not_a_queue(self.path, fs=self._fs)

    def _decode(self, found: list[tuple[int, bytes]], codec: Codec[V]) -> list[tuple[int, V]]:
        """Decode values up to one where that fails. If it is the first one, raise."""
        values: list[tuple[int, V]] = []
        try:
            for index, data in found:
                values.append((index, codec.decode(data)))
        except Exception as error:
            raise_interrupt(error)
            if not values:
                add_place(error, f"This is value {index} of {self.path}. To skip it, call seek({index + 1})")
                raise
        return values

    # --------------------------------------------------------------------------------------------- the position

    @property
    def position(self) -> int:
        """The index of the last value that was committed, or 0."""
        return self._committed.position

    @property
    def lag(self) -> int:
        """How many values are in the log after ``position``."""
        try:
            return max(self._places.last_index - self.position, 0)
        except WALNotFoundError:
            return 0

    def commit(self) -> None:
        """
        Commit the values that the last ``poll`` has returned.

        When this returns, the position is durable. If the process dies before, the values are delivered again.
        """
        self._call(self._commit)

    def _commit(self) -> None:
        if self._read_up_to != self.position:
            index, data = self._last_read
            self._save(self._read_up_to, zlib.crc32(data) if index == self._read_up_to else 0)

    def seek(self, start: Start) -> None:
        """
        Continue at another value. When this returns, the new position is durable.

        Args:
            start: An index, ``"oldest"``, or ``"newest"``, as in ``wal.consumer``.

        Raises:
            CompactedError: This value was trimmed.
            UnavailableError: The log ends before the value that precedes it.
        """
        check_start(start)
        self._call(self._seek, start)

    def _seek(self, start: Start) -> None:
        with retention_lock(self.path, fs=self._fs):
            self._save(self._position_before(start), 0)
        self._read_up_to = self.position

    def _save(self, position: int, value: int) -> None:
        self._write(Commit(self._committed.number + 1, position, value))

    def _write(self, commit: Commit) -> None:
        offset = commit.number % 2 * _SECTOR_BYTES
        self._file.write(pack(commit), offset)
        self._file.sync()  # if this fails, the next commit writes the same copy again, and the other one remains valid
        self._committed = commit
        self._file.write(pack(commit), _SECTOR_BYTES - offset)

    # --------------------------------------------------------------------------------------------------- the end

    def _call(self, call: Callable[..., T], *arguments: Any) -> T:
        """Run a call, unless another one is in progress."""
        if self._in_call.locked():
            self._check_open()  # close() may be the other call
            raise RuntimeError(f"consumer {self.name!r} is in the middle of another call; only close() is possible")
        try:
            with self._in_call:  # unlike acquire(), this cannot be interrupted between locking and entering the block
                self._check_open()
                return call(*arguments)
        finally:
            if self._is_closed:
                self.close()

    def _check_open(self) -> None:
        if self._is_closed:
            raise WALClosedError(f"consumer {self.name!r} of {self.path} is closed")
        if not self._is_own:
            raise WALClosedError(
                f"consumer {self.name!r} of {self.path} was opened by the parent of this process. Open one in the child"
            )

    @property
    def _is_own(self) -> bool:
        """Whether this process has opened the consumer, and not its parent."""
        return self._file.is_open

    _is_closed = False

    def close(self) -> None:
        """
        Close the consumer, without a commit. A second call does nothing.

        If another call is in progress, it ends first; ``poll`` ends at once.
        """
        self._is_closed = True
        self._watch.close()
        if not self._in_call.locked():  # otherwise the other call closes the file
            with self._in_call:
                if self._cursor is not None:
                    self._cursor.close()  # it may have a segment open
                self._release()

    def _release(self) -> None:
        self._file.close()
        self._places.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        if not self._is_closed and hasattr(self, "_watch") and self._is_own:
            reason = f"consumer {self.name!r} of {self.path} was not closed"
            warnings.warn(reason, ResourceWarning, stacklevel=2)


@overload
def consumer(
    path: str | os.PathLike[str] | Store,
    name: str,
    *,
    codec: None = None,
    start: Start = ...,
    missing_ok: bool = ...,
) -> Consumer[bytes]: ...
@overload
def consumer(
    path: str | os.PathLike[str] | Store, name: str, *, codec: Codec[V], start: Start = ..., missing_ok: bool = ...
) -> Consumer[V]: ...
def consumer(
    path: str | os.PathLike[str] | Store,
    name: str,
    *,
    codec: Codec[Any] | None = None,
    start: Start = "oldest",
    missing_ok: bool = False,
) -> Consumer[Any]:
    """
    Read a log under a name. The log remembers how far this consumer has come.

    One process at a time can use a name.

    Args:
        path: The directory of the log, a URL, or a store, as for ``wal.open``. At a URL, this takes over the name, but
            not the log.
        name: Up to 100 letters, digits, and ``_.-``.
        codec: The one that the log was written with; by default values are ``bytes``.
        start: Where a new consumer starts: at the oldest value, after the newest one, or at an index. It has no effect
            if the name is known.
        missing_ok: Whether the log may not exist yet. Then the consumer waits for its first value.

    Raises:
        WALNotFoundError: There is no log, and ``missing_ok`` is false.
        WALExistsError: This is a queue, or a log of ``WAL.create`` or ``open_storage``.
        WALLockedError: Another process uses this name.
        UnavailableError: The log ends before the position of the consumer, so it is not the same log.
        StoreUnavailableError, StoreRefusedError: The store at the URL did not answer, or refused.
    """
    check_codec(codec)
    place = locate(path)
    if not isinstance(place, Path):
        from .remote.consumer import RemoteConsumer

        return RemoteConsumer(place, name, codec, start, missing_ok)
    return Consumer(place, name, codec, start, missing_ok=missing_ok)


def remove_consumer(path: str | os.PathLike[str] | Store, name: str) -> None:
    """
    Forget a consumer, so that the log does not keep values for it any more.

    Raises:
        FileNotFoundError: There is no consumer with this name.
        WALLockedError: A process uses it.
    """
    place = locate(path)
    if not isinstance(place, Path):
        from .remote.consumer import remove_remote_consumer

        return remove_remote_consumer(place, name)
    check_name(name)
    fs = OPERATING_SYSTEM
    if not fs.is_directory(place / CONSUMERS):
        raise FileNotFoundError(f"{place} has no consumer {name!r}")
    with retention_lock(place, fs=fs):
        file = _file_path(fs, place, name)
        try:
            with OwnedFile(fs, file, f"consumer {name!r} is in use by {{}}. Close it there first"):
                fs.unlink(file)
        except FileNotFoundError:
            raise FileNotFoundError(f"{place} has no consumer {name!r}") from None
        sync_directory(fs, file.parent)


def slowest_consumer(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> int | None:
    """
    Return the index of the first value that some consumer still needs, or ``None`` if there is no consumer.

    Call this under the ``retention_lock``.
    """
    # If a copy is damaged, the consumer continues at the other one. If both are, nobody knows what it needs.
    positions = (min((commit.position for commit in commits), default=0) for _, commits in _consumers(fs, path))
    return min((position + 1 for position in positions), default=None)


def committed_positions(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> dict[str, int]:
    """Return the position of each consumer of a log."""
    return {name: max(commits, default=Commit(0, 0, 0)).position for name, commits in _consumers(fs, path)}


def _consumers(fs: FileSystem, path: Path) -> Iterator[tuple[str, list[Commit]]]:
    """Yield the name of each consumer, and the copies of its position that are intact."""
    for name, file_path in position_files(path, fs=fs).items():
        with suppress(FileNotFoundError), File(fs, file_path, READ) as file:
            yield name, _read_commits(file)


def position_files(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> dict[str, Path]:
    """Return the position file of each consumer, sorted by name."""
    directory = path / CONSUMERS
    if not fs.is_directory(directory):
        return {}
    files = sorted((from_file_name(entry), directory / entry) for entry in fs.listdir(directory))
    return {name: file for name, file in files if _NAME.fullmatch(name) and not fs.is_directory(file)}


def check_not_a_queue(path: Path, *, fs: FileSystem = OPERATING_SYSTEM) -> None:
    """Raise if this is a queue. Its records mean nothing to other readers."""
    if exists(path, fs=fs) and read_metadata(fs, path) == QUEUE:
        raise WALExistsError(path, "this is a queue. Use wal.Queue to take its jobs, or to count them")


def check_start(start: object) -> None:
    """Raise if this does not say where to start."""
    is_index = isinstance(start, int) and not isinstance(start, bool) and start >= 1
    if start not in ("oldest", "newest") and not is_index:
        raise ValueError(f'start must be "oldest", "newest", or an index from 1 on, not {start!r}')


def _file_path(fs: FileSystem, path: Path, name: str) -> Path:
    return path / CONSUMERS / to_file_name(name, fs.listdir(path / CONSUMERS))


def check_name(name: str) -> None:
    """Raise if this cannot be the name of a consumer."""
    if not (isinstance(name, str) and _NAME.fullmatch(name)):
        raise ValueError(f"{name!r} cannot be the name of a consumer; use up to 100 letters, digits, and any of _.-")


def pack(commit: Commit) -> bytes:
    fields = _FIELDS.pack(_MAGIC, commit.position, commit.number, commit.value)
    return fields + _CHECK.pack(zlib.crc32(fields))


def unpack(data: bytes) -> Commit | None:
    """Return what ``pack`` has packed, or ``None`` if it is damaged."""
    if len(data) != PACKED_BYTES:
        return None
    _, position, number, value = _FIELDS.unpack_from(data)
    commit = Commit(number, position, value)
    return commit if data == pack(commit) else None


def _read_commits(file: File) -> list[Commit]:
    """Return the copies that are intact."""
    copies = (unpack(file.read(offset, PACKED_BYTES)) for offset in (0, _SECTOR_BYTES))
    return [commit for commit in copies if commit]
