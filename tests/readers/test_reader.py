"""Reading a log without writing: what a reader returns, what it refuses, and that it works next to a writer."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import wal
from core.test_costs import Number
from support import frames
from support.damage import append, remove_footer, truncate, zero
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS
from support.logs import SMALL, alias, segments, untouched
from support.sample_logs import READERS, create, create_segments, forge, forged_entry, numbered
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, RecordType, SnapshotMarker

pytestmark = BOTH_FORMATS

ENTRY, METADATA, SNAPSHOT, STATE = RecordType.ENTRY, RecordType.METADATA, RecordType.SNAPSHOT, RecordType.STATE

# --------------------------------------------------------------------------------------------- what it returns


def test_records_come_in_the_order_of_writing(path: Path, packed: bool) -> None:
    with create(path) as log:
        log.save(CommitState(2), numbered(1, 2))
        log.save_snap(SnapshotMarker(2))
        log.save_entry(numbered(3, 3, b"x" * 4000))
        log.save_state(CommitState(3))

    records = list(wal.WALReader(path))

    assert [(record.type, record.value) for record in records] == [
        (METADATA, b"node"),
        (SNAPSHOT, SnapshotMarker(0)),
        (ENTRY, Entry(1, b"1")),
        (ENTRY, Entry(2, b"2")),
        (STATE, CommitState(2)),
        (METADATA, b"node"),
        (STATE, CommitState(2)),
        (SNAPSHOT, SnapshotMarker(2)),
        (ENTRY, Entry(3, b"x" * 4000)),
        (METADATA, b"node"),
        (STATE, CommitState(2)),
        (STATE, CommitState(3)),
    ]
    on_disk = [
        (file, frame.offset)
        for file in segments(path)
        for frame in frames.frames(file)
        if frame.data or frame.type == SNAPSHOT
    ]
    if packed:
        on_disk.insert(2, on_disk[2])  # the first two entries share a frame
    assert [(record.path, record.offset) for record in records] == on_disk


def test_a_reader_can_be_used_again_and_sees_what_was_written_since(path: Path) -> None:
    with create(path, replace=True) as log:
        reader = wal.WALReader(path)
        assert reader.read_all() == (b"node", CommitState.empty(), [], None)
        log.save(CommitState(1), numbered(1, 5))
        first, second = iter(reader), iter(reader)
        assert next(first) == next(second)
        assert list(first) == list(second)
        log.save(CommitState(2), numbered(3, 4, b"again"))
        expected = [*numbered(1, 2), *numbered(3, 4, b"again")]
        assert reader.read_all() == reader.read_all() == (b"node", CommitState(2), expected, None)


def test_an_abandoned_iteration_leaves_no_file_open(path: Path) -> None:
    create_segments(path, 3)
    fs = FaultyFileSystem()
    records = iter(wal.WALReader(path, fs=fs))
    next(records)
    assert len(fs.open_descriptors) == 1
    del records
    assert not fs.open_descriptors


def test_any_path_works_also_after_chdir(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    entries = create_segments(path, 2)
    monkeypatch.chdir(path.parent)
    readers = [wal.WALReader(name) for name in ("wal", Path("wal"), alias(path).name)]
    monkeypatch.chdir("/")
    for reader in readers:
        assert (reader.path, reader.read_all().entries) == (path, entries)


# ------------------------------------------------------------------------------------------------ snapshots


def test_after_a_purge_only_read_all_needs_a_snapshot(path: Path) -> None:
    entries = create_segments(path, 5)
    for purged, segment in enumerate(segments(path)[:-1]):
        start = 2 * purged + 1 if purged else 0
        if purged:
            with pytest.raises(wal.SnapshotNotFoundError, match="pass its marker"):
                wal.WALReader(path).read_all()
        marker = SnapshotMarker(start) if purged else None
        assert wal.WALReader(path, marker).read_all().entries == entries[start:]
        log, *_, found = wal.read_wal(path, marker, segment_bytes=SMALL, fs=UNSYNCED)
        log.close()
        assert found == entries[start:]
        assert [record.value for record in wal.WALReader(path) if record.type is ENTRY] == entries[2 * purged :]
        with wal.WALReader(path).follow(timeout_s=0) as follower:
            assert [record.value for record in follower if record.type is ENTRY] == entries[2 * purged :]
        assert len(wal.verify(path).segments) == 5 - purged
        segment.unlink()


def test_a_log_without_a_start_is_refused(path: Path) -> None:
    """The first segments are gone, and no snapshot is left that covers what they had."""
    segment, _ = forge(path, [forged_entry(1)], [forged_entry(2)], first_index=2)
    segment.unlink()
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.WALReader(path).read_all()
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.WAL.open(path)
    assert wal.valid_snapshots(path) == []


def test_only_the_segments_after_a_snapshot_are_read(path: Path) -> None:
    entries = create_segments(path, 4)
    first, second, *_ = segments(path)
    for index in (1, 3, 5):
        records = list(wal.WALReader(path, SnapshotMarker(index)))
        assert [record.value for record in records if record.type is ENTRY] == entries[index:]
        assert {METADATA, STATE, SNAPSHOT} < {record.type for record in records}
    first.write_bytes(b"rubbish")
    second.unlink()
    assert wal.WALReader(path, SnapshotMarker(5)).read_all() == (b"node", CommitState(8), entries[5:], None)


def test_a_snapshot_that_is_not_in_the_log_is_an_error(path: Path) -> None:
    create_segments(path, 3)
    segments(path)[0].unlink()
    for index in (0, 1, 4, 999):
        for read in (wal.WALReader.read_all, list):
            with pytest.raises(wal.SnapshotNotFoundError, match=r"valid_snapshots\(") as caught:
                read(wal.WALReader(path, SnapshotMarker(index)))
            assert caught.value.index == index


# Reported in https://github.com/etcd-io/etcd/issues/22442: Replaced entries came back after a snapshot.
@pytest.mark.slow(everywhere=True)
def test_replaced_entries_do_not_come_back_at_any_snapshot(path: Path) -> None:
    """Go returns the replaced entry 5 if it opens such a log at snapshot 4."""
    model: list[Entry] = numbered(1, 9)
    with create(path, replace=True) as log:
        log.save(CommitState(1), model)  # only uncommitted entries can be replaced
        for index in range(1, 10):
            log.save_snap(SnapshotMarker(index))
        for number, (first, length) in enumerate([(7, 4), (10, 1), (9, 2), (4, 6), (5, 1), (6, 4), (10, 9), (2, 12)]):
            new = numbered(first, first + length - 1, b"%d" % number * 400)
            log.save_entry(new)
            model[first - 1 :] = new
            for start in range(10):
                assert wal.WALReader(path, SnapshotMarker(start)).read_all().entries == model[start:]
            assert wal.WALReader(path).read_all().entries == model


def test_every_entry_comes_that_replaces_a_returned_one(path: Path) -> None:
    with create(path, replace=True) as log:
        log.save(CommitState(1), numbered(1, 3))  # only uncommitted entries can be replaced
        log.save_snap(SnapshotMarker(3))
        log.save_entry(numbered(2, 3, b"nobody has seen the old ones"))
        log.save_entry(numbered(4, 6))
        log.save_entry(numbered(2, 5, b"new"))
    reader = wal.WALReader(path, SnapshotMarker(3))
    assert [record.value for record in reader if record.type is ENTRY] == [*numbered(4, 6), *numbered(2, 5, b"new")]
    assert reader.read_all().entries == numbered(4, 5, b"new")


def test_a_received_snapshot_covers_entries_that_the_log_never_had(path: Path) -> None:
    with create(path) as log:
        log.save_entry(numbered(1, 2))
        log.save_snap(SnapshotMarker(2))
        log.save_snap(SnapshotMarker(100))
        assert wal.WALReader(path).read_all().entries == numbered(1, 2)
        log.save(CommitState(101), numbered(101, 103))
    assert wal.valid_snapshots(path) == [SnapshotMarker(100)]
    for reader in (wal.WALReader(path), wal.WALReader(path, SnapshotMarker(100))):
        assert reader.read_all().entries == numbered(101, 103)
    assert [entry.value for entry in wal.WALReader(path) if entry.type is ENTRY] == numbered(1, 2) + numbered(101, 103)
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.WALReader(path, SnapshotMarker(2)).read_all()


def test_what_valid_snapshots_lists_can_be_opened(path: Path) -> None:
    entries = create_segments(path, 5)
    for purged, segment in enumerate(segments(path)):
        markers = wal.valid_snapshots(path)
        assert markers == [SnapshotMarker(n) for n in ([] if purged else [0]) + [*range(2 * purged + 1, 10, 2)]]
        for marker in markers:
            log, *_, found = wal.read_wal(path, marker, fs=UNSYNCED)
            log.close()
            assert found == entries[marker.index :]
        segment.unlink()


def test_only_committed_snapshots_are_valid(path: Path) -> None:
    """Without a state, all are. The logs are forged, since a writer refuses a state that voids a snapshot."""
    records = [*map(forged_entry, range(1, 10)), *map(marker_at, [2, 5, 3, 9])]
    for committed, expected in (None, [0, 2, 5, 3, 9]), (9, [0, 2, 5, 3, 9]), (4, [0, 2, 3]), (2, [0, 2]), (1, [0]):
        if committed:
            records.append((frames.STATE, CommitState(committed).marshal()))
        forge(path / str(committed), records)
        assert wal.valid_snapshots(path / str(committed)) == [SnapshotMarker(index) for index in expected]


# ----------------------------------------------------------------------------------------------------- the tail


def test_the_tail_is_the_torn_write_at_the_end(path: Path) -> None:
    with create(path) as log:
        log.save_entry(numbered(1, 3))
        log.save(CommitState(5), numbered(4, 6))
    (segment,) = segments(path)
    end = frames.frames(segment)[-1].end
    whole = [frame.end for frame in frames.frames(segment) if frame.ends_save][1]
    remove_footer(segment)
    zero(segment, end - 16, end)
    reader = wal.WALReader(path)

    assert [record.value for record in reader if record.type is ENTRY] == numbered(1, 3)
    assert reader.tail
    assert (reader.tail.path, reader.tail.offset) == (segment, whole)
    contents = reader.read_all()
    assert contents == (b"node", CommitState(0), numbered(1, 3), reader.tail)
    zero(segment, whole, end)
    next(iter(reader))
    assert reader.tail is None
    assert reader.read_all().tail is None


# ------------------------------------------------------------------------------------------------ no side effects


def test_reading_only_reads(path: Path) -> None:
    """No lock, no file that is created or opened for writing, not even a new access time."""

    class Watched(FaultyFileSystem):
        def open(self, path: Path, flags: int) -> int:
            assert not flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC)
            return super().open(path, flags)

    create_segments(path, 3)
    for torn in (False, True):
        if torn:
            append(segments(path)[-1], b"rubbish!")
        before = untouched(path)
        for read in READERS:
            fs = Watched()
            read(path, fs=fs)
            assert set(fs.trace) <= {"listdir", "is_directory", "open", "size", "pread", "close"}
            assert not fs.open_descriptors
        assert untouched(path) == before


def test_reading_does_not_slow_down_the_writer(path: Path) -> None:
    """If a read updates the access time, or asks for the times, the writer's next sync has more to store."""
    create_segments(path, 1)
    (segment,) = segments(path)
    os.utime(segment, ns=(1, segment.stat().st_mtime_ns))
    for read in READERS:
        read(path)
    with wal.WALReader(path).follow(timeout_s=0) as follower:
        assert list(follower)
    if hasattr(os, "O_NOATIME"):
        assert segment.stat().st_atime_ns == 1


