"""A replica follows a storage through restarts of the replicator, and through snapshots that the log never adopted."""

import random
import time

import pytest

import wal
from support.histories import REGISTRIES, random_history, recover
from support.logs import SMALL, segments
from support.sample_logs import markers_anywhere
from wal import CommitState, Entry, SnapshotData
from wal.stores import MemoryStore


def write(storage, last, data):
    for index in range(storage.last_index + 1, last + 1):
        storage.save(CommitState(index), [Entry(index, b"%b %d" % (data, index))])


def restored(store, path):
    wal.restore(store, path)
    storage, recovered = wal.open_storage(path)
    storage.close()
    return recovered.snapshot, recovered.entries


@pytest.mark.proof
@pytest.mark.parametrize("classes", ["default", "opaque"])
def test_a_replicator_resumes_after_any_history(memory, packed, classes, effort):
    registry = REGISTRIES[classes]
    for seed in range(effort(quick=3, full=100, deep=1000)):
        path, store, chance = memory / str(seed), MemoryStore(), random.Random(seed)
        options = {"packed": packed, "segment_bytes": SMALL, "sync": False, "replace": seed % 2 == 0}
        with wal.open_storage(path, registry=registry, **options)[0] as storage:
            for _ in random_history(storage, seed, 60):
                if chance.random() < 0.3:
                    wal.Replicator(path, store).close()
        wal.Replicator(path, store).close()
        wal.restore(store, memory / f"{seed}.new")
        assert recover(memory / f"{seed}.new", registry) == recover(path, registry), seed


def test_a_replicator_resumes_in_a_segment_of_which_it_has_only_the_head(memory, packed):
    path, store = memory / "log", MemoryStore()
    with markers_anywhere(), wal.open_storage(path, packed=packed, retention=wal.Retention(snapshots=1))[0] as storage:
        with wal.Replicator(path, store) as replicator:
            replicator.sync()
            write(storage, 2, b"old")
            storage.save_snap(SnapshotData(2, b"two"))
            replicator.sync()
            storage.truncate_before(3)  # starts a segment
        write(storage, 4, b"new")
        storage.save_snap(SnapshotData(3, b"three"))
        storage.release(SnapshotData(3))
    assert len(segments(path)) == 1
    wal.Replicator(path, store).close()
    assert restored(store, memory / "new") == (SnapshotData(3, b"three"), [Entry(4, b"new 4")])


@pytest.fixture
def repaired(memory, packed):
    """A storage that a forced repair has cut to entry 7. It has a valid snapshot 5, and an orphaned snapshot 10."""
    path = memory / "log"
    with markers_anywhere(), wal.open_storage(path, packed=packed)[0] as storage:
        for index in 5, 10:
            write(storage, index, b"old")
            storage.save_snap(SnapshotData(index, b"old state"))
    (segment,) = segments(path)
    segment.write_bytes(segment.read_bytes().replace(b"old 8", b"bad 8"))
    wal.repair(path, force=True)
    return path


@pytest.mark.parametrize("index", [8, 10])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_an_orphaned_snapshot_does_not_hide_a_new_one(memory, repaired, index, is_restarted):
    store, snapshot = MemoryStore(), SnapshotData(index, b"new state")
    with wal.open_storage(repaired)[0] as storage, wal.Replicator(repaired, store) as replicator:
        replicator.sync()
        if is_restarted:
            replicator.close()
        write(storage, 11, b"new")
        storage.save_snap(snapshot)
        storage.truncate_before(11)
    if is_restarted:
        wal.Replicator(repaired, store).close()
    assert restored(store, memory / "new") == (snapshot, [Entry(11, b"new 11")])


@pytest.mark.parametrize("failovers", [1, 2])
@pytest.mark.parametrize("later", [[], [b"later"]])
def test_a_failover_does_not_move_a_point_in_time(memory, monkeypatch, failovers, later):
    store, now = MemoryStore(), time.time_ns()
    with wal.open(memory / "0") as log, wal.Replicator(memory / "0", store) as replicator:
        log.append(b"good")
        replicator.sync()
        with monkeypatch.context() as patch:
            patch.setattr("time.time_ns", lambda: now + 7200 * 10**9)
            log.append(b"bad")
    for number in range(1, failovers + 1):
        wal.restore(store, memory / str(number), take_over=True)
        with wal.open(memory / str(number)) as log, wal.Replicator(log.path, store), monkeypatch.context() as patch:
            patch.setattr("time.time_ns", lambda: now + 9000 * 10**9)
            log.extend(later if number == failovers else [])
    wal.restore(store, memory / "new", to_time=now / 1e9 + 3600)
    with wal.open(memory / "new") as log:
        assert list(log) == [(1, b"good")]
        assert log.append(b"next") == 2
