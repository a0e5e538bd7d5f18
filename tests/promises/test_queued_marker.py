"""The marker of a snapshot at index 0 is durable before its file gets its name, even if an earlier call queued it."""

from dataclasses import dataclass

import pytest

import wal
from promises.kinds import PATH
from support.failing_disk import FailingDisk
from support.interrupts import interrupted_after


@dataclass
class Seed(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    source: str = ""


@pytest.mark.parametrize("sync", [False, True])
def test_no_crash_leaves_a_snapshot_at_index_0_without_the_marker_that_ctrl_c_left_in_the_queue(sync):
    def recover(disk):
        storage, found = wal.open_storage(PATH, registry=registry, fs=disk)
        storage.close()
        return found

    registry, disk, crashes = wal.RecordRegistry(snapshot=Seed), FailingDisk(), []
    snapshot, marker = wal.SnapshotData(0, b"seed"), Seed(0, "import")
    with wal.open_storage(PATH, registry=registry, sync=sync, fs=disk)[0] as storage:
        with interrupted_after(storage._commits, "_submit"), pytest.MonkeyPatch.context() as patch:
            patch.setattr(storage._commits, "_write_one", None)  # queue the save, as beside another thread
            storage.save_snap(snapshot, marker=marker)
        disk.before_change = lambda _: crashes.extend([disk.killed(), disk.after_power_cut()])
        storage.save_snap(snapshot, marker=marker)
    markers = [found.marker for found in map(recover, crashes) if found.snapshot is not None]
    assert markers
    assert markers == [marker] * len(markers)
