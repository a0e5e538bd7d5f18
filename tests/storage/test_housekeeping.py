"""Space is freed without waiting for later progress, and freeing it neither reads too much nor holds up saves."""

import asyncio
import errno
import shutil
import sys
import threading
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from itertools import count
from traceback import walk_stack
from unittest.mock import Mock

import pytest

import wal
from support.costs import measure
from support.failing_store import FailingStore
from support.formats import BOTH_FORMATS
from support.interrupts import interrupted_after
from support.logs import segments, tree
from support.races import just_before
from support.storages import Held, entries, first_indexes, grow, grown, open_storage, reopened, snapshot, snapshot_file
from support.tasks import run
from support.unsynced import UNSYNCED, Unsynced
from wal import CommitState, Entry, Retention, SnapshotData
from wal._storage.remote.snapshots import PART_BITS
from wal.testing import SimulatedDisk


@dataclass
class Cursor(wal.JSONRecord, wal.HardState):
    committed: int = 0
    position: int = 0


CURSORS = wal.RecordRegistry(state=Cursor)


def stored_bytes(location):
    stored = location.stored()
    return sum(len(data or b"") for _, data in (stored[0] if location.is_remote else stored.items()))


# ------------------------------------------------------------------------------------------------------ space


@pytest.mark.parametrize("method", ["release", "truncate_before", "reset"])
@pytest.mark.parametrize("index", [pytest.param(0, marks=pytest.mark.slow), 1])
@pytest.mark.slow(everywhere=True)
def test_outdated_hard_states_are_freed(location, method, index):
    sizes = []
    for turn in range(4):
        with location(registry=CURSORS)[0] as storage:
            storage.save(Cursor(index), entries(storage.last_index + 1, index))
            storage.save_snap(snapshot(index))
            for position in range(300):
                storage.save_state(Cursor(index, 1000 * (turn + 1) + position))
            getattr(storage, method)(snapshot(index) if method == "release" else index + 1)
            assert storage.last_index == index
        recovered = location.recover(registry=CURSORS)
        assert (recovered.snapshot, recovered.state) == (snapshot(index), Cursor(index, 1000 * turn + 1299))
        sizes.append(stored_bytes(location))
    assert sizes[-1] < sizes[0] + 6000 < 20_000
    with location(registry=CURSORS)[0] as storage:
        storage.save(None, entries(index + 1, index + 2))
    assert location.recover(registry=CURSORS).entries == entries(index + 1, index + 2)


@pytest.mark.parametrize(("first", "later"), [(1, []), (7, []), (1, entries(7, 7))])
def test_release_frees_hard_states_unless_an_entry_overtakes_it(path, monkeypatch, first, later):
    observer = Mock(wal.Observer)
    with open_storage(grown(path, 6, 6), observer=observer)[0] as storage:
        storage.truncate_before(first)
        for committed in range(500, 5, -1):
            storage.save_state(CommitState(committed))
        before = {segment.name for segment in segments(path)}
        observer.reset_mock()
        just_before(monkeypatch, storage._commits, "submit", lambda: storage.save(None, later))
        storage.release(snapshot(6))
        assert (len(segments(path)) == 2) == (not later)
        assert storage._commits.state.first_entry == (7 if first == 7 else 0)
        storage.release(snapshot(6))
    purged = [call.args[0] for call in observer.purged.call_args_list]
    assert all(purged) and set().union(*purged) == before - {segment.name for segment in segments(path)}
    assert Held.of(reopened(path)) == Held(snapshot(6), 6, tuple(later))


def test_freeing_hard_states_spares_a_fallback_and_later_entries(location):
    with location(registry=CURSORS)[0] as storage:
        for index in 1, 2:
            storage.save(Cursor(index), entries(index, index))
            storage.save_snap(snapshot(index))
        for position in range(300):
            storage.save_state(Cursor(2, position))
        storage.release(snapshot(2))
    location.damage_newest_snapshot()
    storage, recovered = location(registry=CURSORS, retention=Retention(1))
    with storage:
        storage.release(snapshot(1))
    assert recovered.entries == location.recover(registry=CURSORS).entries == entries(2, 2)


