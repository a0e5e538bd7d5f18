"""What a log keeps for its replica, and what the replica keeps."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import SMALL
from support.replicas import Clock, open_log, replicator, values
from wal import CommitState, Entry, SnapshotData
from wal._backup.replication.points import BLOB_BITS
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal._remote.stores.memory import MemorySeries
from wal._values.log import Log
from wal.stores import MemoryStore


def state_of(path: Path) -> tuple[int, int]:
    """Return the first and the last number in a storage whose entries and snapshots count up."""
    storage, recovered = wal.open_storage(path)
    storage.close()
    numbers = [int(number) for number in recovered.snapshot.data.split()] if recovered.snapshot else [0]
    numbers += [int(entry.data) for entry in recovered.entries]
    assert numbers == list(range(numbers[-1] + 1))
    assert recovered.state == CommitState(numbers[-1])
    return numbers[-1], len(list(path.glob("*.snap")))


@pytest.mark.usefixtures("short_chains")
@BOTH_FORMATS
@pytest.mark.slow
def test_every_state_of_a_storage_can_be_restored(memory: Path, clock: Clock, effort: Callable[..., int]) -> None:
    """Whenever it was copied, by whichever replicator, and whatever it has released since."""
    for seed in range(effort(quick=2, full=50, deep=500)):
        chance, store, path = random.Random(seed), MemoryStore(), memory / str(seed)
        storage, _ = wal.open_storage(path, segment_bytes=SMALL, retention=wal.Retention(snapshots=1))
        copier: ReplicaWriter | None = None
        copied = []
        with storage:
            for index in range(1, 501):
                storage.save(CommitState(index), [Entry(index, b"%d" % index + b" " * 100)])
                if chance.random() < 0.05:
                    covered = index - chance.randrange(min(index, 5))
                    with suppress(wal.IndexOrderError):
                        storage.save_snap(SnapshotData(covered, b" ".join(b"%d" % i for i in range(covered + 1))))
                    storage.release(SnapshotData(index, b""))
                if chance.random() < 0.03:
                    copier = ReplicaWriter(OPERATING_SYSTEM, path, store, 200)
                if copier and chance.random() < 0.1:
                    copier.copy()
                    copied.append((index, clock.now))
                if chance.random() < 0.02:
                    copier = None
            ReplicaWriter(OPERATING_SYSTEM, path, store, 200).copy()
        for index, moment in copied[::2]:
            if moment >= clock.now - 200:
                for goal in {"to_index": index}, {"to_time": datetime.fromtimestamp(moment)}:
                    new = memory / f"{seed}-{index}-{next(iter(goal))}"
                    wal.restore(store, new, **goal)
                    assert state_of(new)[0] == index
        wal.restore(store, memory / f"{seed}-new")
        last, snapshots = state_of(memory / f"{seed}-new")
        assert last == 500
        assert snapshots < 10


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("is_restarted", [False, True])
@BOTH_FORMATS
def test_a_purge_while_nobody_copied_hides_no_state(memory: Path, is_restarted: bool) -> None:
    """What was between the last copy and the snapshot needs older segments than the log has now."""
    store, path = MemoryStore(), memory / "shop"
    storage, _ = wal.open_storage(path, segment_bytes=SMALL, retention=wal.Retention(snapshots=1))
    with storage:
        copier = ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        for index in range(1, 301):
            storage.save(CommitState(index), [Entry(index, b"%d" % index + b" " * 100)])
            if index == 100:
                copier.copy()
        storage.save_snap(SnapshotData(300, b" ".join(b"%d" % number for number in range(301))))
        storage.release(SnapshotData(300, b""))
        assert storage.first_index > 50
        if is_restarted:
            copier = ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        copier.copy()
    for index in range(100, 301, 25):
        wal.restore(store, memory / str(index), to_index=index)
        assert state_of(memory / str(index))[0] == index


def test_a_snapshot_of_what_was_not_copied_yet_is_left_out(tmp_path: Path) -> None:
    """A ``StateMachine`` would take it for a sign of lost events."""
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log:
        log.extend([b"a", b"b"])
        for index in (2, 3):
            wal.Snapshotter(path).save(SnapshotData(index, b"state"))
        with replicator(path, store):
            pass
    wal.restore(store, tmp_path / "new")
    assert wal.Snapshotter(tmp_path / "new").indexes() == [2]


@BOTH_FORMATS
def test_the_snapshot_that_is_needed_is_kept_however_old(memory: Path, clock: Clock) -> None:
    store, path = MemoryStore(), memory / "shop"
    storage, _ = wal.open_storage(path, segment_bytes=SMALL, retention=wal.Retention(snapshots=1))
    with storage:
        copier = ReplicaWriter(OPERATING_SYSTEM, path, store, 1)
        for index in range(1, 501):
            storage.save(CommitState(index), [Entry(index, b"%d" % index + b" " * 100)])
            if index in (100, 200):
                storage.save_snap(SnapshotData(index, b" ".join(b"%d" % number for number in range(index + 1))))
                storage.release(SnapshotData(index, b""))
            if index % 10 == 0:
                copier.copy()
    wal.restore(store, memory / "new")
    assert state_of(memory / "new")[0] == 500
    assert not (memory / "new" / f"{0:016x}-{0:016x}.wal").exists()


@BOTH_FORMATS
def test_a_snapshot_from_another_node_is_copied_before_its_marker(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "node"
    storage, _ = wal.open_storage(path, replace=True)
    with storage, replicator(path, store):
        storage.save(CommitState(1), [Entry(1)])
        storage.save_snap(SnapshotData(1000, b"state"), CommitState(1000))
        storage.save_entry([Entry(1001)])
    wal.restore(store, tmp_path / "new")
    storage, recovered = wal.open_storage(tmp_path / "new")
    storage.close()
    assert recovered.snapshot == SnapshotData(1000, b"state")
    assert recovered.entries == [Entry(1001)]


def test_nothing_is_purged_before_it_was_copied(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log:
        with replicator(path, store):
            log.extend([b"copied"] * 10)
        for _ in range(100):
            log.append(bytes(200))
        assert log.trim(100) == 1
        with replicator(path, store) as copier:
            copier.sync()
            assert 80 < log.trim(100) <= 100
    wal.restore(store, tmp_path / "new", to_index=5, split_save=True)
    assert values(tmp_path / "new") == dict.fromkeys(range(1, 6), b"copied")


def test_a_log_waits_for_its_copy_although_the_store_never_answered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise wal.StoreUnavailableError("no answer")

    store, path = MemoryStore(), tmp_path / "events"
    store.timeout_s = 0.0
    with open_log(path) as log:
        with monkeypatch.context() as outage:
            outage.setattr(MemorySeries, "numbers", fail)
            copier = replicator(path, store)
            log.append(b"first")
            for _ in range(5):
                log.append(bytes(SMALL))
            assert log.trim(5) == 1
        copier.sync()
        copier.close()
        assert log.trim(5) > 1
        with wal.open(store := MemoryStore("other")), pytest.raises(wal.WALExistsError):
            replicator(path, store)
        assert len(list(path.glob("copied-*"))) == 1  # this one will never be copied there
    wal.restore(copier._store, tmp_path / "new")
    assert values(tmp_path / "new")[1] == b"first"


def test_a_log_waits_for_all_its_copies(tmp_path: Path) -> None:
    fast, slow, path = MemoryStore("fast"), MemoryStore("slow"), tmp_path / "events"
    with open_log(path) as log, replicator(path, fast) as first:
        log.append(b"first")
        with replicator(path, slow) as second:
            second.sync()
            for _ in range(5):
                log.append(bytes(SMALL))
            first.sync()
            assert log.trim(5) == 1
        assert log.trim(5) > 1
    wal.restore(slow, tmp_path / "new")
    assert values(tmp_path / "new")[1] == b"first"


def test_a_restored_log_waits_for_its_copy(tmp_path: Path) -> None:
    """Otherwise, it could remove what its copy needs to be continued."""
    store, path, new = MemoryStore(), tmp_path / "events", tmp_path / "new"
    with open_log(path) as log, replicator(path, store):
        log.extend([b"a", b"b"])
    wal.restore(store, new, take_over=True)
    with open_log(new) as log:
        for _ in range(5):
            log.append(bytes(SMALL))
        assert log.trim(5) == 1
        with replicator(new, store):
            pass
        assert log.trim(5) > 1
    wal.restore(store, tmp_path / "part", to_index=1, split_save=True)
    assert not list((tmp_path / "part").glob("copied-*"))  # this one has another history now


@pytest.mark.slow
def test_old_files_are_removed_from_the_copy(tmp_path: Path, clock: Clock) -> None:
    store, path, known = MemoryStore(), tmp_path / "events", []
    with open_log(path) as log, replicator(path, store, keep_s=300) as copier:
        for index in range(1, 1001):
            log.append(bytes(200))
            if index % 10 == 0:
                copier.sync()
                known.append((index, log.first_index, clock.now))
            if index % 100 == 0:
                log.trim(index - 50)
    assert min(store.series("blobs").numbers()) >> BLOB_BITS > 50
    limit = clock.now - 300
    for index, first, moment in known:
        if moment > limit:
            new = tmp_path / str(index)
            wal.restore(store, new, to_time=datetime.fromtimestamp(moment))
            restored = wal.open(new, "r")
            assert restored.last_index == index
            assert restored.first_index <= first
    with pytest.raises(wal.CompactedError):
        wal.restore(store, tmp_path / "new", to_index=5)


@pytest.mark.slow
def test_each_state_that_is_restored_can_be_opened(memory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also one from before the time that is kept. It has no snapshot any more, and lacks its first events."""
    monkeypatch.setattr("wal._machine.machine.Log", partial(Log, segment_bytes=SMALL))
    store, path, restored = MemoryStore(), memory / "count", []

    def count(state: int, event: bytes) -> int:
        return state + 1

    with (
        wal.StateMachine(path, count, 0, snapshot_every=15, keep_events=False) as machine,
        replicator(path, store, keep_s=0) as copier,
    ):
        for _ in range(150):
            machine.update(bytes(250))
            copier.sync()
    for index in range(1, 151, 5):
        with suppress(wal.CompactedError):
            wal.restore(store, memory / str(index), to_index=index)
            with wal.StateMachine(memory / str(index), count, 0) as machine:
                assert machine.state == index
            restored.append(index)
    assert 1 < len(restored) < 30


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_forward_clock_jump_expires_nothing(memory, clock, is_restarted):
    store, path = MemoryStore(), memory / "events"
    with open_log(path) as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, path, store, 86400)
        for index in range(1, 21):
            if index == 10:
                clock.jumped = 8 * 86400
                clock.now += clock.jumped
                if is_restarted:
                    writer = ReplicaWriter(OPERATING_SYSTEM, path, store, 86400)
            log.append(bytes(SMALL))
            writer.copy()
            log.trim(index)
    wal.restore(store, memory / "new", to_index=1)
    assert list(values(memory / "new")) == [1]


def test_a_file_with_the_former_identity_is_replaced(memory):
    store, path = MemoryStore(), memory / "events"
    store.place = "db sslpassword=secret"
    with open_log(path) as log:
        replicator(path, store).close()
        for _ in range(5):
            log.append(bytes(SMALL))
        assert log.trim(5) == 1
        store.place, store._former_identity = "db host=east", store.place
        replicator(path, store).close()
        assert log.trim(5) == 5
    (file,) = path.glob("copied-*")
    assert file.read_text().endswith(".wal db host=east")


def test_a_time_before_every_retained_value_is_refused(memory, clock):
    store, path, moment = MemoryStore(), memory / "events", clock.time()
    with Log(path, None, segment_bytes=SMALL) as log:
        for _ in range(40):
            log.append(bytes(900))
        assert log.trim(15) > 1
        ReplicaWriter(OPERATING_SYSTEM, path, store, None).copy()
    with pytest.raises(wal.CompactedError):
        wal.restore(store, memory / "restored", to_time=moment)
    assert not (memory / "restored").exists()
