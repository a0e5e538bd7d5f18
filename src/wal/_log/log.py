# SPDX-License-Identifier: Apache-2.0
"""
``wal.open``: a log of values, for any number of threads and processes.

``Log`` puts values in the queue of a ``GroupCommit``. Its leader hands them to the ``SharedWriter``, which saves each
group as one entry. Reading takes no lock, and does not go through the writer (see ``Cursor``).
"""

from __future__ import annotations

import logging
import math
import operator
import os
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Generic, Literal, Self, TypeVar, overload

from .._codec.classes import check_not_a_class
from .._codec.codec import Codec, check_codec
from .._disk.files import OPERATING_SYSTEM, FileSystem, is_from_handler, is_out_of_files
from .._disk.forks import call_in_child, current_process
from .._disk.ownership import Uncopyable
from .._disk.watch import Watch
from .._engine.commit import MOST_BYTES as GROUP_BYTES
from .._engine.commit import GroupCommit, PendingSave
from .._engine.observer import (
    SLOW_SYNC_S,
    Commit,
    Observer,
    Rotation,
    log_afterwards,
    notify,
    report_commit,
    report_failure,
)
from .._engine.removal import first_uncopied
from .._engine.tail import MOST_POLL_S, published, retention_lock
from .._errors import (
    CompactedError,
    EntryTooLargeError,
    FencedError,
    LogFullError,
    UnavailableError,
    WALClosedError,
    WALError,
    WALFailedError,
    add_place,
)
from .._options import flag
from .._remote.store import Store
from .._remote.urls import locate
from .._remote.values import StoredValues
from .._segment.batch import LOG, MOST_BYTES
from .consumer import check_not_a_queue, committed_positions, slowest_consumer
from .local.cursor import Places, ValueCursor
from .local.retention import Keep, first_to_keep, size_on_disk, trim
from .local.shared_writer import SharedWriter, Written

V = TypeVar("V")

SEGMENT_BYTES = 16_000_000

KEEP_ALL = Keep()

REMOVAL_S = 1.0
"""How often an append removes what was consumed, besides each time that a segment is full."""

MOST_REMOVED = 100
"""How many segments to remove at once. Each takes a sync, and meanwhile, no consumer can start."""

FULL_WARNING_S = 60.0
"""A full log may make appends wait again and again. Do not log that more often."""

FILES_S = 10.0
"""How long an append waits if the process has too many open files."""

SAVE_BYTES = 100
"""About what a save takes up besides its values."""

_logger = logging.getLogger("wal")


class Pending(Uncopyable):
    """
    Values that were submitted. They are saved when any thread calls ``wait``, appends to the log, or closes it.
    """

    __slots__ = ("_save",)

    def __init__(self, save: PendingSave) -> None:
        self._save = save

    def wait(self) -> range:
        """
        Save the values, unless another thread does, and return their indexes when they are durable. Any thread can call
        this, and call it again.

        Raises:
            WALFailedError: A write or a sync failed, and the log has stopped.
        """
        self._save.wait()
        indexes: range = self._save.state
        return indexes


