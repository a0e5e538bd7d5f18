"""Saving: what reaches the disk, and in which order."""

from __future__ import annotations

import copy
import gc
import os
import pickle
import signal
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self

import pytest
from google_crc32c import extend

import wal
from support.formats import BOTH_FORMATS, ETCD_FORMAT
from support.frames import CRC, ENTRY, METADATA, SNAPSHOT, STATE, frames, record_types, types
from support.logs import SMALL, Disk, files_in, indexes, read, segments
from support.processes import in_child
from wal import CommitState, Entry, SnapshotMarker

pytestmark = BOTH_FORMATS


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


@pytest.fixture
def fs() -> Disk:
    return Disk()


@pytest.fixture
def log(path: Path, fs: Disk) -> Iterator[wal.WAL]:
    """A new log with nothing in it."""
    with wal.WAL.create(path, b"node", segment_bytes=SMALL, fs=fs) as log:
        fs.trace.clear()
        fs.calls.clear()
        yield log


@pytest.fixture
def raft_log(path: Path, fs: Disk) -> Iterator[wal.WAL]:
    """A new log that may replace entries."""
    with wal.WAL.create(path, b"node", segment_bytes=SMALL, fs=fs, replace=True) as log:
        yield log


def entries(first: int, count: int, data: bytes = b"x") -> list[Entry]:
    return [Entry(index, data) for index in range(first, first + count)]


# ------------------------------------------------------------------------------------------- what a save writes


SAVES: dict[str, tuple[Callable[[wal.WAL], None], list[int]]] = {
    "save": (lambda log: log.save(CommitState(1), entries(1, 3)), [ENTRY, ENTRY, ENTRY, STATE]),
    "entries from an iterator": (lambda log: log.save(None, iter(entries(1, 2))), [ENTRY, ENTRY]),
    "save without entries": (lambda log: log.save(CommitState(1), []), [STATE]),
    "save_entry": (lambda log: log.save_entry(entries(1, 2)), [ENTRY, ENTRY]),
    "save_state": (lambda log: log.save_state(CommitState(1)), [STATE]),
    "save_snap": (lambda log: log.save_snap(SnapshotMarker(9)), [SNAPSHOT]),
    "save_snap at the beginning": (lambda log: log.save_snap(SnapshotMarker(0)), [SNAPSHOT]),
}


@pytest.mark.parametrize(("save", "expected"), SAVES.values(), ids=SAVES)
def test_a_save_is_one_write_and_one_sync(
    log: wal.WAL, fs: Disk, save: Callable[[wal.WAL], None], expected: list[int]
) -> None:
    save(log)
    assert record_types(segments(log.path)[0])[3:] == expected
    assert fs.io == ["pread", "pwrite", "fdatasync"]


def test_a_save_of_nothing_new_does_not_touch_the_disk(log: wal.WAL, fs: Disk) -> None:
    log.save_state(CommitState(0))  # which is the state of a new log
    log.save(None, None)
    assert fs.trace == []
    log.save(CommitState(3), entries(1, 3))
    fs.trace.clear()
    log.save(None, iter(()))
    log.save_entry([])
    log.save(CommitState(3), [])
    log.save_state(CommitState(3))
    assert fs.trace == []


def test_any_bytes_come_back(raft_log: wal.WAL) -> None:
    log = raft_log
    for data in (b"", b"\0", bytes(600), b"\xff" * 600, bytes(range(256)) * 8):
        log.save_entry([Entry(1, data), Entry(2, data, 2**64 - 1)])
        assert read(log.path).entries == [Entry(1, data), Entry(2, data, 2**64 - 1)]


def test_three_entries_take_little_space(path: Path) -> None:
    """With the default length of segments, which was once reserved at the start."""
    with wal.WAL.create(path) as log:
        log.save_entry(entries(1, 3))
        assert sum(file.stat().st_size for file in path.iterdir()) < 200_000


def test_a_state_is_kept_as_it_was_at_the_save(log: wal.WAL) -> None:
    """Even if the same object is changed and saved again, and if the state goes back to zero."""
    state = CommitState(0)
    for state.committed in [*range(1, 10), 0]:
        log.save_state(state)
    state.committed = 99
    assert log.state == read(log.path).state == CommitState(0)
    assert types(segments(log.path)[0]).count(STATE) == 10


@dataclass
class Ballot(wal.HardState):
    """A state with more in it than ``committed``."""

    term: int = 0
    committed: int = 0

    def marshal(self) -> bytes:
        return b"%d %d" % (self.term, self.committed)

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        return cls(*map(int, data.split()))


