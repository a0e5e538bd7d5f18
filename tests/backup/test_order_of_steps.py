"""A backup is interrupted at each of its requests, or its source changes there."""

import itertools
from contextlib import suppress

import pytest

import wal
from support.applications import StructMarker
from support.commands import run
from support.damage import flip_bit
from support.failing_store import FailingStore
from support.logs import SMALL, segments
from support.machines import count
from support.races import just_before
from support.replicas import open_log, values
from support.storages import grown, snapshot_file
from support.unsynced import UNSYNCED
from wal._backup.capture import Capture
from wal._backup.copy import copy_from_store, copy_log
from wal._backup.copy_to_store import UploadWriter, copy_to_store
from wal._backup.replication.replica import Replica
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._backup.replication.snapshot_uploads import SnapshotUploads
from wal._backup.salvaging import salvage
from wal._remote.values import StoredValues
from wal._storage.remote.snapshots import StoredSnapshots
from wal.stores import MemoryStore


def at_request(store, kind, number, action):
    """Run an action before a request of one kind, counted from 0. Return a list that is empty until then."""

    def before(request, _):
        if request == kind and next(numbers) == number:
            happened.append(request)
            action()

    numbers, happened = itertools.count(), []
    store.before = before
    return happened


def refuse():
    raise wal.StoreRefusedError("interrupted")


class Source:
    """A state machine and a consumer. Each step adds an event, a snapshot of it, and a commit of it."""

    def __init__(self, location):
        self._machine = wal.StateMachine(location, count, 0)
        self._consumer = wal.consumer(location, "reader")
        self.step()

    def step(self, with_snapshot=True):
        self._machine.update(b"1")
        if with_snapshot:
            self._machine.snapshot()
        self._consumer.commit(self._consumer.poll()[-1][0])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._consumer.close()
        self._machine.close()


def check_nothing_is_ahead(location, snapshots):
    """A snapshot or a consumer that is ahead of the events would skip new ones."""
    with wal.open(location, "r") as reader, wal.consumer(location, "reader") as consumer:
        assert 0 < max(snapshots.indexes()) <= reader.last_index
        assert consumer.position <= reader.last_index


def test_a_copy_to_a_store_has_nothing_that_is_ahead_of_its_events(memory):
    with Source(memory / "source") as source:
        (store := FailingStore()).before = lambda request, _: request == "create" and source.step()
        copy_to_store(memory / "source", store)
    del store.before
    check_nothing_is_ahead(store, StoredSnapshots(store, StoredValues(store)))


def test_a_copy_from_a_store_has_nothing_that_is_ahead_of_its_events(memory):
    for number in itertools.count():
        with Source(store := FailingStore()) as source:
            happened = at_request(store, "numbers", number, source.step)
            copy_from_store(store, target := memory / str(number))
            del store.before
        check_nothing_is_ahead(target, wal.Snapshotter(target))
        if not happened:
            break


@pytest.fixture(params=["before", "after"])
def at_reading(request, monkeypatch):
    """``at_reading(action)`` runs an action once, just before or after a backup reads the segments of its source."""

    def at_reading(action):
        def read_on(*arguments):
            monkeypatch.setattr(Capture, "_read_on", original)
            if request.param == "before":
                action()
            reader = original(*arguments)
            if request.param == "after":
                action()
            return reader

        original = Capture._read_on
        monkeypatch.setattr(Capture, "_read_on", read_on)

    return at_reading


@pytest.mark.parametrize("with_snapshot", [False, True])
def test_a_copy_has_nothing_that_is_ahead_of_its_events(memory, at_reading, with_snapshot):
    with Source(memory / "source") as source:
        at_reading(lambda: source.step(with_snapshot))
        copy_log(memory / "source", memory / "copy")
    check_nothing_is_ahead(memory / "copy", wal.Snapshotter(memory / "copy"))


@pytest.mark.parametrize(
    "change",
    ["entry", "release", "restart", pytest.param("replacement", marks=pytest.mark.posix("replacing an open file"))],
)
def test_a_point_has_the_snapshot_that_belongs_to_its_log(memory, at_reading, change):
    def act():
        storage.save(wal.CommitState(3), [wal.Entry(3)])
        if change != "entry":
            storage.save_snap(new, wal.CommitState(new.index))
        if change == "release":
            storage.release(new)

    old, new = wal.SnapshotData(1, b"old"), wal.SnapshotData(50 if change == "restart" else 3, b"new")
    with wal.open_storage(memory / "log", retention=wal.Retention(1), replace=change == "restart")[0] as storage:
        storage.save(wal.CommitState(1), [wal.Entry(1)])
        storage.save_snap(old)
        storage.save(wal.CommitState(2), [wal.Entry(2)])
        if change == "replacement":
            wal.Snapshotter(storage.path).save(wal.SnapshotData(3, b"left by a crash"))
        at_reading(act)
        (writer := ReplicaWriter(UNSYNCED, storage.path, store := MemoryStore(), None)).copy()
    wal.restore(store, memory / "restored")
    restored, recovered = wal.open_storage(memory / "restored")
    restored.close()
    assert recovered.snapshot in (old, new) and writer.copied.last_index >= 2