class LogReader(Generic[V]):
    """
    A log of values, open for reading: ``wal.open(path, "r")``. It takes no lock and changes nothing.

    Attributes:
        path: The directory of the log, or its place in a store.
    """

    def __init__(self, path: Path, codec: Codec[V] | None, places: Places | StoredValues) -> None:
        self.path = path
        self._codec = codec
        self._places = places
        self._is_closed = False
        self._followers: set[ValueCursor] = set()

    @property
    def first_index(self) -> int:
        """The index of the oldest value that is there, or of the next one if there is none."""
        return self._places.first_index

    @property
    def last_index(self) -> int:
        """The index of the newest value that is durable, or 0."""
        return self._places.last_index

    def __len__(self) -> int:
        """
        How many values there are from ``first_index`` to ``last_index``.

        If the log was salvaged from a damaged one, this also counts those in between that are lost.
        """
        first = self.first_index  # before the last one, or a trim in between could make this negative
        return self.last_index + 1 - first

    def __bool__(self) -> bool:
        return True  # `if log` asks whether there is a log, not whether it has values

    __reversed__ = None  # Python would ask for log[len(log) - 1] to log[0], but indexes start at 1

    def read(self, start: int | None = None, stop: int | None = None) -> Iterator[tuple[int, V]]:
        """
        Yield the values that are durable now, with their indexes, oldest first.

        Args:
            start: The first index; by default that of the oldest value.
            stop: End before this index.

        Raises:
            CompactedError: Value ``start`` was trimmed.
            CorruptionError: The log is damaged.
        """
        end = self.last_index + 1
        stop = end if stop is None else min(stop, end)
        with self._cursor(start) as cursor:
            while cursor.next_index < stop and (data := cursor.read_batch(stop - cursor.next_index)):
                first = cursor.next_index - len(data)
                yield from self._decode(enumerate(data[: max(stop - first, 0)], first))  # there may be a gap before it

    def __iter__(self) -> Iterator[tuple[int, V]]:
        return self.read()

    def __getitem__(self, index: int) -> V:
        if isinstance(index, slice):
            raise TypeError(f"for several values, use read({index.start}, {index.stop})")
        index = operator.index(index)
        if index < 0:
            last = self.last_index
            if -index > last:
                raise UnavailableError(index, f"{self.path}: there is no value {index}. The last index is {last}")
            index += last + 1
        for _, value in self.read(index, index + 1):
            return value
        last = self.last_index
        if index > last:
            raise UnavailableError(index, f"{self.path}: there is no value {index} yet. The last index is {last}")
        for _, value in self.read(index, index + 1):  # it was appended just now
            return value
        raise UnavailableError(index, f"{self.path}: value {index} is lost. This log was salvaged from a damaged one")

    def follow(self, start: int | None = None, *, timeout_s: float | None = None) -> Iterator[tuple[int, V]]:
        """
        Yield values as ``read`` does, and then wait for new ones. Closing the log ends it.

        Args:
            start: The first index; by default that of the oldest value.
            timeout_s: End after this many seconds without a new value; by default never.
        """
        if self._is_closed:
            raise WALClosedError(f"{self.path} is closed")
        most_s = math.inf if timeout_s is None else timeout_s
        with self._cursor(start) as cursor:
            self._followers.add(cursor)
            try:
                deadline = time.monotonic() + most_s
                while not self._is_closed:
                    if data := cursor.read_batch(1000):
                        for found in self._decode(enumerate(data, cursor.next_index - len(data))):
                            yield found
                            if self._is_closed:
                                return
                        deadline = time.monotonic() + most_s
                    elif (left := deadline - time.monotonic()) > 0:
                        self._wait(cursor, min(left, cursor.recheck_s))
                    else:
                        return
            finally:
                self._followers.discard(cursor)

    def _wait(self, cursor: ValueCursor, timeout_s: float) -> bool:
        """Wait for new values. See ``ValueCursor.wait``."""
        return cursor.wait(timeout_s)

    def close(self) -> None:
        """
        End all ``follow``, and close the connections to a store. A signal handler can call this at any time.

        Between two calls, a reader of a directory has only that open.
        """
        self._end_followers()
        self._places.close()

    def _end_followers(self) -> None:
        self._is_closed = True
        for cursor in list(self._followers):
            cursor.wake()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.path, self._codec, self._places)  # followers stay with the original

    def _cursor(self, start: int | None) -> ValueCursor:
        if start is not None:
            if start < 1:
                raise UnavailableError(start, f"{self.path}: there is no value {start}. Indexes start at 1")
            return self._places.cursor(start)
        while True:
            cursor = self._places.cursor(self.first_index)
            try:
                cursor.read_batch(0)  # finds the first value
                return cursor
            except CompactedError:  # it was trimmed just now
                cursor.close()
            except BaseException:
                cursor.close()
                raise

    def _decode(self, found: Iterable[tuple[int, bytes]]) -> Iterable[tuple[int, Any]]:
        return found if self._codec is None else _decode_each(self._codec, found, self.path)


def _decode_each(codec: Codec[V], found: Iterable[tuple[int, bytes]], path: Path) -> Iterator[tuple[int, V]]:
    """Decode values one by one. If that fails, the error says which value it is, and how to skip it."""
    for index, data in found:
        try:
            value = codec.decode(data)
        except Exception as error:
            place = f"This is value {index} of {path}. To skip it, call read({index + 1}) or follow({index + 1})"
            add_place(error, place)
            raise
        yield index, value


