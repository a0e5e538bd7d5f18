"""A restore says where it ends, and damage in the replica or in the log costs no more than it must."""

import json
import shutil
import time

import pytest

import wal
from support.applications import CLASSES
from support.commands import run
from support.logs import SMALL, segments
from support.replicas import HookedStore, open_log, replicator, upload_in_old_format, values
from wal import CommitState, Entry, SnapshotData
from wal._backup.copy import copy_log
from wal._backup.replication import replica_writer
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal.stores import MemoryStore


def flip(file, offset):
    data = bytearray(file.read_bytes())
    data[offset] ^= 0x40
    with file.open("r+b") as opened:
        opened.write(data)


@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize("classes", ["default", "json", "struct"])
def test_restore_prints_where_it_ends_and_warns_of_a_time_that_it_cannot_reach(memory, classes, packed):
    entry, state, marker = CLASSES[classes]
    url, registry = (memory / "replica").as_uri(), wal.RecordRegistry(entry=entry, state=state, snapshot=marker)
    with wal.open_storage(memory / "log", registry=registry, packed=packed, replace=True)[0] as storage:
        storage.save(state(100), [entry(index, b"x") for index in range(1, 201)])
        storage.save(state(100), [entry(123, b"replaced")])
        replicator(storage.path, url).close()
    code, output = run("restore", url, memory / "late", "--to-time", time.time() + 3600)
    assert code == 0 and "up to index 123" in output and "the newest restore point is from 2" in output
    assert ("or later" in output) == (classes == "struct" and not packed)
    assert "newest restore point" not in run("restore", url, memory / "latest")[1]


@pytest.mark.parametrize("kind", ["values", "wal"])
@pytest.mark.slow(everywhere=True)
def test_a_damaged_point_blocks_only_the_restores_that_need_it(memory, clock, monkeypatch, kind):
    monkeypatch.setattr(replica_writer, "CHAIN_POINTS", 4)
    objects, times, new = {}, {}, memory / "new"
    with wal.open(memory / "log") if kind == "values" else wal.WAL.create(memory / "log") as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, log.path, HookedStore(objects), None)
        for index in range(1, 12):  # in the object index + 1; 1, 5 and 9 are bases
            log.append(b"value") if kind == "values" else log.save(None, [Entry(index)])
            writer.copy()
            times[index] = writer.copied.time
    for damaged in 1, 3, 6, 10, 11:
        store = HookedStore(objects | {("log", damaged + 1): b"damaged"})
        for index in 2, 5, 9, 11:
            for limit in {"to_index": index}, {"to_time": times[index]}:
                shutil.rmtree(new, ignore_errors=True)
                try:
                    wal.restore(store, new, **limit)
                except wal.CorruptionError:
                    is_next = "to_time" in limit and damaged == index + 1  # its time is unknown
                    assert is_next or (index - 1) // 4 * 4 < damaged <= index, (damaged, limit, index)
                else:
                    assert (max(values(new)) if kind == "values" else wal.WALReader(new).last_index) == index


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("damaged", "ends"), [([11], (1, 10)), ([10, 11], (1, 9)), ([9], (1, 8)), ([1], (5, 11)), ([1, 11], (5, 10))]
)
def test_ls_reports_a_damaged_point_and_shows_what_can_be_restored(memory, monkeypatch, damaged, ends):
    monkeypatch.setattr(replica_writer, "CHAIN_POINTS", 4)
    url, times = (memory / "replica").as_uri(), {}
    with wal.WAL.create(memory / "log") as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, log.path, wal.stores.DirectoryStore(memory / "replica"), None)
        for index in range(1, 12):  # 1, 5 and 9 are bases
            log.save(None, [Entry(index)])
            writer.copy()
            times[index] = writer.copied.time
    objects = sorted((memory / "replica" / "log").iterdir())
    for index in damaged:
        flip(objects[index], 10)
    code, output = run("ls", url, "--json")
    found = json.loads(output.splitlines()[-1])
    assert (code, found["last_index"]) == (1, ends[1]) and "checksum mismatch" in output
    assert [found["oldest_s"], found["appended_s"]] == [times[index] for index in ends]
    assert "newest restore point" in run("ls", url)[1]
    for index in found["first_index"], found["last_index"]:
        wal.restore(url, memory / str(index), to_index=index)
        assert wal.WALReader(memory / str(index)).last_index == index


