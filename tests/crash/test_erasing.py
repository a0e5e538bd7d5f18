"""Every crash of a simulated disk around ``reset(erase=True)``."""

import errno
import logging
import random

import pytest

import wal
from crash.crashes import PATH, Watch
from crash.plan import SMALL
from support.erasing import SECRET
from support.formats import BOTH_FORMATS
from wal import NEXT, CommitState, Entry, SnapshotData
from wal.testing import SimulatedDisk

pytestmark = [BOTH_FORMATS, pytest.mark.proof]

SNAPSHOT = SnapshotData(2, b"state")


def has_secret(files):
    return any(SECRET in data for data in files.values() if data)


def open_storage(disk, **options):
    return wal.open_storage(PATH, fs=disk, **SMALL, **options)


def disk_with_a_repaired_log():
    """Return a disk with secrets in several segments, in a ``.broken`` file, and before and after a snapshot."""
    with open_storage(disk := SimulatedDisk())[0] as storage:
        for _ in range(6):
            storage.save(CommitState(2), [Entry(NEXT, SECRET * 70)])
            if storage.last_index == 2:
                storage.save_snap(SNAPSHOT)
    return SimulatedDisk({**disk.files(), f"log/{0:016x}-{0:016x}.wal.{512:016x}.broken": SECRET})


@pytest.mark.parametrize(
    ("sync", "index", "was_emptied"), [(True, 8, False), (False, 3, False), (False, 50, False), (True, 8, True)]
)
def test_no_crash_undoes_a_part_of_erasing(sync, index, was_emptied, effort, count, caplog):
    """Until the call returns, the log is whole or empty, and a repeat erases it. Afterwards, no secret comes back."""
    caplog.set_level(logging.CRITICAL, logger="wal")
    storage, recovered = open_storage(disk := disk_with_a_repaired_log(), sync=sync)
    last, later = Entry(7, SECRET), Entry(index, b"later")
    steps = [recovered.entries, [*recovered.entries, last], [], [], [later]]
    emptied, erased = 2, 3

    def check(crashed, first, last):
        assert first < erased or not has_secret(crashed.files())
        again, found = open_storage(crashed)
        with again:
            assert (found.snapshot, found.state) == (SNAPSHOT, CommitState(2))
            assert found.entries in steps[first : last + 1]
            assert found.entries or again.last_index == index - 1
            again.reset(index, erase=True)
            assert not has_secret(crashed.synced_files())

    def step(number, call, *, is_durable):
        watch.report("begun", number)
        call()
        watch.report("done", number)
        if is_durable:
            watch.report("synced", number)
        watch.look()

    with Watch(disk, check, subsets=effort(quick=1, full=20, deep=100)) as watch, storage:
        watch.promised = {"begun": 0, "done": 0, "synced": 0}
        step(1, lambda: storage.save(None, [last]), is_durable=sync)
        if was_emptied:
            step(emptied, lambda: storage.reset(index), is_durable=True)
        step(erased, lambda: storage.reset(index, erase=True), is_durable=True)
        step(4, lambda: storage.save(None, [later]), is_durable=sync)
    assert not watch.failure
    count(crashes_of_a_simulated_disk=watch.crashes)


@pytest.mark.parametrize("call", ["create a file", "write", "write the other half", "truncate", "rename"])
@pytest.mark.parametrize("is_opening", [False, True])
def test_no_crash_loses_what_is_saved_after_a_segment_did_not_fit(call, is_opening, caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")
    disk = disk_with_a_repaired_log()

    def refuse(change):
        if change == call:
            disk.before_change = lambda _: None
            raise OSError(errno.ENOSPC, "No space left on device")

    storage, recovered = open_storage(disk)
    if is_opening:
        storage.reset(7)
        storage.save(None, [Entry(NEXT, SECRET)])
        storage.reset(8)
        storage.close()
        disk.before_change = refuse
        storage, recovered = open_storage(disk)
    else:
        disk.before_change = refuse
        with pytest.raises(OSError, match="No space"):
            storage.reset(7, erase=True)
    with storage:
        [index] = storage.save(None, [Entry(NEXT, b"later")])
        assert has_secret(disk.files())
        for crash in disk.crashes(random.Random(0), subsets=4):
            again, found = open_storage(SimulatedDisk(crash.files))
            again.close()
            assert found.entries == [*recovered.entries, Entry(index, b"later")], crash.name
