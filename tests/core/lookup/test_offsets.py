"""Lookups at cached offsets, which read through a file that stays open."""

import os
import random
import sys
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

import wal
from support.damage import overwrite
from support.logs import HANG, segments
from support.processes import refused_in_child
from support.unsynced import UNSYNCED, Unsynced
from wal import CommitState, Entry, SnapshotMarker, WALReader
from wal._core.lookup.recent import RecentEntries
from wal._disk.files import READ
from wal._segments.format.index import CHECKPOINT_BYTES

pytestmark = pytest.mark.wine

LAST = 2000


class Watched(Unsynced):
    """Knows the segments that are open for reading, and notes each misuse of a descriptor."""

    def __init__(self):
        self.reading, self.in_use, self.misused = {}, [], []
        self.opened = self.bytes_read = 0
        self.before_read = lambda: None

    def open(self, path, flags):
        fd = super().open(path, flags)
        if flags == READ and path.suffix == ".wal":
            self.reading[fd] = path
            self.opened += 1
        return fd

    def pread(self, fd, length, offset):
        self.in_use.append(fd)
        try:
            self.before_read()
            data = super().pread(fd, length, offset)
        finally:
            self.in_use.remove(fd)
        self.bytes_read += len(data)
        return data

    def close(self, fd):
        if fd in self.in_use:
            self.misused.append(fd)
        self.reading.pop(fd, None)
        super().close(fd)


def entry(index):
    return Entry(index, b"%d " % index * 10)


@pytest.fixture
def fs():
    fs = Watched()
    yield fs
    assert (fs.misused, fs.reading) == ([], {})


@pytest.fixture
def never_caches_entries(monkeypatch):
    monkeypatch.setattr("wal._core.lookup.recent._MISSES", 100)


@pytest.fixture
def log(path, fs, never_caches_entries):
    """A log of several segments, which knows the offset of entry 11, and has its segment open."""
    with wal.WAL.create(path, fs=fs, segment_bytes=20_000, replace=True) as log:
        for first in range(1, LAST, 100):
            log.save(None, [entry(index) for index in range(first, first + 100)])
        assert [*map(log.entry, [9, 10, 11])] == [*map(entry, [9, 10, 11])]
        assert [*fs.reading.values()] == segments(path)[:1]
        yield log


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except (wal.CompactedError, wal.UnavailableError, wal.CorruptionError, wal.WALClosedError) as error:
        return type(error)


def release(log):
    log.save_state(CommitState(LAST))
    log.save_snap(SnapshotMarker(LAST))
    log.release(SnapshotMarker(LAST))
    assert wal.purge(log.path, SnapshotMarker(LAST))


def restart(log):
    log.save_snap(SnapshotMarker(2 * LAST), state=CommitState(2 * LAST))
    assert wal.purge(log.path, SnapshotMarker(2 * LAST))


ENDINGS = {
    "close": lambda log: log.close(),
    "truncate": lambda log: log.truncate_before(LAST),
    "erase": lambda log: log.reset(LAST + 1, erase=True),
    "release": release,
    "restart": restart,
}
each_ending = pytest.mark.parametrize("end", ENDINGS.values(), ids=ENDINGS)


def test_a_later_lookup_in_a_span_opens_nothing_and_reads_little(log, fs):
    fs.opened = fs.bytes_read = 0
    assert log.entry(12) == entry(12)
    assert fs.opened == 0
    assert 0 < fs.bytes_read < CHECKPOINT_BYTES / 8


@pytest.mark.one_quick_case
@pytest.mark.parametrize("seed", range(4))
def test_lookups_agree_with_those_of_a_reader_while_the_log_changes(path, fs, seed, monkeypatch):
    """A reader caches no offsets. Entries have many lengths, hard states lie between them, and segments rotate."""
    monkeypatch.setattr("wal._core.lookup.recent._MISSES", [4, 100][seed % 2])
    numbers = random.Random(seed)
    with wal.WAL.create(path, fs=fs, segment_bytes=50_000, replace=True) as log:
        reader = WALReader(path)
        for _ in range(40):
            first, last = log.first_index, log.last_index
            step = numbers.random() if last - first > 30 else 1
            if step < 0.1:
                log.truncate_before(first + numbers.randint(1, 20))
            elif step < 0.2:
                log.truncate_after(last - numbers.randint(1, 20))
            else:
                start = last + 1 - (numbers.randint(1, 20) if step < 0.3 else 0)
                lengths = numbers.choices([0, 9, 100, 1000, 1100, 70_000], [9, 9, 30, 2, 2, 0.2], k=20)
                entries = [Entry(index, numbers.randbytes(length)) for index, length in enumerate(lengths, start)]
                log.save(CommitState(min(first, start - 1)) if step > 0.6 else None, entries)
            for index in *numbers.choices(range(1, log.last_index + 3), k=30), *range(max(first - 2, 1), first + 22):
                assert outcome(log.entry, index) == outcome(reader.entry, index)


def test_damage_near_an_entry_has_the_same_outcome_at_a_cached_offset(log, path, monkeypatch):
    before, own, after = (each.offset for each in WALReader(path) if each.value in [entry(11), entry(12), entry(13)])
    segment, found = segments(path)[0], set()
    intact = segment.read_bytes()
    for byte in range(before, after + 16):
        overwrite(segment, byte, bytes([intact[byte] ^ 1 << byte % 8]))
        cached = outcome(log.entry, 12)
        with monkeypatch.context() as patch:
            patch.setattr(RecentEntries, "read", lambda *_: None)
            assert cached == outcome(log.entry, 12), byte - own
        overwrite(segment, byte, intact[byte : byte + 1])
        found.add(cached is wal.CorruptionError or cached.data)
    assert found == {True, entry(12).data}


