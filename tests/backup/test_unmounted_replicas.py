"""A replicator starts no second backup in the mount point of a ``file://`` replica."""

import errno
import itertools
import logging
import threading
from contextlib import suppress
from random import Random
from typing import get_protocol_members

import pytest

import wal
from support.commands import run
from support.logs import HANG
from support.replicas import replicator, values
from wal._backup import staging
from wal._backup.replication import mounted_store
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._cli.exits import Exit
from wal._disk.files import OPERATING_SYSTEM, File
from wal._disk.protocol import FileSystem
from wal._remote.stores.directory import DirectorySeries
from wal.stores import DirectoryStore, MemoryStore
from wal.testing import SimulatedDisk


class Volume:
    """A directory that can be replaced with an empty one, like a mount point. It has the replica ``store``."""

    def __init__(self, parent):
        self.path, self._away = parent / "mount", parent / "away"
        self.path.mkdir(parents=True)
        self.store = DirectoryStore(self.path / "replica")
        self.store.timeout_s = 0

    def unmount(self):
        self.path.rename(self._away)
        self.path.mkdir()

    def mount(self):
        self.path.rmdir()  # this fails if anything was written to the mount point
        self._away.rename(self.path)

    def backed_up(self):
        wal.restore(self.store, check := self.path.with_name("check"))
        return list(values(check).values())


@pytest.fixture
def volume(memory):
    return Volume(memory)


@pytest.fixture
def log(memory):
    with wal.open(memory / "log") as log:
        log.append(b"first")
        yield log


def test_a_replicator_does_not_start_until_the_volume_is_mounted(log, volume):
    replicator(log.path, volume.store).close()
    log.append(b"second")
    volume.unmount()
    with pytest.raises(wal.StoreRefusedError, match="Check that its volume is mounted"):
        replicator(log.path, volume.store)
    code, output = run("replicate", log.path, (volume.path / "replica").as_uri())
    assert code == Exit.SYSTEM and "Check that its volume is mounted" in output
    volume.mount()
    replicator(log.path, volume.store).close()
    assert volume.backed_up() == [b"first", b"second"]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("limit", [{}, {"to_index": 1}], ids=["latest", "to an index"])
@pytest.mark.parametrize("history", ["drill", "take_over", "late takeover", "replicated elsewhere"])
def test_a_restored_log_does_not_create_the_replica_that_it_came_from(memory, log, volume, history, limit):
    replicator(log.path, volume.store).close()
    wal.restore(volume.store, new := memory / "new", take_over=history not in ("drill", "late takeover"), **limit)
    if history == "late takeover":
        (new / "is-a-copy").unlink()
    elif history == "replicated elsewhere":
        replicator(new, (memory / "other" / "replica").as_uri()).close()
    volume.unmount()
    with pytest.raises(wal.StoreRefusedError, match="Check that its volume is mounted"):
        replicator(new, volume.store)
    volume.mount()
    if history == "drill":
        with pytest.raises(wal.WALExistsError, match="this log is a copy"):
            replicator(new, volume.store)
    else:
        with wal.open(new) as restored, replicator(new, volume.store):
            restored.append(b"second")
        assert volume.backed_up() == [b"first", b"second"]


@pytest.mark.parametrize("take_over", [False, True])
def test_a_restored_log_starts_a_new_replica_at_its_source_once_the_directory_is_created(
    memory, log, volume, take_over
):
    replicator(log.path, volume.store).close()
    wal.restore(volume.store, new := memory / "new", take_over=take_over)
    (volume.path / "replica").rename(memory / "archive")
    with pytest.raises(wal.StoreRefusedError, match="For a new replica, create the directory"):
        replicator(new, volume.store)
    (volume.path / "replica").mkdir()
    replicator(new, volume.store).close()
    assert volume.backed_up() == [b"first"]


def test_a_restored_log_still_knows_its_source_after_a_power_cut(log, volume, monkeypatch):
    volume.store.series = MemoryStore().series  # so that only the target is on the simulated disk
    replicator(log.path, volume.store).close()
    disk, synced = SimulatedDisk(), []

    def sync(fd):
        synced.append(disk._node_of(fd))
        disk.fsync(fd)

    with monkeypatch.context() as patch:
        for name in get_protocol_members(FileSystem):
            patch.setitem(vars(OPERATING_SYSTEM), name, sync if name == "fsync" else getattr(disk, name))
        patch.setattr(staging, "share_owner", lambda path, model: None)
        wal.restore(volume.store, disk.top / "new", take_over=True)
    [name] = [name for name in disk.files() if name.startswith("new/restored-from-")]
    assert disk._find(disk.top / name) not in synced
    assert {crash.files.get(name) for crash in disk.crashes(Random(0))} == {b""}


