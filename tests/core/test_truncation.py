"""``truncate_after``, ``truncate_before``, and ``reset``, as the writer, readers, and followers see them."""

import random
import threading
from unittest.mock import Mock, patch

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.frames import TRUNCATE, types
from support.logs import SMALL, Disk, read, segments, untouched
from support.machines import REGISTRY, Checkpoint
from support.races import just_before
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, RecordType, SnapshotMarker, Truncation, WALReader
from wal._core.recovery.head import read_truncation
from wal._segments.directory.directory import list_segments
from wal.testing import SimulatedDisk

pytestmark = [BOTH_FORMATS, pytest.mark.wine(repeats=True)]


def entries(first, last, size=10):
    return [Entry(index, bytes(size)) for index in range(first, last + 1)]


@pytest.fixture
def replace():
    """Tests that replace entries or skip indexes override this with a parameter."""
    return False


@pytest.fixture
def log(path, replace):
    with wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED, replace=replace) as log:
        log.save(None, entries(1, 10))
        yield log


def mirror(items, records):
    """Apply records to a list, as the documentation of ``Follower`` says."""
    for type, value, _, _ in records:
        if type is RecordType.ENTRY:
            items[:] = [*(item for item in items if item.index < value.index), value]
        elif type is RecordType.TRUNCATE:
            items[:] = [item for item in items if value.first_index <= item.index <= value.last_index]
    return items


class Model:
    """A list that goes through the same random steps as a log."""

    def __init__(self, rng, *more_actions, replace):
        self.replace = replace
        self.actions = ["append"] * 5 + ["replace", "after", "after", "before", "before", "reset", "snapshot"]
        self.actions += more_actions
        self.rng, self.items, self.first, self.last, self.snapshot = rng, [], 1, 0, 0

    def pick(self, lowest, highest):
        return self.rng.choice([lowest, highest, *(self.rng.randint(lowest, highest) for _ in range(3))])

    def step(self, log):
        rng, lowest, new = self.rng, max(self.first, self.snapshot + 1), []
        action = rng.choice(self.actions)
        if action in ("append", "replace"):
            self.last = self.last if action == "append" else self.pick(lowest - 1, self.last)
            size, type = rng.choice([0, 20, 200, 3000]), rng.choice([0, 0, 0, 7])
            indexes = range(self.last + 1, self.last + rng.randint(2, 12))
            new = [Entry(index, rng.randbytes(rng.randint(0, size)), rng.choice([0, type])) for index in indexes]
            if self.last < log.last_index and (not self.replace or self.last < log.state.committed):
                with pytest.raises(wal.IndexOrderError):
                    log.save(None, new)
                log.truncate_after(self.last)
            log.save(None, new)
        elif action == "after":
            self.last = self.pick(lowest - 1, self.last)
            log.truncate_after(self.last)
        elif action == "before":
            self.first = self.pick(self.first, self.last + 1)
            log.truncate_before(self.first)
        elif action in ("reset", "erase"):
            self.first = self.pick(lowest, self.last + rng.choice([1, 200]))
            self.last = self.first - 1
            log.reset(self.first, erase=action == "erase")
        elif action == "restart":
            self.snapshot = self.last = self.pick(lowest, self.last + 3)
            self.first = self.last + 1
            if not self.replace and any(item.index > lowest - 1 for item in self.items):
                with pytest.raises(wal.IndexOrderError):
                    log.save_snap(SnapshotMarker(self.snapshot), CommitState(self.snapshot))
                log.reset(lowest)
            log.save_snap(SnapshotMarker(self.snapshot), CommitState(self.snapshot))
        else:
            self.snapshot = self.pick(self.snapshot, self.last)
            if log.state.committed:  # once there is a hard state, only a committed snapshot is valid
                log.save_state(CommitState(self.snapshot))
            log.save_snap(SnapshotMarker(self.snapshot))
        self.items = [item for item in self.items if self.first <= item.index <= self.last] + new
        self.last += len(new)

    def check(self, source):
        assert (source.first_index, source.last_index) == (self.first, self.last)
        assert source.entries(self.first, self.last + 1) == self.items
        lo, hi = sorted(self.pick(0, len(self.items)) for _ in range(2))
        assert source.entries(self.first + lo, self.first + hi) == self.items[lo:hi]
        with pytest.raises(wal.CompactedError):
            source.entry(self.first - 1)
        with pytest.raises(wal.UnavailableError):
            source.entry(self.last + 1)


