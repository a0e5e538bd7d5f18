"""What a restore point holds and costs, and how replicas of earlier versions get their first one."""

import json
import threading
from collections import Counter
from functools import partial

import pytest

import wal
from support.applications import CLASSES
from support.commands import run
from support.logs import SMALL, segments
from support.replicas import HookedStore, open_log, replicator, upload_in_old_format, values
from wal import CommitState, Entry, SnapshotData
from wal._backup.copy import copy_log
from wal._backup.replication import replica_writer
from wal._backup.replication.points import OLD_KIND
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._cli.exits import Exit
from wal._disk.files import OPERATING_SYSTEM
from wal._remote.store import SubStore
from wal._remote.values import StoredValues, ValueWriter
from wal.stores import MemoryStore

PROTOBUF = wal.RecordRegistry(snapshot=CLASSES["protobuf"][2])


def writer_of(path, store, keep_s=None):
    return ReplicaWriter(OPERATING_SYSTEM, path, store, keep_s)


def counting(objects):
    """Return a store, and the numbers of its requests (``False``) and of its writes (``True``)."""
    counts = Counter()
    return HookedStore(objects, lambda has_written: counts.update([has_written])), counts


def save(storage, last, snapshot_every=5):
    for index in range(storage.last_index + 1, last + 1):
        storage.save(CommitState(index), [Entry(index, bytes(900))])
        if not index % snapshot_every:
            storage.save_snap(
                snapshot := SnapshotData(index, b"state %d" % index), marker=storage.registry.snapshot(index)
            )
            storage.release(snapshot)


def recovered(path, registry=None):
    storage, found = wal.open_storage(path, registry=registry)
    storage.close()
    return found.snapshot and found.snapshot.data, storage.last_index


def test_an_ordinary_interval_costs_one_write_and_an_idle_one_none(memory):
    store, counts = counting({})
    with wal.open(memory / "log") as log, wal.consumer(log.path, "reader") as consumer:
        writer = writer_of(log.path, store, keep_s=3600)
        writer.copy()
        counts.clear()
        for _ in range(20):
            log.append(b"value")
            consumer.commit(consumer.poll()[-1][0])
            writer.copy()
            writer.copy()
    assert counts[True] == 20


@pytest.mark.slow
def test_the_latest_restore_does_not_read_the_history(memory, monkeypatch):
    monkeypatch.setattr(replica_writer, "CHAIN_POINTS", 10)
    store, counts = counting({})
    with wal.open(memory / "log", sync=False) as log:
        writer = writer_of(log.path, store)
        for _ in range(500):
            log.append(b"value")
            writer.copy()
    counts.clear()
    wal.restore(store, memory / "new")
    assert counts[False] < 25
    assert values(memory / "new") == values(log.path)


def test_a_list_of_files_may_be_longer_than_an_object(memory, monkeypatch):
    monkeypatch.setattr(replica_writer, "BLOB_BYTES", 300)
    store = MemoryStore()
    with open_log(memory / "log") as log:
        for _ in range(6):
            log.extend([bytes(SMALL)] * 2)
            writer_of(log.path, store, keep_s=0).copy()
    wal.restore(store, memory / "new")
    assert values(memory / "new") == values(log.path)


def test_retention_needs_nothing_from_an_earlier_process(memory, clock):
    objects = {}
    with wal.open_storage(memory / "log", segment_bytes=SMALL, sync=False)[0] as storage:
        for last in range(5, 200, 5):
            save(storage, last)
            writer_of(storage.path, HookedStore(objects), keep_s=0).copy()
    assert sum(len(data) for (series, _), data in objects.items() if series == "blobs") < 30_000


def test_damage_to_an_old_point_does_not_hold_up_new_ones(memory, clock, monkeypatch, caplog):
    monkeypatch.setattr(replica_writer, "CHAIN_POINTS", 2)
    store = HookedStore(objects := {})
    with wal.open(memory / "log") as log:
        writer = writer_of(log.path, store)
        for _ in range(10):
            log.append(b"old")
            writer.copy()
        for number in range(2, 9):
            objects["log", number] = b"damaged"
        log.append(b"new")
        writer_of(log.path, store, keep_s=3600).copy()
    assert [record.wal_event for record in caplog.records] == ["not_removed"]
    wal.restore(store, memory / "new")
    assert values(memory / "new")[11] == b"new"