def test_a_state_that_commits_nothing_new_is_written(path: Path) -> None:
    """A vote in a new term must not be forgotten."""
    registry = wal.RecordRegistry(state=Ballot)
    with wal.WAL.create(path, registry=registry) as log:
        for ballot in (Ballot(3, 0), Ballot(3, 5), Ballot(4, 5)):
            log.save_state(ballot)
            assert log.state == read(path, registry=registry).state == ballot


# ----------------------------------------------------------------------------------------------------- indexes


def test_an_entry_replaces_all_from_its_index_on(raft_log: wal.WAL) -> None:
    log = raft_log
    for first, count in [(1, 1), (1, 9), (3, 1), (3, 3), (5, 1), (5, 4), (6, 1)]:
        log.save_entry(entries(1, 5, b"old"))
        log.save_entry(entries(first, count, b"new"))
        assert log.last_index == first + count - 1
        assert read(log.path).entries == [*entries(1, first - 1, b"old"), *entries(first, count, b"new")]


def test_entries_continue_after_a_snapshot_that_covers_more_than_the_log(raft_log: wal.WAL) -> None:
    log = raft_log
    log.save_entry(entries(1, 3))
    log.save_snap(SnapshotMarker(10))
    with pytest.raises(wal.IndexOrderError, match="out of date"):
        log.save_snap(SnapshotMarker(5))
    assert log.last_index == 10
    with pytest.raises(wal.IndexOrderError) as caught:
        log.save_entry([Entry(12)])
    assert (caught.value.found, caught.value.expected) == (12, 11)
    log.save_entry(entries(11, 2))
    assert read(log.path, SnapshotMarker(10)).entries == entries(11, 2)


@pytest.mark.parametrize("marker", [2**64 - 2, 2**64 - 4])
def test_the_greatest_indexes_fit_into_the_name_of_a_segment(path: Path, marker: int) -> None:
    taken = []
    with wal.WAL.create(path, segment_bytes=SMALL, fs=Disk()) as log:
        log.save_snap(SnapshotMarker(marker))
        for index in range(marker + 1, 2**64 + 2):
            try:
                log.save_entry([Entry(index, bytes(SMALL))])
                taken.append(index)
            except wal.IndexOrderError:
                break
        log.save_state(CommitState(marker))
    assert [entry.index for entry in read(path, SnapshotMarker(marker)).entries] == taken
    assert all(len(file.name) == 37 for file in files_in(path))


# ---------------------------------------------------------------------------------------------------- rotation


def test_a_full_segment_is_followed_by_another_one(log: wal.WAL) -> None:
    """A save is in one segment, however long. A rotated segment has no byte after its last record."""
    log.save_entry(entries(1, 3, b"x" * 1000))
    log.save(CommitState(50), entries(4, 47, b"x" * 1000))
    log.save_entry([Entry(51, bytes(SMALL))])
    log.save_state(CommitState(51))

    first, second, third = segments(log.path)
    assert record_types(first) == [CRC, METADATA, SNAPSHOT, *[ENTRY] * 50, STATE]
    assert record_types(second) == [CRC, METADATA, STATE, ENTRY]
    assert record_types(third) == [CRC, METADATA, STATE, STATE]
    assert [first.stat().st_size, second.stat().st_size] == [frames(first)[-1].end, frames(second)[-1].end]
    assert [frame.data for frame in frames(third)[1:3]] == [b"node", CommitState(50).marshal()]


def test_a_segment_is_named_after_its_number_and_the_next_index(raft_log: wal.WAL) -> None:
    log = raft_log
    for index in (1, 2, 1):
        log.save(CommitState(1) if log.last_index == 2 else None, [Entry(index, bytes(SMALL))])
    log.save_snap(SnapshotMarker(30))  # uncommitted, so the entries before it can still be replaced
    for index in (31, 2):
        log.save_entry([Entry(index, bytes(SMALL))])
    log.save_state(CommitState(31))
    names = [tuple(int(part, 16) for part in segment.stem.split("-")) for segment in segments(log.path)]
    assert names == [(0, 0), (1, 2), (2, 3), (3, 2), (4, 32), (5, 31)]


def test_a_new_segment_gets_its_name_when_it_is_complete_and_the_old_one_durable(log: wal.WAL, fs: Disk) -> None:
    log.save_entry([Entry(1, bytes(SMALL))])
    fs.calls.clear()
    log.save_entry([Entry(2)])

    old, new = map(str, segments(log.path))
    changes = fs.of("truncate", "fsync", "fdatasync", "pwrite", "rename")
    assert changes == [
        ("truncate", old),
        ("fsync", old),
        ("pwrite", f"{new}.tmp"),
        ("fsync", f"{new}.tmp"),
        ("rename", f"{new}.tmp"),
        ("fsync", str(log.path)),
        ("pwrite", new),
        ("fdatasync", new),
    ]