def test_damage_later_in_a_span_does_not_affect_the_first_lookup(log, path):
    damaged = next(each for each in WALReader(path) if each.value == entry(LAST - 5))
    assert log.first_index == 1
    log.entries(LAST - 1, LAST + 1)
    overwrite(damaged.path, damaged.offset + 1, b"\x40")  # its size now reaches past the span
    assert [log.entry(LAST - 7), log.entry(LAST - 6)] == [entry(LAST - 7), entry(LAST - 6)]
    assert outcome(log.entry, LAST - 5) is outcome(log.entry, LAST - 4) is wal.CorruptionError


def test_one_file_stays_open_for_all_segments(log, fs):
    indexes = random.Random(1).choices(range(1, LAST + 1), k=300)
    assert [*map(log.entry, indexes)] == [*map(entry, indexes)]
    assert len(fs.reading) == 1


@each_ending
def test_no_file_stays_open_that_the_log_has_given_up(log, fs, end):
    end(log)
    assert fs.reading == {}
    assert outcome(log.entry, 11) in (wal.CompactedError, wal.WALClosedError, entry(11))
    assert fs.reading == {}


@each_ending
def test_a_late_lookup_leaves_no_file_open(log, fs, end, monkeypatch):
    """The lookup has found its offset before the log gives up the segment, and reads afterwards."""
    note_miss = RecentEntries.note_miss

    def end_meanwhile(*arguments):
        monkeypatch.setattr(RecentEntries, "note_miss", note_miss)
        with ThreadPoolExecutor(1) as pool:
            pool.submit(end, log).result(HANG)
        return False

    monkeypatch.setattr(RecentEntries, "note_miss", end_meanwhile)
    assert outcome(log.entry, 12) in (entry(12), wal.CompactedError)
    assert RecentEntries.note_miss is note_miss
    assert fs.reading == {}


@each_ending
def test_a_slow_read_holds_up_nothing_and_closes_its_own_file(log, fs, end):
    def end_meanwhile():
        fs.before_read = lambda: None
        finished.extend(wait([pool.submit(end, log)], HANG).done)

    with ThreadPoolExecutor(1) as pool:
        fs.before_read, finished = end_meanwhile, []
        assert log.entry(12) == entry(12)
    [ending] = finished
    assert fs.reading == {}
    if sys.platform == "win32" and end is ENDINGS["erase"]:  # there, a deleted file stays until it is closed
        with pytest.raises(wal.WALLockedError, match="still has it open"):
            ending.result()
        end(log)
    else:
        ending.result()


def test_overlapping_reads_leave_at_most_one_file_open(log, fs):
    def look_up_meanwhile():
        fs.before_read = lambda: None
        found.append(pool.submit(log.entry, 13).result(HANG))

    with ThreadPoolExecutor(1) as pool:
        fs.before_read, found = look_up_meanwhile, []
        assert [log.entry(12), *found] == [entry(12), entry(13)]
    assert len(fs.reading) <= 1


def test_lookups_beside_rotation_truncation_and_close_return_the_right_entries(log):
    def look_up(seed):
        numbers = random.Random(seed)
        while not is_closed.is_set():
            index = last - numbers.randrange(LAST)
            assert outcome(log.entry, index) in (entry(index), wal.CompactedError, wal.WALClosedError)
            looked_up.release()

    last, is_closed, looked_up = LAST, threading.Event(), threading.Semaphore(0)
    with ThreadPoolExecutor(3) as pool:
        threads = [pool.submit(look_up, seed) for seed in range(3)]
        try:
            for _ in range(20):
                last = log.save(None, [entry(index) for index in range(last + 1, last + 301)])[-1]
                log.truncate_before(last - LAST // 2)
                assert all(looked_up.acquire(timeout=HANG) for _ in range(50))
            log.close()
        finally:
            is_closed.set()
        for thread in threads:
            thread.result()


@pytest.mark.posix("fork")
def test_a_child_forked_during_a_read_can_close_the_log(log, fs):
    def fork_meanwhile():
        fs.before_read = lambda: None
        with ThreadPoolExecutor(1) as pool:  # the child lacks the thread that reads
            outcomes.append(pool.submit(refused_in_child, [lambda: log.entry(13)], log.close).result(HANG))

    fs.before_read, outcomes = fork_meanwhile, []
    assert [log.entry(12), log.entry(13)] == [entry(12), entry(13)]
    assert outcomes == [True]


@pytest.mark.parametrize("length", [0, 4000])
def test_offsets_stay_within_the_budget_of_the_cache(path, monkeypatch, never_caches_entries, length):
    monkeypatch.setattr("wal._core.lookup.recent.CACHE_BYTES", 40_000)
    count = 400 if length else 20_000
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        log.save(None, [Entry(index, bytes(length)) for index in range(1, count + 1)])
        log.entries(1, count + 1)
        tracemalloc.start()
        try:
            for index in range(1, count, count // 100):
                log.entry(index)
            ours = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*wal?_[cs]*")])
        finally:
            tracemalloc.stop()
    assert 10_000 < sum(trace.size for trace in ours.traces) < 50_000


def test_an_entry_before_a_cut_in_its_span_is_still_found(log, path):
    cut = next(each for each in WALReader(path) if each.value == entry(LAST // 2 + 5))
    log.entries(1, LAST + 1)
    os.truncate(cut.path, cut.offset)
    assert [log.entry(LAST // 2 + 3), log.entry(LAST // 2 + 4)] == [entry(LAST // 2 + 3), entry(LAST // 2 + 4)]
    assert outcome(log.entry, LAST // 2 + 5) is wal.CorruptionError
