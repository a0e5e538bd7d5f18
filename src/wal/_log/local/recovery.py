# SPDX-License-Identifier: Apache-2.0
"""
Finding the end of a shared log when its tail cannot be trusted.

All of this runs under the commit lock. Numbered rules are those of ``shared_writer``.
"""

from __future__ import annotations

from ..._disk.files import READ_WRITE, File
from ..._engine.directory import check_not_moved, list_segments, shrunk_error
from ..._engine.findings import Use, judge_end, raise_fatal, segments_after
from ..._engine.repair import truncate_tail
from ..._engine.tail import NOTHING, UNSYNCED, Tail
from ..._segment.batch import read_header
from ..._segment.decoder import FIRST_HEAD, HEAD, START, Decoder, Position
from ..._segment.encoder import Encoder, rewrite_unsynced
from ..._segment.format import RecordType
from ..._segment.protobuf import read_varint
from .active_segment import ZEROS, ActiveSegment


def resync_tail(active: ActiveSegment) -> None:
    """Find out why no zeros follow the published end, or whether there still is a published end."""
    check_not_moved(active.path, active.directory)
    active.tail_file.reopen()  # rule 11
    tail = active.follow_tail()
    if tail is None:
        restart_in_new_segment(active)
        return
    file = active.encoder.file
    rest = file.read(tail.end, len(ZEROS))
    if not rest and file.size() < tail.end:  # rule 17
        raise shrunk_error(file, tail.end)
    if any(rest) or (not rest and list_segments(active.fs, active.path)[-1] != active.name):  # rules 2 and 10
        _recover_after_dead_writer(active, tail)


def restart_in_new_segment(active: ActiveSegment) -> None:
    """Recover without a tail, and rotate, which makes other writers reopen their files (rules 6 and 11)."""
    recover_last_segment(active, tail=None)
    active.rotate(active.prepare_next(active.value), active.value)


def recover_last_segment(active: ActiveSegment, tail: Tail | None) -> None:
    """Read the whole last segment, and publish its end (rule 5)."""
    name = segments_after(active.fs, active.path, None)[-1]
    file = File(active.fs, active.path / str(name), READ_WRITE)
    start, head = (Position(0, None), HEAD) if name.sequence else (START, FIRST_HEAD)
    active.mirrored, active.entry, active.value = None, max(name.first_index - 1, 0), 0
    _adopt_saves(active, file, Decoder(file.read, file.size(), start, head), tail or NOTHING)


def _recover_after_dead_writer(active: ActiveSegment, tail: Tail) -> None:
    """Read what a killed writer has left after the published end."""
    if segments_after(active.fs, active.path, None)[-1] != active.name:
        recover_last_segment(active, tail)
    else:
        file = File(active.fs, active.encoder.file.path, READ_WRITE)
        _adopt_saves(active, file, Decoder(file.read, file.size(), Position(tail.end, tail.crc)), tail)


def _adopt_saves(active: ActiveSegment, file: File, decoder: Decoder, tail: Tail) -> None:
    """Make the complete saves that a decoder finds durable, truncate a torn write after them, and publish the end."""
    active.mirrored, start = None, decoder.end
    active.fs.fsync(active.directory.fd)  # a writer may have died just after it had created the segment
    for block in decoder.blocks():
        if block.types[-1] == RecordType.ENTRY:
            first, _, count = read_header(block.data[-1])
            active.entry, active.value = read_varint(block.data[-1], 1)[0], first + count - 1
        elif block.types[-1] == RecordType.STATE:
            active.value = read_varint(block.data[-1], 1)[0]
    end = decoder.end
    finding = judge_end(file, decoder, is_last=True)
    raise_fatal([finding], Use.OPEN)
    if finding:
        active.events.append(truncate_tail(file, end.offset, finding, must_copy=False))  # rule 4
    if end != start:
        rewrite_unsynced(file, decoder)  # rules 3 and 7
    encoder = Encoder(file, end.offset, end.crc or 0)
    encoder.synced = end != start or not tail.flags & UNSYNCED
    active.use(encoder)
    active.time_ns, active.latencies[:] = tail.time_ns, tail.latencies
    active.publish()
