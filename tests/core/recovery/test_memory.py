"""Reading takes bounded memory: a chunk and the largest save, whatever the log or the damage in it says."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

import wal
from support import frames
from support.damage import overwrite, remove_footer, truncate
from support.formats import BOTH_FORMATS
from support.logs import segments
from support.unsynced import UNSYNCED
from wal import Entry

pytestmark = BOTH_FORMATS

MEBIBYTE = 1 << 20


@contextmanager
def most_memory(limit: int) -> Iterator[None]:
    """Check that a block never holds more than this many bytes."""
    tracemalloc.start()
    try:
        yield
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < limit


def peak_memory(call: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.slow(everywhere=True)
def test_a_long_log_is_read_in_bounded_memory(path: Path) -> None:
    """20 MB, by everything that does not return it all."""
    with wal.WAL.create(path, segment_bytes=8 * MEBIBYTE, fs=UNSYNCED) as log:
        for first in range(1, 200):
            log.save_entry([Entry(first, bytes(100_000))])
        log.save_snap(wal.SnapshotMarker(1))

    def follow() -> None:
        with wal.WALReader(path).follow(timeout_s=0) as follower:
            for _ in follower:
                pass

    def iterate() -> None:
        for _ in wal.WALReader(path):
            pass

    def salvage() -> None:
        for _ in wal.salvage(path):
            pass

    def entries() -> None:
        assert wal.WALReader(path).entry(150).index == 150

    whole = [partial(read, path) for read in (wal.inspect, wal.valid_snapshots, wal.repair)]
    calls: list[Callable[[], object]] = [iterate, follow, salvage, entries, *whole]
    for call in calls:
        call()  # some modules are imported late
        # ``pathlib`` interns its names. Now and then, that makes the interpreter rebuild a table of several megabytes.
        assert min(peak_memory(call), peak_memory(call)) < 4 * MEBIBYTE


# Reported in https://github.com/etcd-io/etcd/issues/14098: A damaged length made the reader allocate petabytes.
def test_a_damaged_length_is_not_believed(path: Path) -> None:
    """Whatever bit is set in it, refusing it takes less than a few MiB, also with much reserved space."""
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        for index in (1, 2, 3):
            log.save_entry([Entry(index, b"data")])
    (segment,) = segments(path)
    remove_footer(segment)
    *_, second, third = frames.frames(segment)
    truncate(segment, 16 * MEBIBYTE)
    whole = segment.read_bytes()[: third.end]
    for frame in (third, second):
        for bit in (3, 12, 20, 23, 31, 60):
            overwrite(segment, 0, whole)
            overwrite(segment, frame.offset, (1 << bit).to_bytes(8, "little"))
            with most_memory(3 * MEBIBYTE):
                report = wal.inspect(path)
            error = report.tail or report.damage
            assert error
            assert isinstance(error, wal.TornWriteError) == (frame is third)
            assert (error.path, error.offset) == (segment, frame.offset)
