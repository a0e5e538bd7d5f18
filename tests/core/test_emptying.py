"""Emptying a log is an ordinary save. The next opening starts a segment, and deletes the dropped entries."""

import errno
from contextlib import nullcontext

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import Disk, open_descriptors, segments, tree
from support.unsynced import UNSYNCED, Unsynced
from wal import NEXT, CommitState, Entry

SECRET = b"a private message"
EMPTY = {
    "reset": lambda log: log.reset(log.last_index + 1),
    "reset_ahead": lambda log: log.reset(log.last_index + 5),
    "truncate_before": lambda log: log.truncate_before(log.last_index + 1),
    "truncate_after": lambda log: log.truncate_after(log.first_index - 1),
}
EACH_WAY = pytest.mark.parametrize("empty", EMPTY.values(), ids=EMPTY)


class Counting(Unsynced):
    syncs = 0

    def fsync(self, fd):
        self.syncs += 1

    fdatasync = fsync


def fill_and_empty(log, empty=EMPTY["reset"], times=1):
    for _ in range(times):
        log.save(None, [Entry(NEXT, SECRET)])
        empty(log)


def has_secret(path):
    return any(SECRET in data for data in tree(path).values() if data)


def entries_of(follower):
    return [record.value for record in follower if record.type is wal.RecordType.ENTRY]


@EACH_WAY
def test_saving_and_emptying_costs_two_syncs_and_no_file(path, empty):
    with wal.WAL.create(path, fs=(fs := Counting())) as log:
        fill_and_empty(log, empty)  # the first truncation of a log starts a segment
        before, fs.syncs = segments(path), 0
        fill_and_empty(log, empty, 20)
        assert (fs.syncs, segments(path)) == (40, before)
        assert len(before) == 2


@EACH_WAY
@pytest.mark.slow(everywhere=True)
def test_a_follower_can_lag_behind_a_log_that_is_emptied_often(path, empty):
    with wal.WAL.create(path, fs=UNSYNCED) as log, wal.WALReader(path).follow(timeout_s=0) as follower:
        fill_and_empty(log, empty, 100)
        assert len(entries_of(follower)) == 100


@pytest.mark.one_quick_case
@BOTH_FORMATS
@EACH_WAY
@pytest.mark.parametrize("times", [1, 3])
def test_the_entries_of_an_emptied_log_are_gone_after_reopening(path, empty, times):
    wal.WAL.create(path, b"node", fs=UNSYNCED).close()
    for _ in range(2):
        with wal.WAL.open(path, fs=UNSYNCED) as log:
            fill_and_empty(log, empty, times)
            log.save_state(CommitState(last := log.last_index))
        log, *found = wal.read_wal(path, fs=UNSYNCED)
        with log:
            assert (found, log.first_index, log.last_index) == ([b"node", CommitState(last), []], last + 1, last)
            assert not has_secret(path) and len(segments(path)) == 1
        wal.verify(path)
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        log.save(None, [Entry(NEXT, b"later")])
    assert wal.WALReader(path).read_all().entries == [Entry(last + 1, b"later")]


@pytest.mark.parametrize("lazy", [False, True])
@pytest.mark.parametrize("snapshot_first", [False, True])
def test_a_storage_keeps_its_snapshot_when_reopening_erases_its_entries(path, lazy, snapshot_first):
    with wal.open_storage(path, fs=UNSYNCED)[0] as storage:
        fill_and_empty(storage)
        storage.save(CommitState(2), [Entry(NEXT, SECRET)])
        steps = [lambda: storage.reset(3), lambda: storage.save_snap(wal.SnapshotData(2, b"state"))]
        for step in steps[::-1] if snapshot_first else steps:
            step()
    for index in 3, 4:
        storage, recovered = wal.open_storage(path, lazy=lazy, fs=UNSYNCED)
        with storage:
            assert (recovered.snapshot.index, len(recovered.entries), has_secret(path)) == (2, index - 3, False)
            storage.save(None, [Entry(NEXT, b"later")])
            assert (storage.first_index, storage.entry(index)) == (3, Entry(index, b"later"))
    wal.verify(path)


