"""Closing a ``WAL`` or a storage with ``sync=False`` after it has stopped. ``tests/promises`` has the usual cases."""

import asyncio
import errno
from contextlib import suppress

import pytest

import wal
from support.failing_disk import (
    CTRL_C,
    FAILED_SYNC,
    FAILED_SYNC_WITH_SIGNAL,
    FULL_DISK,
    FailingDisk,
    Fault,
    failing_with,
)
from support.interrupts import Interrupt, time_out_in_handler, time_out_with_errno
from support.tasks import run

PATH = FailingDisk.top / "log"
SEGMENT_BYTES = 4096


@pytest.fixture
def disk():
    return FailingDisk()


@pytest.fixture(params=["WAL", "storage"])
def log(request, disk):
    """A log with one unsynced entry."""
    options = {"sync": False, "segment_bytes": SEGMENT_BYTES, "fs": disk}
    with wal.WAL.create(PATH, **options) if request.param == "WAL" else wal.open_storage(PATH, **options)[0] as log:
        save(log)
        yield log


def save(log, data=b"data"):
    return log.save(None, [wal.Entry(wal.NEXT, data)])


def stop(disk, fault, call, *arguments):
    disk.arm(fault)
    with pytest.raises((wal.WALFailedError, KeyboardInterrupt)):
        call(*arguments)
    disk.syncs.clear()


def last_durable(disk):
    with wal.WAL.open(PATH, fs=disk.after_power_cut()) as log:
        return log.last_index


def close_errors(caplog):
    return [record for record in caplog.records if record.wal_event == "close_failed"]


@pytest.mark.parametrize("fault", [FULL_DISK, CTRL_C], ids=lambda fault: fault.name)
def test_a_failed_last_sync_is_logged_and_not_raised(fault, disk, log, caplog):
    stop(disk, fault, save, log)
    disk.arm(FAILED_SYNC)
    log.close()
    log.close()
    assert (len(close_errors(caplog)), len(disk.syncs), disk.is_locked(PATH)) == (1, 1, False)


@pytest.mark.parametrize("fault", [FAILED_SYNC, FAILED_SYNC_WITH_SIGNAL], ids=lambda fault: fault.name)
@pytest.mark.parametrize("call", ["sync", "rotation"])
def test_a_failed_sync_is_not_retried(call, fault, disk, log, caplog):
    save(log, bytes(SEGMENT_BYTES))
    stop(disk, fault, log.sync if call == "sync" else lambda: save(log))
    log.close()
    assert (disk.syncs, len(close_errors(caplog))) == ([], 1)


def test_a_sealed_segment_needs_no_last_sync(disk, log, caplog):
    save(log, bytes(SEGMENT_BYTES))
    stop(disk, Fault("a failed rename", ("rename",), failing_with(errno.EIO)), save, log)
    log.close()
    assert (disk.syncs, close_errors(caplog), last_durable(disk)) == ([], [], 2)


@pytest.mark.parametrize("happen", [time_out_in_handler, time_out_with_errno])
def test_a_signal_handlers_error_is_no_failed_sync(happen, disk, log, caplog):
    stop(disk, Fault("a timeout", ("sync",), happen), log.sync)
    log.close()
    assert (close_errors(caplog), last_durable(disk)) == ([], 1)


def test_a_signal_handlers_error_in_the_last_sync_is_passed_on(disk, log):
    stop(disk, FULL_DISK, save, log)
    disk.arm(Fault("a timeout", ("sync",), time_out_in_handler))
    with pytest.raises(TimeoutError):
        log.close()
    assert not disk.is_locked(PATH)


def test_a_log_that_syncs_each_save_makes_no_last_sync(disk):
    with wal.WAL.create(PATH, fs=disk) as log:
        stop(disk, FULL_DISK, save, log)
    assert disk.syncs == []


@pytest.mark.parametrize("sync", [False, True])
def test_a_rotations_failed_sync_is_reported_in_spite_of_a_signal(sync, disk, caplog):
    with wal.WAL.create(PATH, sync=sync, segment_bytes=SEGMENT_BYTES, fs=disk) as log:
        save(log, bytes(SEGMENT_BYTES))
        stop(disk, FAILED_SYNC_WITH_SIGNAL, save, log)
        assert [record.wal_event for record in caplog.records] == ["failed"]


def test_no_ctrl_c_during_a_save_loses_the_earlier_ones():
    def try_at(number):
        with wal.WAL.create(PATH, sync=False, segment_bytes=SEGMENT_BYTES, fs=(disk := FailingDisk())) as log:
            save(log)
            with suppress(KeyboardInterrupt), Interrupt(number) as interrupt:
                save(log)
        assert last_durable(disk) >= 1, interrupt.places[-1]
        return interrupt

    for number in try_at(0).different:
        try_at(number)


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # Ctrl-C can leave a file open
def test_a_stopped_log_can_be_closed_again_after_ctrl_c_at_any_place_in_close(caplog):
    def try_at(number):
        log = wal.WAL.create(PATH, sync=False, fs=(disk := FailingDisk()))
        save(log)
        stop(disk, CTRL_C, save, log)
        disk.arm(CTRL_C)  # in the last sync, so that the entry stays unsynced
        with suppress(KeyboardInterrupt), Interrupt(number) as interrupt:
            log.close()
        disk.disarm()
        caplog.clear()
        log.close()
        assert close_errors(caplog) == [], interrupt.places[-1]
        return interrupt

    for number in range(len(try_at(0).places)):  # with repeats, since one function closes all files
        try_at(number + 1)


def test_in_asyncio_the_error_of_a_pending_save_goes_to_that_save_and_not_to_close(disk):
    async def main():
        async with wal.aio.AsyncWAL.create(PATH, fs=disk) as log:
            disk.arm(FAILED_SYNC)
            saving = asyncio.ensure_future(save(log))
        with pytest.raises(wal.WALFailedError):
            await saving

    run(main)