def test_retention_cannot_pass_a_consumer_after_a_restore(memory):
    store, keep = MemoryStore(), wal.Keep(consumed=True)
    with wal.Log(memory / "log", None, keep=keep, segment_bytes=SMALL) as log:
        wal.consumer(log.path, "slow").close()
        for _ in range(5):
            log.append(bytes(SMALL))
        with wal.consumer(log.path, "fast") as fast:
            fast.commit(fast.poll()[-1][0])
        replicator(log.path, store).close()
    for name, limit, position in ("latest", {}, 5), ("earlier", {"to_index": 3}, 0):
        wal.restore(store, memory / name, **limit)
        with wal.Log(memory / name, None, keep=keep, segment_bytes=SMALL) as log:
            log.append(b"next")
            for consumer, first in ("fast", position + 1), ("slow", 1):
                with wal.consumer(log.path, consumer) as opened:
                    assert opened.poll()[0][0] == first
                    opened.commit(opened.poll()[-1][0])


def test_the_snapshots_that_the_user_has_deleted_stay_deleted(memory):
    store, machine = MemoryStore(), partial(wal.StateMachine, apply=lambda state, _: state + 1, initial=0)
    with machine(memory / "log", snapshot_every=2) as counter, replicator(counter.path, store) as copier:
        for _ in range(3):
            counter.update(b"")
        copier.sync()
        wal.restore(store, memory / "with")
        max(counter.path.glob("*.snap")).unlink()
    wal.restore(store, memory / "without")
    assert [wal.Snapshotter(memory / name).indexes() for name in ("with", "without")] == [[2], []]


def test_a_damaged_older_snapshot_fails_verify_but_not_the_restore(memory):
    url = (memory / "replica").as_uri()
    with wal.open_storage(memory / "log")[0] as storage, replicator(storage.path, url):
        save(storage, 10)
    (blob,) = (file for file in (memory / "replica" / "blobs").iterdir() if b"state 5" in file.read_bytes())
    blob.unlink()
    assert run("verify", url)[0] == Exit.FOUND
    wal.restore(url, memory / "new")
    assert recovered(memory / "new") == (b"state 10", 10)


def test_a_point_that_expires_during_a_restore_is_not_damage(memory, clock):
    def move_on(has_written):
        if storage.last_index < 30 and list(memory.glob("new*/*.wal")):
            for last in 30, 40:
                save(storage, last)
                writer.copy()

    objects = {}
    with wal.open_storage(memory / "log", segment_bytes=SMALL, sync=False)[0] as storage:
        save(storage, 12)
        (writer := writer_of(storage.path, HookedStore(objects), keep_s=0)).copy()
        with pytest.raises(wal.CompactedError, match="expired while it was read"):
            wal.restore(HookedStore(objects, move_on), memory / "new")


@pytest.mark.parametrize("jump", [86_400, -900_000_000])
def test_a_wal_is_restored_to_a_time_although_the_clock_was_wrong_for_a_while(memory, clock, jump):
    store, times = MemoryStore(), {}
    with wal.WAL.create(memory / "log") as log:
        writer = writer_of(log.path, store)
        for index in range(1, 41):
            log.save_entry([Entry(index)])
            clock.now += jump * (10 < index < 30)
            writer.copy()
            clock.now -= jump * (10 < index < 30)
            times[index] = clock.time()
    for index in 5, 35:
        wal.restore(store, memory / str(index), to_time=times[index])
        assert wal.WALReader(memory / str(index)).last_index == index


