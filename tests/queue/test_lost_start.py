"""
A queue tells the loss of its oldest segments from compaction.

``segments/directory/test_verdict.py`` has who reports it.
"""

import json
import logging
import os
import shutil
from contextlib import closing
from random import Random

import pytest

import wal
from support.commands import run
from support.damage import flip_bit
from support.logs import segments
from support.queues import take
from wal._cli.exits import Exit
from wal._disk import processes
from wal._segments.directory.high_water import NEEDED, HighWaterWriter
from wal._values.local.shared_writer import SharedWriter
from wal.stores import MemoryStore
from wal.testing import SimulatedDisk

JOB = bytes(1000)
LOST = r"segments before this one are missing.*put those segments back.*force=True"


@pytest.fixture(autouse=True)
def _small_segments(monkeypatch):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 4096)


def work(queue, put=30, taken=0):
    for _ in range(put):
        queue.put(JOB)
    for _ in range(taken):
        take(queue)


def compacted(path):
    with wal.Queue(path) as queue:
        work(queue, 60, 0)
        for _ in range(4):
            work(queue, 10, 10)
        queue._session._dispatcher.compactor._compact()
    assert not segments(path)[0].name.startswith("0" * 16)


def check_loss_is_found(path):
    segments(path)[0].unlink()
    with pytest.raises(wal.CorruptionError, match=LOST):
        wal.Queue(path)


def test_a_loss_is_found_after_compaction_and_ends_when_the_file_is_back(path):
    compacted(path)
    oldest = segments(path)[0]
    data = oldest.read_bytes()
    check_loss_is_found(path)
    assert run("jobs", path)[0] == run("dump", path)[0] == Exit.FOUND
    oldest.write_bytes(data)
    with wal.Queue(path) as queue:
        assert len(queue) == 60


def test_a_loss_is_found_after_a_reboot(path, monkeypatch):
    compacted(path)
    monkeypatch.setattr(processes, "boot_id", lambda boot=processes.boot_id(): boot + 1)  # noqa: B008
    check_loss_is_found(path)


@pytest.mark.posix("deleting a file of an open log")
def test_a_loss_is_found_while_the_queue_is_open(path):
    with wal.Queue(path) as queue:
        work(queue)
        segments(path)[0].unlink()
        for call in lambda: take(queue), lambda: len(queue), lambda: wal.Queue(path):
            with pytest.raises(wal.CorruptionError, match=LOST):
                call()


def test_a_failed_sync_does_not_hide_a_loss():
    """Someone deletes a segment to make room."""
    disk = SimulatedDisk()
    with wal.Queue(path := disk.top / "jobs", fs=disk) as queue:
        work(queue)
        disk.fail_syncs = True
        with pytest.raises(wal.WALFailedError):
            queue.put(JOB)
        disk.fail_syncs = False
        with wal.Queue(path, fs=disk):
            disk.unlink(path / min(name for name in disk.listdir(path) if name.endswith(".wal")))
    with pytest.raises(wal.CorruptionError, match=LOST):
        wal.Queue(path, fs=disk)


def test_nothing_is_trimmed_if_the_tail_cannot_be_synced():
    disk = SimulatedDisk()
    with wal.Queue(disk.top / "jobs", fs=disk) as queue:
        work(queue)
        disk.fail_syncs = True
        with pytest.raises(OSError, match=os.strerror(5)):
            queue._log.trim(20)
        disk.fail_syncs = False
        with pytest.raises(wal.WALFailedError):
            queue.put(JOB)
        assert queue._log.first_index == 1


@pytest.mark.slow(everywhere=True)
def test_no_crash_during_compaction_passes_for_a_loss(caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs
    disk, random, firsts = SimulatedDisk(), Random(0), set()

    def check(_):
        for crashed in disk.killed(), *(SimulatedDisk(crash.files) for crash in disk.crashes(random, subsets=2)):
            wal.verify(queue.path, fs=crashed)
            with wal.Queue(queue.path, fs=crashed) as again:
                firsts.add(again._log.first_index)
            wal.verify(queue.path, fs=crashed)

    with wal.Queue(disk.top / "jobs", fs=disk) as queue:
        work(queue, 10, 0)
        disk.fsync(disk.open(queue.path / "tail", os.O_RDWR))  # as the system does sooner or later
        disk.before_change = check
        queue._log.trim(9)
        queue.put(JOB)
        disk.before_change = lambda _: None
    assert len(firsts) > 1


def test_a_tail_from_before_a_trim_is_not_a_loss(path):
    """As in a copy of a queue that was in use."""
    with wal.Queue(path) as queue:
        work(queue)
        outdated = (path / "tail").read_bytes()
        work(queue, 0, 30)
        assert queue._log.first_index > 1
    (path / "tail").write_bytes(outdated)
    wal.verify(path)
    wal.Queue(path).close()


def test_a_trim_by_an_earlier_release_is_not_a_loss(path, monkeypatch):
    def publish(self, *arguments, publish=HighWaterWriter.publish):
        self.flags &= ~NEEDED
        publish(self, *arguments)

    with wal.Queue(path) as producer:
        work(producer)
        with monkeypatch.context() as patch:
            patch.setattr(HighWaterWriter, "publish", publish)
            patch.setattr(SharedWriter, "prepare_trim", lambda *_: None)
            with wal.Queue(path) as worker:
                work(worker, 0, 30)
        assert producer._log.first_index > 1
        work(producer)
        wal.verify(path)
    wal.Queue(path).close()
    check_loss_is_found(path)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("way", ["copy", "salvage", "restore", "repair"])
def test_a_new_start_is_not_a_loss_and_is_protected_once_it_was_opened(path, way):
    compacted(path)
    new = path.with_name("new")
    if way == "restore":
        with closing(wal.Replicator(path, store := MemoryStore())) as replicator:
            replicator.sync()
        wal.restore(store, new)
    elif way == "repair":
        segments(shutil.copytree(path, new))[0].unlink()
        wal.repair(new, force=True)
    else:
        assert run(way, path, new)[0] == Exit.OK
    wal.verify(new)
    with wal.Queue(new) as queue:
        work(queue)
    check_loss_is_found(new)


def test_force_reports_a_lost_start_together_with_damage_at_the_end(path):
    with wal.Queue(path) as queue:
        work(queue, 7)
    first, last = segments(path)
    first.unlink()
    assert json.loads(run("repair", "--force", "--dry-run", "--json", path)[1])["intact_removed"] == 0
    flip_bit(last, 8 * 1500)
    report = wal.repair(path, force=True)
    assert report.backup and "segments before this one are missing" in report.reason
    with wal.Queue(path) as queue:
        assert len(queue) == 1


@pytest.mark.parametrize("keep_bytes", [None, 64], ids=["deleted", "cut"])
def test_a_new_job_does_not_inherit_the_attempts_of_a_lost_one(tmp_path, keep_bytes):
    live, crashed = tmp_path / "live", tmp_path / "crashed"
    with wal.Queue(live, attempts=1) as queue:
        queue.put(b"lost")
        with queue.take(0):
            shutil.copytree(live, crashed, ignore=shutil.ignore_patterns("*.lock"))
    [segment] = segments(crashed)
    os.truncate(segment, keep_bytes) if keep_bytes else segment.unlink()
    wal.repair(crashed, force=True)
    with wal.Queue(crashed, attempts=1) as queue:
        queue.put(b"new")
        with queue.take(0) as job:
            assert job == b"new"