def test_the_checksum_covers_all_segments(memory: Path) -> None:
    for save_marks in (True, False):
        path, crc = memory / str(save_marks), 0
        with wal.WAL.create(path, b"node", segment_bytes=SMALL, save_marks=save_marks, fs=Disk()) as log:
            for index in range(1, 20):
                log.save(CommitState(index), [Entry(index, b"%d" % index * 500)])
        assert len(segments(path)) > 3
        for frame in (frame for segment in segments(path) for frame in frames(segment)):
            crc = extend(crc, frame.data)
            assert frame.crc == crc


# ------------------------------------------------------------------------------------------------- save marks


def test_a_save_says_whether_everything_before_it_was_synced(path: Path, packed: bool) -> None:
    with wal.WAL.create(path, sync=False, fs=Disk()) as log:
        log.save_entry(entries(1, 1))
        log.save_entry(entries(2, 2))
        log.sync()
        log.save(CommitState(5), entries(4, 2))
        log.save_snap(SnapshotMarker(0))  # a newer one would start a segment
    marks = [(frame.synced_before, frame.ends_save) for frame in frames(segments(path)[0])[3 + packed :]]
    second_entry = [] if packed else [(False, False)]
    assert marks == [
        *[(True, True)],
        *[*second_entry, (False, True)],
        *[(True, False), *second_entry, (False, True)],
        *[(False, True)],
    ]


@ETCD_FORMAT
def test_a_log_can_have_saves_with_and_without_marks(path: Path) -> None:
    """The option belongs to the writer."""
    wal.WAL.create(path, save_marks=False, fs=Disk()).close()
    for index, save_marks in enumerate([True, False, False, True, True, False], 1):
        with wal.WAL.open(path, save_marks=save_marks, segment_bytes=SMALL, fs=Disk()) as log:
            log.save_entry([Entry(index, bytes(1500))])
            last = frames(segments(path)[-1])[-1]
            assert last.ends_save is (True if save_marks else None)
    assert indexes(path) == [1, 2, 3, 4, 5, 6]


# ------------------------------------------------------------------------------------------------ without sync


def test_sync_false_only_skips_the_sync_of_saves(path: Path, fs: Disk) -> None:
    """All bytes reach the system in the call. Rotation, a snapshot, ``sync`` and ``close`` sync."""
    log = wal.WAL.create(path, segment_bytes=SMALL, sync=False, fs=fs)
    fs.trace.clear()
    log.save(CommitState(1), [Entry(1, bytes(SMALL))])
    assert fs.io == ["pread", "pwrite"]
    log.save_snap(SnapshotMarker(1))
    assert len(segments(path)) == 2
    assert fs.trace.count("fsync") == 3
    assert fs.io[-1] == "fdatasync"
    log.save_entry([Entry(2)])
    fs.trace.clear()
    log.sync()
    log.sync()
    assert fs.io == ["pread", "fdatasync"]
    log.save_entry([Entry(3)])
    fs.trace.clear()
    log.close()
    assert fs.io[:2] == ["pread", "fdatasync"]


@pytest.mark.posix("sending signals")
def test_without_sync_a_killed_process_loses_nothing(path: Path) -> None:
    def save_and_die() -> None:
        log = wal.WAL.create(path, segment_bytes=SMALL, sync=False)
        for index in range(1, 11):
            log.save(CommitState(index), [Entry(index, bytes(1000))])
        os.kill(os.getpid(), signal.SIGKILL)

    assert in_child(save_and_die) == ""
    log, _, state, found = wal.read_wal(path)
    log.close()
    assert [entry.index for entry in found] == list(range(1, 11))
    assert (state, log.repaired) == (CommitState(10), None)


# -------------------------------------------------------------------------------------------------- the object


def test_a_log_describes_itself(path: Path, fs: Disk) -> None:
    with wal.WAL.create(path, b"node", fs=fs) as log:
        assert (log.path, log.metadata, log.state) == (path, b"node", CommitState(0))
        assert (log.first_index, log.last_index, log.repaired, log.closed) == (1, 0, None, False)
        log.save(CommitState(2), entries(1, 3))
        assert repr(log) == f"<WAL {str(path)!r} open>"
    with wal.WAL.open(path, fs=fs) as log:
        assert (log.path, log.metadata, log.state) == (path, b"node", CommitState(2))
        assert (log.first_index, log.last_index, log.repaired, log.closed) == (1, 3, None, False)
        fs.fail("pwrite")
        with pytest.raises(wal.WALFailedError):
            log.save_entry([Entry(4)])
        assert repr(log) == f"<WAL {str(path)!r} failed>"
    assert repr(log) == f"<WAL {str(path)!r} closed>"
    assert (log.metadata, log.state, log.last_index, log.closed) == (b"node", CommitState(2), 3, True)


