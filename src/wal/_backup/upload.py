# SPDX-License-Identifier: Apache-2.0
"""
Copy a local log to a store, where ``wal.open`` can continue it.

Only the last object declares the copy to be a log, so it cannot be opened until it is complete. After an interruption,
the next attempt takes over and discards the partial copy.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from .._disk.files import OPERATING_SYSTEM
from .._engine.findings import segments_after
from .._engine.inspection import Progress, SegmentProgress
from .._engine.kinds import read_metadata, value_before
from .._engine.saves import SaveReader, retry_if_purged
from .._errors import EntryTooLargeError, WALExistsError
from .._log.local.position import committed_positions
from .._log.remote.registry import Registry
from .._remote.objects import LogObject
from .._remote.store import Store
from .._remote.values import KINDS, Extent, ValueWriter
from .._segment.batch import MAKERS, pack, unpack
from .._segment.decoder import Frame
from .._segment.format import RecordType
from .._storage.layout import find_layout
from .._storage.log_start import LogStart
from .._storage.remote.snapshots import StoredSnapshots
from .._wal.snapshots import Snapshotter
from .capture import check_whole, read_durable
from .copy import NeedsReplicaError
from .indexed import write_indexed

_FS = OPERATING_SYSTEM

PARTIAL = "copy that is not finished (run wal copy again if it was interrupted)"
"""What a store contains until everything was copied."""

ENOUGH_BYTES = 1 << 20
"""About how long the objects are. Each takes a request, and to read a single value, a reader needs a whole one."""


class UploadWriter(ValueWriter):
    """
    Writes a log whose values have indexes already. Call ``add``, and then ``finish``.

    It deletes what an interrupted copy has left, and raises ``WALExistsError`` if there is a log that has had values.
    """

    def __init__(self, store: Store, kind: str, first_index: int) -> None:
        super().__init__(store, PARTIAL)
        self._kind = kind
        self.group_bytes = min(ENOUGH_BYTES, self.max_bytes)
        self.keeps_times = False  # one request per timestamp would be too slow
        self.log.fence = replace(self.log.fence, kind=PARTIAL)  # there may have been a log without values
        new, last = self._extent.next()._replace(start=self.log.next_number), first_index - 1
        new = new._replace(last_index=last, index_before=last, first_index=first_index, trimmed_bytes=new.written_bytes)
        self._append(b"", new)
        self.delete_trimmed()

    def extent_of(self, last: LogObject) -> Extent:
        extent = Extent.of(last)
        if last.kind != PARTIAL and (extent.number or last.kind not in KINDS.values()):
            raise WALExistsError(self.objects.path.parent, f"there is a {last.kind} here already; use another URL")
        return extent

    def add(self, first: int, time_ns: int, values: Sequence[bytes]) -> None:
        """Append values. If there is a gap before them, it counts as a part of their object."""
        size, limit = len(values[0]), self.max_bytes - 4  # an oversized value arrives alone
        if size > limit:
            raise EntryTooLargeError(size, limit, f"value {first} has {size:,} bytes, and this store accepts {limit:,}")
        self._advance(first + len(values) - 1, pack(self.log.next_number, first, time_ns, values))

    def finish(self, last_index: int) -> None:
        """Make the log available. ``last_index`` is greater than that of the last value if later ones were lost."""
        self.log.fence = replace(self.log.fence, kind=self._kind)
        self._advance(last_index, b"")

    def _advance(self, last_index: int, batch: bytes) -> None:
        self._append(batch, self._extent.next()._replace(last_index=last_index))


def copy_to_store(source: Path, store: Store, progress: Progress | None = None) -> str:
    """
    Copy a log with its newest snapshot and the positions of its consumers. The values keep their indexes.

    The copy has everything that was durable when this was called. When this returns, it is complete and durable.
    It returns the name of what opens the copy, such as ``wal.open``.
    """
    try:
        return retry_if_purged(lambda: _copy(source, store, progress))
    finally:
        store.close()


def _copy(source: Path, store: Store, progress: Progress | None = None) -> str:
    source = find_layout(source, _FS).segments
    names = segments_after(_FS, source, None)
    metadata = read_metadata(_FS, source)
    if metadata not in MAKERS:
        raise NeedsReplicaError(source, "a WAL or a storage cannot be copied to a URL")
    first = value_before(_FS, source, names[0]) + 1
    # Read what refers to the log before its values, so that these go at least as far.
    positions, snapshots = committed_positions(source), Snapshotter(source)
    while (snapshot := snapshots.load()) is None and snapshots.indexes():
        pass  # all of them have just been replaced
    LogStart.of_values(metadata, first).check(snapshots)
    reader = read_durable(source, names)
    writer = UploadWriter(store, KINDS[metadata], first)
    frames = chain.from_iterable(_verified_saves(reader, progress))
    written = write_indexed(writer, (unpack(frame.data) for frame in frames if frame.type is RecordType.ENTRY))
    last = written[-1][-1] if written else first - 1
    stored = StoredSnapshots(store, writer)
    stored.remove_before(1 << 47)  # those of an interrupted copy
    if snapshot:
        stored.save(snapshot)
    Registry(store, writer.objects.path.parent).add_all(first, positions)
    writer.finish(max(last, value_before(_FS, source, reader.name)))
    return MAKERS[metadata]


def _verified_saves(reader: SaveReader, progress: Progress | None) -> Iterator[list[Frame]]:
    """Yield the saves of a log, then raise ``CorruptionError`` if its end is damaged or missing."""
    meter = SegmentProgress(reader.directory, reader.names, progress)
    for save in reader:
        meter.advance(reader.path, save[-1].end)
        yield save
    check_whole(reader)
    meter.finish()
