# SPDX-License-Identifier: Apache-2.0
"""
Appending to one log from several processes.

The writers take turns. For each commit, a writer locks the log's directory, reads in the file ``tail`` where the log
ends, writes, syncs, and publishes the new end there. Any of them may be killed at any moment, the machine may lose
power, a sync may fail, and someone may delete ``tail``. So the file only saves time: whatever it says is checked, and
the log itself decides.

These are the rules, and what goes wrong without each:

1.  Read the tail, write, sync, and publish, all under the lock. Acknowledge after that.
    *Two processes write to the same place, or acknowledged values exist in memory only.*
2.  Before writing, look at the bytes after the published end. If they are not zero, a writer has died there.
    *Parts of what it wrote follow the log's end.*
3.  Keep its whole saves, but make them durable before the next write.
    *The next save says that everything before it was synced. That would be false, and a torn write look like damage.*
4.  Truncate its torn write before writing over it.
    *Parts of it follow the log's end, and look like damage later.*
5.  If no other writer is alive, ignore the tail, and read the last segment. Exception: the footer confirms the tail.
    *After a power cut, the start of a torn write may read as zeros, so rule 2 does not notice it.*
6.  After a failed write or sync, publish that. Nobody appends until somebody opens the log, and starts a new segment.
    *The system may drop what it could not write, at any time. Others would build on it. And Linux reports the failure
    once to everybody who has the old segment open, so their next syncs would fail, too.*
7.  The next process that opens the log writes everything after the last successful sync again.
    *After a failed sync, Linux keeps the data in memory and takes it for written. The next sync does nothing.*
8.  Publish a failure in the open tail file, and in the one that is there now.
    *If someone has deleted the file, some writers have the old one open, and others the new one.*
9.  Readers never read past the published end (see ``cursor``).
    *They see values that a power cut then takes back.*
10. Truncate the old segment before a new one gets its name. A writer that finds the end of the file looks for a new
    segment.
    *A writer that is killed before it publishes the new segment leaves others appending to the old one.*
11. A writer that finds no tail starts a new segment. Others then find the end of the file, and open ``tail`` by its
    path again. They also look ten times a second whether it is still there, for the readers.
    *Two groups of writers, with a tail file each, miss each other's failures.*
12. A forked child closes its copies at once, and opens the log again when it first uses it (see ``Log``).
    *If the parent is killed while it has the lock, everybody waits until the child exits.*
13. Register consumers, and remove segments, under a lock of their own (see ``retention_lock``).
    *A segment is removed that a new consumer was about to read.*
14. Never remove the segment that the tail names, even if there is a newer one.
    *If a writer was killed before it published the newer one, readers do not find the end.*
15. Stop if the files are not at their paths any more. Look for that ten times a second, and before using a path.
    *Someone replaces the log, for example by a salvaged one. A writer continues in the old files, or writes to both.*
16. Take the shared lock on the tail only once the tail is right. Readers trust it while that lock is held.
    *After a power cut, readers stop at a stale tail while the first writer recovers.*
17. Stop if the segment is shorter than the published end.
    *Someone truncates it, as logrotate does. Values are acknowledged after a hole, where nobody can read them.*

``tests/log/test_model.py`` searches all orders of events for a failure, with these rules and without each of
them. It does not know 12, 13, and 15 to 17.
"""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from ..._disk import processes
from ..._disk.clock import monotonic
from ..._disk.files import (
    READ,
    READ_WRITE,
    File,
    FileSystem,
    is_from_handler,
    make_directories,
    open_directory,
    sync_parent,
)
from ..._disk.forks import call_in_child
from ..._engine.creation import create_temporary, install, write_head
from ..._engine.directory import CHECK_S, SegmentName, list_segments, list_unfinished, segments_after, shrunk_error
from ..._engine.ending import classify_end
from ..._engine.kinds import check_appendable
from ..._engine.kinds import is_shared as is_shared
from ..._engine.kinds import read_metadata as read_metadata
from ..._engine.kinds import value_before as value_before
from ..._engine.observer import Rotation
from ..._engine.repair import RepairReport, truncate_tail
from ..._engine.tail import (
    CONSUMERS,
    FAILED,
    FULL,
    LOCK_TIMEOUT_S,
    NOTHING,
    OWNED,
    UNSYNCED,
    Tail,
    TailFile,
    check_failure,
    check_place,
    count_latency,
    has_shared_writer,
    wait_for_lock,
)
from ..._errors import CorruptionError, TornWriteError, WALFailedError, WALLockedError
from ..._segment.batch import LOG, pack, split, unpack
from ..._segment.decoder import FIRST_HEAD, HEAD, START, Frame, Position, SegmentReader
from ..._segment.encoder import MOST_ZEROS_AHEAD, SegmentWriter, rewrite_unsynced
from ..._segment.ending import classify, was_closed
from ..._segment.format import Payload, RecordType
from ..._segment.protobuf import read_varint, varint

