"""A replicator syncs the segment that it uploads. If that fails, the writers must not take the values for durable."""

import errno
from contextlib import closing, nullcontext

import pytest

import wal
from support.failing_disk import FAILED_SYNC, FULL_DISK, FailingDisk, Fault, failing_with, raising
from support.interrupts import time_out_with_errno
from support.value_logs import values
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._remote.urls import open_store
from wal._segments.directory.high_water import read_high_water_mark
from wal._segments.directory.locks import has_writer
from wal._values.local import outside_failure

PATH = FailingDisk.top / "log"


@pytest.fixture
def disk():
    return FailingDisk()


@pytest.fixture
def fail_to_replicate(disk, tmp_path):
    def fail(fault=FAILED_SYNC):
        replica = ReplicaWriter(disk, PATH, open_store(tmp_path.as_uri()), None)
        disk.arm(fault, only_segments=True)
        with pytest.raises(OSError) as caught:
            replica.copy()
        assert disk.was_hit
        return caught.value

    return fail


def durable(disk):
    with wal.open(PATH, fs=disk.after_power_cut()) as log:
        return values(log)


@pytest.mark.parametrize("reports_to_all", [False, True])
@pytest.mark.parametrize("evicts", [False, True])
def test_the_next_writer_recovers_after_a_replicators_failed_sync(reports_to_all, evicts, disk, fail_to_replicate):
    disk.reports_to_all, disk.evicts = reports_to_all, evicts
    importer = wal.open(PATH, sync=False, fs=disk)
    importer.append(b"synced")
    importer.sync()
    importer.append(b"imported" * 1000)
    assert fail_to_replicate().errno == errno.EIO
    with wal.open(PATH, fs=disk) as service:
        service.append(b"durable")
        assert durable(disk) == [b"synced", *([] if evicts else [b"imported" * 1000]), b"durable"]
        with pytest.raises(wal.WALFailedError) if evicts else nullcontext():
            importer.close()


def test_a_replicators_failed_sync_stops_the_writers(disk, fail_to_replicate):
    with wal.open(PATH, fs=disk) as service:
        importer = wal.open(PATH, sync=False, fs=disk)
        importer.append(b"imported")
        fail_to_replicate()
        with pytest.raises(wal.WALFailedError):
            service.append(b"durable")
        with pytest.raises(wal.WALFailedError):
            importer.close()


def test_a_replicators_failed_sync_stops_a_writer_whose_first_commit_was_under_way(
    disk, fail_to_replicate, monkeypatch
):
    log = wal.open(PATH, sync=False, fs=disk)
    wait_for_lock = outside_failure.wait_for_lock

    def wait_for_commit(directory):
        log.append(b"imported")
        wait_for_lock(directory)

    monkeypatch.setattr(outside_failure, "wait_for_lock", wait_for_commit)
    fail_to_replicate()
    with pytest.raises(wal.WALFailedError):
        log.close()


def test_the_writers_and_their_end_stay_visible_after_a_replicators_failed_sync(disk, fail_to_replicate):
    log = wal.open(PATH, sync=False, fs=disk)
    log.extend([b"a", b"b"])
    fail_to_replicate()
    assert has_writer(PATH, fs=disk)  # or a repair would not refuse
    assert read_high_water_mark(PATH / "tail", disk).value == 2  # or the replica would show no lag
    with pytest.raises(wal.WALFailedError):
        log.close()


def test_a_replicators_failed_sync_leaves_the_tail_of_default_writers(disk, fail_to_replicate):
    with wal.open(PATH, fs=disk) as log:
        log.append(b"durable")
        tail = disk.files()["log/tail"]
        fail_to_replicate()
        assert disk.files()["log/tail"] == tail


def test_a_replicators_failed_sync_leaves_the_tail_of_a_killed_writer(disk, fail_to_replicate):
    with closing(wal.open(PATH, sync=False, fs=disk)) as log:
        log.append(b"imported")
        disk.kill_all()
        tail = disk.files()["log/tail"]
        fail_to_replicate()
        assert disk.files()["log/tail"] == tail
        with wal.open(PATH, fs=disk) as service:
            service.append(b"durable")
            assert durable(disk) == [b"imported", b"durable"]


def test_a_replicators_failed_sync_leaves_a_published_failure(disk, fail_to_replicate):
    with wal.open(PATH, sync=False, fs=disk) as log:
        log.append(b"imported")
        disk.arm(FULL_DISK, only_segments=True)
        with pytest.raises(wal.WALFailedError):
            log.append(b"too much")
        tail = disk.files()["log/tail"]
        fail_to_replicate()
        assert disk.files()["log/tail"] == tail


def test_a_signal_handlers_error_in_a_replicators_sync_stops_no_writer(disk, fail_to_replicate):
    with wal.open(PATH, sync=False, fs=disk) as log:
        log.append(b"imported")
        fail_to_replicate(Fault("a timeout", ("sync",), time_out_with_errno))
        assert log.append(b"more") == 2


@pytest.mark.parametrize("refuse", [failing_with(errno.EACCES), raising(wal.WALLockedError, PATH, "it is stuck")])
def test_a_replicator_raises_the_error_of_its_sync_if_it_cannot_lock(refuse, disk, fail_to_replicate, monkeypatch):
    monkeypatch.setattr(outside_failure, "wait_for_lock", lambda directory: refuse())
    with wal.open(PATH, sync=False, fs=disk) as log:
        log.append(b"imported")
        assert fail_to_replicate().errno == errno.EIO