@pytest.mark.proof
@pytest.mark.parametrize("replace", [False, True])
def test_a_log_behaves_like_a_list(memory, effort, replace):
    for seed in range(effort(quick=4, full=200, deep=5000)):
        rng, path, followed = random.Random(seed), memory / "log", []
        options = {"segment_bytes": (SMALL, 60_000)[seed % 2], "save_marks": seed % 3 > 0, "fs": UNSYNCED}
        options["replace"] = replace
        model, log, reader = Model(rng, replace=replace), wal.WAL.create(path, **options), WALReader(path)
        try:
            with reader.follow(timeout_s=0) as follower:
                for _ in range(100):
                    model.step(log)
                    model.check(rng.choice([log, reader]))
                    assert mirror(followed, follower) == model.items, seed
                    if rng.random() < 0.15:
                        assert reader.read_all().entries == mirror([], reader) == model.items, seed
                        log.close()
                        valid = wal.valid_snapshots(path)
                        assert SnapshotMarker(model.snapshot) in valid, seed
                        start = rng.choice([None, *valid])
                        log, _, _, found = wal.read_wal(path, start, lazy=rng.random() < 0.5, **options)
                        assert found == [item for item in model.items if not start or item.index > start.index], seed
        finally:
            log.close()
        wal.verify(path)
        for file in path.iterdir():
            file.unlink()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.parametrize("seed", range(8))
def test_a_log_behaves_like_a_list_across_power_cuts(seed, replace):
    rng, disk = random.Random(seed), SimulatedDisk()
    model, path = Model(rng, "erase", "restart", "snapshot", replace=replace), disk.top / "log"
    options = {"segment_bytes": SMALL, "replace": replace}
    log = wal.WAL.create(path, fs=disk, **options)
    for _ in range(15):
        with log:
            for _ in range(rng.randint(1, 5)):
                model.step(log)
                if rng.random() < 0.3:  # not always, since a lookup prepares the next truncation
                    model.check(log)
            disk = SimulatedDisk(disk.synced_files())
        model.check(WALReader(path, fs=disk))
        valid = wal.valid_snapshots(path, fs=disk)
        assert valid[-1] == SnapshotMarker(model.snapshot)
        start = rng.choice([None, *valid])
        log, _, _, found = wal.read_wal(path, start, lazy=rng.random() < 0.5, fs=disk, **options)
        assert found == [item for item in model.items if not start or item.index > start.index]
    log.close()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_reopened", [False, True])
@pytest.mark.parametrize("snapshot", [0, 2, 3, 5])
@pytest.mark.parametrize("method", ["truncate_after", "truncate_before", "reset"])
def test_every_truncation_of_a_short_log_keeps_the_right_entries(method, snapshot, is_reopened):
    """The log has entries 1 to 3, each in its own segment."""
    last, marker = max(3, snapshot), SnapshotMarker(snapshot)
    bounds = {
        "truncate_after": {index: (1, index) for index in range(snapshot, last + 1)},
        "truncate_before": {index: (index, last) for index in range(1, last + 2)},
        "reset": {index: (index, index - 1) for index in range(snapshot + 1, last + 3)},
    }
    for index, (first, last) in bounds[method].items():
        disk, kept = SimulatedDisk(), entries(first, min(last, 3), SMALL)
        log = wal.WAL.create(disk.top / "log", segment_bytes=SMALL, fs=disk, replace=snapshot > 3)
        for entry in entries(1, 3, SMALL):
            log.save(None, [entry])
        log.save_snap(marker)
        if is_reopened:
            log.close()
            log = wal.WAL.open(log.path, marker, fs=disk)
        with log:
            getattr(log, method)(index)
            assert log.last_index == last
        with wal.WAL.open(log.path, fs=disk) as log:
            assert (WALReader(log.path, fs=disk).read_all().entries, log.last_index) == (kept, last), index


