# SPDX-License-Identifier: Apache-2.0
"""
Appends saves to the newest segment, and rotates segments.

If a write or a sync fails, memory and disk may disagree. The log then stops, and never retries the sync. The
exception is a segment that is started only to erase entries: if that cannot be written, the log continues without it.
"""

from __future__ import annotations

import time
from functools import partial

from .._disk.files import is_from_handler
from .._logger import log_warning
from .engine.commit import PendingSave, Rejected, Report
from .engine.creation import is_from_sync, seal
from .engine.directory import SegmentName, check_not_moved, shrunk_error
from .engine.high_water import LiveFileWriter
from .engine.observer import SLOW_SYNC_S, Commit, Rotation, notify, report_commit, report_failure
from .engine.removal import not_reset
from .engine.replicas import warn_of_replicas
from .engine.sizing import fit_segment_bytes, max_file_bytes
from .recovery.head import extensions, holds_no_entries
from .recovery.opening import Opened
from .recovery.unindexed import UnindexedRanges
from .segment.decoder import Position
from .segment.encoder import MAX_ZEROS_AHEAD, PIECE_BYTES
from .segment.ending import PAGE_BYTES
from .segment.entries import batch_range
from .segment.format import Payload, RecordGroup, Records, RecordType, flatten
from .state import MAX_INDEX, LogState

_NO_INDEXES = range(0)
"""Writing assigns none: a save has its indexes once it has its place."""


