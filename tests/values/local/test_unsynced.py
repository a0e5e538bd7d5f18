"""``sync`` and ``close`` of a value log with ``sync=False``, beyond what ``tests/promises`` tries."""

import asyncio
import errno
import logging
import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress

import pytest

import wal
from support.failing_disk import (
    CTRL_C,
    FAILED_SYNC,
    FAILED_SYNC_WITH_SIGNAL,
    FULL_DISK,
    TIMEOUT,
    FailingDisk,
    Fault,
    failing_with,
    raising,
)
from support.faults import FaultyFileSystem
from support.interrupts import Interrupt, raise_with_pending_signal, time_out_in_handler, time_out_with_errno
from support.logs import HANG
from support.processes import in_child
from support.tasks import run
from support.value_logs import values
from support.waiting import wait_until
from wal._disk.files import READ_WRITE, File, open_directory
from wal._segments.directory import locks
from wal._segments.directory.directory import SegmentName
from wal._segments.directory.high_water import FAILED, UNSYNCED, read_high_water_mark
from wal._values.local import shared_writer

PATH = FailingDisk.top / "log"
CALLS = pytest.mark.parametrize("call", ["sync", "close"])


class Events(wal.Observer):
    def __init__(self):
        self.commits, self.failures = [], []

    def committed(self, commit):
        self.commits.append(commit)

    def failed(self, error):
        self.failures.append(error)


@pytest.fixture
def disk():
    return FailingDisk()


@pytest.fixture
def observer():
    return Events()


@pytest.fixture
def service(disk):
    with wal.open(PATH, fs=disk) as log:
        yield log


@pytest.fixture
def importer(disk, observer):
    """A writer that has not appended yet."""
    with wal.open(PATH, sync=False, observer=observer, fs=disk) as log:
        yield log


def durable(disk):
    with wal.open(PATH, fs=disk.after_power_cut()) as log:
        return values(log)


def flags(disk):
    return read_high_water_mark(PATH / "tail", disk).flags


def events(caplog):
    return [record.wal_event for record in caplog.records if record.levelno >= logging.WARNING]


def fail_to_append(disk, log, fault):
    disk.arm(fault, only_segments=True)
    with pytest.raises((wal.WALFailedError, KeyboardInterrupt)):
        log.append(b"failed")


@contextmanager
def locked_by_another_writer(disk):
    with closing(open_directory(disk, PATH)) as directory:
        disk.lock_directory(directory.fd)
        yield


# --------------------------------------------------------------------------------------------------------------- sync


def test_sync_includes_the_values_of_other_writers(disk, service, importer):
    importer.append(b"imported")
    service.sync()
    assert durable(disk) == [b"imported"]
    assert not flags(disk) & UNSYNCED


def test_sync_reports_its_duration_and_is_not_repeated(disk, importer, observer):
    importer.append(b"imported")
    disk.syncs.clear()
    importer.sync()
    importer.sync()
    assert len(disk.syncs) == 1
    assert [(each.records, each.sync_s > 0) for each in observer.commits] == [(1, False), (0, True)]


def test_sync_completes_submitted_values_in_a_directory_and_in_a_store(backend):
    with wal.open(backend()) as log:
        log.submit([b"submitted"])
        log.sync()
        with wal.open(backend(), "r") as reader:
            assert values(reader) == [b"submitted"]
    with pytest.raises(wal.WALClosedError):
        log.sync()


@CALLS
def test_a_failed_sync_is_raised_reported_and_published(call, disk, service, importer, observer, caplog):
    importer.append(b"imported")
    disk.arm(FAILED_SYNC)
    disk.syncs.clear()
    with pytest.raises(wal.WALFailedError) as caught:
        getattr(importer, call)()
    assert [error.errno for error in (caught.value.__cause__, *observer.failures)] == [errno.EIO] * 2
    assert events(caplog) == ["failed"]
    with pytest.raises(wal.WALClosedError if call == "close" else wal.WALFailedError):
        importer.append(b"refused")
    with pytest.raises(wal.WALFailedError):
        service.append(b"refused")
    importer.close()
    assert len(disk.syncs) == 1, "the sync was retried"
    assert not disk.is_locked(PATH)


