"""Races of a ``WAL`` and a storage with other threads and processes, each at a chosen point."""

from contextlib import suppress

import pytest

import wal
from support.logs import SMALL
from support.turns import Turns
from wal import CommitState, Entry, SnapshotData
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "log"
SNAPSHOT = SnapshotData(1, b"state")


@pytest.fixture
def turns(monkeypatch):
    return Turns(monkeypatch, ("wal._core", "wal._segments"))


def durable_entries(disk):
    return wal.WALReader(PATH, fs=SimulatedDisk(disk.synced_files())).read_all().entries


def test_two_threads_can_save_the_same_snapshot(turns):
    for _ in turns:
        with wal.WAL.create(PATH, segment_bytes=SMALL, fs=(disk := turns.disk(points=["rename"]))) as log:
            log.save(CommitState(1), [Entry(1)])
            turns.run(lambda: log.save_snap(SNAPSHOT), lambda: log.save_snap(SNAPSHOT))
        assert wal.Snapshotter(PATH, fs=SimulatedDisk(disk.synced_files())).load() == SNAPSHOT


@pytest.mark.parametrize("is_submitted", [False, True], ids=["save", "submit"])
def test_a_save_that_races_with_close_is_refused_or_durable(turns, is_submitted):
    def save():
        with suppress(wal.WALClosedError):
            log.submit(None, [Entry(1)]).wait() if is_submitted else log.save(None, [Entry(1)])
            return [Entry(1)]
        return []

    turns.stop_at(wal.PendingSave, "__init__")  # the save is accepted, and not queued yet
    for _ in turns:
        log = wal.WAL.create(PATH, segment_bytes=SMALL, fs=(disk := turns.disk(points=["fsync"])))
        acknowledged, _ = turns.run(save, log.close)
        assert durable_entries(disk) == acknowledged


def test_a_save_is_not_lost_while_release_frees_old_states(turns):
    before = SimulatedDisk()
    with wal.open_storage(PATH, segment_bytes=SMALL, fs=before)[0] as storage:
        storage.save(CommitState(1), [Entry(1)])
        storage.save_snap(SNAPSHOT)
        while len(old := [name for name in before.listdir(PATH) if name.endswith(".wal")]) < 4:
            for number in range(50, 0, -1):
                storage.submit(CommitState(number), None)
            storage.sync()
    is_freed = False
    for _ in turns:
        disk = SimulatedDisk(before.files())
        with wal.open_storage(PATH, segment_bytes=SMALL, fs=disk)[0] as storage:
            turns.run(lambda: storage.release(SNAPSHOT), lambda: storage.save(None, [Entry(2)]))
            after_cut, recovered = wal.open_storage(PATH, fs=SimulatedDisk(disk.synced_files()))
        after_cut.close()
        assert recovered.entries == [Entry(2)]
        is_freed |= min(old) not in disk.listdir(PATH)
    assert is_freed


@pytest.fixture
def five_segments():
    """The files of a log with an entry in each segment, and a snapshot at the fourth."""
    disk = SimulatedDisk()
    with wal.WAL.create(PATH, segment_bytes=SMALL, fs=disk) as log:
        for index in range(1, 6):
            log.save(CommitState(index), [Entry(index, bytes(SMALL))])
        log.save_snap(SnapshotData(4, b"state"))
    return disk.files()


def test_a_purge_does_not_disturb_a_reader_that_starts_at_the_snapshot(turns, five_segments):
    def read():
        return wal.WALReader(PATH, wal.SnapshotMarker(4), fs=disk).read_all().entries

    def purge():
        for name in sorted(name for name in disk.listdir(PATH) if name.endswith(".wal"))[:3]:
            disk.unlink(PATH / name)

    for _ in turns:
        disk = turns.disk(five_segments, points=["open"])
        assert turns.run(read, purge)[0] == [Entry(5, bytes(SMALL))]


@pytest.mark.parametrize("missed", [1, 2, 3])
def test_a_listing_that_misses_a_new_segment_is_no_damage(five_segments, missed):
    """While a directory changes, a listing may lack a new file, and yet have a newer one."""

    class Disk(SimulatedDisk):
        listings = 0

        def listdir(self, path):
            names = super().listdir(path)
            self.listings += 1
            if self.listings == missed:
                names.remove(sorted(name for name in names if name.endswith(".wal"))[-2])
            return names

    assert len(wal.WALReader(PATH, fs=Disk(five_segments)).read_all().entries) == 5
