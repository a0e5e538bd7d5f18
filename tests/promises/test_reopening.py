"""After a failed sync, the cache holds data that the disk lacks. Reopening must not continue behind such a gap."""

import pytest

import wal
from promises.kinds import PATH, Plain, Storage, entries
from support.failing_disk import FAILED_SYNC, FailingDisk

OPEN = {
    Plain: lambda **options: wal.read_wal(PATH, create=True, **options)[0],
    Storage: lambda **options: wal.open_storage(PATH, **options)[0],
}


@pytest.mark.parametrize("earlier", [[], [b"earlier"]], ids=["first save", "later save"])
@pytest.mark.parametrize("save_marks", [False, True], ids="save_marks={}".format)
@pytest.mark.parametrize("sync", [False, True], ids="sync={}".format)
@pytest.mark.parametrize("kind", OPEN)
def test_a_failed_sync_loses_no_save_that_is_acknowledged_after_reopening(kind, sync, save_marks, earlier):
    disk, unacknowledged = FailingDisk(), b"a" * 9000  # whole sectors, which no later save writes again
    with OPEN[kind](sync=sync, save_marks=save_marks, fs=disk) as log:
        log.save(None, entries(*earlier))
        log.sync()
        disk.arm(FAILED_SYNC)
        with pytest.raises(wal.WALFailedError):
            log.save(None, entries(unacknowledged))
            log.sync()
    with OPEN[kind](save_marks=save_marks, fs=disk) as log:
        log.save(None, entries(b"acknowledged"))
        rebooted = disk.after_power_cut()
    assert kind.recover(rebooted) == [*earlier, unacknowledged, b"acknowledged"]