@pytest.mark.parametrize(
    ("index", "snapshot", "is_readable"), [(1, 0, True), (9, 0, True), (5, 4, True), (5, 5, False)]
)
def test_dropping_the_end_writes_a_record_that_go_rejects_only_if_it_must(log, index, snapshot, is_readable):
    log.save_snap(SnapshotMarker(snapshot))
    log.truncate_after(index)
    assert (TRUNCATE not in types(segments(log.path)[-1])) == is_readable


@pytest.mark.parametrize(
    ("method", "index", "error"),
    [
        ("truncate_after", 11, wal.UnavailableError),
        ("truncate_after", 1, wal.CompactedError),
        ("truncate_after", 4, wal.CompactedError),
        ("truncate_after", "7", TypeError),
        ("truncate_before", 12, wal.UnavailableError),
        ("truncate_before", 2, wal.CompactedError),
        ("truncate_before", None, TypeError),
        ("reset", -1, wal.CompactedError),
        ("reset", 5, wal.CompactedError),
        ("reset", 2**64 - 1, wal.IndexOrderError),
        ("save_entry", [Entry(2)], wal.IndexOrderError),
    ],
)
def test_an_index_out_of_range_changes_nothing(log, method, index, error):
    log.truncate_before(3)
    log.save_snap(SnapshotMarker(5))
    before = untouched(log.path)
    with pytest.raises(error):
        getattr(log, method)(index)
    assert untouched(log.path) == before
    assert log.entries(log.first_index, log.last_index + 1) == entries(3, 10)


@pytest.mark.parametrize(("snapshot", "replace"), [(0, False), (15, True)])
def test_dropping_nothing_writes_nothing(log, snapshot):
    log.save_snap(SnapshotMarker(snapshot))
    before = untouched(log.path)
    log.truncate_before(1)
    log.truncate_after(log.last_index)
    assert untouched(log.path) == before


@pytest.mark.parametrize(("first", "count", "compacts"), [(11, 2, False), (11, 3, True), (10, 4, False)])
def test_only_emptying_an_empty_log_frees_a_pile_of_hard_states(log, first, count, compacts):
    log.truncate_before(first)
    while len(segments(log.path)) <= count:
        log.save_state(CommitState(log.state.committed ^ 1))
    before = segments(log.path)[-1].read_bytes()
    log.truncate_before(first)
    assert (segments(log.path)[-1].read_bytes() != before) == compacts
    assert (len(segments(log.path)) == 2) == (first == 11)


@pytest.mark.parametrize(
    ("method", "kept"), [("truncate_after", (2, 4)), ("truncate_before", (4, 9)), ("reset", (4, 3))]
)
def test_a_truncation_follows_submitted_saves_and_is_durable_without_sync(method, kept):
    disk = SimulatedDisk()
    with wal.WAL.create(disk.top / "log", sync=False, fs=disk) as log:
        log.reset(2)
        log.submit(CommitState(3), entries(2, 9))
        getattr(log, method)(4)
        found = WALReader(log.path, fs=SimulatedDisk(disk.synced_files())).read_all()
    assert (found.state, found.entries) == (CommitState(3), entries(*kept))