def test_a_read_only_directory_can_be_read(path: Path) -> None:
    create_segments(path, 3)
    for file in (*segments(path), path):
        file.chmod(0o500)
    try:
        for read in READERS:
            assert read(path)
    finally:
        path.chmod(0o700)


def test_a_failing_disk_is_an_os_error_and_leaves_nothing_open(path: Path) -> None:
    create_segments(path, 2)
    for read in READERS:
        for number in count(1):
            fs = FaultyFileSystem()
            fs.fail("any", number=number)
            try:
                read(path, fs=fs)
            except OSError as error:
                assert error.errno == errno.EIO
                for fd in [fd for fd in fs.open_descriptors if fs.trace[-1] == "close"]:
                    os.close(fd)  # the close itself has failed
                    fs.open_descriptors.discard(fd)
            else:
                break
            assert not fs.open_descriptors
        assert number > 5


# ------------------------------------------------------------------------------------------------ what it refuses


def refused(path: Path, error: type[Exception], readers: list[Callable[..., Any]] = READERS) -> Any:
    """Check that every reader raises an error of this class at the same place, and return it."""
    found = []
    for read in readers:
        with pytest.raises(error) as caught:
            read(path)
        found.append(caught.value)
    assert len({(type(error), getattr(error, "offset", None), str(getattr(error, "path", ""))) for error in found}) == 1
    return found[0]