@pytest.mark.parametrize("happen", [time_out_in_handler, time_out_with_errno, CTRL_C.happen])
@pytest.mark.parametrize("is_forked", [False, True])
def test_a_timeout_while_sync_waits_for_the_lock_stops_nothing(happen, is_forked, disk, importer, caplog):
    importer.append(b"before")
    if is_forked:  # what a fork does
        importer._backend._writer.abandon()
        importer._backend.abandon()
    with locked_by_another_writer(disk), pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.sleep", lambda _: happen())
        with pytest.raises((TimeoutError, KeyboardInterrupt)):
            importer.sync()
    importer.append(b"after")
    importer.sync()
    assert (durable(disk), events(caplog)) == ([b"before", b"after"], [])


def test_a_moment_without_descriptors_does_not_stop_a_sync(disk, service, importer):
    service.trim(service.append(b"trimmed") + 1)  # the importer must open the new segment
    disk.arm(Fault("no descriptor", ("open",), failing_with(errno.EMFILE)), only_segments=True)
    importer.sync()
    assert (disk.was_hit, importer.append(b"next")) == (True, 2)


def test_a_writer_that_syncs_after_each_append_leaves_others_a_turn(importer, monkeypatch):
    pauses = []
    monkeypatch.setattr(shared_writer, "TURN_S", 0)
    monkeypatch.setattr(shared_writer, "sleep_before_write", pauses.append)
    importer.append(b"one")
    importer.sync()
    importer.append(b"two")
    assert len(pauses) == 1


def test_close_in_a_signal_handler_lets_sync_return(disk, importer):
    importer.submit([b"submitted"])
    disk.arm(Fault("a signal", ("write",), importer.close))
    importer.sync()
    assert (disk.was_hit, durable(disk)) == (True, [b"submitted"])


def test_a_timer_syncs_a_value_log_while_threads_append(path):
    def sync_on_a_timer():
        while not stop.wait(0.001):
            log.sync()

    stop = threading.Event()
    with wal.open(path, sync=False) as log, ThreadPoolExecutor(4) as pool:
        timer = pool.submit(sync_on_a_timer)
        try:
            indexes = list(pool.map(log.append, [b"reading"] * 300))
            wait_until(lambda: (tail := read_high_water_mark(path / "tail")) and tail.synced_end == tail.end)
        finally:
            stop.set()
        timer.result(HANG)
        assert sorted(indexes) == list(range(1, 301))


@pytest.mark.posix("fork")
def test_a_forked_child_syncs_its_own_values(path):
    def append_and_close():
        log.append(b"child")
        fs.trace.clear()
        log.close()
        return fs.trace.count("fdatasync")

    with wal.open(path, sync=False, fs=(fs := FaultyFileSystem())) as log:
        assert in_child(append_and_close) == "1"


# -------------------------------------------------------------------------------------------------------------- close


@pytest.mark.parametrize(
    "others, syncs", [("none", 2), ("idle", 1), ("has synced", 0), ("has synced, and has unsynced values", 1)]
)
def test_close_makes_no_needless_sync(others, syncs, disk, service, importer):
    """The last writer also syncs the footer."""
    if others == "none":
        service.close()
    with wal.open(PATH, sync=False, fs=disk) as third:
        if "unsynced" not in others:
            third.close()  # first, or it would sync the importer's value
        importer.append(b"imported")
        if "has synced" in others:
            service.append(b"durable")
        if "unsynced" in others:
            third.append(b"unsynced")
        disk.syncs.clear()
        importer.close()
        assert (len(disk.syncs), durable(disk)[0]) == (syncs, b"imported")


def test_close_beside_another_writer_publishes_that_the_values_are_durable(disk, service, importer):
    importer.append(b"imported")
    importer.close()
    assert not flags(disk) & UNSYNCED


def test_a_default_writers_close_leaves_the_unsynced_values_of_others_alone(disk, service, importer):
    importer.append(b"imported")
    disk.syncs.clear()
    service.close()
    assert disk.syncs == []


@pytest.mark.parametrize("trouble", ["a full disk", "a failed sync", "a rename"])
def test_close_without_values_of_its_own_does_not_raise_after_a_failure_or_a_rename(trouble, disk, service, importer):
    other = wal.open(PATH, sync=False, fs=disk)
    other.append(b"unsynced")
    if trouble == "a rename":
        disk.rename(PATH, PATH.with_name("moved"))
        importer._backend._writer._check_at = 0.0
    else:
        fail_to_append(disk, service, FULL_DISK if trouble == "a full disk" else FAILED_SYNC)
    disk.syncs.clear()
    importer.close()
    assert disk.syncs == []
    with suppress(wal.WALFailedError):
        other.close()