@pytest.mark.parametrize("how", ["snapshot", "reset"])
def test_a_restore_to_a_skipped_index_ends_before_the_skip(memory, how, caplog):
    store = MemoryStore()
    with wal.open_storage(memory / "log", replace=how == "snapshot")[0] as storage, replicator(storage.path, store):
        storage.save(CommitState(1), [Entry(index) for index in (1, 2, 3)])
        storage.truncate_after(2)
        storage.save_snap(SnapshotData(100), CommitState(100)) if how == "snapshot" else storage.reset(101)
    for index in 4, 50, 99:
        wal.restore(store, memory / str(index), to_index=index)
        assert recovered(memory / str(index)) == (None, 2)
    assert caplog.text.count("ends before that, at 2") == 3
    for index in 3, 100:
        wal.restore(store, memory / str(index), to_index=index)
        assert recovered(memory / str(index))[1] == index


def test_a_restored_log_that_is_replicated_elsewhere_frees_its_segments(memory):
    with open_log(memory / "log") as log, replicator(log.path, first := MemoryStore("first")):
        log.append(b"value")
    wal.restore(first, memory / "new")
    with open_log(memory / "new") as log, replicator(log.path, MemoryStore("second")) as copier:
        for _ in range(5):
            log.append(bytes(SMALL))
        copier.sync()
        assert log.trim(6) > 1


def test_ls_shows_the_oldest_and_the_newest_point(memory, clock):
    url, times = (memory / "replica").as_uri(), {}
    with wal.open_storage(memory / "log", segment_bytes=SMALL)[0] as storage:
        save(storage, 22)
        with replicator(storage.path, url) as copier:
            for last in 22, 31:
                save(storage, last)
                copier.sync()
    status = json.loads(run("ls", url, "--json")[1])
    assert (status["first_index"], status["last_index"]) == (22, 31)
    for index, time in (22, status["oldest_s"]), (31, status["appended_s"]):
        for name, limit in {"to_index": index, "to_time": time}.items():
            wal.restore(url, memory / f"{name}{index}", **{name: limit})
            times[name, index] = recovered(memory / f"{name}{index}")[1]
    assert all(index == last for (_, index), last in times.items())
    lines = [line for line in run("ls", url)[1].splitlines() if "restore point:" in line]
    assert [(line.split()[0], line.split()[-1]) for line in lines] == [("oldest", "22"), ("newest", "31")]


@pytest.mark.slow
def test_a_capture_finishes_under_a_writer_that_never_pauses(memory):
    def work():
        while not stop.is_set():
            save(storage, storage.last_index + 1, snapshot_every=1)
            storage.truncate_before(storage.last_index + 1)

    store, stop = MemoryStore(), threading.Event()
    with wal.open_storage(memory / "log", sync=False)[0] as storage:
        thread = threading.Thread(target=work)
        thread.start()
        try:
            for number in range(10):
                floor = storage.last_index - 1
                copy_log(storage.path, memory / f"copy{number}")
                writer_of(storage.path, store).copy()
                wal.restore(store, memory / f"restored{number}")
                assert min(recovered(memory / f"{name}{number}")[1] for name in ("copy", "restored")) >= floor
        finally:
            stop.set()
            thread.join()


# ----------------------------------------------------------------------------------------- custom record classes


@pytest.mark.parametrize("command", ["copy", "salvage"])
def test_a_marker_that_resembles_etcds_decides_nothing(memory, command):
    with wal.open_storage(memory / "log", registry=PROTOBUF, segment_bytes=SMALL)[0] as storage:
        save(storage, 33, snapshot_every=10)
    for name, options in ("unchecked", []), ("checked", ["--registry", f"{__name__}:PROTOBUF"]):
        code, output = run(command, storage.path, memory / name, *options)
        assert (code, "not checked" in output) == (Exit.OK, not options)
        assert recovered(memory / name, PROTOBUF) == (b"state 30", 33)


