"""A replica has no more than a power cut leaves of its log, and the log never forgets it. See ``shadow``."""

from __future__ import annotations

import pytest

import wal
from crash.shadow import plain_crashes, shadowed, syncs_replaced, write_out
from crash.workloads import state
from support.failing_store import FailingStore
from support.logs import SMALL
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal._segments.directory.replicas import COPIED, file_of_copy
from wal.stores import MemoryStore
from wal.testing import SimulatedDisk

pytestmark = pytest.mark.posix("opening a directory, and deleting an open file")


def last_index(path):
    with wal.open_storage(path)[0] as storage:
        return storage.last_index


@pytest.mark.parametrize("interrupted", ["the writer", "the replicator"])
def test_a_replica_has_only_what_is_durable_in_its_log(tmp_path, interrupted):
    """One of the two takes a step at each sync of the other."""
    top, store, points, others = tmp_path / "disk", FailingStore(), {}, []
    disk = SimulatedDisk({"snap": None})  # the snapshots get a directory of their own, which needs its own sync

    def moment():
        if others:
            other = others.pop()  # its own syncs interrupt nothing
            other()
            others.append(other)
        if (newest := max(store.series("log").numbers(), default=0)) > 1 and newest not in points:
            points[newest] = store.clone(), disk.synced_files()

    def save(size=0):
        storage.save(wal.CommitState(wal.NEXT), [wal.Entry(wal.NEXT, bytes(size))])

    with shadowed(top, disk, moment):
        wal.open_storage(top / "wal")[0].close()
        with wal.open_storage(top, segment_bytes=SMALL, sync=False)[0] as storage:
            replicator = ReplicaWriter(OPERATING_SYSTEM, top, store, None)
            others.append(replicator.copy if interrupted == "the writer" else save)
            for index in range(1, 4):
                if interrupted == "the writer":
                    save(SMALL // 2)  # every other one starts a segment
                    storage.save_snap(state(index))
                else:
                    replicator.copy()
            others.clear()
    assert len(points) > 2
    for number, (replica, durable) in points.items():
        write_out(durable, top)
        with syncs_replaced():
            wal.restore(replica, restored := tmp_path / f"restored{number}")
            for suffix in "wal", "snap":
                assert {f"{suffix}/{file.name}" for file in restored.glob(f"*.{suffix}")} <= durable.keys()
            assert last_index(restored) <= last_index(top)


def test_a_restored_log_keeps_its_segments_for_its_replica_after_any_crash(tmp_path):
    """The first replicator replaces the ``copied-*`` file that the restore has left."""
    top, store, disk, moments = tmp_path / "disk", MemoryStore(), SimulatedDisk(), []
    wal.WAL.create(tmp_path / "source").close()
    wal.Replicator(tmp_path / "source", store).close()
    with shadowed(top, disk, lambda: moments.append([crash.files for crash in plain_crashes(disk)])):
        wal.restore(store, top / "log", take_over=True)
        moments.clear()
        ReplicaWriter(OPERATING_SYSTEM, top / "log", store, None)
    assert all(any(COPIED in name for name in files) for crashes in moments for files in crashes)
    assert all(f"log/{file_of_copy(top, store.name).name}" in files for files in moments[-1])