def test_a_directory_without_a_log_is_an_error(path: Path) -> None:
    for there in ("nothing", "directory", "other files"):
        if there == "directory":
            path.mkdir()
        if there == "other files":
            (path / "1-2.wal").touch()
        assert refused(path, wal.WALNotFoundError).path == path
        assert path.exists() == (there != "nothing")


def test_segments_of_two_logs_are_damage(path: Path) -> None:
    _, second = forge(path, [forged_entry(1)], [forged_entry(2)], metadata=(b"node-1", b"node-2"))
    error = refused(path, wal.CorruptionError)
    assert (error.path, error.offset) == (second, 16)


def test_a_gap_between_entries_is_damage(path: Path) -> None:
    """``verify`` cannot see it, since it needs no record classes."""
    for index in (0, 5, 100, 2**63, 2**64 - 1):
        (segment,) = forge(path / f"{index}", [*map(forged_entry, (1, 2, 3, index, 4))])
        error = refused(path / f"{index}", wal.CorruptionError, READERS[:-1])
        assert (error.path, error.offset) == (segment, frames.frames(segment)[6].offset)
        with pytest.raises(wal.CorruptionError, match=f"entry {index} follows index 3") as caught:
            wal.WALReader(path / f"{index}").read_all()
        assert caught.value.entries == numbered(1, 3)