def test_only_the_first_opening_of_an_emptied_log_starts_a_segment(path):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        fill_and_empty(log, times=2)
    found = []
    for _ in range(3):
        with wal.WAL.open(path, fs=(fs := Counting())) as log:
            found.append((fs.syncs, segments(path)))
            log.save_state(CommitState(2))
    syncs, names = found[-1]
    assert found == [(syncs + 3 + 2, names), (syncs, names), (syncs, names)]  # one segment started, and two deleted


def test_entries_that_were_saved_after_emptying_outlive_the_reopening(path):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        fill_and_empty(log, times=2)
        log.save(None, [Entry(NEXT, b"later")])
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        assert log.entries() == [Entry(3, b"later")]


@BOTH_FORMATS
@pytest.mark.parametrize("has_read_truncation", [False, True])
def test_a_follower_that_has_every_entry_outlives_the_reopening(path, has_read_truncation):
    with wal.WAL.create(path, fs=UNSYNCED) as log, wal.WALReader(path).follow(timeout_s=0) as follower:
        fill_and_empty(log)
        log.save(None, [Entry(NEXT, SECRET)])
        records = [*follower]
        log.reset(3)
        records += follower if has_read_truncation else []
        log.close()
        with wal.WAL.open(path, fs=UNSYNCED) as log:
            log.save(None, [Entry(NEXT, b"later")])
        records += follower
    assert [record.value for record in records if record.type is not wal.RecordType.METADATA][-3:] == [
        Entry(2, SECRET),
        wal.Truncation(3, 2),
        Entry(3, b"later"),
    ]


def test_a_follower_is_told_of_entries_that_reopening_has_erased(path):
    with wal.WAL.create(path, fs=UNSYNCED) as log, wal.WALReader(path).follow(timeout_s=0) as follower:
        fill_and_empty(log)
        assert len(entries_of(follower)) == 1
        fill_and_empty(log)
        log.close()
        wal.WAL.open(path, fs=UNSYNCED).close()
        with pytest.raises(wal.CompactedError):
            next(follower)


@pytest.mark.parametrize("failing", range(1, 8))
def test_a_failed_sync_while_reopening_an_emptied_log_loses_and_leaks_nothing(path, failing):
    class Failing(Counting):
        def fsync(self, fd):
            super().fsync(fd)
            if self.syncs == failing:
                raise OSError(errno.EIO, "no sync")

        fdatasync = fsync

    with wal.WAL.create(path, fs=UNSYNCED) as log:
        fill_and_empty(log, times=2)
        log.save_state(CommitState(2))
    descriptors = len(open_descriptors())
    with pytest.raises(OSError, match="no sync") if failing <= 5 else nullcontext():  # later, only deleting fails
        wal.WAL.open(path, fs=Failing()).close()
    assert len(open_descriptors()) == descriptors
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        assert (log.state, log.first_index, has_secret(path)) == (CommitState(2), 3, False)


@pytest.mark.one_quick_case
@BOTH_FORMATS
@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EDQUOT])
@pytest.mark.parametrize("call", ["create", "pwrite", "rename"])
@pytest.mark.parametrize("open_log", [wal.read_wal, wal.open_storage])
def test_an_emptied_log_opens_on_a_full_disk_and_says_that_data_remains(path, open_log, call, error, caplog):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        fill_and_empty(log, times=2)
    before, disk = segments(path), Disk()
    disk.fail(call, error=error)
    with open_log(path, fs=disk)[0] as log:
        assert [record.wal_event for record in caplog.records] == ["not_erased"]
        assert (segments(path)[-1], list(path.glob("*.tmp"))) == (before[-1], [])
        assert log.save(None, [Entry(NEXT, b"later")]) == range(3, 4)
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        assert log.entries() == [Entry(3, b"later")]
        log.reset(4)
    wal.WAL.open(path, fs=UNSYNCED).close()
    assert not has_secret(path)


def test_opening_an_emptied_log_reports_other_errors_than_a_full_disk(path):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        fill_and_empty(log, times=2)
    disk = Disk()
    disk.fail("create", error=errno.EACCES)
    with pytest.raises(PermissionError):
        wal.WAL.open(path, fs=disk)
    assert not disk.open_descriptors


def test_reopening_erases_entries_that_were_dropped_in_two_steps(path):
    with wal.WAL.create(path) as log:
        log.save(None, [Entry(NEXT, SECRET)] * 2)
        log.truncate_before(2)
        log.reset(9)
    wal.WAL.open(path).close()
    assert not has_secret(path)