@pytest.mark.parametrize("drop", [lambda log: log.truncate_before(log.last_index), lambda log: log.reset(1)])
def test_space_is_reclaimed(log, drop):
    for _ in range(3):
        for _ in range(20):
            log.save(None, [Entry(log.last_index + 1, bytes(SMALL))])
        drop(log)
        assert len(segments(log.path)) <= 3


def test_a_segment_that_cannot_be_removed_does_not_fail_the_truncation(path, caplog):
    with wal.WAL.create(path, segment_bytes=SMALL, fs=(fs := Disk())) as log:
        for entry in entries(1, 6, SMALL):
            log.save(None, [entry])
        fs.fail("unlink")
        log.truncate_before(7)
        assert (log.first_index, len(segments(path))) == (7, 7)
        assert "could not be removed" in caplog.text
        log.truncate_before(7)
        assert len(segments(path)) == 2


def test_an_older_snapshot_is_invalid_once_entries_after_it_are_gone(log):
    log.save_snap(SnapshotMarker(2))
    log.save_snap(SnapshotMarker(4))
    log.truncate_before(3)
    assert wal.valid_snapshots(log.path) == [SnapshotMarker(2), SnapshotMarker(4)]
    log.truncate_before(4)
    assert wal.valid_snapshots(log.path) == [SnapshotMarker(4)]
    log.truncate_before(8)
    assert wal.valid_snapshots(log.path) == [SnapshotMarker(4)]
    assert read(log.path, SnapshotMarker(4)).entries == entries(8, 10)
    with pytest.raises(wal.SnapshotNotFoundError):
        read(log.path, SnapshotMarker(2))


def test_a_new_follower_does_not_get_truncated_entries(log):
    log.truncate_before(9)
    with pytest.raises(wal.CompactedError):
        WALReader(log.path).follow(8)
    with WALReader(log.path).follow(timeout_s=0) as follower:
        values = [record.value for record in follower if record.type in (RecordType.ENTRY, RecordType.TRUNCATE)]
    assert values == [*entries(9, 10), Truncation(9, 10)]


def test_the_front_can_be_truncated_while_another_thread_appends(log):
    writer = threading.Thread(target=lambda: [log.save(None, [entry]) for entry in entries(11, 300, 300)])
    writer.start()
    first = 1
    while writer.is_alive():
        log.truncate_before(first := log.last_index)
    writer.join()
    assert [entry.index for entry in read(log.path).entries] == list(range(first, 301))


@pytest.mark.parametrize("replace", [True])
def test_a_truncation_does_not_bring_back_an_entry_that_was_replaced_meanwhile(log, monkeypatch):
    rewrite = log._backend.records_to_repeat

    def rewrite_and_lose_the_race(index):
        records = rewrite(index)
        monkeypatch.setattr(log._backend, "records_to_repeat", rewrite)
        other = threading.Thread(target=log.save_entry, args=[entries(4, 8, 1)])
        other.start()
        other.join()
        return records

    monkeypatch.setattr(log._backend, "records_to_repeat", rewrite_and_lose_the_race)
    log.truncate_after(5)
    assert read(log.path).entries == entries(1, 3) + entries(4, 5, 1)


@pytest.mark.parametrize(
    ("index", "meanwhile", "size", "has_record"),
    [
        (10, lambda log: log.save_entry(entries(11, 12)), 10, False),
        (5, lambda log: log.save_snap(SnapshotMarker(5)), 10, True),
        (5, lambda log: (log.reset(1, erase=True), log.save_entry(entries(1, 8, 1))), 1, True),
    ],
    ids=["append", "snapshot", "erasing"],
)
def test_a_truncation_that_is_overtaken_acts_on_the_new_log(log, monkeypatch, index, meanwhile, size, has_record):
    just_before(monkeypatch, log._commits, "submit", lambda: meanwhile(log))
    log.truncate_after(index)
    assert read(log.path).entries == entries(1, index, size)
    assert (TRUNCATE in types(segments(log.path)[-1])) == has_record