def marker_at(index):
    return frames.SNAPSHOT, SnapshotMarker(index).marshal()


def keep(first, last, snapshot=0):
    return frames.TRUNCATE, struct.pack("<QQ", first, last) + SnapshotMarker(snapshot).marshal()


def test_records_that_contradict_a_truncation_are_damage(path):
    one, last, beyond = ((frames.ENTRY, b"%d" % index) for index in (1, 2**64 - 1, 2**64))
    for number, records in enumerate([[keep(2, 2)], [keep(2, 1), one], [keep(2**64 - 1, 2**64 - 2), last, beyond]]):
        forge(path / str(number), [one, *records], marks=True)
        with pytest.raises(wal.CorruptionError, match="are missing"):
            wal.WALReader(path / str(number), registry=wal.RecordRegistry(entry=Number)).read_all()


@pytest.mark.parametrize(
    ("first", "second", "start", "expected"),
    [
        ([forged_entry(6), marker_at(5)], [], 5, [6]),
        ([marker_at(5)], [marker_at(1), forged_entry(6)], 5, [6]),
        ([marker_at(5)], [keep(1, 5, 5)], 0, [1]),
        ([marker_at(5)], [keep(4, 5, 5)], 5, []),
    ],
)
def test_a_marker_past_the_last_entry_hides_no_entry(path, first, second, start, expected):
    forge(path, [forged_entry(1), *first], second, first_index=6, marks=True)
    with wal.WAL.open(path, SnapshotMarker(start)) as log:
        log._backend._writer._full_at = 0  # the next segment repeats the bounds
        log.save_state(CommitState(5))
    assert [entry.index for entry in wal.WALReader(path, SnapshotMarker(start)).read_all().entries] == expected


@pytest.mark.parametrize("repeated", [2, 4])
def test_markers_in_any_order_count_once(path, repeated):
    records = [*map(forged_entry, range(1, 6)), *map(marker_at, [5, 2, 4, 3])]
    forge(path, [], [*records, keep(1, 5, repeated)], marks=True)[0].unlink()
    assert sorted(marker.index for marker in wal.valid_snapshots(path)) == [2, 3, 4, 5]
    assert wal.WALReader(path, SnapshotMarker(2)).read_all().entries == numbered(3, 5)
    with pytest.raises(wal.SnapshotNotFoundError, match="from snapshot 1 on"):
        wal.WALReader(path, SnapshotMarker(1)).read_all()


def test_a_reader_is_refused_at_once_if_its_first_segment_is_gone(path):
    with create(path) as log:
        log.save(None, numbered(1, 3))
        log.truncate_before(2)
        log.save(None, numbered(4, 5))
        log.truncate_before(4)
    segments(path)[0].unlink()
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.WALReader(path, SnapshotMarker(0))


def test_the_entries_before_damage_end_at_one_that_cannot_be_decoded(path):
    forge(path, [forged_entry(1), (frames.ENTRY, b"\xff"), forged_entry(9)])
    with pytest.raises(wal.CorruptionError) as caught:
        wal.WALReader(path).read_all()
    assert caught.value.entries == numbered(1, 1)