LONG_SYNC_S = 0.01
FREE_PART = 0.02
"""
After a sync that took longer than ``LONG_SYNC_S``, leave the log unlocked for this part of its time.

A writer that has its next values ready would take the lock again within microseconds. On a fast disk, the others still
get it soon, since it is free so often. On a slow one, they would wait for minutes.
"""

RETRY_S = 1.0
"""How often to try to create a segment."""

_ZEROS = bytes(8)
_TEMPORARY = ".tmp"
_CRC, _METADATA, _ENTRY = RecordType.CRC.value, RecordType.METADATA.value, RecordType.ENTRY.value
_STATE, _SNAPSHOT = RecordType.STATE.value, RecordType.SNAPSHOT.value

_T = TypeVar("_T")

_logger = logging.getLogger("wal")


class Written(NamedTuple):
    """A commit: the index of its first value, its length in the segment, and how long the write and the sync took."""

    first: int
    bytes: int
    write_s: float
    sync_s: float


class SharedWriter:
    """
    Appends values to the log in a directory, in turns with other processes. Creates the log if there is none.

    One thread at a time may call it.

    Args:
        fs: The file system.
        path: The directory.
        segment_bytes: Start a new segment once this one reaches this many bytes.
        sync: Whether values must be durable before ``commit`` returns.
        owned: Keep all other writers out, until ``close``.
        metadata: Says who makes this log, as in ``MAKERS``.
        timeout_s: How long to wait for a process that has the lock.

    Attributes:
        events: New segments and repairs. Clear the list after you have reported them.

    Raises:
        WALExistsError: There is a log that somebody else has made.
        WALLockedError: Another process owns the log; or any has it open, and ``owned`` was asked for.
        CorruptionError: The last segment is damaged, and not just by a torn write.
    """

    def __init__(
        self,
        fs: FileSystem,
        path: Path,
        *,
        segment_bytes: int,
        sync: bool,
        owned: bool = False,
        metadata: bytes = LOG,
        timeout_s: float = LOCK_TIMEOUT_S,
    ) -> None:
        self.path = path
        self.events: list[Rotation | RepairReport] = []
        self._fs = fs
        self._segment_bytes = segment_bytes
        self._most_zeros = min(segment_bytes, MOST_ZEROS_AHEAD)
        self._sync = sync
        self._owned = owned
        self._metadata = metadata
        self._process = os.getpid()
        self._boot = processes.boot_id()
        self._free_until = self._create_at = self._check_at = 0.0
        self._tail = NOTHING
        self._tail_file: TailFile | None = None
        self._name = SegmentName(0, 0)
        self._writer: SegmentWriter | None = None
        make_directories(fs, path / CONSUMERS)  # rule 13 needs it, and later, a full disk may have no room for it
        self._directory = open_directory(fs, path)
        call_in_child(self, SharedWriter.abandon)  # rule 12
        try:
            wait_for_lock(self._directory, timeout_s)
            try:
                self._join()
            finally:
                self._unlock()
        except BaseException:
            self.abandon()
            raise

    @property
    def last_value(self) -> int:
        """The index of the last value that this writer knows of."""
        return self._tail.value

    # ------------------------------------------------------------------------------------------------ commit

    def commit(self, values: Sequence[bytes], size: int, time_ns: int = 0) -> Written:
        """
        Append values, which have ``size`` bytes, all or nothing. When this returns, they are durable.

        ``time_ns`` is when they were first appended, if another log had them before.
        """
        if self._free_until:
            time.sleep(max(self._free_until - monotonic(), 0.0))
            self._free_until = 0.0
        return self._with_lock(self._write, values, size, time_ns or time.time_ns())  # rule 1

    def _with_lock(self, call: Callable[..., _T], *arguments: Any) -> _T:
        """
        Run a call while no other process writes. However long another one has the lock, nothing is wrong with the log.
        """
        try:
            try:
                wait_for_lock(self._directory, math.inf)
                return call(*arguments)
            finally:
                self._unlock()
        except BaseException:
            self._unlock()  # again, since a signal handler may have raised just before the first time
            raise

    def _write(self, values: Sequence[bytes], size: int, now: int) -> Written:
        writer = self._catch_up()
        new = self._try_to_create_next(writer) if writer.offset >= self._segment_bytes else None
        try:
            if new is not None:
                writer = self._rotate(writer, new)
            return self._commit(writer, values, size, now)
        except OSError as error:
            self._publish_failure(error)
            raise

    def _commit(self, writer: SegmentWriter, values: Sequence[bytes], size: int, now: int) -> Written:
        entry, value = self._tail.entry, self._tail.value
        save: list[Payload] = []
        for part in split(values, size):
            entry += 1
            save.append((_ENTRY, pack(entry, value + 1, now, part)))
            value += len(part)
        offset, started = writer.offset, time.perf_counter()
        writer.write([save], self._most_zeros)
        written = synced = time.perf_counter()
        if self._sync:
            writer.sync()
            synced = time.perf_counter()
        if synced - written > LONG_SYNC_S:
            self._free_until = monotonic() + FREE_PART * (synced - written)
        first = self._tail.value + 1
        self._publish(writer, entry, value, now, count_latency(self._tail.latencies, synced - written))
        return Written(first, writer.offset - offset, written - started, synced - written)

    def _publish(self, writer: SegmentWriter, entry: int, value: int, now: int = 0, latencies: bytes = b"") -> None:
        """Tell others where the log ends."""
        self._tail = Tail(
            *self._name,
            writer.offset,
            writer.crc,
            entry,
            value,
            writer.zeros_end,
            (0 if writer.synced else UNSYNCED)
            | (OWNED if self._owned else 0)
            | (self._tail.flags & FULL if value == self._tail.value else 0),  # also after the log was closed
            self._process,
            now or self._tail.time_ns or time.time_ns(),
            self._boot,
            latencies or self._tail.latencies,
        )
        self._open_tail.publish(self._tail)

    def _publish_failure(self, error: OSError) -> None:
        if is_from_handler(error):
            return
        failure = self._tail._replace(flags=FAILED, process=self._process)  # rule 6
        with suppress(OSError):
            self._open_tail.publish(failure)
        with suppress(OSError, WALFailedError):
            check_place(self.path, self._directory)
            self._open_tail.reopen()  # rule 8
            self._open_tail.publish(failure)

    def publish_full(self) -> None:
        """Tell others that the log has reached its limit. The next commit takes this back."""
        self._with_lock(self._publish_full)

    def _publish_full(self) -> None:
        self._catch_up()
        self._tail = self._tail._replace(flags=self._tail.flags | FULL)
        self._open_tail.publish(self._tail)

    def _unlock(self) -> None:
        if not self._owned:
            self._fs.unlock_directory(self._directory.fd)

    # ---------------------------------------------------------------------------------------------- segments

    def rotate(self, next_value: int = 0) -> None:
        """
        Start a new segment, so that everything before it can be removed. If the last one is empty, do nothing.

        The next value gets the index ``next_value`` if that is later. So a salvaged log has a gap where values are
        lost, and the others keep their indexes.
        """
        self._with_lock(self._rotate_before, next_value)

    def _rotate_before(self, next_value: int) -> None:
        writer = self._catch_up()
        last_value = max(self._tail.value, next_value - 1)
        if last_value == value_before(self._fs, self.path, self._name):
            return
        new = self._create_next(writer, last_value)
        self._tail = self._tail._replace(value=last_value)
        try:
            self._rotate(writer, new)
        except OSError as error:
            self._publish_failure(error)
            raise

    def _rotate(self, old: SegmentWriter, new: SegmentWriter) -> SegmentWriter:
        """Continue in a segment from ``_create_next``."""
        started, tail = time.perf_counter(), self._tail
        self._fs.truncate(old.file.fd, old.offset)  # rule 10
        self._fs.fsync(old.file.fd)
        self._install(new)
        self._publish(new, tail.entry, tail.value)
        self.events.append(Rotation(new.file.path, old.offset, time.perf_counter() - started))
        return new

    def _try_to_create_next(self, old: SegmentWriter) -> SegmentWriter | None:
        """Create the next segment. If that fails, nothing is wrong with the log: the old one gets longer."""
        if monotonic() < self._create_at:
            return None
        try:
            return self._create_next(old, self._tail.value)
        except OSError as error:
            if is_from_handler(error):
                raise
            self._create_at = monotonic() + RETRY_S
            extra = {"wal_event": "not_rotated", "wal_path": str(self.path), "wal_error": repr(error)}
            _logger.warning("%s: cannot start a new segment: %s", self.path, error, extra=extra)
            return None

    def _create_next(self, old: SegmentWriter, value: int) -> SegmentWriter:
        """Create a segment that follows another one and value ``value``."""
        name = SegmentName(self._name.sequence + 1, self._tail.entry + 1)
        return self._create_segment(name, old.crc, (_STATE, b"\x08" + varint(value)))

    def _create_segment(self, name: SegmentName, crc: int, last: Payload) -> SegmentWriter:
        """
        Create a segment with a temporary name. If this raises, nothing has changed.

        The last record in its head says which value came before it.
        """
        fs = self._fs
        check_place(self.path, self._directory)
        for unfinished in list_unfinished(fs, self.path):
            fs.unlink(self.path / unfinished)  # a writer has died here, or could not write it
        file = create_temporary(fs, self.path, str(name), self._writer.file if self._writer else None)
        return write_head(file, crc, self._metadata, [last], zeros=len(_ZEROS))

    def _install(self, writer: SegmentWriter) -> None:
        """Give a new segment its name, and append to it from now on."""
        install(writer.file, self._directory)
        self._use(SegmentName.parse(writer.file.path.name), writer)

    def _use(self, name: SegmentName, writer: SegmentWriter) -> None:
        """Append to this segment from now on."""
        old, self._name, self._writer = self._writer, name, writer
        if old is not None:
            old.file.close()

    # ------------------------------------------------------------------------------ what others have done meanwhile

    def _join(self) -> None:
        """Find the end of the log, or create it, and show that this writer is alive."""
        names = list_segments(self._fs, self.path)
        if names:
            value_before(self._fs, self.path, names[-1])  # raises if this is a log of WAL.create
            self._metadata = check_appendable(self._fs, self.path, self._metadata)
        self._tail_file = TailFile(self._fs, self.path)
        alone = not has_shared_writer(self._fs, self.path)
        if self._owned and not alone:
            raise WALLockedError(self.path, "the log is also open for appending elsewhere. Close it there first")
        tail = self._tail_file.read()
        if not names:
            if tail is not None and tail.value:  # the first segment was durable before this was published
                reason = "all segments are missing. Restore them, or delete the directory to start a new log"
                raise CorruptionError(self.path, 0, reason)
            sync_parent(self._fs, self.path)
            writer = self._create_segment(SegmentName(0, 0), 0, (_SNAPSHOT, b""))
            self._install(writer)
            self._publish(writer, 0, 0)
        elif tail is None or (tail.flags & FAILED and not alone):
            self._start_again()  # rules 6 and 11
        elif alone and (tail.flags & FAILED or not self._was_closed(tail, names[-1])):
            self._recover(None, tail)  # rule 5
        else:
            writer = self._catch_up()
            if not writer.synced or self._tail.boot != self._boot or self._owned:
                writer.sync()
                self._publish(writer, self._tail.entry, self._tail.value)
        if tail and tail.flags & FAILED:
            self._tail_file.sync()  # readers stop at a failure, so a power cut must not bring it back
        self._tail_file.join()  # rule 16

    def _was_closed(self, tail: Tail, last: SegmentName) -> bool:
        """Return whether the last writer has closed the log where the tail says."""
        if last != tail[:2]:
            return False
        with File(self._fs, self.path / str(last), READ) as file:
            return was_closed(SegmentReader(file.read, file.size(), Position(tail.end, tail.crc)))

    def _catch_up(self) -> SegmentWriter:
        """Return a writer at the end of the log."""
        tail, now = self._open_tail.read(), monotonic()
        is_due = now >= self._check_at
        if is_due:
            self._check_at = now + CHECK_S
        if tail is not None and not (is_due and self._open_tail.was_deleted()):
            try:
                writer = self._enter(tail)
                if is_due:
                    check_place(self.path, writer.file)
                if self._fs.pread(writer.file.fd, len(_ZEROS), writer.offset) == _ZEROS:  # rule 2
                    return writer
            except FileNotFoundError:
                pass  # someone has deleted the tail file, and then the log was trimmed
        return self._look_closer()

    def check_place(self) -> None:
        """Raise ``WALFailedError`` if the log is not at its path any more. Any thread can call this."""
        check_place(self.path, self._directory)

    def _look_closer(self) -> SegmentWriter:
        """Find out why no zeros follow the published end, or whether there still is a published end."""
        check_place(self.path, self._directory)
        self._open_tail.reopen()  # rule 11
        tail = self._open_tail.read()
        if tail is None:
            return self._start_again()
        writer = self._enter(tail)
        rest = self._fs.pread(writer.file.fd, len(_ZEROS), writer.offset)
        if not rest and writer.file.size() < writer.offset:  # rule 17
            raise shrunk_error(writer.file, writer.offset)
        if any(rest) or (not rest and list_segments(self._fs, self.path)[-1] != self._name):  # rules 2 and 10
            return self._recover(tail, tail)
        return writer

    def _enter(self, tail: Tail) -> SegmentWriter:
        """Return a writer at a published end."""
        writer = self._writer
        if writer is not None and tail is self._tail:
            return writer
        check_failure(self.path, tail)  # rule 6
        name = SegmentName(*tail[:2])
        if writer is None or name != self._name:
            check_place(self.path, self._directory)
            self._writer = None
            if writer is not None:
                writer.file.close()  # first, since there may be too many open files
            writer = SegmentWriter(File(self._fs, self.path / str(name), READ_WRITE), 0, 0)
            self._use(name, writer)
        writer.offset, writer.crc, writer.zeros_end = tail.end, tail.crc, tail.zeros_end
        writer.synced = not tail.flags & UNSYNCED
        self._tail = tail
        return writer

    def _start_again(self) -> SegmentWriter:
        """Publish the end of the log after a failure, or after ``tail`` was deleted."""
        old = self._recover(None, NOTHING)
        return self._rotate(old, self._create_next(old, self._tail.value))

    def _recover(self, known: Tail | None, before: Tail) -> SegmentWriter:
        """
        Find the end of the log on disk, and publish it.

        Args:
            known: A published end to start from, instead of the start of the last segment.
            before: What was published before.
        """
        name = segments_after(self._fs, self.path, None)[-1]
        self._fs.fsync(self._directory.fd)  # a writer may have died just after it had created the segment
        file = File(self._fs, self.path / str(name), READ_WRITE)
        entry, value = max(name.first_index - 1, 0), 0
        if known and known[:2] == name:
            entry, value = known.entry, known.value
            segment = SegmentReader(file.read, file.size(), Position(known.end, known.crc))
        elif name.sequence:
            segment = SegmentReader(file.read, file.size(), Position(0, None), HEAD)
        else:
            segment = SegmentReader(file.read, file.size(), START, FIRST_HEAD)
        start = segment.end
        for save in segment:
            entry, value = _last(save, entry, value)
        damage = classify_end(file.path, segment.end.offset, classify(segment, file.path, is_last=True), before)
        if isinstance(damage, TornWriteError):
            report = truncate_tail(file, segment.end.offset, damage.reason, must_copy=False)  # rule 4
            self.events.append(report)
        elif damage:
            raise damage
        if segment.end != start:
            rewrite_unsynced(file, segment)  # rules 3 and 7
        writer = SegmentWriter(file, segment.end.offset, segment.end.crc or 0)
        writer.synced = segment.end != start or not before.flags & UNSYNCED
        self._use(name, writer)
        self._publish(writer, entry, value, before.time_ns, before.latencies)
        return writer

    # ------------------------------------------------------------------------------------------------- close

    @property
    def _open_tail(self) -> TailFile:
        assert self._tail_file is not None
        return self._tail_file

    def close(self) -> None:
        """Leave the log. The last writer syncs it, and records on disk where it ends."""
        try:
            wait_for_lock(self._directory)
            self._owned = False
            tail = self._open_tail.read()
            self._open_tail.leave()
            if not has_shared_writer(self._fs, self.path) and not (tail and tail.flags & FAILED):
                self._tail = NOTHING  # an interrupted commit may have moved the writer
                writer = self._catch_up()
                writer.sync()
                writer.write_footer()
                writer.zeros_end = writer.offset  # the next write must overwrite the footer
                self._publish(writer, self._tail.entry, self._tail.value)
        finally:
            try:
                self._open_tail.close()
            finally:  # even after Ctrl-C, or all others would wait
                try:
                    self._fs.unlock_directory(self._directory.fd)
                finally:
                    self.abandon()

    def abandon(self) -> None:
        """Close everything, but unlock nothing: a forked child shares its parent's locks."""
        if self._tail_file is not None:
            self._tail_file.close(unlock=False)
        if self._writer is not None:
            self._writer.file.close()
        self._directory.close()


def _last(save: list[Frame], entry: int, value: int) -> tuple[int, int]:
    """Return the indexes of the last entry and the last value after a save."""
    for frame in reversed(save):
        if frame.type == _ENTRY:
            batch = unpack(frame.data)
            return batch.entry, batch.first + len(batch.values) - 1
        if frame.type == _STATE:
            return entry, read_varint(frame.data, 1)[0]
    return entry, value