def test_a_first_start_that_leaves_its_progress_file_empty_can_be_repeated(log, volume, monkeypatch):
    def fill_disk(file, data, offset):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch, pytest.raises(OSError, match="No space"):
        patch.setattr(File, "write", fill_disk)
        replicator(log.path, volume.store)
    assert [file.stat().st_size for file in log.path.rglob("copied-*")] == [0]
    replicator(log.path, volume.store).close()
    assert volume.backed_up() == [b"first"]


def test_an_empty_progress_file_does_not_hide_that_the_volume_is_gone(log, volume):
    replicator(log.path, volume.store).close()
    [file] = log.path.rglob("copied-*")
    file.write_bytes(b"")
    volume.unmount()
    with pytest.raises(wal.StoreRefusedError, match="Check that its volume is mounted"):
        replicator(log.path, volume.store)
    volume.mount()


def test_creating_the_directory_starts_a_new_replica(log, volume):
    replicator(log.path, volume.store).close()
    volume.unmount()
    with pytest.raises(wal.StoreRefusedError, match="For a new replica, create the directory"):
        replicator(log.path, volume.store)
    (volume.path / "replica").mkdir()
    replicator(log.path, volume.store).close()
    assert volume.backed_up() == [b"first"]


def test_creating_the_directory_lets_a_running_replicator_start_a_new_replica(log, volume):
    with replicator(log.path, volume.store) as running:
        running.sync()
        with running._lock:
            volume.unmount()
        log.append(b"second")
        with pytest.raises(wal.StoreUnavailableError, match="For a new replica, create the directory"):
            running.sync()
        (volume.path / "replica").mkdir()
    assert volume.backed_up() == [b"first", b"second"]


def test_a_volume_that_does_not_answer_is_an_outage_at_the_start_too(log, volume, monkeypatch):
    def fail(path):
        raise OSError(errno.EIO, "Input/output error")

    replicator(log.path, volume.store).close()
    with monkeypatch.context() as patch:
        patch.setattr(mounted_store, "status", fail)
        patch.setattr("wal._remote.stores.directory.status", fail)
        started = replicator(log.path, volume.store)
    with started:
        log.append(b"second")
    assert volume.backed_up() == [b"first", b"second"]


@pytest.mark.parametrize("is_new", [True, False])
def test_a_running_replicator_waits_for_the_volume(log, volume, is_new):
    if not is_new:
        replicator(log.path, volume.store).close()
    has_warned, handler = threading.Event(), logging.Handler(logging.WARNING)
    handler.emit = lambda record: "volume is mounted" in record.getMessage() and has_warned.set()
    logging.getLogger("wal").addHandler(handler)
    try:
        with wal.Replicator(log.path, volume.store, interval_s=0.01) as running:
            running.sync()
            with running._lock:  # a volume that is in use cannot be unmounted
                volume.unmount()
            log.append(b"second")
            assert has_warned.wait(HANG)
            with pytest.raises(wal.StoreUnavailableError, match="volume is mounted"):
                running.sync()
            assert (running.position, running.lag) == (1, 1)
            with running._lock:
                volume.mount()
    finally:
        logging.getLogger("wal").removeHandler(handler)
    assert volume.backed_up() == [b"first", b"second"]


def test_the_volume_may_go_after_any_request_of_an_upload(memory, monkeypatch):
    def then_unmount(request):
        def call(*arguments):
            nonlocal left
            result = request(*arguments)
            if (left := left - 1) == 0:
                volume.unmount()
            return result

        return call

    for name in "create", "read", "numbers", "delete":
        monkeypatch.setattr(DirectorySeries, name, then_unmount(getattr(DirectorySeries, name)))
    for requests in itertools.count(1):
        left, volume = 0, Volume(memory / str(requests))
        with wal.open(volume.path.with_name("log")) as log:
            log.append(b"first")
            (writer := ReplicaWriter(OPERATING_SYSTEM, log.path, volume.store, 0)).copy()
            log.append(b"second")
            left = requests
            with suppress(wal.StoreUnavailableError):
                ReplicaWriter(OPERATING_SYSTEM, log.path, volume.store, 0, writer.owner).copy()
            if left > 0:
                break
            volume.mount()
            ReplicaWriter(OPERATING_SYSTEM, log.path, volume.store, 0, writer.owner).copy()
        assert volume.backed_up() == [b"first", b"second"]
    assert requests > 10