def test_a_missing_segment_is_damage(path: Path) -> None:
    for missing in (1, 2, 3):
        directory = path / f"{missing}"
        create_segments(directory, 5)
        before, gone, after = segments(directory)[missing - 1 : missing + 2]
        gone.unlink()
        error = refused(directory, wal.CorruptionError, READERS[:-1])
        assert before.name in str(error)
        assert after.name in str(error)
        with pytest.raises(wal.CorruptionError, match="missing"):
            wal.verify(directory)


def test_a_segment_without_a_head_is_damage(path: Path) -> None:
    """It gets its name when its head is on disk, so this is no crash."""
    for number in (0, 1, 2):
        create_segments(path / f"{number}", 3)
        segment = segments(path / f"{number}")[number]
        truncate(segment, 0)
        error = refused(path / f"{number}", wal.CorruptionError)
        assert (type(error), error.path, error.offset) == (wal.CorruptionError, segment, 0)


@pytest.mark.posix("FIFOs")
def test_what_is_no_file_does_not_hang(path: Path) -> None:
    for make in (Path.mkdir, os.mkfifo):
        create_segments(path / make.__name__, 2)
        make(path / make.__name__ / "0000000000000002-0000000000000005.wal")
        for read in READERS:
            with pytest.raises((OSError, wal.CorruptionError)):
                read(path / make.__name__)


# Reported in https://github.com/etcd-io/etcd/issues/7287: `lost+found` was mistaken for a log.
def test_other_files_are_ignored(path: Path) -> None:
    create_segments(path, 2)
    before = [read(path) for read in READERS]
    for name in [
        "1-2.wal",
        "000000000000000A-000000000000000B.wal",
        "0000000000000009-0000000000000009.WAL",
        "0000000000000000-0000000000000000.wal.broken",
        "0000000000000009-0000000000000009.wal.tmp",
        " 0000000000000009-0000000000000009.wal",
        *(["0000000000000009-0000000000000009.wal\n"] if os.name == "posix" else []),
        "٠٠٠٠٠٠٠٠٠٠٠٠٠٠٠٩-٠٠٠٠٠٠٠٠٠٠٠٠٠٠٠٩.wal",
        ".wal",
    ]:
        (path / name).write_bytes(b"foreign")
    assert [read(path) for read in READERS] == before


def test_a_record_of_an_unknown_type_is_damage(path: Path) -> None:
    (segment,) = forge(path, [forged_entry(1), (9, b"from the future"), forged_entry(2)])
    error = refused(path, wal.CorruptionError)
    assert (error.path, error.offset) == (segment, frames.frames(segment)[4].offset)


def test_a_record_of_another_class_is_not_damage(path: Path) -> None:
    """The registered class refuses it: the caller has the wrong registry."""

    class Refusing(Entry):
        @classmethod
        def unmarshal(cls, data: bytes) -> Refusing:
            raise KeyError("not mine")

    wal.register_record(ENTRY, Refusing)
    for record in [forged_entry(1), (frames.STATE, b"\x10\x01"), (frames.SNAPSHOT, b"no protobuf")]:
        directory = path / f"{record[0]}"
        (segment,) = forge(directory, [(frames.STATE, CommitState(9).marshal()), record])
        # valid_snapshots returns no entry, and last_index no state.
        unaffected = {frames.ENTRY: READERS[3], frames.STATE: READERS[2]}.get(record[0])
        error = refused(directory, wal.RecordDecodeError, [read for read in READERS[:-1] if read is not unaffected])
        assert (error.path, error.offset) == (segment, frames.frames(segment)[4].offset)
        assert not isinstance(error, wal.CorruptionError)
        assert isinstance(error.__cause__, (KeyError, ValueError))
        assert wal.verify(directory).records == 4  # it needs no classes


@pytest.mark.slow
def test_thousands_of_segments_are_read_in_linear_time(path: Path) -> None:
    """Each is listed once and opened a few times, not once for every other one."""
    forge(path, *[[] for _ in range(500)], [forged_entry(1)])
    for read in READERS:
        fs = FaultyFileSystem()
        read(path, fs=fs)
        assert fs.trace.count("listdir") < 10
        assert fs.trace.count("open") < 1200
    assert wal.WALReader(path).entry(1) == Entry(1, b"1")