@BOTH_FORMATS
@pytest.mark.parametrize("first", [2, 3])
def test_reopening_keeps_the_segment_that_a_truncation_has_spared_for_followers(path, first):
    wal.WAL.create(path, fs=UNSYNCED).close()
    with wal.WALReader(path).follow(timeout_s=0) as follower:
        with wal.WAL.open(path, fs=UNSYNCED) as log:
            log.save(None, entries(1, 3))
            log.truncate_before(first)  # starts a segment
            log.save(None, entries(4, 6))
            log.truncate_before(6)
        wal.WAL.open(path, fs=UNSYNCED).close()
        assert [record.value for record in follower if record.type is wal.RecordType.ENTRY] == entries(1, 6)


def test_reopening_erases_what_emptying_has_dropped_despite_a_later_truncation(path):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        log.reset(log.save(None, [Entry(1, b"a private message")]).stop)
        log.truncate_before(log.save(None, entries(2, 5))[-1])
    wal.WAL.open(path, fs=UNSYNCED).close()
    assert not any(b"a private message" in data for data in tree(path).values() if data)


def test_a_new_owner_deletes_the_snapshots_that_a_killed_one_left_in_a_store(monkeypatch):
    monkeypatch.setattr("wal._storage.remote.snapshots.PART_BYTES", 1000)
    store = FailingStore()
    with wal.open_storage(store)[0] as storage:
        storage.save_snap(SnapshotData(1, bytes(5000)))
        storage._backend.store_snapshot(SnapshotData(2, bytes(5000)))  # killed before the marker
        kept = list(store.series("snapshots").numbers())
        with suppress(KeyError), storage.write_snapshot(3) as file:
            file.write(bytes(5000))
            killed = store.clone()
            raise KeyError
    left = list(killed.series("snapshots").numbers())
    storage, recovered = wal.open_storage(killed)
    with storage:
        assert (list(killed.series("snapshots").numbers()), recovered.snapshot.index) == (kept, 1)
        for index in (2, 3):
            storage.save_snap(SnapshotData(index, b"state"))
        storage.release(SnapshotData(3))
        assert not set(killed.series("snapshots").numbers()) & set(left)
    assert len(left) > len(kept)


def test_a_store_that_has_lost_its_log_keeps_the_snapshots(path):
    store = wal.stores.DirectoryStore(path)
    with wal.open_storage(store)[0] as storage:
        storage.save_snap(SnapshotData(1, b"all that is left"))
    stored = tree(path / "snapshots")
    shutil.rmtree(path / "log")
    for _ in range(2):
        wal.open_storage(store)[0].close()
        assert tree(path / "snapshots") == stored != {}


def test_a_store_that_has_lost_the_end_of_its_log_keeps_the_later_snapshots(path):
    store = wal.stores.DirectoryStore(path)
    with wal.open_storage(store)[0] as storage:
        storage.save_snap(SnapshotData(1, b"old"))
        storage.save_snap(SnapshotData(2, b"the only copy"))
    stored = tree(path / "snapshots")
    max((path / "log").glob("0*")).unlink()
    storage, recovered = wal.open_storage(store)
    storage.close()
    assert (recovered.snapshot.index, tree(path / "snapshots")) == (1, stored)


def test_opening_a_log_deletes_the_snapshot_that_a_killed_writer_left(path):
    wal.WAL.create(path).close()
    (left := snapshot_file(path, 1).with_suffix(".snap.tmp")).write_bytes(b"half a snapshot")
    with wal.WAL.open(path):
        assert not left.exists()


def test_opening_a_log_spares_a_snapshot_that_somebody_else_is_saving(path):
    class Overtaken(Unsynced):
        def fsync(self, fd):
            wal.WAL.open(path, fs=UNSYNCED).close()

        def lock(self, fd):
            self.fsync(fd)
            super().lock(fd)

    wal.WAL.create(path, fs=UNSYNCED).close()
    wal.Snapshotter(path, fs=Overtaken()).save(saved := snapshot(1))
    assert wal.Snapshotter(path).load() == saved


