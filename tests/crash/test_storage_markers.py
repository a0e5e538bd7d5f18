"""A crash can tear the save of a storage's marker at any byte, also in or after the ``CRC`` record before it."""

import logging

import pytest

import wal
from crash.crashes import PATH, Watch
from support.formats import BOTH_FORMATS
from support.frames import CRC, SNAPSHOT, STATE, frames
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

ENTRIES = [wal.Entry(index, b"row") for index in range(1, 7)]
OLD, NEW = wal.CommitState(5), wal.CommitState(6)


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


def open_storage(disk):
    return wal.open_storage(PATH, fs=disk, segment_bytes=4096)


def prepare(disk):
    storage, _ = open_storage(disk)
    storage.save(wal.CommitState(2), ENTRIES[:2])
    storage.save_snap(wal.SnapshotData(2, b"older"))
    storage.save(OLD, ENTRIES[2:])
    return storage


def check(disk, index, state):
    """The snapshot is there with its hard state, or neither is, and the storage goes on. Return whether it is."""
    wal.verify(PATH, fs=disk)
    storage, found = open_storage(disk)
    with storage:
        assert (found.snapshot.index, found.state) in ((2, OLD), (index, state or OLD))
        assert found.entries == ENTRIES[found.snapshot.index :]
        storage.save(wal.CommitState(7), [wal.Entry(7)])
        storage.save_snap(wal.SnapshotData(7, b"newest"))
    assert wal.verify(PATH, fs=SimulatedDisk(disk.synced_files())).tail is None
    return found.snapshot.index == index


@pytest.mark.one_quick_case
@pytest.mark.parametrize("state", [None, NEW], ids=["alone", "with a state"])
@pytest.mark.parametrize("lost", ["end", "start"])
def test_a_marker_that_is_torn_at_any_byte_is_dropped(state, lost):
    with prepare(disk := SimulatedDisk()) as storage:
        storage.save_snap(wal.SnapshotData(4, b"newer"), state)
        files = disk.synced_files()
    data = files[name := max(name for name in files if name.endswith(".wal"))]
    save = frames(data)[-3 if state else -2 :]
    assert [frame.type for frame in save] == [STATE] * bool(state) + [CRC, SNAPSHOT]
    start, end = save[0].offset, save[-1].end
    for at in range(start, end + 1):
        first, stop = (at, end) if lost == "end" else (start, at)
        torn = data[:first] + bytes(stop - first) + data[stop:]
        assert check(SimulatedDisk(files | {name: torn}), 4, state) == (torn == data), at


@pytest.mark.slow
@pytest.mark.parametrize(("index", "state"), [(4, NEW), (5, None)])
def test_every_crash_during_a_snapshot_is_recovered(index, state):
    with prepare(disk := SimulatedDisk()) as storage:
        with Watch(disk, lambda crashed, *_: check(crashed, index, state), subsets=8) as watch:
            storage.save_snap(wal.SnapshotData(index, b"newer"), state)
            watch.look()
    assert not watch.failure
    assert watch.crashes > 10