class SegmentWriter:
    """Writes for ``LocalBackend``. One thread at a time may call it."""

    def __init__(self, opened: Opened) -> None:
        self.path = opened.directory.path
        self.metadata = opened.metadata
        self.settings = settings = opened.marshaller.settings
        self.sync = settings.sync
        self.packed = opened.marshaller.packed
        self._state = opened.state
        self._directory = opened.directory
        self._encoder = opened.encoder
        self._full_at = fit_segment_bytes(settings.fs, self.path, opened.full_at)
        # Under a file-size limit, a segment is full at half of it. The rest must hold one more write, and its zeros.
        self._large_write = max_file_bytes(settings.fs) // 8
        self._max_zeros = min(max(self._large_write, 2 * PAGE_BYTES), MAX_ZEROS_AHEAD)
        segment, _ = self._directory.newest
        self.readable_end = segment.sequence, self._encoder.offset
        self.unindexed = UnindexedRanges()
        self._note_end(opened.state)
        self._live = LiveFileWriter(settings.fs, self.path, segment, self._encoder.offset, opened.state.last_index)

    def write_one(self, records: Records, size: int, after: LogState, sync: bool) -> tuple[range, Report]:
        return _NO_INDEXES, self._write([records] if records else [], size, after, sync)

    def write_group(self, group: list[PendingSave]) -> Report:
        saves, size, sync = [], 0, False
        for save in group:
            if save.records:
                saves.append(save.records)
            size += save.size
            sync = sync or save.sync
        return self._write(saves, size, group[-1].state, sync)

    def _write(self, saves: list[Records], size: int, after: LogState, sync: bool) -> Report:
        """Write saves that lead to the state ``after``, and sync. Return what to call when they are done."""
        sync = sync or self.sync
        if not saves and (self._encoder.synced or not sync):
            self._state = after
            return None
        before = self._state
        observer = self.settings.observer

        try:
            self._directory.check_newest(self._encoder)
            rotation, unwritten = None, saves
            if after.generation != before.generation:
                rotation = self._rotate_with(saves[0][-1], before, after)
            if rotation is not None:
                unwritten = []  # the head of the new segment has the save
            elif saves:
                is_full = self._encoder.offset >= self._full_at or size > self._large_write
                if is_full or (after.last_snapshot > before.last_snapshot and self._ends_segment(before, after)):
                    rotation = self._rotate_to_next_index(before)

            encoder = self._encoder
            start = encoder.offset
            started = time.perf_counter() if observer is not None else 0.0
            if size > PIECE_BYTES and len(unwritten) == 1:
                encoder.write_in_pieces(unwritten[0], self._max_zeros)
            else:
                encoder.write(unwritten, self._max_zeros)
            written = synced = time.perf_counter() if sync or observer is not None else 0.0
            if sync:
                encoder.sync()
                synced = time.perf_counter()

            # Only now do lookups and other processes learn of the new end.
            self._state, self.readable_end = after, (self.readable_end[0], encoder.offset)
            if encoder.offset >= self.unindexed.due:
                self._note_end(after)
            self._live.publish(encoder.offset, after.last_index, synced - written if saves else None)
        except BaseException as error:
            self.report_failure(error)
            raise

        if observer is None and synced - written <= SLOW_SYNC_S:
            return None
        count = sum(map(_count_records, saves))
        commit = Commit(len(saves), count, encoder.offset - start, written - (started or written), synced - written)
        return partial(self._report, rotation, commit)

    def _ends_segment(self, before: LogState, after: LogState) -> bool:
        """
        Return whether a new snapshot covers only entries that the log has. Its marker then starts a segment.

        The name of that segment records where the covered entries end, so that recovery can skip them, and ``release``
        can free them without waiting for a segment to fill up.
        """
        return self.settings.save_marks and after.last_snapshot <= before.last_entry

    def _rotate_to_next_index(self, before: LogState) -> Rotation | None:
        return self._rotate(before.last_index + 1, before) if before.last_index <= MAX_INDEX else None

    def _rotate_with(self, record: Payload | RecordGroup, before: LogState, after: LogState) -> Rotation | None:
        """If a record that drops entries belongs in the head of a new segment, write it there. Its save is alone."""
        type, _ = record
        if type == RecordType.SNAPSHOT:  # it restarts the log
            rotation = self._rotate(after.restarted_at, after, (type, after.marker))
            self._directory.unlock_before(after.restarted_at)
            return rotation
        if type == RecordType.TRUNCATE:
            is_first = not before.first_entry  # the head of its segment must have such a record, too (see ``head``)
            # An empty log needs no earlier segment. They can be removed once a name says so, as after a restart.
            if after.is_emptied and (is_first or self._directory.newest[0].first_index > after.last_index):
                return self._rotate(after.last_index, after)
            if is_first:
                return self._rotate(after.last_index + 1, after)
        return None

    def start_empty_segment(self, state: LogState, *, defer_seal: bool) -> Rotation:
        """Start a segment that makes all earlier ones unnecessary. Raise ``Rejected`` if the log can go on without."""
        newest, _ = self._directory.newest
        try:
            rotation = self._rotate(state.last_index, state, defer_seal=defer_seal)
        except OSError as error:
            if is_from_sync(error) or is_from_handler(error) or self._directory.newest[0] != newest:
                raise
            self._directory.abandon_segment(SegmentName(newest.sequence + 1, state.last_index))
            raise Rejected(error) from None
        self._live.publish(self._encoder.offset, state.last_index, None)
        return rotation

    def _rotate(self, first_index: int, state: LogState, *markers: Payload, defer_seal: bool = False) -> Rotation:
        """
        Make the newest segment durable, and start one whose head records this state.

        Sealing frees the zeros after the last save. On a full disk, that may make room for the new segment, but leaves
        none for more saves in the old one. ``defer_seal`` keeps them until the new segment is written.
        """
        started, old = time.perf_counter(), self._encoder
        check_not_moved(self.path, old.file)  # no repair accepts a loss in a segment that has a successor
        warn_of_replicas(self.settings.fs, self.path, old.file.path.name, is_kept=False)
        if not defer_seal:
            seal(old)
        self._note_end(self._state)
        name = SegmentName(self._directory.newest[0].sequence + 1, first_index)
        head: list[Payload] = [(RecordType.STATE, state.state_data)] if state.state_data is not None else []
        extra = extensions(state, packed=self.packed)
        has_save_marks = self.settings.save_marks or bool(extra)
        self._encoder = self._directory.start_segment(
            name,
            old.crc,
            self.metadata,
            [*head, *markers, *extra],
            has_save_marks=has_save_marks,
            unsealed=old if defer_seal else None,
        )
        self._full_at = fit_segment_bytes(self.settings.fs, self.path, self.settings.segment_bytes)
        self.readable_end = name.sequence, self._encoder.offset
        self._note_end(state)
        self._live.segment, self._live.synced_end = name, self._encoder.offset  # the next commit publishes them
        return Rotation(self._encoder.file.path, old.offset, time.perf_counter() - started)

    def _note_end(self, state: LogState) -> None:
        self.unindexed.note_end(self.readable_end[0], Position(self._encoder.offset, self._encoder.crc), state)

    def _report(self, rotation: Rotation | None, commit: Commit) -> None:
        if rotation:
            self.report_rotation(rotation)
        report_commit(self.path, self.settings.observer, commit)

    def report_rotation(self, rotation: Rotation) -> None:
        if self.settings.observer is not None:
            notify(self.settings.observer.rotated, rotation)

    def report_failure(self, error: BaseException) -> None:
        self._live.fail()
        report_failure(self.path, self.settings.observer, error)

    def write_reset(self, after: LogState) -> Report:
        """Record that the log is empty, such that no segment that it still needs has an entry."""
        before = self._state
        is_repeat = before.is_emptied and before.first_entry == after.first_entry
        try:
            self._directory.check_newest(self._encoder)
            # A new segment on each repeat would always leave one that a replicator has yet to finish.
            if is_repeat and holds_no_entries(self.settings.fs, self.path, after.last_index):
                self._encoder.sync()
                report = None
            else:
                report = partial(self.report_rotation, self.start_empty_segment(after, defer_seal=True))
            self._state = after
            return report
        except Rejected as rejected:
            assert isinstance(rejected.error, OSError)
            raise Rejected(not_reset(self.path, rejected.error)) from None
        except BaseException as error:
            self.report_failure(error)
            raise

    def write_footer(self) -> None:
        file = self._encoder.file
        if file.size() < self._encoder.offset:  # a footer would make the loss look like damage
            self.report_failure(shrunk_error(file, self._encoder.offset))
            return
        try:
            self._encoder.write_footer()
            if self._live.file and file.fs.is_at(file.fd, file.path):  # otherwise a footer at its path is not this one
                self._live.publish_closed()
        except OSError as error:  # at worst, damage to the last saves will be taken for a torn write
            log_warning("no_footer", self.path, "closed, but the footer could not be written: %s", error)

    def close(self) -> None:
        self._live.close()


def _count_records(records: Records) -> int:
    return sum(len(batch_range(data)) if type == RecordType.BATCH else 1 for type, data in flatten(records))
