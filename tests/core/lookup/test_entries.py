"""Entries by index, read from the files of a log."""

from __future__ import annotations

import random
import threading
import tracemalloc
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import wal
from support.damage import flip_bit, overwrite
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS
from support.logs import HANG, SMALL, HeldDisk, comes_to_its_end, segments
from support.processes import Child
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, SnapshotMarker, WALReader
from wal._core.recovery.unindexed import RANGE_BYTES
from wal._disk.files import OperatingSystem
from wal._segments.format.index import CHECKPOINT_BYTES

pytestmark = BOTH_FORMATS

LAST = 300


def entry(index: int, size: int | None = None) -> Entry:
    return Entry(index, b"%d " % index * (index % 7 if size is None else size))


ENTRIES = [entry(index) for index in range(1, LAST + 1)]


def create(path: Path, segment_bytes: int = SMALL, **options: Any) -> wal.WAL[Any]:
    return wal.WAL.create(path, segment_bytes=segment_bytes, fs=UNSYNCED, **options)


def fill(log: wal.WAL[Any]) -> None:
    """Save ``ENTRIES``, with entries between them that are replaced."""
    numbers = random.Random(7)
    while log.last_index < LAST:
        last, some = log.last_index, numbers.randint(1, 9)
        if numbers.random() < 0.3:
            log.save(None, [Entry(index, b"replaced" * 9) for index in range(last + 1, last + some + 1)])
        log.save(CommitState(last) if numbers.random() < 0.5 else None, ENTRIES[last : last + some])


@pytest.fixture(params=["many segments", "one segment", "open log", "reopened log"])
def source(request: pytest.FixtureRequest, path: Path) -> Iterator[WALReader[Any] | wal.WAL[Any]]:
    """Whatever returns the entries of a log."""
    with create(path, 1 << 20 if request.param == "one segment" else SMALL, replace=True) as log:
        fill(log)
        assert (len(segments(path)) > 3) == (request.param != "one segment")
        if request.param == "open log":
            yield log
            return
    if request.param == "reopened log":
        with wal.WAL.open(path, fs=UNSYNCED) as log:
            yield log
    else:
        yield WALReader(path)


@pytest.mark.slow(everywhere=True)
def test_every_entry_and_every_range_is_found(source: WALReader[Any] | wal.WAL[Any]) -> None:
    numbers = random.Random(1)
    assert (source.first_index, source.last_index) == (1, LAST)
    assert source.entries(1, LAST + 1) == ENTRIES
    for index in numbers.sample(range(1, LAST + 1), LAST):
        assert source.entry(index) == ENTRIES[index - 1]
    for _ in range(50):
        lo, hi = sorted(numbers.choices(range(1, LAST + 2), k=2))
        assert source.entries(lo, hi) == ENTRIES[lo - 1 : hi - 1]


def test_a_range_is_limited_by_size(source: WALReader[Any] | wal.WAL[Any]) -> None:
    for most in (0, 1, 50, 500):
        found = source.entries(10, LAST + 1, most)
        assert found == ENTRIES[9 : 9 + len(found)]
        assert len(found) == 1 or sum(entry.size() for entry in found) <= most
        assert sum(entry.size() for entry in [*found, ENTRIES[9 + len(found)]]) > most
    assert source.entries(5, 5, 0) == []


def test_an_entry_that_is_not_there_is_an_error_with_its_index(source: WALReader[Any] | wal.WAL[Any]) -> None:
    for lo, hi, error, index in [
        (0, 5, wal.CompactedError, 0),
        (0, 0, wal.CompactedError, 0),
        (LAST, LAST + 2, wal.UnavailableError, LAST + 1),
        (LAST + 2, LAST + 2, wal.UnavailableError, LAST + 1),
    ]:
        with pytest.raises(error) as caught:
            source.entries(lo, hi)
        assert caught.value.index == index
    with pytest.raises(ValueError, match="no entries from 5 to 4"):
        source.entries(5, 4)
    assert source.entries(LAST + 1, LAST + 1) == []


Step = st.tuples(
    st.sampled_from(["save", "replace", "state", "marker", "received snapshot", "reopen", "large"]), st.integers(1, 60)
)


