"""Stores, replicas and backups on real file systems, and the power fails. See ``cuts`` and ``workloads``."""

from __future__ import annotations

import pytest

import wal
from crash.powercut.cuts import cut_power
from crash.powercut.disks import CANNOT_DELETE, TYPES, why_not
from crash.workloads import Backups, ReplicatedStorage, StoredLog, StoredMachine, StoredQueue, StoredStorage
from support.unsynced import UNSYNCED

pytestmark = [pytest.mark.proof, pytest.mark.skipif(bool(why_not()), reason=f"no disks to record: {why_not()}")]


def start(work, steps, source):
    return Backups(steps, source) if work is Backups else work(steps)


@pytest.mark.parametrize("name", [name for name in TYPES if name not in CANNOT_DELETE])
@pytest.mark.parametrize("work", [StoredLog, StoredQueue, StoredMachine, StoredStorage, ReplicatedStorage, Backups])
def test_no_power_cut_breaks_a_store_a_replica_or_a_backup(work, name, recorder, ram, memory, effort, count):
    steps = effort(quick=3, full=6, deep=12)
    runs, cuts = effort(quick=2, full=4, deep=50), effort(quick=5, full=50, deep=400)
    count(power_cuts=cut_power(recorder, ram, name, start(work, steps, memory), runs=runs, cuts=cuts))


@pytest.mark.parametrize(
    "work, module, name, bug",
    [
        pytest.param(StoredLog, "_remote.stores.directory", "OPERATING_SYSTEM", UNSYNCED, id="a store"),
        pytest.param(Backups, "_backup.staging", "_FS", UNSYNCED, id="a backup"),
    ],
)
def test_a_missing_sync_is_found(work, module, name, bug, recorder, ram, memory, monkeypatch):
    """The same test fails for a library with a bug."""
    work = start(work, 3, memory)
    monkeypatch.setattr(f"wal.{module}.{name}", bug)
    with pytest.raises((AssertionError, wal.WALError)):
        cut_power(recorder, ram, "ext4", work, runs=1, cuts=100)