def test_close_syncs_after_the_directory_was_renamed(disk, importer):
    importer.append(b"imported")
    disk.rename(PATH, moved := PATH.with_name("moved"))
    importer._backend._writer._check_at = 0.0  # as after a tenth of a second
    importer.close()
    disk.rename(moved, PATH)
    assert durable(disk) == [b"imported"]


def test_a_close_that_cannot_catch_up_publishes_its_failed_sync_at_the_current_end(disk, service, importer):
    def run_out_of_descriptors():
        disk.arm(FAILED_SYNC)
        raise OSError(errno.EMFILE, "too many open files")

    with wal.open(PATH, sync=False, fs=disk) as other:
        importer.append(b"imported")
        other.append(b"later")
        disk.arm(Fault("no descriptor", ("open",), run_out_of_descriptors))
        with pytest.raises(wal.WALFailedError):
            importer.close()
        tail = read_high_water_mark(PATH / "tail", disk)
        assert (tail.flags & FAILED, tail.value) == (FAILED, 2)
        with pytest.raises(wal.WALFailedError):
            other.close()


@pytest.fixture
def _impatient(monkeypatch):
    monkeypatch.setattr(shared_writer, "LOCK_TIMEOUT_S", 0)
    monkeypatch.setattr(locks, "OWNER_CHECK_S", 0)


@pytest.mark.usefixtures("_impatient")
def test_close_syncs_without_the_lock_once_its_wait_has_timed_out(disk, importer):
    importer.append(b"imported")
    tail = disk.files()["log/tail"]
    with locked_by_another_writer(disk):
        importer.close()
    assert durable(disk) == [b"imported"]
    assert disk.files()["log/tail"] == tail, "only the holder of the lock may publish"


@pytest.mark.usefixtures("_impatient")
def test_a_sync_that_has_failed_without_the_lock_is_not_retried_by_the_next_writer(disk, service, importer):
    importer.append(b"imported")
    tail = disk.files()["log/tail"]
    disk.arm(FAILED_SYNC)
    with locked_by_another_writer(disk), closing(File(disk, PATH / "tail", READ_WRITE)) as holders_tail:
        with pytest.raises(wal.WALFailedError):
            importer.close()
        holders_tail.write(tail, 0)  # the holder continues, and publishes its end
    with wal.open(PATH, fs=disk) as log:
        log.append(b"durable")
        assert durable(disk) == [b"imported", b"durable"]


def test_close_beside_another_writer_logs_nothing_after_a_rename(disk, importer, caplog):
    importer.append(b"imported")
    disk.rename(PATH, PATH.with_name("moved"))
    importer._backend._writer._check_at = 0.0
    with wal.open(PATH, fs=disk):
        disk.syncs.clear()
        importer.close()
        assert (len(disk.syncs), events(caplog)) == (1, [])


@pytest.mark.parametrize("fault", [FAILED_SYNC, FULL_DISK], ids=lambda fault: fault.name)
@pytest.mark.parametrize("was_synced", [False, True])
def test_close_raises_for_another_writers_failure_only_if_its_values_were_unsynced(
    fault, was_synced, disk, service, importer
):
    importer.append(b"imported")
    if was_synced:
        service.append(b"durable")
    fail_to_append(disk, service, fault)
    with nullcontext() if was_synced else pytest.raises(wal.WALFailedError, match="may be lost"):
        importer.close()
    assert (b"imported" in durable(disk)) == (was_synced or fault is FULL_DISK)


def test_every_thread_that_is_closing_the_log_learns_of_the_failure(disk, importer):
    def close_again():
        second.append(pool.submit(importer.close))
        wait_until(lambda: len(importer._commits._leaders) == 2)
        FAILED_SYNC.happen()

    importer.append(b"imported")
    disk.arm(Fault("a failed sync", ("sync",), close_again))
    second = []
    with ThreadPoolExecutor(1) as pool, pytest.raises(wal.WALFailedError):
        importer.close()
    assert isinstance(second[0].exception(HANG), wal.WALFailedError)


