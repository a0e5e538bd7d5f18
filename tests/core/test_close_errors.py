"""Once every save is durable, a disk that fails during ``close`` costs a warning, and nothing else."""

import errno
import signal
from itertools import count

import pytest

import wal
from support.logs import Disk


def used_wal(path, fs):
    log = wal.WAL.create(path, fs=fs)
    log.save(None, [wal.Entry(1, b"durable")])
    return log


def used_storage(path, fs):
    storage, _ = wal.open_storage(path, fs=fs)
    storage.save(None, [wal.Entry(1, b"durable")])
    return storage


def used_value_log(path, fs):
    log = wal.open(path, fs=fs)
    log.append(b"durable")
    return log


def used_queue(path, fs):
    queue = wal.Queue(path, fs=fs)
    queue.put(b"durable")
    with queue.take():
        pass
    return queue


@pytest.mark.parametrize("persistent", [False, True], ids=["once", "from then on"])
@pytest.mark.parametrize("used", [used_wal, used_storage])
def test_a_close_on_a_failed_disk_only_warns(memory, caplog, used, persistent):
    events = {}
    for number in count(1):
        path, fs = memory / str(number), Disk()
        log = used(path, fs)
        fs.trace.clear()
        caplog.clear()
        fs.fail("any", number=number, persistent=persistent)
        log.close()
        if len(fs.trace) < number:
            break
        events[fs.trace[number - 1]] = caplog.records[0].wal_event
        assert log.closed and not fs.open_descriptors
        with wal.WAL.open(path) as reopened:
            assert reopened.entry(1) == wal.Entry(1, b"durable")
    assert events["size"] == events["pwrite"] == events["fdatasync"] == "no_footer"
    assert events["unlock"] == events["unlock_directory"] == events["close"] == "close_error"


@pytest.mark.parametrize("used", [used_value_log, used_queue])
def test_a_shared_log_that_cannot_be_unlocked_is_closed_anyway(path, caplog, used):
    fs = Disk()
    log = used(path, fs)
    fs.fail("unlock_directory", persistent=True)
    log.close()
    assert caplog.records and not fs.open_descriptors
    used(path, Disk()).close()


def test_an_error_in_closing_live_leaves_no_lock(path, monkeypatch, caplog):
    log = wal.WAL.create(path)
    live = log._backend._writer._live.file

    def close(close=live.close):
        close()
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(live, "close", close)
    log.close()
    assert [record.wal_event for record in caplog.records] == ["close_error"]
    wal.WAL.open(path).close()


def test_an_error_in_unlocking_does_not_hide_a_failed_sync(path):
    fs = Disk()
    log = wal.WAL.create(path, fs=fs, sync=False)
    log.save(None, [wal.Entry(1)])
    fs.fail({"fdatasync", "unlock"}, persistent=True)
    with pytest.raises(wal.WALFailedError):
        log.close()


@pytest.mark.posix("signals")
@pytest.mark.parametrize("call", ["size", "unlock"])
def test_a_timeout_from_a_signal_handler_is_not_taken_for_a_disk_error(path, monkeypatch, call):
    def time_out(number, frame):
        raise TimeoutError

    fs = Disk()
    log = used_wal(path, fs)
    monkeypatch.setattr(fs, call, lambda fd: signal.raise_signal(signal.SIGUSR1))
    previous = signal.signal(signal.SIGUSR1, time_out)
    try:
        with pytest.raises(TimeoutError):
            log.close()
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert log.closed and not fs.open_descriptors
