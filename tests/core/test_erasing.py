"""``reset(erase=True)``: on return, the dropped entries are in no file."""

import errno
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from itertools import count
from unittest.mock import Mock, patch

import pytest

import wal
from support.damage import overwrite, remove_footer
from support.erasing import SECRET, erase, fill, holders
from support.formats import BOTH_FORMATS
from support.frames import frames
from support.logs import HANG, Disk, files_in, segments, tree
from support.races import just_before
from support.replicas import replicator
from support.unsynced import UNSYNCED
from support.waiting import wait_until
from wal import NEXT, CommitState, Entry, SnapshotMarker
from wal._disk.files import READ_WRITE, File
from wal._segments.directory import removal
from wal._segments.directory.high_water import read_live
from wal.stores import MemoryStore
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS


def create(path, fs=UNSYNCED, **options):
    return wal.WAL.create(path, b"node", fs=fs, segment_bytes=4096, **options)


def next_entry(follower):
    return next(record.value for record in follower if record.type is wal.RecordType.ENTRY)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("options", [{}, {"sync": False}, {"save_marks": False}], ids=str)
@pytest.mark.parametrize("ahead", [None, 1, 50], ids=["at the first index", "at the next index", "ahead"])
def test_every_erasing_removes_the_entries_and_keeps_the_rest(path, ahead, options):
    with create(path, **options) as log:
        for saves in 12, 1, 12:
            fill(log, saves)
            state, index = log.state, log.last_index + ahead if ahead else log.first_index
            assert holders(path)
            log.reset(index, erase=True)
            assert (holders(path), len(segments(path))) == ([], 1)
            assert (log.first_index, log.last_index, log.entries(), log.state) == (index, index - 1, [], state)
        log.save(None, [Entry(NEXT, b"later")])
        assert log.entries() == [Entry(index, b"later")]
    wal.verify(path)
    log, *found = wal.read_wal(path, fs=UNSYNCED)
    log.close()
    assert found == [b"node", state, [Entry(index, b"later")]]


@pytest.mark.parametrize(
    "empty",
    [
        lambda log: log.reset(log.last_index + 1),
        lambda log: log.truncate_before(log.last_index + 1),
        lambda log: log.truncate_after(log.first_index - 1),
        lambda log: log.save_snap(SnapshotMarker(log.last_index + 9), CommitState(log.last_index + 9)),
    ],
    ids=["reset", "truncate_before", "truncate_after", "restart"],
)
@pytest.mark.parametrize("times", [1, 2])
def test_a_log_that_is_empty_already_is_erased(path, empty, times):
    with create(path, replace=True) as log:
        for _ in range(times):
            fill(log, 2)
            empty(log)
        assert holders(path)
        erase(log)
        assert not holders(path)
        last = log.last_index
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        assert (log.first_index, log.last_index) == (last + 1, last)


@pytest.mark.parametrize("is_packed", [False, True])
def test_a_repeat_starts_a_segment_only_if_the_newest_has_held_entries(path, is_packed):
    with create(path, packed=is_packed) as log:
        erase(log)
        first = segments(path)
        log.save_state(CommitState(0))
        erase(log)
        log.reset(5)
        erase(log)
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        erase(log)
        assert segments(path) == first
        for reading in nullcontext(), patch("wal._core.recovery.head.segments_after", side_effect=OSError(5, "I/O")):
            fill(log)
            log.truncate_after(4)
            with reading:
                log.reset(5, erase=True)
            assert not holders(path)


def test_erasing_removes_what_repairs_have_kept_and_no_other_file(path):
    with create(path) as log:
        fill(log)
        erase(log)
    [segment] = segments(path)
    for _ in range(2):
        remove_footer(segment)
        overwrite(segment, frames(segment)[-1].end, SECRET * 9)
        wal.WAL.open(path, fs=UNSYNCED).close()
    (path / f"{0:016x}-{0:016x}.wal.broken").write_bytes(SECRET)  # as etcd names it
    others = [path / f"{1:016x}.snap.broken", path / "notes.broken"]
    for other in others:
        other.write_bytes(b"no entry")
    assert len(holders(path)) == 3
    with wal.WAL.open(path, fs=(disk := Disk())) as log:
        for target, name in (disk, "unlink"), (removal, "list_backups"), (removal, "finish_deletions"):
            with patch.object(target, name, side_effect=OSError(5, "I/O")), pytest.raises(wal.WALLockedError):
                erase(log)
        erase(log)
    assert files_in(path) == sorted([segment, *others, *path.glob("live")])


def test_a_log_that_was_opened_at_a_snapshot_erases_what_that_covers(path):
    with create(path) as log:
        fill(log, 12)
        log.save_snap(marker := SnapshotMarker(12))
    for _ in range(2):
        with wal.WAL.open(path, marker, fs=UNSYNCED) as log:
            with pytest.raises(wal.CompactedError):
                log.reset(12, erase=True)
            erase(log)
            assert (holders(path), log.entries(), wal.valid_snapshots(path)) == ([], [], [marker])
            fill(log)