@pytest.mark.posix("deleting a file that is open")
def test_close_does_not_raise_if_the_directory_was_deleted(path, caplog):
    with wal.open(path, sync=False) as log:
        log.append(b"imported")
        shutil.rmtree(path)
        log._backend._writer._check_at = 0.0
    assert events(caplog) == ["no_footer"]


def test_asyncio_close_raises_if_the_sync_fails(disk):
    async def main():
        log = await wal.aio.open(PATH, sync=False, fs=disk)
        await log.append(b"imported")
        disk.arm(FAILED_SYNC)
        with pytest.raises(wal.WALFailedError):
            await log.close()
        await asyncio.to_thread(log._worker.finish)

    run(main)


# ------------------------------------------------------------------------------------- after another writer's recovery


def recover_after_a_failed_sync(disk, service, segment="new"):
    fail_to_append(disk, service, FAILED_SYNC)
    service.close()
    if segment == "continued":  # the first attempt recovers, but has no room for a segment
        disk.arm(Fault("a full disk", ("rename",), failing_with(errno.ENOSPC)))
        with pytest.raises(OSError):
            wal.open(PATH, fs=disk)
    return wal.open(PATH, fs=disk)


SEGMENTS = pytest.mark.parametrize("segment", ["new", "continued"])


@SEGMENTS
@pytest.mark.parametrize("call", ["sync", "close", "append"])
def test_values_that_recovery_has_dropped_do_not_pass_for_durable(call, segment, disk, service, importer):
    disk.evicts = disk.reports_to_all = True
    importer.append(b"imported")
    with recover_after_a_failed_sync(disk, service, segment) as recovered:
        assert recovered.append(b"imported") == 1  # an equal value takes its place
        with pytest.raises(wal.WALFailedError, match="no longer in the log"):
            importer.append(b"after the hole") if call == "append" else getattr(importer, call)()
        assert recovered.append(b"the others continue") == 2


@CALLS
def test_a_dropped_value_does_not_pass_for_durable_because_recovery_has_kept_an_earlier_one(
    call, disk, service, importer
):
    importer.append(b"kept")
    with closing(File(disk, PATH / str(SegmentName(0, 0)), READ_WRITE)) as file:
        file.sync()  # as when the system writes a page by itself
    importer.append(b"dropped")
    disk.evicts = True
    with recover_after_a_failed_sync(disk, service) as recovered:
        assert values(recovered) == [b"kept"]
        with pytest.raises(wal.WALFailedError, match="no longer in the log"):
            getattr(importer, call)()


@SEGMENTS
def test_a_loss_that_trim_has_reported_is_not_forgotten(segment, disk, service, importer, monkeypatch):
    monkeypatch.setattr(shared_writer, "CHECK_S", HANG)
    disk.evicts = True
    importer.append(b"imported")
    with recover_after_a_failed_sync(disk, service, segment) as recovered:
        recovered.append(b"takes its place")
        with pytest.raises(wal.WALFailedError):
            importer.trim(2)
        with pytest.raises(wal.WALFailedError):
            importer.append(b"after the hole")


def test_values_that_the_writers_own_recovery_has_dropped_do_not_pass_for_durable(disk, service, importer):
    disk.evicts = True
    importer.append(b"imported")
    fail_to_append(disk, service, FAILED_SYNC)
    disk.unlink(PATH / "tail")
    importer._backend._writer._check_at = 0.0
    with pytest.raises(wal.WALFailedError, match="no longer in the log"):
        importer.sync()


@pytest.mark.parametrize("number", [1, 2], ids=["of the directory", "of the copy"])
def test_a_repair_that_fails_before_it_syncs_the_segment_stops_nobody(number, disk, service, importer):
    importer.append(b"imported")
    fail_to_append(disk, service, CTRL_C)
    disk.arm(FAILED_SYNC, number)
    with pytest.raises(OSError):
        wal.open(PATH, fs=disk)
    importer.append(b"next")
    importer.close()
    assert durable(disk) == [b"imported", b"next"]


@pytest.mark.parametrize("sync", [False, True])
@pytest.mark.parametrize("failed_in", ["a repair", "a seal, with a signal"])
def test_a_trims_failed_sync_of_durable_values_does_not_fail_later_syncs(failed_in, sync, disk, service, importer):
    service.append(b"durable")
    with wal.open(PATH, sync=sync, fs=disk) as trimmer:
        if failed_in == "a repair":
            fail_to_append(disk, service, CTRL_C)
            disk.arm(FAILED_SYNC, only_segments=True)
        else:
            disk.arm(FAILED_SYNC_WITH_SIGNAL, 2, only_segments=True)
        with pytest.raises((OSError, KeyboardInterrupt)):
            trimmer.trim(2)
        importer.append(b"imported")
        if sync:
            trimmer.append(b"next")
    assert durable(disk)[:2] == [b"durable", b"imported"]
    assert not flags(disk) & FAILED