def test_a_snapshot_can_be_saved_on_a_file_system_without_locks(path):
    class Lockless(Unsynced):
        def lock(self, fd):
            raise OSError(errno.ENOLCK, "No locks available")

    wal.Snapshotter(path, fs=Lockless()).save(snapshot(1))
    assert wal.Snapshotter(path).load() == snapshot(1)


def test_a_new_state_machine_deletes_an_incomplete_snapshot_in_a_store():
    store = FailingStore()
    with wal.StateMachine(store, list.append, [], codec=wal.JSON(int), snapshot_every=1) as machine:
        machine.update(1)
    kept = list(store.series("snapshots").numbers())
    store.series("snapshots").create(2 << PART_BITS | 1, b"the first part")
    with wal.StateMachine(store, list.append, [], codec=wal.JSON(int)) as machine:
        assert (machine.state, list(store.series("snapshots").numbers())) == ([1], kept)


@BOTH_FORMATS
@pytest.mark.parametrize("spared", [0, 1])
def test_a_storage_opens_without_the_segments_that_its_snapshot_covers(path, spared):
    grown(path, 30, 20)
    for segment in segments(path)[spared : first_indexes(path).index(21)]:
        segment.unlink()
    if not spared:
        wal.verify(path)
    storage, recovered = open_storage(path, lazy=True)
    with storage:
        assert Held.of(recovered) == Held(snapshot(20), 30, tuple(entries(21, 30)))
        assert storage.entries(storage.first_index, 31) == entries(21, 30)
        grow(storage, 40, 33, 36, release=True)
    wal.verify(path)
    assert reopened(path).entries == entries(37, 40)


@BOTH_FORMATS
def test_a_storage_does_not_open_without_an_entry_after_its_snapshot(path):
    grown(path, 30, 20)
    for segment in segments(path)[: first_indexes(path).index(21) + 1]:
        segment.unlink()
    with pytest.raises(wal.SnapshotNotFoundError):
        open_storage(path)
    with pytest.raises(wal.CorruptionError):
        wal.verify(path)


# ------------------------------------------------------------------------------------------- work and pauses


def test_the_first_release_reads_the_log_once_however_many_snapshots_are_kept(path):
    grown(path, 200, *range(10, 201, 10))
    size = sum(segment.stat().st_size for segment in segments(path))
    with open_storage(path, retention=Retention(20))[0] as storage:
        assert measure(lambda: storage.release(snapshot(200)))["bytes"] < 1.5 * size
        assert measure(lambda: storage.release(snapshot(200)))["bytes"] < size / 10
        assert len(storage.snapshotter.indexes()) == 20


class SlowSnapshots(Unsynced):
    """Once ``is_slow`` is set, opening a snapshot waits for ``may_go_on``."""

    def __init__(self):
        self.is_slow, self.is_waiting, self.may_go_on = False, threading.Event(), threading.Event()

    def open(self, path, flags):
        if self.is_slow and path.suffix == ".snap":
            self.is_waiting.set()
            self.may_go_on.wait(60)
        return super().open(path, flags)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_in_asyncio_only_close_waits_for_a_release(path, is_cancelled):
    async def main():
        fs = SlowSnapshots()
        storage, _ = await wal.aio.open_storage(grown(path, 9, 3, 6), retention=Retention(1), fs=fs)
        fs.is_slow, release = True, asyncio.create_task(storage.release(snapshot(6)))
        await asyncio.to_thread(fs.is_waiting.wait)
        await storage.truncate_after(8)
        await storage.save(None, [Entry(9, b"new")])
        assert (await storage.entry(9), release.done()) == (Entry(9, b"new"), False)
        if is_cancelled:
            release.cancel()
        closing = asyncio.create_task(storage.close())
        await asyncio.sleep(0)
        fs.may_go_on.set()
        await closing
        assert storage.log.snapshotter.indexes() == [6]
        await asyncio.wait([release])
        assert release.cancelled() if is_cancelled else release.exception() is None

    run(main)


# ------------------------------------------------------------------------------------------------- interrupts