def test_a_truncation_just_before_the_start_is_checked_is_no_loss(memory, monkeypatch, caplog):
    def truncate():
        (index,) = storage.save(wal.CommitState(wal.NEXT), [wal.Entry(wal.NEXT)])
        storage.save_snap(wal.SnapshotData(index, b"state"))
        storage.truncate_before(index + 1)

    with wal.open_storage(memory / "log", registry=wal.RecordRegistry(snapshot=StructMarker))[0] as storage:
        truncate()
        just_before(monkeypatch, SnapshotUploads, "_log_start", truncate)
        ReplicaWriter(UNSYNCED, storage.path, MemoryStore(), None).copy()
        assert storage.last_index == 2
    assert "not_checked" not in [record.wal_event for record in caplog.records]


def test_a_salvage_checks_the_snapshots_that_it_has_copied(memory, monkeypatch):
    path = grown(memory / "log", 12, 11)
    segments(path)[0].unlink()
    just_before(monkeypatch, salvage, "copy_snapshots", lambda: flip_bit(snapshot_file(path, 11), 200))
    code, output = run("salvage", path, memory / "new")
    assert code and "would not open" in output and not (memory / "new").exists()


def test_a_refused_copy_deletes_nothing_in_the_store(memory):
    with Source(memory / "source"), Source(store := MemoryStore()), pytest.raises(wal.WALExistsError):
        copy_to_store(memory / "source", store)
    assert StoredSnapshots(store, StoredValues(store)).indexes() == [1]


def test_a_repeated_copy_deletes_the_values_of_the_interrupted_one(memory, monkeypatch):
    with open_log(memory / "source") as log:
        log.append(b"a value")
    just_before(monkeypatch, UploadWriter, "finish", refuse)
    with pytest.raises(wal.StoreRefusedError):
        copy_to_store(log.path, store := MemoryStore())
    copy_to_store(log.path, store)
    assert sum(b"a value" in data for _, data in store.series("log").objects(1)) == 1


def test_a_log_keeps_what_its_replica_lacks_wherever_an_upload_is_interrupted(memory):
    for number in itertools.count():
        with open_log(memory / str(number)) as log:
            (writer := ReplicaWriter(UNSYNCED, log.path, store := FailingStore(), None)).copy()
            for _ in range(3):
                log.append(bytes(SMALL))
            happened = at_request(store, "create", number, refuse)
            with suppress(wal.StoreRefusedError):
                writer.copy()
            del store.before
            log.trim(4)
            ReplicaWriter(UNSYNCED, log.path, store, None).copy()
        wal.restore(store, restored := memory / f"restored{number}", to_index=1)
        assert values(restored) == {1: bytes(SMALL)}
        if not happened:
            break


def test_the_oldest_point_of_a_replica_can_be_restored_at_each_request_of_its_expiry(memory, clock):
    store, states = FailingStore(), []
    with open_log(memory / "log") as log:
        writer = ReplicaWriter(UNSYNCED, log.path, store, keep_s=0.5)
        for index in range(1, 5):
            log.append(bytes(SMALL))
            writer.copy()
            log.trim(index + 1)
        blobs = set(store.series("blobs").numbers())
        store.before = lambda request, _: request in ("create", "delete") and states.append(store.clone())
        log.append(bytes(SMALL))
        writer.copy()
    assert blobs - set(store.series("blobs").numbers()), "nothing has expired"
    for number, state in enumerate(states):
        wal.restore(state, memory / str(number), to_index=Replica(state).extremes().oldest_index)


def test_expiry_deletes_nothing_while_it_reads_a_listing(memory, clock, monkeypatch):
    """A user's store may page by offset, or hold a cursor open."""

    class Store(FailingStore):
        deletions = 0

        def after(self, request, answer):
            self.deletions += request == "delete"
            return self.listing(answer, self.deletions) if request == "numbers" else answer

        def listing(self, numbers, deletions):
            for number in numbers:
                yield number
                assert self.deletions == deletions

    monkeypatch.setattr("wal._backup.replication.expiry.SLICE", 1)
    with open_log(memory / "log") as log:
        writer = ReplicaWriter(UNSYNCED, log.path, store := Store(), keep_s=0.5)
        for index in range(1, 5):
            log.append(bytes(SMALL))
            writer.copy()
            log.trim(index + 1)
    assert store.deletions > 2


def test_a_point_has_no_save_that_is_later_than_its_time(memory, clock, monkeypatch):
    def save():
        times.append(clock.time())
        log.save(None, [wal.Entry(1)])

    times = []
    with wal.WAL.create(memory / "log") as log:
        (writer := ReplicaWriter(UNSYNCED, memory / "log", store := MemoryStore(), None)).copy()
        just_before(monkeypatch, Capture, "_read_on", save)
        writer.copy()
    wal.restore(store, memory / "restored", to_time=times[0])
    assert wal.WALReader(memory / "restored").read_all().entries == []