@pytest.mark.parametrize(
    "call",
    [
        lambda log: log.save(CommitState(9), [Entry(2)]),
        lambda log: log.save(None, None),
        lambda log: log.save_snap(SnapshotMarker(1)),
        lambda log: log.release(SnapshotMarker(1)),
        wal.WAL.sync,
    ],
)
def test_a_closed_log_rejects_every_call(path: Path, fs: Disk, call: Callable[[wal.WAL], object]) -> None:
    with wal.WAL.create(path, fs=fs) as log:
        pass
    fs.trace.clear()
    with pytest.raises(wal.WALClosedError, match="is closed"):
        call(log)
    log.close()
    assert fs.trace == []


def test_leaving_the_block_closes_the_log_and_does_not_hide_the_error(path: Path, fs: Disk) -> None:
    with pytest.raises(ZeroDivisionError), wal.WAL.create(path, fs=fs) as log:
        log.save_entry([Entry(1)])
        raise ZeroDivisionError
    assert log.closed
    assert not fs.open_descriptors
    with pytest.raises(wal.WALFailedError, match="No space left"), wal.WAL.open(path, fs=fs) as log:
        fs.fail("pwrite", error=28, persistent=True)
        log.save_entry([Entry(2)])
    assert not fs.open_descriptors
    assert indexes(path) == [1]


def test_a_dropped_log_warns_and_frees_everything(path: Path, fs: Disk) -> None:
    log = wal.WAL.create(path, segment_bytes=SMALL, fs=fs)
    log.save_entry([Entry(1, bytes(SMALL))])
    log.save_entry([Entry(2)])
    with pytest.warns(ResourceWarning, match="was not closed"):
        del log
        gc.collect()
    assert not fs.open_descriptors
    assert indexes(path) == [1, 2]


def test_a_log_cannot_be_copied(log: wal.WAL) -> None:
    """Two objects with one lock would be two writers."""
    for copying in (pickle.dumps, copy.copy, copy.deepcopy):
        with pytest.raises(TypeError, match="cannot be pickled or copied"):
            copying(log)


def test_a_log_starts_no_thread(path: Path) -> None:
    before = threading.enumerate()
    with wal.WAL.create(path, segment_bytes=SMALL) as log:
        for index in range(1, 5):
            log.save_entry([Entry(index, bytes(SMALL))])
        assert threading.enumerate() == before


@pytest.mark.parametrize("kind", ["log", "reader", "store", "memory"])
def test_entries_default_to_the_whole_log(path, kind):
    saved = [wal.Entry(index, b"x") for index in range(1, 6)]
    with wal.open_storage(wal.stores.MemoryStore())[0] if kind == "store" else wal.WAL.create(path) as log:
        memory = wal.MemoryStorage()
        source = wal.WALReader(path) if kind == "reader" else memory if kind == "memory" else log
        assert source.entries() == []
        log.save(None, saved)
        memory.append(saved)
        for each in log, memory:
            each.truncate_before(3)
        assert (source.entries(), source.entries(4), source.entries(6)) == (saved[2:], saved[3:], [])
        assert (source.entries(hi=5), source.entries(max_size=1)) == (saved[2:4], saved[2:3])
        with pytest.raises(wal.UnavailableError):
            source.entries(7)
        with pytest.raises(wal.CompactedError):
            source.entries(hi=2)


def test_entries_default_to_those_that_exist_if_a_snapshot_is_ahead_of_them(path):
    with wal.WAL.create(path, replace=True) as log:
        log.save(None, [wal.Entry(1)])
        log.save_snap(wal.SnapshotMarker(5))
        assert log.entries() == wal.WALReader(path).entries()
        log.save(None, [wal.Entry(wal.NEXT)])
        assert log.entries() == [wal.Entry(6)]


def test_a_snapshot_just_before_a_skipped_index_is_not_valid(path):
    with wal.WAL.create(path) as log:
        for index in 4, 5:
            log.save_snap(SnapshotMarker(index))
        log.save_entry([Entry(6)])
    assert wal.valid_snapshots(path) == [SnapshotMarker(5)]


@ETCD_FORMAT
def test_the_first_save_with_marks_starts_a_segment_so_that_it_can_be_found_torn(path):
    wal.WAL.create(path, bytes(1000), save_marks=False).close()
    with wal.WAL.open(path) as log:
        log.save_entry([Entry(1)])
    assert len(segments(path)) == 2
