"""Points go on beside long uploads and deletions, interrupted uploads resume, and little is downloaded."""

import os
import shutil
import threading
from collections import Counter
from contextlib import suppress

import pytest

import wal
from support.applications import StructMarker
from support.logs import HANG, SMALL, segments
from support.replicas import Deferred, HookedStore, open_log, replicator, values
from support.waiting import wait_until
from wal import CommitState, Entry, SnapshotData
from wal._backup.replication import replica_writer
from wal._backup.replication.replica import Replica
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM

BLOB = 10_000


class WatchedStore(HookedStore):
    """Counts the bytes in each direction, and calls ``before(request, series, data)``, which may wait or raise."""

    def __init__(self, before=lambda *_: None):
        super().__init__({})
        self.before, self.bytes = before, Counter()

    def series(self, name):
        series = super().series(name)
        create, read, delete = series.create, series.read, series.delete

        def watched_create(number, data, after=b""):
            self.before("create", name, data)
            self.bytes["up"] += len(data)
            return create(number, data, after)

        def watched_read(number):
            self.bytes["down"] += len(read(number) or b"")
            return read(number)

        series.create, series.read = watched_create, watched_read
        series.delete = lambda numbers: (self.before("delete", name, b""), delete(numbers))
        return series

    def numbers(self, name):
        return sorted(number for series, number in self.objects if series == name)

    def stop_after(self, count):
        def before(request, name, data):
            if name == "blobs" and len(self.numbers("blobs")) >= limit and request == "create":
                raise wal.StoreRefusedError("interrupted")

        limit, self.before = len(self.numbers("blobs")) + count, before


@pytest.fixture(autouse=True)
def _small_blobs(monkeypatch):
    monkeypatch.setattr(replica_writer, "BLOB_BYTES", BLOB)
    monkeypatch.setattr("wal._backup.replication.expiry.BUDGET_S", 0)


@pytest.fixture
def storage(request, memory):
    options = {"segment_bytes": SMALL, "retention": wal.Retention(1), "sync": False} | getattr(request, "param", {})
    with wal.open_storage(memory / "log", **options)[0] as storage:
        yield storage


def save(storage, count=1):
    for _ in range(count):
        storage.save(CommitState(wal.NEXT), [Entry(wal.NEXT, bytes(900))])


def snapshot(storage, size=10 * BLOB):
    storage.save_snap(saved := SnapshotData(storage.last_index, os.urandom(size)))
    storage.release(saved)
    return saved


def restored(store, memory, **limit):
    """Return the snapshot and the last index of a restore."""
    shutil.rmtree(memory / "new", ignore_errors=True)
    wal.restore(store, memory / "new", **limit)
    storage, found = wal.open_storage(memory / "new")
    with storage:
        return found.snapshot, storage.last_index


def deferring(path, store, keep_s=None):
    """Return a writer whose snapshot uploads run on demand, and whose deletions run at once."""

    def spawn(work):
        job = Deferred(work)
        if getattr(work, "__name__", "") != "upload":
            job.run()
        return job

    return ReplicaWriter(OPERATING_SYSTEM, path, store, keep_s, spawn=spawn)


def test_points_go_on_while_a_snapshot_hangs_and_sync_waits_for_it(storage, memory):
    def before(request, name, data):
        if len(data) == BLOB:
            started.set()
            assert arrived.wait(HANG)

    started, arrived, store = threading.Event(), threading.Event(), WatchedStore(before)
    save(storage, 5)
    old, threads = snapshot(storage, 10), set(threading.enumerate())
    with wal.Replicator(storage.path, store, interval_s=0.01) as copier:
        copier.sync()
        save(storage, 3)
        copier.sync()
        new = snapshot(storage)
        (waiter := threading.Thread(target=copier.sync)).start()
        try:
            assert started.wait(HANG)
            save(storage, 2)
            wait_until(lambda: copier.position == 10)
            assert restored(store, memory) == (old, 10)
            assert Replica(store).verify() and waiter.is_alive()
        finally:
            arrived.set()
            waiter.join()
        assert restored(store, memory) == (new, 10)
    assert set(threading.enumerate()) <= threads
    assert not store.numbers("receipts")


@pytest.mark.parametrize(
    ("how", "storage"), [("truncation", {}), ("restart", {"replace": True}), ("replacement", {})], indirect=["storage"]
)
def test_a_point_waits_for_a_snapshot_that_it_cannot_do_without(storage, memory, how):
    writer = deferring(storage.path, store := WatchedStore())
    save(storage, 5)
    snapshot(storage, 10)
    wal.Snapshotter(storage.path).save(SnapshotData(8, b"left by a crash"))
    writer.copy()
    save(storage, 3)
    if how == "restart":
        storage.save_snap(new := SnapshotData(50, bytes(5 * BLOB)), CommitState(50))
    else:
        snapshot(storage, 10) if how == "replacement" else (storage.path / f"{8:016x}.snap").unlink()
        save(storage)
        new = snapshot(storage)
    if how == "truncation":
        storage.truncate_before(10)
    writer.copy()
    assert restored(store, memory) == (new, new.index)


def test_points_do_not_grow_if_snapshots_come_faster_than_they_are_uploaded(storage, memory, clock):
    writer, arrived = deferring(storage.path, store := WatchedStore(), keep_s=0), None
    for _ in range(8):
        save(storage, 5)
        new = snapshot(storage)
        writer.copy()  # names the one before, which the log has deleted, and starts this one
        assert restored(store, memory) == (arrived, storage.last_index)
        writer.snapshots.running.done.run()
        arrived = new
    assert len(segments(memory / "new")) < 6
    assert len(store.numbers("blobs")) < 50