class Log(Uncopyable, LogReader[V]):
    """
    A log of values, open for appending: ``wal.open(path)``.

    It is thread-safe, and a context manager that closes itself. Other processes may append to the same log. A forked
    child can use the log of its parent.
    """

    _save_bytes = SAVE_BYTES
    """What a save takes up besides its values. A queue gives back space when it is worth it."""
    _longest_value = MOST_BYTES
    """The longest value."""

    def __init__(
        self,
        path: Path,
        codec: Codec[V] | None,
        *,
        keep: Keep = KEEP_ALL,
        sync: bool = True,
        observer: Observer | None = None,
        segment_bytes: int = SEGMENT_BYTES,
        owned: bool = False,
        metadata: bytes = LOG,
        fs: FileSystem = OPERATING_SYSTEM,
    ) -> None:
        super().__init__(path, codec, Places(fs, path))
        self._fs = fs
        sync = flag("sync", sync, default=True)
        segment_bytes = keep.segment_bytes(segment_bytes)
        self._keep = keep
        self._refuses = keep.refuses
        self._group_bytes = keep.group_bytes(GROUP_BYTES)
        self._room = 0
        self._next_removal = 0.0
        self._observer = observer
        self._new_writer = partial(
            SharedWriter, fs, path, segment_bytes=segment_bytes, sync=sync, owned=owned, metadata=metadata
        )
        self._writer: SharedWriter | None = log_afterwards(self._new_writer)
        self._start()
        call_in_child(self, Log._forget_parent)
        self._report_events(self._writer)

    def _start(self) -> None:
        self._commits = GroupCommit(self.path, None, self._write_group, self._stopped)

    # ----------------------------------------------------------------------------------------------- append

    def append(self, value: V) -> int:
        """
        Append a value, and return its index. When this returns, the value is durable.

        Raises:
            EntryTooLargeError: The value is longer than 8 MB, or 75% of the log's limit. Nothing has changed.
            LogFullError: The log has reached its limit. See ``Keep``. Nothing has changed.
            WALClosedError: The log is closed.
            WALFailedError: A write or a sync failed, and the log has stopped. Close it, and open it again.
        """
        data = self._encode_one(value)
        current_process()  # before _commits, which a forked child gets anew
        if self._refuses:
            self._reserve([data])
        save = self._commits.submit([data], len(data), True, advance)
        save.wait()
        indexes: range = save.state
        return indexes.start

    def extend(self, values: Iterable[V]) -> range:
        """Append values, all or nothing, and return their indexes. When this returns, they are durable."""
        return self.submit(values).wait()

    def submit(self, values: Iterable[V]) -> Pending:
        """
        Put values in the queue for the next save, and return without waiting for the disk.

        Nothing is written in the background. The values are saved when any thread calls ``wait()`` on the result,
        appends to the log, or closes it. They are appended in the order in which they were submitted here.

        If a log with a limit is full, this first saves what was submitted before.
        """
        return self._submit(self._encode(values))

    def _encode(self, values: Iterable[V]) -> list[bytes]:
        if isinstance(values, (bytes, str)):
            raise TypeError(f"{values!r:.80} is one value. To append several, pass a list of them")
        encode = self._codec and self._codec.encode
        data: list[Any] = [encode(value) for value in values] if encode else list(values)
        _check(data)
        return data

    def _encode_one(self, value: V) -> bytes:
        data: Any = value if self._codec is None else self._codec.encode(value)
        if type(data) is not bytes or len(data) > MOST_BYTES:
            _check((data,))
        encoded: bytes = data
        return encoded

    def _submit(self, data: list[bytes]) -> Pending:
        current_process()
        if self._refuses:
            self._reserve(data)
        return Pending(self._commits.submit(data, sum(map(len, data)), True, advance))

    def _check_size(self, data: list[bytes]) -> None:
        """Raise ``EntryTooLargeError`` if this is too much for one save."""

    def _new_watch(self) -> Watch:
        """Return what reports new values."""
        return Watch(self.path)

    def _look(self) -> object:
        """Return something else than before if there may be news that the watch has not reported."""
        return published(self.path, fs=self._fs)

    def _is_end(self, index: int) -> bool:
        """Return whether this process knows, without looking, that there is no value with this index yet."""
        return False

    def _check(self) -> None:
        """Raise if the log has stopped, or was replaced."""
        self._commits.check_open()
        if writer := self._writer:
            writer.check_place()

    def _write_group(self, group: list[PendingSave]) -> Callable[[], None] | None:
        """Save all that is in a group as one entry, as the leader."""
        values = group[0].records if len(group) == 1 else [value for save in group for value in save.records]
        try:
            if values:
                written = self._write(values, sum(save.size for save in group))
            else:
                written = Written((self._writer.last_value if self._writer else self.last_index) + 1, 0, 0.0, 0.0)
        except BaseException as error:
            report_failure(self.path, self._observer, error)
            raise
        index = written.first
        for save in group:
            save.state = range(index, index + len(save.records))
            index = save.state.stop
        writer = self._writer
        is_due = self._keep.consumed and time.monotonic() > self._next_removal
        if self._observer or (writer and writer.events) or is_due or written.sync_s > SLOW_SYNC_S:
            return partial(self._report, writer, Commit(len(group), len(values), *written[1:]))
        return None

    def _write(self, values: Sequence[bytes], size: int) -> Written:
        deadline = time.monotonic() + FILES_S
        while True:
            try:
                if self._writer is None:
                    self._writer = self._new_writer(timeout_s=math.inf)
                return self._writer.commit(values, size)
            except OSError as error:
                # Only what comes before a write opens files, such as finding out what other processes have done.
                if not is_out_of_files(error) or time.monotonic() > deadline:
                    raise
            time.sleep(self._look_s)

    def _report(self, writer: SharedWriter | None, commit: Commit) -> None:
        if writer:
            self._report_events(writer)
        report_commit(self.path, self._observer, commit)

    def _report_events(self, writer: SharedWriter) -> None:
        """Report new segments and repairs. Remove what the log need not keep."""
        events, writer.events = writer.events, []
        if self._observer:
            for event in events:
                notify(self._observer.rotated if isinstance(event, Rotation) else self._observer.repaired, event)
        is_due = any(isinstance(event, Rotation) for event in events)
        if self._keep.consumed or not self._next_removal:  # also when the log is opened: the disk may be full
            is_due |= time.monotonic() > self._next_removal
        if is_due and self._keep != KEEP_ALL:
            self._next_removal = time.monotonic() + REMOVAL_S
            self._try_to_remove()

    def _try_to_remove(self) -> None:
        try:
            self._remove(None)
        except (FencedError, WALClosedError):
            pass  # the next append raises it
        except (OSError, WALError) as error:  # the values are saved
            if is_from_handler(error):
                raise
            extra = {"wal_event": "not_removed", "wal_path": str(self.path), "wal_error": repr(error)}
            _logger.warning("%s: cannot remove old values: %s", self.path, error, extra=extra)

    def _stopped(self, failure: BaseException) -> WALError:
        if isinstance(failure, WALFailedError):  # it says what has happened
            return WALFailedError(self.path, failure.reason)
        reason = f"the log has stopped after a failure ({failure!r}). Close it, and open it again"
        return WALFailedError(self.path, reason)

    # ------------------------------------------------------------------------------------------ a full log

    def _reserve(self, data: list[bytes]) -> None:
        """Make sure that a log with a limit has room for more values."""
        size = sum(map(len, data)) + 4 * len(data)
        if size > (limit := self._keep.group_bytes(size)):
            reason = f"{size:,} bytes of values exceed 75% of the log's limit ({self._keep.bytes:,} bytes); split them"
            raise EntryTooLargeError(size, limit, reason)
        size += SAVE_BYTES
        deadline = 0.0
        while size > self._room and not self._find_room(size):
            self._commits.saves[-1].wait()  # or nobody may write it, and consumers cannot make room
            if not deadline:
                deadline = time.monotonic() + (math.inf if self._keep.wait_s is None else self._keep.wait_s)
                self._report_full()
            if self._is_leaving or time.monotonic() >= deadline:
                raise LogFullError(self.path, self._why_full())
            time.sleep(self._look_s)
        self._room -= size  # threads may disturb each other here, which makes a difference of a few values

    _is_leaving = False
    """Whether appends fail instead of waiting for room, since the log is about to be closed."""
    _look_s = 0.05
    """How often a full log looks for what consumers have committed."""
    _next_warning = 0.0

    def _why_full(self) -> str:
        positions = self._positions()
        slowest = min(positions, key=positions.__getitem__, default=None)
        needs = "it has no consumer" if slowest is None else f"consumer {slowest!r} still needs what is there"
        if slowest and positions[slowest] >= self.last_index and (uncopied := first_uncopied(self._fs, self.path)):
            needs = f"it was not copied to {uncopied[1]} yet"
        return f"the log is full ({self._keep.bytes:,} bytes), and {needs}"

    def _report_full(self) -> None:
        """Tell people why an append waits or fails."""
        self._commits.between_groups(self._publish_full)
        if self._keep.wait_s != 0 and time.monotonic() > self._next_warning:
            self._next_warning = time.monotonic() + FULL_WARNING_S
            extra = {"wal_event": "full", "wal_path": str(self.path)}
            _logger.warning("%s: append waits: %s", self.path, self._why_full(), extra=extra)

    def _publish_full(self) -> None:
        if self._writer is not None:
            self._writer.publish_full()

    def _positions(self) -> dict[str, int]:
        return committed_positions(self.path, fs=self._fs)

    def _find_room(self, size: int) -> bool:
        """Remove what was consumed, and return whether there is enough room now."""
        assert self._keep.bytes is not None
        self._commits.between_groups(self._remove_consumed)
        under_way = sum(save.size for save in self._commits.saves[1:])
        # A new segment, and the zeros after the last save, need some room, too.
        room = int(self._keep.bytes) - size_on_disk(self._fs, self.path) - under_way - self._keep.segment_bytes(1 << 20)
        self._room = min(room, max(size, int(self._keep.bytes) // 100))  # other processes append, too, so look again
        return room >= size

    def _remove_consumed(self) -> None:
        self._remove(None)  # first, or a full disk may have no room for a new segment
        if (slowest_consumer(self.path, fs=self._fs) or 0) > self.last_index:
            self._rotate()
            self._remove(None)

    # -------------------------------------------------------------------------------------------------- trim

    def trim(self, before: int) -> int:
        """
        Give back the space of the values before an index, in whole segments.

        Returns:
            The new ``first_index``, which may be lower than ``before``.
        """
        self._commits.call(log_afterwards, self._trim, before)  # first, or a full disk has no room for a new segment
        if before > self.last_index:
            self._commits.between_groups(self._rotate)
            self._commits.call(log_afterwards, self._trim, before)
        return self.first_index

    def _trim(self, before: int) -> None:
        self._commits.check_open()
        while self._remove(before):
            time.sleep(3 * MOST_POLL_S)  # or nobody who waits for the lock would get it

    def _rotate(self) -> None:
        """Start a new segment, so that everything that is in the log now can go."""
        if self._writer is None:
            self._writer = self._new_writer()
        self._writer.rotate()

    def _remove(self, before: int | None) -> bool:
        """Remove values before an index; by default those that ``keep`` gives up. Return whether more may be left."""
        with retention_lock(self.path, fs=self._fs):  # rule 13 of shared_writer
            if before is None:
                consumed = slowest_consumer(self.path, fs=self._fs) or 0
                before = first_to_keep(self._fs, self.path, self._keep, consumed)
            removed = trim(self._fs, self.path, before, MOST_REMOVED)
        if removed and self._observer:
            notify(self._observer.purged, removed)
        return len(removed) == MOST_REMOVED

    def _remove_applied(self, before: int) -> None:
        """Remove events that a state machine need not apply again, except for those that a consumer still needs."""
        with retention_lock(self.path, fs=self._fs):  # no consumer can start in between
            needed = slowest_consumer(self.path, fs=self._fs)
            trim(self._fs, self.path, before if needed is None else min(before, needed), MOST_REMOVED)

    # ------------------------------------------------------------------------------------------------- close

    def close(self) -> None:
        """
        Complete what was submitted, end all ``follow``, and close the log. A second call does nothing.

        A signal handler can call this at any time. If it has interrupted another call of the log in the same thread,
        this returns immediately, and the log is closed when that call is done.

        Raises:
            WALFailedError: The last values could not be saved.
        """
        self._end_followers()
        self._commits.close(self._release)

    def _release(self) -> None:
        self._places.close()
        writer, self._writer = self._writer, None
        if writer is not None:
            try:
                writer.close()
            except (OSError, WALError) as error:  # the next one to open the log reads its last segment
                extra = {"wal_event": "no_footer", "wal_path": str(self.path), "wal_error": repr(error)}
                _logger.warning("%s: closed, but the footer could not be written: %s", self.path, error, extra=extra)

    def _forget_parent(self) -> None:
        self._writer = None  # rule 12: it closes itself, and a new one opens the log when the child first uses it
        closed = self._commits.closed
        self._start()
        self._commits.closed = closed

    def __del__(self) -> None:
        if getattr(self, "_writer", None) is not None:  # its files close themselves
            warnings.warn(f"the log {str(self.path)!r} was not closed", ResourceWarning, stacklevel=2)


def _check(data: Sequence[Any]) -> None:
    """Raise an error if not all of this can be saved."""
    if {*map(type, data)} - {bytes}:
        wrong = next(value for value in data if type(value) is not bytes)
        check_not_a_class(wrong)
        name = type(wrong).__name__
        raise TypeError(f"a value must be bytes, not {name}. Encode it, or open the log with codec=wal.JSON({name})")
    if (longest := max(map(len, data), default=0)) > MOST_BYTES:
        reason = f"a value of {longest:,} bytes exceeds the limit of {MOST_BYTES:,}; split it"
        raise EntryTooLargeError(longest, MOST_BYTES, reason)


def advance(state: None) -> None:
    """Carry nothing from one save to the next. ``_write_group`` puts the indexes of the values in ``save.state``."""


@overload
def open(path: str | os.PathLike[str] | Store, mode: Literal["r"], *, codec: None = None) -> LogReader[bytes]: ...
@overload
def open(path: str | os.PathLike[str] | Store, mode: Literal["r"], *, codec: Codec[V]) -> LogReader[V]: ...
@overload
def open(
    path: str | os.PathLike[str] | Store,
    mode: Literal["a"] = "a",
    *,
    codec: None = None,
    keep: Keep = ...,
    sync: bool = ...,
    observer: Observer | None = ...,
) -> Log[bytes]: ...
@overload
def open(
    path: str | os.PathLike[str] | Store,
    mode: Literal["a"] = "a",
    *,
    codec: Codec[V],
    keep: Keep = ...,
    sync: bool = ...,
    observer: Observer | None = ...,
) -> Log[V]: ...
def open(
    path: str | os.PathLike[str] | Store,
    mode: Literal["a", "r"] = "a",
    *,
    codec: Codec[Any] | None = None,
    keep: Keep = KEEP_ALL,
    sync: bool = True,
    observer: Observer | None = None,
) -> LogReader[Any]:
    """
    Open a log of values after whatever happened to it, or create it.

    Any number of threads and processes can have the same log open, for appending and for reading. When this returns,
    everything in the log is durable.

    Args:
        path: The directory of the log, a URL, or a store of ``wal.stores``: see ``open_storage``. A log at a URL has
            one appending process: opening takes it over. Mode ``"r"`` does not.
        mode: ``"a"`` to append and read; ``"r"`` to read only, which takes no lock and changes nothing.
        codec: Turns values into bytes and back; by default values are ``bytes``. Pass the same in all processes.
        keep: What to keep; by default everything until ``trim``. Pass the same in all processes that append. Do not
            use it if the log also has a ``StateMachine``.
        sync: ``False`` skips the syncs. Values then survive the end of the process, but not a power cut. Only for
            directories.
        observer: Is notified of what the log does.

    Raises:
        WALExistsError: This is a queue, or a log of ``WAL.create`` or ``open_storage``.
        WALNotFoundError: There is no log, and the mode is ``"r"``.
        CorruptionError: All segments are missing, or the last one is damaged, and not just by a torn write. It is only
            read if the log was not closed. Reading always finds damage.
        WALFailedError: A write or a sync has failed, and some process still has the log open.
        WALLockedError: Another process owns the log.
        FencedError: Another process has opened the log at the URL at the same time.
        StoreUnavailableError, StoreRefusedError: The store at the URL did not answer, or refused.
    """
    if not isinstance(mode, str):
        raise TypeError(f"mode must be 'a' or 'r', not {mode!r:.80}. Name other arguments: wal.open(path, codec=...)")
    if mode not in ("a", "r"):
        raise ValueError(f"mode must be 'a' or 'r', not {mode!r}")
    check_codec(codec)
    if not isinstance(keep, Keep):
        raise TypeError(f"keep must be a wal.Keep, such as wal.Keep(bytes=100_000_000), not {keep!r}")
    sync = flag("sync", sync, default=True)
    place = locate(path)
    if not isinstance(place, Path):
        from .remote.log import RemoteLog, read_remote_log

        if not sync and mode == "a":
            raise TypeError("sync=False is for directories only: a store has each value when append returns")
        return read_remote_log(place, codec) if mode == "r" else RemoteLog(place, codec, observer, keep=keep)
    if mode == "r":
        reader = LogReader(place, codec, Places(OPERATING_SYSTEM, place))
        reader.first_index  # noqa: B018  # raises if there is no such log
        check_not_a_queue(place)
        return reader
    if keep != KEEP_ALL and any(place.glob("*.snap")):
        raise ValueError(f"{place}: keep= would remove events that a state machine still needs. Leave it out")
    return Log(place, codec, keep=keep, sync=sync, observer=observer)
