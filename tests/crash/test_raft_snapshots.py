"""A Raft node that saves a leader's snapshot before the hard state that commits it, as etcd does, and crashes."""

import pytest

import wal
from crash.crashes import PATH
from crash.plan import SMALL, newest_snapshot
from support.formats import BOTH_FORMATS
from wal import CommitState, Entry, SnapshotData, SnapshotMarker
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

OLD = [Entry(index, b"old") for index in range(1, 6)]


def restart(disk):
    marker = newest_snapshot(PATH, fs=disk)
    log, _, state, entries = wal.read_wal(PATH, marker, fs=disk, replace=True, **SMALL)
    return log, (marker.index, state.committed, entries)


def contents(disk):
    log, found = restart(SimulatedDisk(disk.synced_files()))
    log.close()
    return found


def repeat(log, index):
    log.save_snap(SnapshotData(index, b"state"))
    log.save_state(CommitState(index))
    return index, index, OLD[index:]


def install_atomically(log, index):
    log.save_snap(SnapshotData(index, b"state"), CommitState(index))
    return index, index, []


def install_an_older_snapshot(log, _):
    return install_atomically(log, 3)


def replace_entries(log, _):
    log.save(CommitState(3), new := [Entry(3, b"new"), Entry(4, b"new")])
    log.save(None, later := [Entry(5, b"new")])
    return 0, 3, OLD[:2] + new + later


def append(log, _):
    log.save(CommitState(3), new := [Entry(6, b"new")])
    return 0, 3, OLD + new


def take_a_snapshot(log, _):
    log.save_snap(SnapshotData(2, b"own state"))
    return 2, 2, OLD[2:]


@pytest.mark.parametrize("index", [4, 9], ids=["among the entries", "past the last entry"])
@pytest.mark.parametrize(
    "go_on", [repeat, install_atomically, install_an_older_snapshot, replace_entries, append, take_a_snapshot]
)
def test_a_marker_whose_hard_state_was_lost_blocks_nothing(index, go_on):
    with wal.WAL.create(PATH, fs=(disk := SimulatedDisk()), replace=True, **SMALL) as log:
        log.save(CommitState(2), OLD)
        log.save_snap(SnapshotData(index, b"state"))
        crashed = SimulatedDisk(disk.synced_files())
    assert SnapshotMarker(index) in [record.value for record in wal.WALReader(PATH, fs=crashed)]

    log, found = restart(crashed)
    with log:
        assert found == (0, 2, OLD)
        expected = go_on(log, index)
        assert contents(crashed) == expected