def test_a_closed_storage_leaves_the_snapshot_of_its_successor_alone(path):
    old, _ = open_storage(path)
    with ExitStack() as writing:
        writing.enter_context(old.write_snapshot(1)).write(b"old")
        old.close()
        with open_storage(path)[0] as new, new.write_snapshot(1) as file:
            file.write(b"new")
            with pytest.raises(wal.WALClosedError):
                writing.close()
    assert reopened(path).snapshot.data == b"new"


def test_a_closed_storage_does_not_publish_the_unfinished_snapshot_of_its_successor(path):
    class TakenOver(Unsynced):
        def pwrite(self, fd, data, offset):
            if b"old" in data:
                old.close()
                new = successor.enter_context(open_storage(path)[0])
                successor.enter_context(new.write_snapshot(1)).write(b"new")
            return super().pwrite(fd, data, offset)

    with ExitStack() as successor:
        old, _ = open_storage(path, TakenOver())
        with pytest.raises(wal.WALClosedError):
            old.save_snap(SnapshotData(1, b"old"))
        assert not snapshot_file(path, 1).exists()
    assert reopened(path).snapshot.data == b"new"


def test_ctrl_c_in_a_remote_release_is_raised():
    def interrupt(request, _):
        if request == "create":
            raise KeyboardInterrupt

    store = FailingStore()
    with wal.open_storage(store)[0] as storage:
        grow(storage, 3, 1, 2, 3)
        store.before = interrupt
        with pytest.raises(KeyboardInterrupt):
            storage.release(snapshot(3))
        del store.before
    assert wal.open_reader(store).read_all().snapshot == snapshot(3)


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("Windows cannot replace a file whose closing was interrupted")
def test_after_ctrl_c_in_save_snap_the_snapshot_can_be_saved_again_and_relied_on(new_storage):
    def interrupt_at(calls):
        def profile(frame, event, _):
            is_due = event == "call" and frame.f_globals["__name__"].startswith("wal.") and next(calls) == 0
            if is_due and all(each.f_code.co_name != "__del__" for each, _ in walk_stack(frame)):
                raise KeyboardInterrupt

        sys.setprofile(profile)

    for number in count(0, 5):
        location, is_done = new_storage(), False
        with location()[0] as storage, suppress(wal.WALFailedError):
            storage.save(CommitState(5), entries(1, 5))
            with suppress(KeyboardInterrupt):
                try:
                    interrupt_at(calls := count(-number))
                    storage.save_snap(snapshot(3))
                    is_done = True
                finally:
                    sys.setprofile(None)
            storage.truncate_before(4)
            storage.save_snap(snapshot(3))
            storage.close()
            assert Held.of(location.recover()) == Held(snapshot(3), 5, tuple(entries(4, 5)))
        if is_done and next(calls) <= 0:
            break


@pytest.mark.parametrize("sequel", ["save_snap", "write_snapshot", "truncate_before", "release"])
def test_the_next_call_completes_a_snapshot_that_ctrl_c_has_interrupted_after_its_marker(sequel):
    with open_storage(SimulatedDisk.top / "log", disk := SimulatedDisk(), sync=False, retention=Retention(1))[0] as log:
        grow(log, 4, 1)
        with interrupted_after(log._saver, "commit"):
            log.save_snap(snapshot(3))
        if sequel == "write_snapshot":
            with pytest.raises(wal.IndexOrderError), log.write_snapshot(3):
                pytest.fail("the block has run")
        else:
            getattr(log, sequel)(4 if sequel == "truncate_before" else snapshot(3))
        assert reopened(log.path, SimulatedDisk(disk.synced_files())).snapshot == snapshot(3)
        for _ in range(2):
            log.release(snapshot(3))
        assert log._fallbacks.valid == {3}  # the deleted ones are forgotten


def test_snapshots_releases_and_truncations_run_under_one_lock(path):
    with open_storage(grown(path, 3))[0] as storage:
        step = Mock(side_effect=lambda *_: storage._snapshot_lock._is_owned() or pytest.fail("the lock is not held"))
        storage._adopt_interrupted_snapshot = storage._check_snapshot = storage.snapshotter.remove_before = step
        with storage.write_snapshot(2):
            storage.truncate_after(2)
        storage.release(snapshot(2))
    step.assert_called_with(2)
