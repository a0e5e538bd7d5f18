"""``reset(erase=True)`` goes on after an error that has changed nothing, but never after a failed sync."""

import errno

import pytest

import wal
from support.failing_disk import FailingDisk, Fault
from support.interrupts import raise_with_pending_signal, time_out_in_handler, time_out_with_errno


@pytest.mark.parametrize("happen", [time_out_in_handler, time_out_with_errno])
def test_a_failed_seal_stops_the_log_even_if_a_signal_handlers_error_replaces_it(happen):
    fault = Fault("a signal", ("sync",), lambda: raise_with_pending_signal(OSError(errno.EIO, "failed"), happen))
    disk = FailingDisk()
    with wal.WAL.create(disk.top / "log", sync=False, segment_bytes=4096, fs=disk) as log:
        log.save(None, [wal.Entry(wal.NEXT, bytes(5000))])
        disk.arm(fault, 2, only_segments=True)  # the first sync is that of the new segment
        with pytest.raises((TimeoutError, wal.WALFailedError)):
            log.reset(50, erase=True)
        assert disk.was_hit and disk.syncs[-1].startswith(f"{0:016x}-")
        disk.syncs.clear()
        with pytest.raises(wal.WALFailedError):
            log.save(None, [wal.Entry(wal.NEXT, b"next")])
    assert not disk.syncs