def test_a_refused_erasing_changes_nothing(path):
    with create(path) as log:
        fill(log, 5)
        log.truncate_before(3)
        before = tree(path)
        for index, flag, error in (
            (2, True, wal.CompactedError),
            (2**64, True, wal.IndexOrderError),
            (6, "no", TypeError),
        ):
            with pytest.raises(error):
                log.reset(index, erase=flag)
        assert (tree(path), len(log.entries())) == (before, 3)
        fill(log)
    with pytest.raises(wal.WALClosedError):
        erase(log)


@pytest.mark.parametrize("done", [False, True])
@pytest.mark.parametrize("call", ["create", "pwrite", "truncate", "rename"])
def test_without_a_new_segment_nothing_changes_and_the_log_goes_on(path, call, done):
    with create(path, disk := Disk()) as log:
        fill(log, 2)
        before = tree(path)
        disk.fail(call, error=errno.ENOSPC, done=done)
        with pytest.raises(OSError, match="was not reset") as caught:
            erase(log)
        assert caught.value.errno == errno.ENOSPC
        assert tree(path).keys() == before.keys()
        if call in ("create", "pwrite"):
            assert tree(path) == before  # with the room for more saves
        fill(log, 9)
        assert [entry.index for entry in wal.WALReader(path).entries()] == [*range(1, 12)]
        erase(log)
        assert not holders(path)
    assert not disk.open_descriptors


@pytest.mark.parametrize(("error", "kind"), [(errno.ENOSPC, OSError), (errno.EACCES, PermissionError)])
def test_the_message_of_a_refused_erasing_says_what_has_happened(path, error, kind):
    with create(path, disk := Disk()) as log:
        fill(log)
        disk.fail("create", error=error)
        with pytest.raises(kind) as caught:
            erase(log)
    assert (type(caught.value), caught.value.errno) == (kind, error)
    assert f"{path} was not reset" in str(caught.value)
    assert ("reset without erase=True" in str(caught.value)) == (error == errno.ENOSPC)


@pytest.mark.parametrize("number", range(1, 7))
def test_a_failed_sync_while_erasing_stops_the_log(path, number):
    with create(path, disk := Disk(), observer=(observer := Mock(wal.Observer))) as log:
        fill(log)
        disk.fail("fsync", number=number, error=errno.ENOSPC)
        for call in erase, erase, fill:
            with pytest.raises(wal.WALFailedError):
                call(log)
    observer.failed.assert_called_once()
    assert not {"pwrite", "fsync", "fdatasync"} & {*disk.trace[disk.failed[0] + 1 :]}
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        assert (log.last_index, log.state) == (1, CommitState(1))
        erase(log)
        assert not holders(path)


@pytest.mark.parametrize("error", [errno.EACCES, errno.ENOENT])
def test_a_file_that_cannot_be_deleted_is_named_and_the_reset_stands(path, error):
    with create(path, disk := Disk()) as log:
        fill(log, 12)
        stuck = segments(path)[1]
        disk.fail("unlink", number=2, error=error)
        with pytest.raises(wal.WALLockedError, match=r"was reset.*Errno.*Save no entry") as caught:
            erase(log)
        assert (caught.value.path, caught.value.__cause__.errno) == (stuck, error)
        assert (segments(path)[0], log.first_index, log.entries()) == (stuck, 13, [])
        with File(UNSYNCED, stuck, READ_WRITE) as file:
            UNSYNCED.lock(file.fd)
            with pytest.raises(wal.WALLockedError, match="has locked it") as caught:
                erase(log)
            UNSYNCED.unlock(file.fd)
        assert caught.value.path == stuck
        erase(log)
        assert not holders(path)


def test_a_repeat_succeeds_once_the_replicator_has_caught_up(path, tmp_path):
    store = MemoryStore()
    with create(path) as log:
        replicator(path, store).close()
        fill(log, 7)
        for _ in range(2):
            with pytest.raises(wal.WALLockedError, match=r"not yet replicated.*Save no entry") as caught:
                erase(log)
            assert (caught.value.path, log.first_index) == (segments(path)[0], 8)
        with replicator(path, store) as copier:
            copier.sync()
            erase(log)
            assert not holders(path)
            log.save(None, [Entry(NEXT, b"later")])
            copier.sync()
    wal.restore(store, tmp_path / "restored")
    assert wal.WALReader(tmp_path / "restored").entries() == [Entry(8, b"later")]


def test_beside_a_replicator_that_has_caught_up_the_error_says_to_wait_and_repeat(path):
    with create(path) as log, replicator(path, MemoryStore()) as copier:
        fill(log)
        copier.sync()
        copier.close()  # or it might finish the segment during the call
        with pytest.raises(wal.WALLockedError, match=r"normal.*wait.*Only if.*no longer runs, retire.*repeat"):
            erase(log)