def test_the_registry_shows_that_an_older_snapshot_hides_a_loss(memory):
    with wal.open_storage(memory / "log", registry=PROTOBUF)[0] as storage:
        save(storage, 12)
        storage.truncate_before(11)
    max(storage.path.glob("*.snap")).unlink()
    replicator(storage.path, store := (memory / "replica").as_uri()).close()
    assert run("verify", store, "--registry", f"{__name__}:PROTOBUF")[0] == Exit.FOUND
    with pytest.raises(wal.CompactedError, match="snapshot"):
        wal.restore(store, memory / "new", registry=PROTOBUF)
    with pytest.raises(wal.CorruptionError, match="needs a snapshot"):
        copy_log(storage.path, memory / "new", registry=PROTOBUF)
    assert not (memory / "new").exists()


def test_a_log_that_has_lost_saves_is_neither_copied_nor_replicated(memory):
    store = MemoryStore()
    with wal.open_storage(memory / "log")[0] as storage:
        save(storage, 2)
        replicator(storage.path, store).close()
        save(storage, 4)
    segment = segments(storage.path)[-1]
    segment.write_bytes(segment.read_bytes()[:3500])
    assert run("copy", storage.path, memory / "copy")[0] == Exit.FOUND
    with pytest.raises(wal.CorruptionError):
        writer_of(storage.path, store).copy()
    wal.restore(store, memory / "new")
    assert recovered(memory / "new") == (None, 2)


# ----------------------------------------------------------------------------------------------------- migration


@pytest.fixture
def old(memory, clock):
    """An open storage with entries up to 30, the objects of its old replica up to 12, and the time of entry 3."""
    objects = {}
    with wal.open_storage(memory / "log", segment_bytes=SMALL, sync=False)[0] as storage:
        save(storage, 3)
        upload_in_old_format(storage.path, HookedStore(objects))
        time = clock.time()
        save(storage, 12)
        upload_in_old_format(storage.path, HookedStore(objects))
        save(storage, 30)
        yield storage, objects, time


@pytest.mark.slow
def test_a_migration_may_be_interrupted_after_any_write(old, memory):
    (storage, objects, time), images = old, []
    store = HookedStore(objects, lambda has_written: has_written and images.append(dict(objects)))
    writer_of(storage.path, store).copy()
    for number, image in enumerate(images):
        store, is_migrated = HookedStore(image), number == len(images) - 1
        if is_migrated:
            with pytest.raises(wal.WALExistsError):  # as earlier versions open it
                StoredValues(store, [OLD_KIND]).look()
        wal.restore(store, memory / f"{number}")
        assert recovered(memory / f"{number}")[1] == (30 if is_migrated else 12)
        writer_of(storage.path, store).copy()
        for limit, last in ({}, 30), ({"to_time": time}, 3), ({"to_index": 7}, 7), ({"to_index": 30}, 30):
            wal.restore(store, target := memory / f"{number}-{last}-{len(limit)}", **limit)
            assert recovered(target)[1] == last
    assert len(images) > 5


def test_a_migration_stops_the_old_replicator_in_both_its_logs(old):
    store = HookedStore(old[1])
    logs = [ValueWriter(each, OLD_KIND) for each in (store, SubStore(store, "merged"))]
    writer_of(old[0].path, store)
    for log in logs:
        with pytest.raises(wal.FencedError):
            log.commit([b"late"])


def test_another_log_cannot_migrate_a_replica(old, memory):
    before = dict(old[1])
    wal.open(memory / "other").close()
    with pytest.raises(wal.WALExistsError, match="does not match"):
        writer_of(memory / "other", HookedStore(old[1]))
    assert old[1] == before


def test_the_old_format_expires_like_any_point(old, memory, clock):
    storage, objects, time = old
    writer = writer_of(storage.path, store := HookedStore(objects), keep_s=100)
    writer.copy()
    wal.restore(store, memory / "kept", to_time=time)
    clock.now += 200
    save(storage, 31)
    writer.copy()
    assert Counter(series for series, _ in objects if series in ("merged/log", "snapshots")) == {"merged/log": 1}
    with pytest.raises(wal.CompactedError):
        wal.restore(store, memory / "expired", to_time=time)
    wal.restore(store, memory / "new")
    assert recovered(memory / "new") == (b"state 30", 31)