@pytest.mark.slow
@settings(max_examples=25, derandomize=True)
@pytest.mark.parametrize("replace", [False, True])
@given(steps=st.lists(Step, max_size=30))
def test_a_reader_agrees_with_a_list_whatever_is_saved(
    steps: list[tuple[str, int]], replace: bool, tmp_path_factory: pytest.TempPathFactory
) -> None:
    path = tmp_path_factory.mktemp("entries") / "wal"
    log = create(path, replace=replace)
    reader = WALReader(path)
    numbers = count()
    first, expected, covered = 1, list[Entry](), 0
    for step, number in steps:
        last = first + len(expected) - 1
        if step in ("save", "replace", "large"):
            lowest = max(first, covered + 1, log.state.committed + 1)
            start = max(lowest, last + 1 - number) if step == "replace" else last + 1
            size = SMALL if step == "large" else number
            new = [Entry(start + at, b"%d" % next(numbers) * size) for at in range(1 + number % 3)]
            if start <= last and not replace:
                with pytest.raises(wal.IndexOrderError):
                    log.save(None, new)
                log.truncate_after(start - 1)
            log.save(None, new)
            expected = [*expected[: start - first], *new]
        elif step == "state":
            log.save_state(CommitState(max(covered, last - number)))
        elif step == "marker":
            log.save_snap(SnapshotMarker(index := max(last - number, 0)))
            covered = max(covered, index)
        elif step == "received snapshot":
            if not replace:
                log.save_snap(SnapshotMarker(last))
            log.save_snap(SnapshotMarker(covered := last + number))
            first = log.last_index + 1
            expected = [Entry(first, b"after it")]
            log.save(None, expected)
        else:
            log.close()
            log = wal.WAL.open(path, segment_bytes=SMALL, fs=UNSYNCED, replace=replace)
        last = first + len(expected)
        for source in (reader, WALReader(path), log):
            assert source.entries(first, last) == expected
            with pytest.raises(wal.UnavailableError):
                source.entry(last)
            if first > 1:
                with pytest.raises(wal.CompactedError):
                    source.entry(first - 1)
    log.close()


