"""An imitation of a Windows drive under WSL 2, where a descriptor goes by the name under which it was opened."""

import errno
import os
import shutil
from pathlib import Path

import pytest

import wal
from support.commands import run
from support.faults import FaultyFileSystem
from support.replicas import values
from wal._disk.files import OPERATING_SYSTEM
from wal._disk.probe import is_locked
from wal._segments.directory import directory
from wal._values.local import shared_writer

pytestmark = pytest.mark.posix("WSL")

VALUE = bytes(5000)
"""Fills a segment."""


@pytest.fixture(autouse=True)
def windows_drive(monkeypatch):
    """``fstat`` fails after a rename (microsoft/WSL#8443). A directory with open files cannot be renamed (#12897)."""
    names, stale = {}, set()
    real_open, real_close, real_replace, real_fstat = os.open, os.close, os.replace, os.fstat

    def open_(path, *arguments, **options):
        fd = real_open(path, *arguments, **options)
        names[fd] = Path(path)
        return fd

    def close(fd):
        names.pop(fd, None)
        stale.discard(fd)
        real_close(fd)

    def replace(old, new):
        if any(Path(old) in name.parents for name in list(names.values())):
            raise OSError(errno.EACCES, os.strerror(errno.EACCES))
        real_replace(old, new)
        stale.update(fd for fd, name in list(names.items()) if name == Path(old))

    def fstat(fd):
        if fd in stale:
            raise OSError(errno.ENOENT, os.strerror(errno.ENOENT))
        return real_fstat(fd)

    for name, imitation in {"open": open_, "close": close, "replace": replace, "fstat": fstat}.items():
        monkeypatch.setattr(os, name, imitation)
    for module in directory, shared_writer:
        monkeypatch.setattr(module, "CHECK_S", -1)  # so that each save looks for its segment


def count(total, _event):
    return total + 1


def open_wal(path, **options):
    return wal.read_wal(path, create=True, segment_bytes=4096, **options)[0]


def open_values(path):
    return wal.Log(path, None, segment_bytes=4096)


def add(log):
    return log.save(None, [wal.Entry(wal.NEXT, VALUE)]) if isinstance(log, wal.WAL) else log.append(VALUE)


def test_a_wal_saves_and_cuts_and_keeps_its_segments_locked(path):
    with open_wal(path) as log:
        for _ in range(3):
            add(log)
        log.truncate_after(2)
        add(log)
        segments = list(path.glob("*.wal"))
        assert len(segments) > 2 and all(is_locked(OPERATING_SYSTEM, segment) for segment in segments)
    assert [entry.index for entry in wal.WALReader(path).read_all().entries] == [1, 2, 3]


def test_a_storage_saves_and_releases_snapshots(path):
    with wal.open_storage(path, segment_bytes=4096)[0] as storage:
        for index in 1, 2, 3:
            storage.save(wal.CommitState(index), [wal.Entry(index, VALUE)])
            storage.save_snap(snapshot := wal.SnapshotData(index, b"state"))
            storage.release(snapshot)
    storage, recovered = wal.open_storage(path)
    with storage:
        assert recovered.snapshot == snapshot


def test_two_writers_take_turns_and_a_consumer_commits(path):
    with open_values(path) as first, open_values(path) as second, wal.consumer(path, "billing") as consumer:
        assert [add(log) for log in (first, first, second, first)] == [1, 2, 3, 4]
        while consumer.position < 4:
            consumer.commit(consumer.poll()[-1][0])
    with wal.consumer(path, "billing") as consumer:
        assert consumer.position == 4


def test_a_queue_hands_out_its_jobs(path, monkeypatch):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 4096)
    with wal.Queue(path) as queue:
        for _ in range(3):
            queue.put(VALUE)
        for _ in range(3):
            with queue.take(timeout_s=0) as job:
                assert job == VALUE
        assert not len(queue)


@pytest.mark.parametrize("options", [{}, {"registry": wal.RecordRegistry()}], ids=["values", "records"])
def test_a_machine_takes_snapshots_and_a_reader_follows(path, options):
    with (
        wal.StateMachine(path, count, 0, **options) as machine,
        wal.StateReader(path, count, 0, version=0, **options) as reader,
    ):
        for total in 1, 2, 3:
            machine.update(wal.Entry(wal.NEXT, VALUE) if options else VALUE)
            machine.snapshot()
            assert reader.peek(int) == total


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize("command", ["restore", "copy", "salvage"])
def test_backups_are_made_and_restored(path, tmp_path, command, exists):
    url, target = (tmp_path / "replica").as_uri(), tmp_path / "target"
    with open_values(path) as log, wal.Replicator(path, url):
        for _ in range(3):
            add(log)
    if exists:
        target.mkdir()
    assert run(command, url if command == "restore" else path, target)[0] == 0
    assert values(target) == dict.fromkeys([1, 2, 3], VALUE)


def replace_by_copy(segment):
    os.rename(shutil.copy(segment, segment.with_name("copy")), segment)


@pytest.mark.parametrize("open_log", [open_wal, open_values])
def test_a_segment_that_was_replaced_still_stops_the_log(path, open_log):
    with open_log(path) as log:
        add(log)
        replace_by_copy(max(path.glob("*.wal")))
        with pytest.raises(wal.WALFailedError, match="replaced"):
            add(log)


@pytest.mark.parametrize("open_log", [open_wal, open_values])
def test_a_file_that_replaces_a_new_segment_at_once_is_not_taken_for_it(path, open_log, monkeypatch):
    rename = os.replace

    def replace(old, new):
        rename(old, new)
        replace_by_copy(new)

    monkeypatch.setattr(os, "replace", replace)
    with open_log(path) as log, pytest.raises(wal.WALFailedError, match="replaced"):
        add(log)


def test_a_segment_whose_name_could_not_be_synced_is_removed(path):
    path.mkdir()
    disk = FaultyFileSystem()

    def rename(old, new):
        os.replace(old, new)
        disk.fail("fsync")

    disk.rename = rename
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        open_wal(path, fs=disk)
    assert not wal.exists(path) and not disk.open_descriptors
