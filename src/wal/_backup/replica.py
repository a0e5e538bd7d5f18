# SPDX-License-Identifier: Apache-2.0
"""
The format of a replica, and its reader.

It has the log's own bytes, in *pieces* that begin and end between two saves. They are the values of two logs (see
``values``). Each new piece is appended to the first one. When there are many, they go to the second one together, so
that restoring the log takes few requests::

    log/5  segment 1: a piece    merged/log/2  segment 0: the first piece
    log/6  segment 1: a piece    merged/log/3  segment 0: 400 pieces
                                 merged/log/4  segment 1: the first piece

For the snapshots, see ``replica_snapshots``. ``replica_writer`` writes all this.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import chain
from typing import NamedTuple

from .._engine.directory import SegmentName
from .._engine.inspection import Progress
from .._engine.kinds import Head
from .._errors import CompactedError, WALNotFoundError
from .._remote.store import Store, SubStore, identity_of
from .._remote.values import Extent, StoredCursor, StoredValues
from .._segment.decoder import START, Block, Decoder, Position
from .._storage.log_start import LogStart
from .replica_snapshots import ReplicaSnapshots

KIND = "copy of a directory"
"""What a store with a copy contains."""

PIECE = struct.Struct("<dQI")
"""
A piece begins with the time at which it was copied, in seconds since 1970; its offset in the segment; and a number.
If a piece is too long for one value, its first parts are values of their own, with the time 0. The number says how
many.
"""


class CopiedSegment(NamedTuple):
    """
    How far a log was copied: up to a place in a segment. Each object says this.

    Attributes:
        name: The name of the segment. Names sort as the segments do.
        size: How many of its bytes were copied.
        last: Where the last record of them starts.
        crc: The CRC-32C of that, which is also one of everything before it.
        started: When its copy was started, in seconds since 1970.
        first_index: The index of its first value or entry.
        oldest: The oldest segment that the log still had just before this one was started. No older one is needed to
            restore the log as it was then.
    """

    name: str = ""
    size: int = 0
    last: int = 0
    crc: int = 0
    started: float = 0.0
    first_index: int = 0
    oldest: str = ""

    @classmethod
    def of(cls, extent: Extent) -> CopiedSegment:
        """Return how far the log was copied when an object was written."""
        return cls(*extent.note or ())


class Piece(NamedTuple):
    """A piece of a segment. ``segment`` says how far the log was copied with it."""

    segment: CopiedSegment
    time: float
    offset: int
    records: bytes


def needed_from(values: StoredValues, extent: Extent, includes: Callable[[CopiedSegment], bool]) -> Extent:
    """
    Find the first object that is needed to restore the log as it was in some segment.

    Args:
        values: The log of merged pieces.
        extent: What it has.
        includes: Returns ``True`` for this segment, and for all segments before it.
    """
    later = values.search(extent, lambda at: -1 if includes(CopiedSegment.of(at)) else 1)
    wanted = extent if later is None else Extent.of(later)
    if later and later.number > extent.start:
        wanted = Extent.of(values.objects.read(later.number - 1))
    oldest = CopiedSegment.of(wanted).oldest
    first = values.search(extent, lambda at: -1 if CopiedSegment.of(at).name < oldest else 1)
    if first is None:
        raise values.objects.missing(extent.start)
    return Extent.of(first)


class ReplicaReader:
    """Reads a replica without changing it."""

    def __init__(self, store: Store) -> None:
        self._newest = StoredValues(store, [KIND])
        self._merged = StoredValues(SubStore(store, "merged"), [KIND])
        self.identity = identity_of(store)
        self.path = self._newest.objects.path.parent
        self.snapshots = ReplicaSnapshots(store, self._newest)

    def look(self) -> tuple[CopiedSegment, Extent, Extent]:
        """
        Return how far the log was copied, and what both logs have.

        Raises:
            WALNotFoundError: Nothing was copied yet.
            WALExistsError: There is something else.
        """
        extents = self._newest.look(), self._merged.look()
        end = max(map(CopiedSegment.of, extents))
        if not end.name:
            raise WALNotFoundError(self.path, "nothing has been replicated yet")
        return end, *extents

    def is_empty(self) -> bool:
        """Return whether nothing has been uploaded. A replica that has lost one of its two logs is not empty."""
        for log in self._newest, self._merged:
            with suppress(WALNotFoundError):
                if CopiedSegment.of(log.look()).name:
                    return False
        return True

    def pieces(self, includes: Callable[[CopiedSegment], bool], progress: Progress | None = None) -> Iterator[Piece]:
        """
        Yield the pieces, oldest first, from the first one on that the log had in the last segment that is included.

        Raises:
            CompactedError: The owner has removed what comes next.
            CorruptionError: An object is damaged or missing.
        """
        end, newest, extent = self.look()
        first = needed_from(self._merged, extent, includes)
        merged = self._merged.cursor_at(first.number)
        done, total = 0, extent.written_bytes - first.bytes_before + newest.written_bytes - newest.trimmed_bytes
        name, size = "", 0
        parts: list[bytes] = []
        while (name, size) < end[:2]:
            before = name, size
            for piece in chain(_read(merged, parts), self._read_newest()):
                if piece.segment.name > name and not piece.offset:
                    name, size = piece.segment.name, 0
                if (piece.segment.name, piece.offset) == (name, size):
                    yield piece
                    size += len(piece.records)
                    done += len(piece.records)
                    if progress:
                        progress(min(done, total), total)
                    if (name, size) >= end[:2]:  # the log may grow faster than it is read
                        return
            if (name, size) == before:
                raise self._merged.objects.missing(merged.next_number)

    def verify(self, progress: Progress | None = None) -> int:
        """Read the pieces of the latest log, check that it has the snapshot it needs, and count its segments."""
        start, count = LogStart(), 0
        for piece in self.pieces(lambda segment: True, progress):
            if not piece.offset:
                count += 1
                head = _head_of(piece)
                if head and not head.is_shared:
                    start.add_head(SegmentName.parse(piece.segment.name), head)
                elif head and count == 1:
                    start = LogStart.of_values(head.metadata, piece.segment.first_index)
        for log in self._newest, self._merged:
            log.objects.read(1)  # never deleted. Reading may not need it now, but will once the log has grown
        start.check(self.snapshots)
        return count

    def _read_newest(self) -> Iterator[Piece]:
        with suppress(CompactedError):  # they were just merged, so they are at the end of the others now
            yield from _read(self._newest.cursor(self._newest.first_index), [])


def _head_of(piece: Piece) -> Head | None:
    data = piece.records
    blocks = Decoder(lambda at, length: data[at : at + length], len(data), Position(0, None)).blocks()
    return Head.parse(list(next(blocks, Block.at(START)).frames()))


def _read(cursor: StoredCursor, parts: list[bytes]) -> Iterator[Piece]:
    """Yield the pieces that are there now. Those of which only the first parts are there remain in ``parts``."""
    while values := cursor.read_batch(1 << 62):
        for value in values:
            time, offset, count = PIECE.unpack_from(value)
            parts.append(value[PIECE.size :])
            if time:
                yield Piece(CopiedSegment(*cursor.note), time, offset, b"".join(parts[-1 - count :]))
                parts.clear()