def test_erasing_ends_only_the_followers_that_are_behind(path):
    with create(path) as log:
        reader = wal.WALReader(path)
        with reader.follow(timeout_s=0) as behind, reader.follow(timeout_s=0) as current:
            for index in 1, 2, 3:
                fill(log)
                assert next_entry(current).index == index
                assert len(reader.entries()) == 1
                erase(log)
                erase(log)
            with pytest.raises(wal.CompactedError):
                next_entry(behind)


def test_submitted_saves_are_completed_and_erased(path):
    with create(path) as log:
        pending = log.submit(CommitState(1), [Entry(NEXT, SECRET)])
        log.reset(2, erase=True)
        pending.wait()
        assert (holders(path), log.state) == ([], CommitState(1))


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("is_full", [False, True])
def test_a_save_beside_erasing_is_either_erased_or_kept(path, is_full):
    stop, saved, names = threading.Event(), [], count()

    def save():
        while not stop.is_set():
            data = b"<%d>" % next(names)
            saved.append(Entry(log.save(None, [Entry(NEXT, data)]).start, data))

    def erase_repeatedly(first):
        for index in range(first, 20 * 10**6, 2 * 10**6):
            wait_until(lambda known: len(saved) > known, len(saved))
            dropped = [entry.data for entry in saved.copy() if entry.index < index]
            with suppress(wal.CompactedError):  # the other thread is ahead
                if is_full:
                    with pytest.raises(OSError, match="No space"):
                        log.reset(index, erase=True)
                else:
                    log.reset(index, erase=True)
                    with suppress(FileNotFoundError, PermissionError):  # the other thread deletes files
                        left = b"".join(filter(None, tree(path).values()))
                        assert not [data for data in dropped[-50:] if data in left]

    with wal.WAL.create(path, fs=(disk := Disk())) as log, ThreadPoolExecutor(5) as pool:
        if is_full:
            disk.fail("create", error=errno.ENOSPC, persistent=True)
        savers = [pool.submit(save) for _ in range(3)]
        try:
            list(pool.map(erase_repeatedly, [10**6, 2 * 10**6], timeout=HANG))
        finally:
            stop.set()
        for saver in savers:
            saver.result()
    first = 1 if is_full else 19 * 10**6
    kept = sorted((entry for entry in saved if entry.index >= first), key=lambda entry: entry.index)
    assert wal.WALReader(path).entries() == kept


def test_the_observer_learns_of_the_segments(path):
    class Recorder(wal.Observer):
        def rotated(self, rotation):
            events.append(rotation.path.name)

        def purged(self, names):
            events.append(names)

    events = []
    with wal.WAL.create(path, observer=Recorder()) as log:
        fill(log)
        [old] = segments(path)
        erase(log)
        erase(log)  # this one removes nothing
        assert [path / str(read_live(path).segment)] == segments(path)
        assert not log._backend._writer.unindexed.after(0, 0)
    assert events == [segments(path)[0].name, [old.name]]


def test_a_repeat_after_many_hard_states_leaves_a_log_that_opens(path):
    with create(path) as log:
        fill(log)
        erase(log)
        while len(segments(path)) < 2:
            log.save_state(CommitState(log.state.committed ^ 1))
        erase(log)
    assert wal.WALReader(path).read_all().entries == []


@pytest.mark.parametrize("call", ["listdir", "create", "unlink"])
def test_a_timeout_from_a_signal_handler_is_not_taken_for_an_error_of_the_disk(path, call):
    with create(path, disk := Disk()) as log:
        erase(log)
        fill(log)
        log.reset(2)
        assert log.first_index == 2  # so that erasing needs no lookup
        disk.fail(call, error=TimeoutError())
        with pytest.raises(wal.WALFailedError, match="TimeoutError"):
            erase(log)


def test_a_failure_after_the_new_segment_is_in_place_stops_the_log(path, monkeypatch):
    monkeypatch.setattr("wal._segments.directory.directory.NEWEST_LOCKED", 1)
    with create(path, disk := Disk()) as log:
        fill(log, 12)
        disk.fail("unlock")
        with pytest.raises(wal.WALFailedError):
            erase(log)


def test_a_repeat_makes_earlier_saves_durable():
    with create(SimulatedDisk.top / "log", disk := SimulatedDisk(), sync=False) as log:
        log.reset(5, erase=True)
        log.save_state(CommitState(4))
        erase(log)
        assert wal.WALReader(log.path, fs=SimulatedDisk(disk.synced_files())).read_all().state == CommitState(4)


def test_erasing_goes_on_if_a_purge_has_just_removed_a_segment(path, monkeypatch):
    with create(path) as log:
        fill(log, 12)
        assert len(segments(path)) > 1
        just_before(monkeypatch, removal, "_remove_segment", segments(path)[0].unlink)
        log.reset(log.last_index + 1, erase=True)
        assert (holders(path), len(segments(path))) == ([], 1)