@CALLS
def test_values_that_recovery_has_kept_are_durable_and_stop_nobody(call, disk, service, importer):
    disk.reports_to_all = True
    importer.append(b"imported")
    with recover_after_a_failed_sync(disk, service) as recovered:
        getattr(importer, call)()
        recovered.append(b"next")
        assert durable(disk) == [b"imported", b"failed", b"next"]


# ------------------------------------------------------------------------------------- a signal during a failing sync

SYNCING_CALLS = {
    "sync": lambda disk, service, importer: importer.sync(),
    "close": lambda disk, service, importer: importer.close(),
    "trim": lambda disk, service, importer: importer.trim(2),
    "a durable append": lambda disk, service, importer: service.append(b"durable"),
    "opening": lambda disk, service, importer: wal.open(PATH, fs=disk),
    "a repair": lambda disk, service, importer: importer.append(b"after a torn write"),
}


@pytest.mark.parametrize("happen", [CTRL_C.happen, raising(SystemExit), time_out_with_errno])
@pytest.mark.parametrize("call", SYNCING_CALLS)
def test_a_signal_does_not_erase_a_failed_sync(call, happen, disk, service, importer):
    importer.append(b"imported")
    if call == "a repair":
        fail_to_append(disk, service, CTRL_C)
    fault = Fault("a signal", ("sync",), lambda: raise_with_pending_signal(OSError(errno.EIO, "failed"), happen))
    disk.arm(fault, 2 if call == "trim" else 1, only_segments=True)  # a trim first syncs the new head
    with pytest.raises((KeyboardInterrupt, SystemExit, TimeoutError, wal.WALFailedError)):
        SYNCING_CALLS[call](disk, service, importer)
    assert flags(disk) & FAILED
    disk.syncs.clear()
    with suppress(wal.WALFailedError):
        importer.close()
    if call not in ("a durable append", "opening"):  # those fail in another writer (see rule 22)
        assert disk.syncs == [], "the sync was retried"


@pytest.mark.usefixtures("_impatient")
def test_a_signal_does_not_erase_a_sync_that_has_failed_without_the_lock(disk, service, importer):
    importer.append(b"imported")
    disk.arm(FAILED_SYNC_WITH_SIGNAL)
    with locked_by_another_writer(disk), pytest.raises(KeyboardInterrupt):
        importer.close()
    with wal.open(PATH, fs=disk) as log:
        log.append(b"durable")
        assert durable(disk) == [b"imported", b"durable"]


def test_a_signal_handlers_error_is_no_failed_sync_when_a_second_signal_follows(disk, service, importer, caplog):
    def time_out_before_a_signal():
        try:
            time_out_with_errno()
        except TimeoutError as error:
            raise_with_pending_signal(error)

    importer.append(b"imported")
    disk.arm(Fault("two signals", ("sync",), time_out_before_a_signal))
    with pytest.raises(KeyboardInterrupt):
        importer.sync()
    importer.close()
    assert (durable(disk), "close_failed" in events(caplog)) == ([b"imported"], False)
    assert service.append(b"next") == 2


# ------------------------------------------------------------------------------------------- a log that has stopped


@pytest.mark.parametrize("fault", [FULL_DISK, CTRL_C, TIMEOUT], ids=lambda fault: fault.name)
@pytest.mark.parametrize("last_sync", [None, FAILED_SYNC], ids=["works", "fails"])
def test_a_stopped_log_logs_close_failed_unless_its_values_are_surely_durable(fault, last_sync, disk, importer, caplog):
    importer.append(b"imported")
    fail_to_append(disk, importer, fault)
    disk.arm(last_sync, only_segments=True)
    importer.close()
    assert events(caplog).count("close_failed") == (last_sync is not None or fault is FULL_DISK)
    assert last_sync or durable(disk) == [b"imported"]