def test_expiry_keeps_the_blobs_of_a_snapshot_on_its_way(storage, memory, clock):
    def add_points(request, name, data):
        if request == "create" and len(data) == BLOB:
            for _ in range(2):
                save(storage)
                writer.copy()

    writer = deferring(storage.path, store := WatchedStore(add_points), keep_s=0)
    save(storage)
    new = snapshot(storage)
    writer.copy()
    writer.snapshots.running.done.run()
    writer.copy()
    assert restored(store, memory) == (new, 21)


def test_points_go_on_while_deletions_hang(memory):
    def before(request, name, data):
        if request == "delete" and name == "blobs":
            started.set()
            assert deleted.wait(HANG)

    started, deleted, store = threading.Event(), threading.Event(), WatchedStore(before)
    with open_log(memory / "log") as log, replicator(log.path, store, keep_s=0) as copier:
        try:
            for _ in range(20):
                log.trim(log.append(bytes(SMALL)))
                copier.sync()
            assert started.wait(HANG) and copier.position == 20
        finally:
            deleted.set()
    assert len(store.numbers("blobs")) < 6


@pytest.mark.parametrize("has_points", [False, True])
def test_an_interrupted_backlog_is_uploaded_once(memory, has_points):
    store = WatchedStore()
    with wal.Log(memory / "log", None, segment_bytes=3 * BLOB, sync=False) as log:
        log.append(b"first")
        if has_points:
            replicator(log.path, store).close()
        for _ in range(40):
            log.append(os.urandom(BLOB // 2))
    for runs in range(20):  # noqa: B007
        store.stop_after(4)
        with suppress(wal.StoreRefusedError):
            ReplicaWriter(OPERATING_SYSTEM, log.path, store, None).copy()
            break
    assert 3 < runs < 10 and store.bytes["up"] < 23 * BLOB and store.bytes["down"] < 2 * BLOB
    wal.restore(store, memory / "new")
    assert values(memory / "new") == values(log.path)
    assert not store.numbers("receipts")


@pytest.mark.parametrize("change", ["none", "blob lost", "receipt damaged", "snapshot replaced"])
def test_an_interrupted_snapshot_resumes_with_what_still_matches(storage, memory, clock, change):
    store = WatchedStore()
    save(storage)
    new = snapshot(storage)
    (writer := deferring(storage.path, store, keep_s=0)).copy()
    store.stop_after(6)
    writer.snapshots.running.done.run()
    store.stop_after(100)
    if change == "snapshot replaced":
        wal.Snapshotter(storage.path).save(new := SnapshotData(1, os.urandom(10 * BLOB)))
    elif change == "blob lost":
        del store.objects["blobs", store.numbers("blobs")[2]]
    elif change == "receipt damaged":
        key = "receipts", store.numbers("receipts")[1]
        store.objects[key] = store.objects[key].replace(b"10000", b"20000", 1)
    writer, store.bytes["up"] = deferring(storage.path, store, keep_s=0), 0
    for _ in range(3):
        save(storage)
        writer.copy()
    writer.snapshots.running.done.run()
    writer.copy()
    assert restored(store, memory) == (new, 4)
    assert store.bytes["up"] // BLOB == {"none": 4, "snapshot replaced": 10}.get(change, 5)
    assert set(store.numbers("blobs")) == {blob[0] for blob in writer._manifest.blobs()}


@pytest.mark.slow(everywhere=True)
def test_a_replicator_does_not_download_its_uploads(memory, clock, monkeypatch):
    monkeypatch.setattr(replica_writer, "CHAIN_POINTS", 5)
    monkeypatch.setattr("wal._remote.values.writer.RECENT_BYTES", 0)
    store = WatchedStore()
    with wal.open(memory / "log", sync=False) as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, log.path, store, 100)
        for _ in range(200):
            log.append(bytes(200))
            writer.copy()
    assert store.numbers("log")[1] > 100
    assert store.bytes["down"] < store.bytes["up"] / 20


def test_an_outage_is_retried_for_the_timeout_of_the_store(memory, monkeypatch):
    def before(request, name, data):
        if next(failures, False):
            raise wal.StoreUnavailableError("no answer")

    monkeypatch.setattr("wal._backup.replication.replicator.START_S", 0)
    failures, store = iter(()), WatchedStore(before)
    store.timeout_s = HANG
    with wal.open(memory / "log") as log, replicator(log.path, store) as copier:
        copier.sync()
        log.append(b"last")
        failures = iter([True] * 3)
    assert copier.position == 1


def test_a_snapshot_and_a_truncation_during_an_upload_are_no_loss(memory, caplog):
    def work(*arguments):
        if not arguments or (arguments[1] == "blobs" and storage.last_index == 5):
            save(storage, 5)
            storage.truncate_before(snapshot(storage, 10).index + 1)

    with wal.open_storage(memory / "log", registry=wal.RecordRegistry(snapshot=StructMarker))[0] as storage:
        work()
        ReplicaWriter(OPERATING_SYSTEM, storage.path, WatchedStore(work), None).copy()
        assert storage.last_index == 10
    assert "not_checked" not in [record.wal_event for record in caplog.records]
