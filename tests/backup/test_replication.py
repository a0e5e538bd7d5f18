"""A copy of a local log in a store, and back."""

from __future__ import annotations

import itertools
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import wal
from support.commands import run
from support.faults import FaultyFileSystem
from support.logs import HANG, SMALL, segments
from support.unreliable import UnreliableStore
from wal import CommitState, Entry, SnapshotData
from wal._backup.replica import KIND, CopiedSegment, Piece, ReplicaReader
from wal._backup.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal._log.log import Log
from wal._remote.store import MemorySeries, SubStore
from wal._remote.values import ValueWriter
from wal.stores import DirectoryStore, MemoryStore, Store

_names = (f"copy-{number}" for number in itertools.count())


@pytest.fixture(params=["memory", "directory", "s3"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Store:
    if request.param == "memory":
        return MemoryStore()
    if request.param == "directory":
        return DirectoryStore(tmp_path / "store")
    made: Store = request.getfixturevalue("s3").store(next(_names))
    return made


def open_log(path: Path) -> Log[bytes]:
    return Log(path, None, segment_bytes=SMALL)


def values(path: Path) -> dict[int, bytes]:
    return dict(wal.open(path, "r").read())


def replicator(path: Path, store: Store, **options: Any) -> wal.Replicator:
    """Return a replicator that copies when it is told to."""
    return wal.Replicator(path, store, interval_s=HANG, **options)


def used(segment: Path) -> bytes:
    """Return a segment without the zeros and the footer after its last save."""
    reader = wal.inspect(segment.parent)
    return segment.read_bytes()[: next(found.bytes for found in reader.segments if found.path == segment)]


def assert_same_bytes(log: Path, restored: Path) -> None:
    assert [segment.name for segment in segments(log)] == [segment.name for segment in segments(restored)]
    assert list(map(used, segments(log))) == list(map(used, segments(restored)))


class Clock:
    """Replaces the module ``time``, and goes on by a second with each look."""

    now = 1e9
    jumped = 0.0

    def time(self) -> float:
        self.now += 1
        return self.now

    def monotonic(self) -> float:
        return self.now - self.jumped

    def time_ns(self) -> int:
        return int(self.time()) * 10**9


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr("wal._backup.replica_writer.time", clock)
    monkeypatch.setattr("wal._engine.expiry.time", clock)
    monkeypatch.setattr("wal._log.local.shared_writer.time.time_ns", clock.time_ns)
    return clock


# ------------------------------------------------------------------------------------------- copy and restore


def test_what_is_restored_is_the_log_byte_for_byte(tmp_path: Path, store: Store) -> None:
    path = tmp_path / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        for number in range(1, 201):
            log.append(b"value %d" % number * 10)
            if number % 7 == 0:
                copier.sync()
        log.extend([bytes(size) for size in range(0, 5000, 100)])
    wal.restore(store, tmp_path / "new" / "events")
    assert len(segments(path)) > 5
    assert_same_bytes(path, tmp_path / "new" / "events")
    with wal.open(tmp_path / "new" / "events") as log:
        assert dict(log) == values(path)
        assert log.append(b"more") == 251


def test_a_log_of_the_consensus_api_is_copied(tmp_path: Path) -> None:
    """Nothing on disk says whether its last save is durable. It must be copied anyway."""
    store, path = MemoryStore(), tmp_path / "log"
    with wal.WAL.create(path, b"node", segment_bytes=SMALL) as log, replicator(path, store) as copier:
        for index in range(1, 101):
            log.save(CommitState(index), [Entry(index, bytes(100))])
            copier.sync()
        wal.restore(store, tmp_path / "new")
        assert wal.verify(tmp_path / "new").records == wal.verify(path).records
    assert_same_bytes(path, tmp_path / "new")
    log, metadata, state, entries = wal.read_wal(tmp_path / "new")
    log.close()
    assert (metadata, state, len(entries)) == (b"node", CommitState(100), 100)


def test_every_index_can_be_restored(tmp_path: Path) -> None:
    """Also one in the middle of a save, and of a save that has several batches."""
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log, replicator(path, store):
        for count in (1, 4, 9, 1, 7):
            log.extend([b"%d" % count * 50] * count)
    everything = values(path)
    for index in range(len(everything) + 1):
        new = tmp_path / str(index)
        wal.restore(store, new, to_index=index)
        assert values(new) == {number: value for number, value in everything.items() if number <= index}
        with wal.open(new) as log:
            assert log.append(b"") == index + 1
    with pytest.raises(wal.UnavailableError, match="ends with index 22"):
        wal.restore(store, tmp_path / "new", to_index=23)
    assert not (tmp_path / "new").exists()


def test_replaced_entries_come_back_as_they_were(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "log"
    with wal.WAL.create(path) as log, replicator(path, store):
        log.save(CommitState(2), [Entry(index, b"old") for index in range(1, 6)])
        log.save(CommitState(3), [Entry(index, b"new") for index in range(3, 9)])
    for index, expected in ((4, [b"old"] * 4), (6, [b"old"] * 2 + [b"new"] * 4)):
        wal.restore(store, tmp_path / str(index), to_index=index)
        assert [entry.data for entry in wal.WALReader(tmp_path / str(index)).read_all().entries] == expected


def test_every_time_can_be_restored(tmp_path: Path, clock: Clock) -> None:
    """Of a log of ``open`` also times when nobody copied it."""
    store, path, times = MemoryStore(), tmp_path / "events", []
    with open_log(path) as log:
        for index in range(1, 101):
            log.append(bytes(200))
            times.append((index, clock.now))
        with replicator(path, store):
            pass
    for index, moment in times[::9]:
        wal.restore(store, tmp_path / str(index), to_time=datetime.fromtimestamp(moment))
        assert wal.open(tmp_path / str(index), "r").last_index == index


@pytest.mark.parametrize("wrong", [range(30, 31), range(30, 45)])
def test_a_clock_that_was_ahead_for_a_while_hides_nothing(tmp_path: Path, clock: Clock, wrong: range) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        for index in range(1, 101):
            clock.now += 86400 * (index in wrong)
            log.append(bytes(200))
            clock.now -= 86400 * (index in wrong)
            if index == 80:
                moment = clock.now
            copier.sync()
    wal.restore(store, tmp_path / "new", to_time=datetime.fromtimestamp(moment))
    assert wal.open(tmp_path / "new", "r").last_index == 80


@pytest.fixture(params=[None, 5])
def most_pieces(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Pieces are merged only when a segment is complete, or after every few."""
    if request.param:
        monkeypatch.setattr("wal._backup.replica_writer.MAX_PIECES", request.param)


@pytest.mark.usefixtures("most_pieces")
def test_every_copy_of_a_consensus_log_can_be_restored(tmp_path: Path, clock: Clock) -> None:
    store, path, times = MemoryStore(), tmp_path / "log", []
    with wal.WAL.create(path, segment_bytes=SMALL) as log, replicator(path, store) as copier:
        for index in range(1, 101):
            log.save_entry([Entry(index, bytes(200))])
            copier.sync()
            times.append((index, clock.now))
    for index, moment in times[::9]:
        wal.restore(store, tmp_path / str(index), to_time=datetime.fromtimestamp(moment))
        assert wal.WALReader(tmp_path / str(index)).last_index == index
    with pytest.raises(wal.CompactedError):
        wal.restore(store, tmp_path / "new", to_time=datetime.fromtimestamp(1e9))


# --------------------------------------------------------------------------------------- snapshots and purging


def state_of(path: Path) -> tuple[int, int]:
    """Return the first and the last number in a storage whose entries and snapshots count up."""
    storage, recovered = wal.open_storage(path)
    storage.close()
    numbers = [int(number) for number in recovered.snapshot.data.split()] if recovered.snapshot else [0]
    numbers += [int(entry.data) for entry in recovered.entries]
    assert numbers == list(range(numbers[-1] + 1))
    assert recovered.state == CommitState(numbers[-1])
    return numbers[-1], len(list(path.glob("*.snap")))


@pytest.mark.usefixtures("most_pieces")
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


@pytest.mark.parametrize("is_restarted", [False, True])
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


def test_a_snapshot_from_another_node_is_copied_before_its_marker(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "node"
    storage, _ = wal.open_storage(path)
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
    wal.restore(store, tmp_path / "new", to_index=5)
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
    wal.restore(store, new)
    with open_log(new) as log:
        for _ in range(5):
            log.append(bytes(SMALL))
        assert log.trim(5) == 1
        with replicator(new, store):
            pass
        assert log.trim(5) > 1
    wal.restore(store, tmp_path / "part", to_index=1)
    assert not list((tmp_path / "part").glob("copied-*"))  # this one has another history now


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
    assert store.series("merged/log").read(3) is None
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


def test_each_state_that_is_restored_can_be_opened(memory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also one from before the time that is kept. It has no snapshot any more, and lacks its first events."""
    monkeypatch.setattr("wal._log.state_machine.machine.Log", partial(Log, segment_bytes=SMALL))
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


# --------------------------------------------------------------------------------------------------- histories


def test_two_histories_do_not_mix(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        log.extend([b"a", b"b", b"c"])
        copier.sync()
        wal.restore(store, tmp_path / "all")
        wal.restore(store, tmp_path / "part", to_index=2)
        for other in ("part", "other"):
            with wal.open(tmp_path / other) as changed:
                changed.extend([b"x"] * 100)
            with pytest.raises(wal.WALExistsError, match="Replicate it to a new location"):
                replicator(tmp_path / other, store)
        log.append(b"d")
        copier.sync()  # the failed attempts have not stopped it
    with wal.open(tmp_path / "all") as log:
        log.append(b"e")
    with pytest.raises(wal.WALExistsError):
        replicator(tmp_path / "all", store)
    wal.restore(store, tmp_path / "again")
    assert list(values(tmp_path / "again").values()) == [b"a", b"b", b"c", b"d"]


def test_a_restored_log_continues_its_copy(tmp_path: Path) -> None:
    """If the old machine comes back, it cannot write to the copy any more."""
    store, old, new = MemoryStore(), tmp_path / "old", tmp_path / "new"
    with open_log(old) as log:
        first = replicator(old, store)
        log.extend([b"a", b"b"])
        first.sync()
        wal.restore(store, new)
        with wal.open(new) as restored, replicator(new, store):
            restored.append(b"c")
        log.append(b"lost")
        with pytest.raises(wal.FencedError):
            first.sync()
        with pytest.raises(wal.FencedError):
            first.close()
        with pytest.raises(wal.WALExistsError):
            replicator(old, store)
    wal.restore(store, tmp_path / "again")
    assert list(values(tmp_path / "again").values()) == [b"a", b"b", b"c"]


def test_a_log_with_another_history_does_not_disturb_its_copy(tmp_path: Path) -> None:
    """Also if only one of the two logs of the copy shows that."""
    store, old, new = MemoryStore(), tmp_path / "old", tmp_path / "new"
    with open_log(old) as log, suppress(wal.FencedError), replicator(old, store) as copier:
        log.extend([b"a", b"b"])
        copier.sync()
        wal.restore(store, new)
        with open_log(new) as restored, replicator(new, store) as right:
            restored.append(bytes(SMALL))
            restored.append(b"in a new segment, which is merged at once")
            right.sync()
            for _ in range(2):
                with pytest.raises(wal.WALExistsError):
                    replicator(old, store)
            restored.append(b"c")
            right.sync()


def test_after_an_error_nobody_takes_the_copy_back(tmp_path: Path) -> None:
    """Even if both processes have the same id and host name, as in containers."""
    store, path = MemoryStore(), tmp_path / "events"
    with wal.open(path):
        first = ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        again = ReplicaWriter(OPERATING_SYSTEM, path, store, None, first.owner)
        ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        with pytest.raises(wal.FencedError):
            ReplicaWriter(OPERATING_SYSTEM, path, store, None, again.owner)


def test_of_two_replicators_that_start_at_the_same_time_one_survives(tmp_path: Path) -> None:
    """Each of them may have taken over one of the two logs of the copy."""
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log:
        copier = ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        late = ValueWriter(SubStore(store, "merged"), KIND)
        log.extend([bytes(SMALL)] * 3)
        with pytest.raises(wal.StoreUnavailableError, match="but not the replica"):
            copier.copy()
        ReplicaWriter(OPERATING_SYSTEM, path, store, None, copier.owner).copy()
        with pytest.raises(wal.FencedError):
            late.commit([b"late"])
    wal.restore(store, tmp_path / "new")
    assert values(tmp_path / "new") == values(path)


def test_a_new_log_in_the_same_directory_is_noticed(tmp_path: Path) -> None:
    """Nothing of it can be added to the copy. So ``sync`` must not return."""
    path = tmp_path / "events"
    for count in (1, 10, 50):
        store = MemoryStore()
        with wal.open(path) as log:
            log.extend([b"old"] * 10)
        copier = replicator(path, store)
        copier.sync()
        shutil.rmtree(path)
        with wal.open(path) as log:
            for _ in range(count):
                log.append(b"new")
            with pytest.raises(wal.WALExistsError, match="Replicate it to a new location"):
                copier.sync()
            with pytest.raises(wal.WALExistsError):
                copier.close()
        shutil.rmtree(path)


def test_a_store_with_something_else_is_left_alone(tmp_path: Path) -> None:
    store = MemoryStore()
    with wal.open(tmp_path / "events"), wal.open_storage(store)[0] as storage:
        with pytest.raises(wal.WALExistsError, match="there is a storage here"):
            replicator(tmp_path / "events", store)
        with pytest.raises(wal.WALExistsError, match="there is a storage here"):
            wal.restore(store, tmp_path / "new")
        storage.save_entry([Entry(1)])
    with pytest.raises(wal.WALNotFoundError):
        wal.restore(MemoryStore(), tmp_path / "new")
    with pytest.raises(wal.WALNotFoundError):
        replicator(tmp_path / "nowhere", MemoryStore())
    assert sorted(os.listdir(tmp_path)) == ["events"]


# ----------------------------------------------------------------------------------------------------- failures


def test_what_the_store_has_lost_is_reported(tmp_path: Path) -> None:
    """Also one flipped bit. Only the very last object can be lost without a trace."""
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        for _ in range(60):
            log.append(bytes(200))
            copier.sync()
    everything, last = values(path), max(store.series("log").numbers())
    for series in ("merged/log", "log"):
        objects = store.series(series)
        for number in list(objects.numbers()):
            data = objects.read(number)
            assert data is not None
            for damaged in (None, bytes([data[0] ^ 1]) + data[1:]):
                objects.delete([number])
                if damaged is not None:
                    objects.create(number, damaged)
                try:
                    wal.restore(store, tmp_path / "new")
                except wal.CorruptionError as error:
                    assert series in str(error)
                    assert str(number) in str(error)
                    assert sorted(os.listdir(tmp_path)) == ["events"]
                else:
                    assert (series, number) == ("log", last) or values(tmp_path / "new") == everything
                    subprocess.run(["rm", "-r", tmp_path / "new"], check=True)
            objects.delete([number])
            objects.create(number, data)


def test_damage_does_not_replace_what_was_copied(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log:
        copier = ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        log.append(b"value")
        copier.copy()
        segment = segments(path)[0]
        segment.write_bytes(segment.read_bytes().replace(b"value", b"valve"))
        log.append(bytes(SMALL))
        log.append(b"in another segment")
        copier.copy()
    wal.restore(store, tmp_path / "new")
    assert values(tmp_path / "new")[1] == b"value"


def test_a_copy_with_a_gap_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All objects have checksums, and so has the log itself."""
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log, replicator(path, store):
        for _ in range(50):
            log.append(bytes(200))
    read = ReplicaReader.pieces

    def read_less(self: ReplicaReader, includes: Callable[[CopiedSegment], bool], progress) -> Iterator[Piece]:
        for piece in read(self, includes):
            yield piece._replace(records=piece.records[:-8])

    monkeypatch.setattr(ReplicaReader, "pieces", read_less)
    with pytest.raises(wal.CorruptionError, match="does not continue"):
        wal.restore(store, tmp_path / "new")


def test_nothing_is_overwritten(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with wal.open(path) as log, replicator(path, store):
        log.append(b"a")
    with pytest.raises(wal.WALExistsError):
        wal.restore(store, path)
    (tmp_path / "empty").mkdir()
    wal.restore(store, tmp_path / "empty")
    assert values(path) == values(tmp_path / "empty")


@pytest.mark.parametrize("call", ["fdatasync", "fsync"])
def test_nothing_is_copied_before_it_is_synced(tmp_path: Path, call: str) -> None:
    """Neither a save, nor a segment whose name may not be durable."""

    def fail(fd: int) -> None:
        raise OSError("the disk is broken")

    store, disk = MemoryStore(), FaultyFileSystem()
    setattr(disk, call, fail)
    with wal.WAL.create(tmp_path / "log", b"metadata") as log:
        copier = ReplicaWriter(disk, tmp_path / "log", store, None)
        log.save_entry([Entry(1, b"value")])
        with pytest.raises(OSError, match="broken"):
            copier.copy()
    for series in "log", "merged/log":
        copied = b"".join(data for _, data in store.series(series).objects(1))
        assert b"value" not in copied
        assert b"metadata" not in copied


class Small(MemoryStore):
    """A store of small objects that refuses to create more than so many."""

    requests = sys.maxsize

    def series(self, name: str) -> Any:
        series: Any = super().series(name)
        series.max_bytes = 40_000
        series.create = lambda number, data, after=b"": self._create(series, number, data, after)
        return series

    def _create(self, series: MemorySeries, number: int, data: bytes, after: bytes) -> bool:
        assert len(data) <= series.max_bytes
        if self.requests == 0:
            raise wal.StoreRefusedError("the machine has died")
        self.requests -= 1
        return MemorySeries.create(series, number, data, after)


def test_a_store_may_accept_only_small_objects(memory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._backup.replica_writer.MAX_PIECES", 3)
    store, path = Small(), memory / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        for _ in range(150):
            log.append(bytes(SMALL))
        copier.sync()
        log.append(bytes(500_000))
    wal.restore(store, memory / "new")
    assert values(memory / "new") == values(path)


def test_histories_that_differ_only_in_merged_pieces_do_not_mix(tmp_path: Path) -> None:
    store = Small()
    for value in (b"a", b"b"):
        with wal.open(tmp_path / value.decode()) as log:
            log.extend([value, bytes(100_000)])
    ReplicaWriter(OPERATING_SYSTEM, tmp_path / "a", store, None).copy()
    assert len(list(store.series("merged/log").numbers())) > 2
    with pytest.raises(wal.WALExistsError):
        replicator(tmp_path / "b", store)
    ReplicaWriter(OPERATING_SYSTEM, tmp_path / "a", store, None).copy()


def test_the_copy_of_a_backlog_that_was_interrupted_can_be_continued(tmp_path: Path) -> None:
    """Whatever was uploaded when the machine died: the copy ends with a complete save, and so does the restored log."""
    store, path = Small(), tmp_path / "events"
    with wal.open(path) as log:
        log.append(b"a")
        ReplicaWriter(OPERATING_SYSTEM, path, store, None).copy()
        log.append(bytes(100_000))
        for requests in itertools.count(1):
            store.requests = requests
            with suppress(wal.StoreRefusedError):
                ReplicaWriter(OPERATING_SYSTEM, path, store, None).copy()
                break
            new = tmp_path / str(requests)
            store.requests = sys.maxsize
            wal.restore(store, new)
            assert values(new) == {1: b"a"}
            ReplicaWriter(OPERATING_SYSTEM, new, store, None)
    assert requests > 5
    wal.restore(store, tmp_path / "new")
    assert values(tmp_path / "new") == values(path)


def test_a_busy_log_can_be_restored(memory: Path) -> None:
    """Even if each request takes so long that the next checkpoint is there before its answer."""
    store, path = MemoryStore(), memory / "events"
    with open_log(path) as log:
        copier = ReplicaWriter(OPERATING_SYSTEM, path, store, None)

        class Slow(MemoryStore):
            def series(self, name: str) -> Any:
                return SlowSeries(store.series(name))

        class SlowSeries(MemorySeries):
            def __init__(self, series: MemorySeries) -> None:
                self._series = series

            def numbers(self, start: int = 1) -> Iterator[int]:
                return self._series.numbers(start)

            def read(self, number: int) -> bytes | None:
                assert log.last_index < 500, "restoring starts again and again"
                log.append(bytes(SMALL))
                copier.copy()
                return self._series.read(number)

        log.extend([bytes(SMALL)] * 5)
        copier.copy()
        wal.restore(Slow(), memory / "new")
    assert len(values(memory / "new")) >= 5


def test_it_continues_after_an_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It can also be started during one."""

    def fail(*_: object) -> None:
        raise wal.StoreUnavailableError("no answer")

    store, path = MemoryStore(), tmp_path / "events"
    store.timeout_s = 0.0
    with wal.open(path) as log:
        for number in range(3):
            with monkeypatch.context() as outage:
                if number != 1:
                    outage.setattr(MemorySeries, "create", fail)
                copier = wal.Replicator(path, store, interval_s=0.001)
                log.append(b"before")
                outage.setattr(MemorySeries, "create", fail)
                log.append(b"during")
                with pytest.raises(wal.StoreUnavailableError):
                    copier.sync()
            log.append(b"after")
            copier.close()
    assert "wal-replicator" not in {thread.name for thread in threading.enumerate()}
    wal.restore(store, tmp_path / "new")
    assert values(tmp_path / "new") == values(path)
    with pytest.raises(wal.WALClosedError):
        copier.sync()


class Chaos:
    """
    A log is written and trimmed, and copied to a store whose requests fail. Each replicator dies at some time, or is
    replaced and does not notice.
    """

    def __init__(self, path: Path, seed: int) -> None:
        self.path = path
        self.memory = MemoryStore()
        self.store = UnreliableStore(self.memory, seed)
        self.random = random.Random(seed)
        self.copiers = 0

    def run(self, steps: int) -> None:
        copier: ReplicaWriter | None = None
        replaced: ReplicaWriter | None = None
        with open_log(self.path) as log:
            for _ in range(steps):
                log.extend([bytes(self.random.randrange(300))] * self.random.randrange(1, 4))
                luck = self.random.random()
                if luck < 0.05:
                    log.trim(self.random.randrange(1, log.last_index + 2))
                if luck > 0.5:
                    copier = self.copy(copier)
                if luck > 0.9:
                    copier, replaced = None, copier
                if replaced and luck > 0.7:
                    replaced = self.copy(replaced)
                self.store.carry_out_a_late_request()
            while (copier := self.copy(copier)) is None:
                pass

    def copy(self, copier: ReplicaWriter | None) -> ReplicaWriter | None:
        with suppress(wal.StoreUnavailableError, wal.FencedError, wal.WALNotFoundError):
            if copier is None:
                copier = ReplicaWriter(OPERATING_SYSTEM, self.path, self.store, None)
                self.copiers += 1
            copier.copy()
            return copier
        return None


@pytest.mark.usefixtures("most_pieces")
def test_a_failing_store_and_killed_replicators_lose_nothing(
    tmp_path: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    for seed in range(effort(quick=1, full=50, deep=500)):
        chaos = Chaos(tmp_path / str(seed), seed)
        chaos.run(150)
        wal.restore(chaos.memory, tmp_path / f"{seed}-new")
        expected, found = values(chaos.path), values(tmp_path / f"{seed}-new")
        assert expected.items() <= found.items()
        assert max(found) == max(expected)
        count(replicators=chaos.copiers)


# ------------------------------------------------------------------------------------------------- command line


@pytest.fixture
def commands() -> Iterator[list[subprocess.Popen[str]]]:
    started: list[subprocess.Popen[str]] = []
    yield started
    for command in started:
        command.kill()
        command.communicate()


def test_a_killed_command_continues_where_it_was(tmp_path: Path, commands: list[subprocess.Popen[str]]) -> None:
    path, url = tmp_path / "events", f"file://{tmp_path}/copy"
    program = [sys.executable, "-m", "wal", "replicate", str(path), url, "--interval", "0.01"]
    with open_log(path) as log:
        log.append(b"first")
        for sent in (signal.SIGKILL, signal.SIGINT):
            commands.append(subprocess.Popen(program, stderr=subprocess.PIPE, text=True))
            last = segments(path)[-1].name
            while not (copied := [file.read_text() for file in path.glob("copied-*")]) or copied[0] <= last:
                log.append(bytes(200))
                time.sleep(0.002)  # a writer without a pause would get far ahead
                if copied:
                    log.trim(log.last_index - 5)
            commands[-1].send_signal(sent)
            assert commands[-1].wait(HANG) == (130 if sent == signal.SIGINT else -sent)
    assert run("restore", url, tmp_path / "new")[0] == 0
    assert max(values(tmp_path / "new")) == max(values(path))
    assert run("restore", url, tmp_path / "new")[0] == 3
    assert run("restore", url, tmp_path / "second", "--to-index", "2")[0] == 0
    assert values(tmp_path / "second") == {1: b"first", 2: bytes(200)}