def test_a_sync_that_another_writer_has_failed_since_the_stop_is_not_overlooked(disk, importer, caplog):
    with wal.open(PATH, sync=False, fs=disk) as other:
        importer.append(b"imported")
        other.append(b"other")
        fail_to_append(disk, importer, FULL_DISK)
        disk.arm(FAILED_SYNC)
        with pytest.raises(wal.WALFailedError):
            other.close()
    importer.close()
    assert (durable(disk), events(caplog)[-1]) == ([], "close_failed")


@pytest.mark.parametrize("happen", [time_out_in_handler, time_out_with_errno])
@pytest.mark.parametrize("call", ["sync", "trim"])
def test_a_signal_handlers_error_is_no_failed_sync(call, happen, disk, service, importer, caplog):
    importer.append(b"imported")
    disk.arm(Fault("a timeout", ("sync",), happen), 1 if call == "sync" else 2, only_segments=True)
    with pytest.raises((TimeoutError, wal.WALFailedError)):
        importer.sync() if call == "sync" else importer.trim(2)  # the first sync of a trim is that of the new head
    importer.close()
    assert durable(disk) == [b"imported"]
    assert "close_failed" not in events(caplog)
    assert service.append(b"next") == 2


def test_a_signal_handlers_error_with_an_errno_in_a_write_stops_no_other_writer(disk, service, importer):
    importer.append(b"imported")
    fail_to_append(disk, service, Fault("a timeout", ("write",), time_out_with_errno))
    importer.close()
    assert durable(disk) == [b"imported"]


def test_close_does_not_retry_the_failed_sync_of_its_recovery_without_a_tail(disk, importer):
    importer.append(b"imported")
    disk.unlink(PATH / "tail")
    importer._backend._writer._check_at = 0.0
    disk.arm(FAILED_SYNC, only_segments=True)
    disk.syncs.clear()
    with pytest.raises(wal.WALFailedError):
        importer.close()
    assert sum(name.endswith(".wal") for name in disk.syncs) == 1


def test_close_does_not_raise_for_values_that_a_failed_trim_has_synced(disk, importer):
    importer.append(b"imported")
    disk.arm(Fault("a failed rename", ("rename",), failing_with(errno.EIO)))
    with pytest.raises(OSError):
        importer.trim(2)
    importer.close()
    assert durable(disk) == [b"imported"]


def test_close_does_not_retry_the_failed_sync_of_a_trim(disk, importer):
    importer.append(b"imported")
    disk.arm(FAILED_SYNC, 2, only_segments=True)
    with pytest.raises(OSError):
        importer.trim(2)
    disk.syncs.clear()
    with pytest.raises(wal.WALFailedError):
        importer.close()
    assert disk.syncs == []


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # in a generator that is being freed
@pytest.mark.parametrize("call", ["append", "sync"])
@pytest.mark.parametrize("other_writer", ["is idle", "rotates", "tears a write", "recovers without the value"])
def test_after_ctrl_c_at_any_place_close_keeps_the_values_or_says_so(call, other_writer, caplog):
    def try_at(number):
        disk = FailingDisk(evicts=True)
        with wal.open(PATH, fs=disk) as other, wal.open(PATH, sync=False, fs=disk) as log:
            log.append(b"imported")
            if other_writer == "rotates":
                other._backend._writer.rotate()
            elif other_writer == "tears a write":
                fail_to_append(disk, other, CTRL_C)
            elif other_writer == "recovers without the value":
                recover_after_a_failed_sync(disk, other).close()
            caplog.clear()
            with suppress(KeyboardInterrupt, wal.WALFailedError), Interrupt(number) as interrupt:
                log.append(b"interrupted") if call == "append" else log.sync()
            with suppress(wal.WALFailedError):
                log.append(b"next")
            log.close()
            is_lost = other_writer == "recovers without the value"
            assert (b"imported" not in durable(disk), "close_failed" in events(caplog)) == (is_lost, is_lost), number
        return interrupt

    for number in try_at(0).different:
        try_at(number)


@pytest.mark.posix("truncating a file that is open")
def test_a_truncated_segment_is_still_published_as_a_failure(path):
    with wal.open(path, sync=False) as log:
        log.append(b"imported")
        os.truncate(next(path.glob("*.wal")), 0)
        with pytest.raises(wal.WALFailedError, match="truncated"):
            log.append(b"refused")
        assert read_high_water_mark(path / "tail").flags & FAILED