def test_erasing_that_is_overtaken_respects_the_new_first_index(log, monkeypatch):
    def continue_the_log():
        for entry in entries(11, 16, SMALL):
            log.save_entry([entry])
        log.truncate_before(14)

    just_before(monkeypatch, log._commits, "change_state", lambda: log.truncate_before(8))
    with pytest.raises(wal.CompactedError):
        log.reset(5, erase=True)
    just_before(monkeypatch, log._commits, "between_groups", continue_the_log)
    log.reset(11, erase=True)
    assert read(log.path).entries == entries(14, 16, SMALL)


@pytest.mark.parametrize("method", ["truncate_after", "truncate_before", "reset"])
def test_a_log_that_starts_right_after_its_snapshot_can_be_emptied(log, method):
    log.truncate_before(2)
    log.save_snap(marker := SnapshotMarker(10))
    log.close()
    with pytest.raises(wal.WALClosedError):
        getattr(log, method)(99)
    segments(log.path)[0].unlink()  # as the release of a storage does
    with wal.WAL.open(log.path, marker) as log:
        log.save_entry(entries(11, 12))
        log.release(marker)
        getattr(log, method)(10 if method == "truncate_after" else 11)
    assert read(log.path, marker).entries == (entries(11, 12) if method == "truncate_before" else [])


def test_reclaiming_reports_and_forgets_what_it_removes_and_keeps_two_segments(path):
    observer, fs = Mock(wal.Observer), Disk()
    with wal.WAL.create(path, segment_bytes=SMALL, observer=observer, fs=fs) as log:
        for entry in entries(1, 5, SMALL):
            log.save_entry([entry])
            log.truncate_before(2)
        before = [segment.name for segment in segments(path)]
        log.save_entry(entries(6, 7))
        fs.fail("unlink", error=TimeoutError())  # from a signal handler
        with pytest.raises(TimeoutError):
            log.truncate_before(7)
        log.truncate_before(7)
        assert observer.purged.call_count == 2
        observer.purged.assert_called_with(before[:-1])
        log.release(SnapshotMarker(0))
        assert len(log._backend._writer.unindexed.after(0, 0)) == 1
    wal.WAL.open(path).close()
    assert len(segments(path)) == 2


def test_a_truncation_keeps_the_later_of_two_markers_at_one_index(path):
    with wal.WAL.create(path, registry=REGISTRY) as log:
        log.save_snap(Checkpoint(5, "cents"))
        log.save_snap(Checkpoint(5, "euros"))
        log.reset(9, erase=True)
    assert wal.valid_snapshots(path, registry=REGISTRY) == [Checkpoint(5, "euros")]


def test_a_log_opens_whose_first_entry_is_in_a_segment_from_before_the_truncation(log):
    for entry in entries(11, 14, SMALL):
        log.save(None, [entry])
    with patch.object(log._backend, "reclaim"):  # as if the process were killed first
        log.truncate_before(13)
    log.close()
    wal.WAL.open(log.path).close()
    assert read(log.path).entries == entries(13, 14, SMALL)


def test_the_last_truncation_is_found_among_large_saves(path):
    with wal.WAL.create(path) as log:
        for index in 1, 2, 3:
            log.save(None, entries(index, index, 300_000))
            log.truncate_before(index)
        log.save(None, entries(4, 4, 300_000))
    assert read_truncation(UNSYNCED, path, list_segments(UNSYNCED, path)[-1]) == ((3, 3), SnapshotMarker(0).marshal())


def test_a_truncation_stands_if_the_log_is_closed_before_its_segments_are_removed(log, path, monkeypatch):
    for index in range(11, 21):
        log.save(None, entries(index, index, SMALL))
    before = segments(path)
    just_before(monkeypatch, log._backend, "release", log.close)
    log.truncate_before(20)
    assert log.closed and set(before) <= set(segments(path))
    assert read(path).entries == entries(20, 20, SMALL)