def test_records_of_the_application_are_found(path: Path) -> None:
    registry = wal.etcd.registry()
    entries = [wal.etcd.Entry(term=index // 9, index=index, data=bytes(index**2)) for index in range(1, 300)]
    with wal.WAL.create(path, segment_bytes=1 << 20, registry=registry, fs=UNSYNCED) as log:
        for start in range(0, len(entries), 7):
            log.save(None, entries[start : start + 7])
        reader = WALReader(path, registry=registry)
        assert reader.entries(1, 300) == entries
        assert [reader.entry(index) for index in (1, 299, 150)] == [entries[0], entries[298], entries[149]]


def test_threads_read_while_another_saves(path: Path) -> None:
    """Each finds every entry whose save is done."""
    with create(path) as log:
        reader = WALReader(path)
        done = threading.Event()
        wrong: list[object] = []

        def read() -> None:
            numbers = random.Random(3)
            while not done.is_set():
                if last := log.last_index:
                    index = numbers.randint(1, last)
                    try:
                        assert reader.entry(index) == entry(index)
                    except BaseException as error:
                        wrong.append(error)
                        return

        threads = [threading.Thread(target=read) for _ in range(2)]
        for thread in threads:
            thread.start()
        for index in range(1, 400):
            log.save(None, [entry(index)])
        done.set()
        for thread in threads:
            thread.join(HANG)
        assert wrong == []


@pytest.mark.posix("fork")
def test_a_child_forked_while_a_thread_reads_can_read(path: Path) -> None:
    is_reading, go_on = threading.Event(), threading.Event()
    outcomes: list[str] = []

    class Slow(OperatingSystem):
        def pread(self, fd: int, length: int, offset: int) -> bytes:
            if threading.current_thread() is not threading.main_thread():
                is_reading.set()
                go_on.wait(HANG)
            return super().pread(fd, length, offset)

    with create(path) as log:
        log.save_entry([Entry(1, b"one")])
    reader = WALReader(path, fs=Slow())
    thread = threading.Thread(target=reader.entry, args=[1])
    thread.start()
    assert is_reading.wait(HANG)
    with Child(lambda: reader.entry(1).data) as child:
        assert comes_to_its_end(lambda: outcomes.append(child.wait()))
    go_on.set()
    thread.join()
    assert outcomes == ["b'one'"]


def test_an_entry_is_there_when_it_is_durable(path: Path) -> None:
    """Until then, the log returns the one that it replaces."""
    disk = HeldDisk()
    disk.go_on.set()
    with wal.WAL.create(path, fs=disk, replace=True) as log:
        log.save(None, [entry(1), entry(2)])
        disk.go_on.clear()
        disk.begun.clear()
        thread = threading.Thread(target=log.save, args=(None, [Entry(2, b"new"), entry(3)]))
        thread.start()
        assert disk.begun.wait(HANG)
        assert log.entries(1, 3) == [entry(1), entry(2)]
        with pytest.raises(wal.UnavailableError):
            log.entry(3)
        disk.go_on.set()
        thread.join()
        assert log.entries(1, 4) == [entry(1), Entry(2, b"new"), entry(3)]


def test_purged_entries_are_compacted(path: Path) -> None:
    with create(path) as log:
        for index in range(1, LAST + 1):
            log.save(CommitState(index), [entry(index)])
        log.save_snap(SnapshotMarker(200))
        reader = WALReader(path)
        assert reader.entry(1) == entry(1)
        log.release(SnapshotMarker(200))
        assert wal.purge(path, SnapshotMarker(200), fs=UNSYNCED)
        for source in (reader, WALReader(path), WALReader(path, SnapshotMarker(200))):
            with pytest.raises(wal.CompactedError):
                source.entry(1)
            assert 1 < source.first_index <= 200
            assert source.entry(source.first_index).index == source.first_index
            assert source.entries(200, LAST + 1) == ENTRIES[199:]


def test_a_reader_that_was_left_behind_starts_again(path: Path) -> None:
    """The segment in which it would continue is gone."""
    with create(path) as log:
        log.save(CommitState(1), [entry(1)])
        reader = WALReader(path)
        assert reader.last_index == 1
        for index in range(2, LAST + 1):
            log.save(CommitState(index), [entry(index)])
        log.save_snap(SnapshotMarker(LAST))
        log.release(SnapshotMarker(LAST))
        assert len(wal.purge(path, SnapshotMarker(LAST), fs=UNSYNCED)) > 1
        assert reader.last_index == LAST
        assert reader.entry(LAST) == entry(LAST)


def test_damage_is_found_when_it_is_read(path: Path) -> None:
    """Each CRC is checked again, and the entries before the damage can still be read."""
    with create(path) as log:
        for index in range(1, 50):
            log.save(CommitState(index), [entry(index, 10)])
    reader = WALReader(path)
    place = next(record for record in reader if record.value == entry(20, 10))
    assert reader.entry(20) == entry(20, 10)
    for bit in range(8 * 8 * 4):
        if bit // 8 == 7:
            continue  # the save mark, which says nothing of the entry
        flip_bit(place.path, 8 * place.offset + bit)
        for lo, hi in ((20, 21), (15, 30)):
            with pytest.raises(wal.CorruptionError) as caught:
                reader.entries(lo, hi)
            assert (caught.value.path, caught.value.offset) == (place.path, place.offset)
        flip_bit(place.path, 8 * place.offset + bit)
    assert reader.entry(20) == entry(20, 10)


def test_a_damaged_log_is_not_mistaken_for_a_short_one(path: Path) -> None:
    with create(path) as log:
        for index in range(1, 50):
            log.save(None, [entry(index)])
    reader = WALReader(path)
    place = next(record for record in reader if record.value == entry(20))
    overwrite(place.path, place.offset, bytes(8))
    for _ in range(2):
        with pytest.raises(wal.CorruptionError):
            reader.entry(1)


@dataclass
class Tags(wal.JSONRecord, wal.LogEntry):
    index: int
    tags: list[str]


def test_changing_an_entry_does_not_change_the_next_lookup(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Tags), fs=UNSYNCED) as log:
        log.save(None, [Tags(1, ["saved"])])
        for _ in range(7):
            found = log.entry(1)
            assert found == Tags(1, ["saved"])
            found.tags.append("changed")


def test_a_cached_entry_is_compacted_once_it_is_purged(path):
    with create(path) as log:
        for index in range(1, LAST + 1):
            log.save(CommitState(index), [entry(index)])
        log.save_snap(SnapshotMarker(200))
        assert [log.entry(1) for _ in range(6)] == [entry(1)] * 6
        log.release(SnapshotMarker(200))
        assert [log.entry(1) for _ in range(6)] == [entry(1)] * 6
        assert wal.purge(path, SnapshotMarker(200), fs=UNSYNCED)
        with pytest.raises(wal.CompactedError):
            log.entry(1)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.slow
def test_a_writer_that_caches_and_skips_finds_what_a_full_read_does(path, monkeypatch, seed, replace):
    for module in "wal._core.recovery.index", "wal._core.recovery.replay":
        monkeypatch.setattr(f"{module}.CHECKPOINT_BYTES", 300)
    monkeypatch.setattr("wal._core.lookup.entries.LONGEST_CHUNK", 500)
    monkeypatch.setattr("wal._core.recovery.unindexed.RANGE_BYTES", 1000)
    monkeypatch.setattr("wal._core.recovery.unindexed.MAX_RANGES", 16)
    monkeypatch.setattr("wal._core.lookup.recent.CACHE_BYTES", 20_000)
    rng, log, expected, first, covered = random.Random(seed), create(path, 20_000, replace=replace), {}, 1, 0
    for step in range(150):
        last, choice = log.last_index, rng.random()
        floor = max(first - 1, covered)
        if choice < 0.8:
            start = rng.randint(max(floor, last - 60), last) + 1 if choice < 0.1 else last + 1
            new = [Entry(start + at, b"%d " % step * rng.randrange(9)) for at in range(rng.choice([1, 2, 9, 50]))]
            if start <= last and not replace:
                with pytest.raises(wal.IndexOrderError):
                    log.submit(None, new)
                log.truncate_after(start - 1)
            log.submit(CommitState(covered) if rng.random() < 0.3 else None, new)
            log.sync()
            expected = {index: old for index, old in expected.items() if index < start} | {e.index: e for e in new}
        elif choice < 0.86:
            log.truncate_after(last := rng.randint(max(floor, last - 60), last))
            expected = {index: old for index, old in expected.items() if index <= last}
        elif choice < 0.89:
            log.truncate_before(first := rng.randint(first, min(first + 200, last + 1)))
        elif choice < 0.9:
            log.reset(first := last + 5)
        elif choice < 0.95:
            log.save_snap(SnapshotMarker(covered := rng.randint(floor, last)), None)
        elif choice < 0.96:
            if not replace:
                log.save_snap(SnapshotMarker(last))
            log.save_snap(SnapshotMarker(covered := last + 9), CommitState(last + 9))
            first = covered + 1
        else:
            log.close()
            log = wal.WAL.open(path, segment_bytes=20_000, fs=UNSYNCED, replace=replace)
        if rng.random() < (0.05, 0.5)[seed % 2] or step == 149:
            assert log.first_index == first
            indexes = range(first, log.last_index + 1)
            for index in [*indexes[-1:-70:-3], *rng.sample(indexes, min(len(indexes), 10))]:
                assert log.entry(index) == expected[index]
                assert log.entries(index, index + len(some := range(index, indexes.stop)[:20])) == [
                    expected[each] for each in some
                ]
    assert log.entries(first, log.last_index + 1) == [expected[index] for index in indexes]
    log.close()


# ---------------------------------------------------------------------------------------------------- its costs


class Counting(FaultyFileSystem):
    bytes_read = 0

    def pread(self, fd: int, length: int, offset: int) -> bytes:
        data = super().pread(fd, length, offset)
        self.bytes_read += len(data)
        return data


def test_recent_entries_are_read_from_memory_while_the_log_grows(path):
    fs = Counting()
    with wal.WAL.create(path, fs=fs) as log:
        log.save(None, [entry(index, 10) for index in range(1, 2000)])
        for index in range(1000, 2000):
            log.entry(index)
        log.save(None, [entry(2000)])
        log.entry(2000)
        fs.trace.clear()
        assert log.entries(1500, 1600) == [entry(index, 10) for index in range(1500, 1600)]
        assert [log.entry(index) for index in range(1100, 2000)] == [entry(index, 10) for index in range(1100, 2000)]
        assert fs.trace == []


@pytest.mark.slow(everywhere=True)
def test_the_cache_stays_within_its_budget(path, monkeypatch):
    monkeypatch.setattr("wal._core.lookup.recent.CACHE_BYTES", 200_000)
    with create(path, 1 << 22) as log:
        for index in range(1, 2000, 10):
            log.save(None, [Entry(index + at, bytes(1000)) for at in range(10)])
        tracemalloc.start()
        try:
            for index in range(1, 2000):
                log.entry(index)
            ours = [tracemalloc.Filter(True, "*wal?_[cs]*")]  # not the platform's
            assert (
                100_000 < sum(trace.size for trace in tracemalloc.take_snapshot().filter_traces(ours).traces) < 300_000
            )
        finally:
            tracemalloc.stop()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_opened_at_a_snapshot", [pytest.param(False, marks=pytest.mark.slow), True])
@pytest.mark.parametrize(("method", "index"), [("truncate_after", 2990), ("truncate_before", 10), ("entry", 1500)])
def test_the_first_truncation_or_lookup_does_not_read_all_that_was_saved(path, is_opened_at_a_snapshot, method, index):
    with create(path) as log:
        log.save(CommitState(1), [entry(1)])
        log.save_snap(SnapshotMarker(1))
    fs, snapshot = Counting(), SnapshotMarker(1) if is_opened_at_a_snapshot else None
    with wal.WAL.open(path, snapshot, fs=fs, sync=False, segment_bytes=5_000_000) as log:
        for first in range(2, 3000, 20):
            log.save(None, [Entry(first + at, bytes(4000)) for at in range(20)])
        getattr(log, method)(index)
        assert fs.bytes_read < 4 * RANGE_BYTES < wal.verify(path).bytes / 5


def test_one_entry_takes_one_short_read(path: Path) -> None:
    """Also in a save of 20,000 entries, which spans many checkpoints."""
    with create(path, 1 << 22) as log:
        log.save(None, [entry(index, 10) for index in range(1, 20_000)])
    fs = Counting()
    reader = WALReader(path, fs=fs)
    assert reader.last_index == 19_999
    for index in (1, 5_000, 19_999):
        fs.trace.clear()
        fs.bytes_read = 0
        assert reader.entry(index) == entry(index, 10)
        assert "listdir" not in fs.trace
        assert fs.trace.count("open") <= 2
        assert fs.bytes_read < 16 * CHECKPOINT_BYTES
    fs.bytes_read = 0
    assert len(reader.entries(1, 20_000, 500)) < 20
    assert fs.bytes_read < 16 * CHECKPOINT_BYTES


@pytest.mark.slow
def test_the_index_grows_with_the_log_and_not_with_its_entries(path: Path) -> None:
    """Also if each second entry replaces the one before."""
    with create(path, 1 << 22, replace=True) as log:
        log.save(None, [Entry(1)])
        for index in range(1, 5_000, 100):
            log.save(None, [Entry(index + at) for at in range(100)])
            for at in range(0, 100, 5):
                log.save(None, [Entry(index + 100 - at // 50)])
    reader = WALReader(path)
    last = reader.last_index
    found = {reader._entries._replay.index.find(index) for index in range(1, last + 1)}
    assert len(found) <= wal.verify(path).bytes // CHECKPOINT_BYTES + 1
    assert reader.entries(1, last + 1) == wal.WALReader(path).read_all().entries


@pytest.mark.parametrize("looked_up_before", [False, True])
@pytest.mark.parametrize("later_saves", [0, 1, 200])
def test_a_writer_does_not_take_damage_for_the_end_of_its_log(path, looked_up_before, later_saves):
    with create(path, 1 << 22, replace=True) as log:
        log.save(None, [Entry(1), Entry(2, b"replaced")])
        if looked_up_before:
            assert log.entry(2).data == b"replaced"
        log.save(None, [Entry(2, b"replacement")])
        for _ in range(later_saves):
            log.save(None, [Entry(wal.NEXT, bytes(10_000))])
        [segment] = segments(path)
        overwrite(segment, segment.read_bytes().index(b"replacement"), b"R")
        for index in 2, log.last_index:
            with pytest.raises(wal.CorruptionError):
                log.entry(index)


def test_lookups_know_of_a_marker_among_the_saves_that_they_skip(path):
    with wal.WAL.create(path, replace=True) as log:
        log.save(None, [Entry(1, bytes(2 * CHECKPOINT_BYTES))])
        log.save_snap(SnapshotMarker(5))
        log._backend._writer.unindexed.due = 0
        log.save_state(CommitState(5))
        log.save(None, [Entry(6)])
        assert log.entry(6) == Entry(6)


def test_a_lookup_returns_no_entry_whose_index_has_changed_since_the_log_was_indexed(path: Path) -> None:
    shift = 0

    class Shifting(Entry):
        @classmethod
        def unmarshal(cls, data: bytes) -> Shifting:
            return cls(Entry.unmarshal(data).index + shift)

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Shifting), fs=UNSYNCED) as log:
        log.save(None, [Shifting(1), Shifting(2)])
        for _ in range(20):  # until it is cached
            assert log.entry(1) == Shifting(1)
        shift = 5
        with pytest.raises(wal.CorruptionError, match=r"entry 1 has disappeared|entry 6 in place of 1") as caught:
            log.entry(1)
        assert [caught.value.path] == segments(path)