def test_a_damaged_blob_does_not_block_the_points_before_it(memory, monkeypatch):
    monkeypatch.setattr(replica_writer, "CHAIN_POINTS", 4)
    store = HookedStore(objects := {})
    with wal.open(memory / "log") as log, replicator(log.path, store) as copier:
        for _ in range(14):
            log.append(b"value")
            copier.sync()
    objects[max(key for key in objects if key[0] == "blobs")] = b"damaged"
    wal.restore(store, memory / "new", to_index=6)
    assert max(values(memory / "new")) == 6
    with pytest.raises(wal.CorruptionError):
        wal.restore(store, memory / "latest")


@pytest.mark.linux("the boot id")
@pytest.mark.parametrize("kind", ["values", "wal"])
def test_damage_to_a_log_without_syncs_is_not_taken_for_its_end(memory, kind):
    with (wal.open if kind == "values" else wal.WAL.create)(memory / "log", sync=False) as log:
        for index in range(1, 21):
            log.append(b"x" * 1000) if kind == "values" else log.save(None, [Entry(index, b"x" * 1000)])
        flip(segments(log.path)[-1], 5500)
        for target in memory / "copy", (memory / "store").as_uri():
            assert run("copy", log.path, target)[0]
        with pytest.raises(wal.CorruptionError):
            replicator(log.path, MemoryStore()).close()


@pytest.mark.parametrize("offset", [2, -1])
def test_a_snapshot_that_is_damaged_after_its_upload_stays_in_the_replica(memory, offset):
    with wal.open_storage(memory / "log")[0] as storage, replicator(storage.path, store := MemoryStore()) as copier:
        storage.save_snap(snapshot := SnapshotData(5, b"state" * 10), CommitState(5))
        copier.sync()
        flip(next(storage.path.glob("*.snap")), offset)
        storage.save(CommitState(6), [Entry(6)])
    wal.restore(store, memory / "new")
    assert wal.Snapshotter(memory / "new").load() == snapshot


def test_a_damaged_position_does_not_replace_the_replicated_one(memory):
    with wal.open(memory / "log") as log, replicator(log.path, store := MemoryStore()) as copier:
        log.extend([b"value"] * 3)
        with wal.consumer(log.path, "reader") as consumer:
            consumer.commit(consumer.poll()[-1][0])
        copier.sync()
        (log.path / "consumers" / "reader").write_bytes(b"damaged")
    wal.restore(store, memory / "new")
    with wal.consumer(memory / "new", "reader") as consumer:
        assert consumer.position == 3


def test_a_migration_does_not_shorten_the_restore_to_an_earlier_time(memory, clock):
    store, times = HookedStore({}), {}
    with open_log(memory / "log") as log:
        for index in range(1, 17):
            log.append(bytes(SMALL // 2))
            upload_in_old_format(log.path, store)
            times[index] = clock.time()
        assert 1 < log.trim(8) <= 8
        replicator(log.path, store).close()
    wal.restore(store, memory / "new", to_time=times[8])
    assert list(values(memory / "new")) == list(range(1, 9))


@pytest.mark.parametrize("snapshots", [1, 3])
@pytest.mark.parametrize("tool", [shutil.copytree, copy_log])
def test_a_backup_that_is_copied_over_its_storage_is_not_ignored(memory, tool, snapshots):
    def work(count):
        with wal.open_storage(memory / "log")[0] as storage:
            for _ in range(count):
                index = storage.save(CommitState(wal.NEXT), [Entry(wal.NEXT)] * 3)[-1]
                storage.save_snap(snapshot := SnapshotData(index))
                storage.release(snapshot)
                storage.save(CommitState(wal.NEXT), [Entry(wal.NEXT)])

    work(2)
    tool(memory / "log", memory / "backup")
    work(snapshots)
    shutil.copytree(memory / "backup", memory / "log", dirs_exist_ok=True)
    with pytest.raises(wal.CorruptionError):
        wal.open_storage(memory / "log")
