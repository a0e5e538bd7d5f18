"""Restoring a replica, whole or to a point in time."""

from __future__ import annotations

import itertools
from datetime import datetime
from pathlib import Path

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import SMALL, segments
from support.replicas import Clock, open_log, replicator, values
from wal import CommitState, Entry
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


def used(segment: Path) -> bytes:
    """Return a segment without the zeros and the footer after its last save."""
    reader = wal.inspect(segment.parent)
    return segment.read_bytes()[: next(found.bytes for found in reader.segments if found.path == segment)]


def assert_same_bytes(log: Path, restored: Path) -> None:
    assert [segment.name for segment in segments(log)] == [segment.name for segment in segments(restored)]
    assert list(map(used, segments(log))) == list(map(used, segments(restored)))


@pytest.mark.one_quick_case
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


@BOTH_FORMATS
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
        wal.restore(store, new, to_index=index, split_save=True)
        assert values(new) == {number: value for number, value in everything.items() if number <= index}
        with wal.open(new) as log:
            assert log.append(b"") == index + 1
    with pytest.raises(wal.UnavailableError, match="ends with index 22"):
        wal.restore(store, tmp_path / "new", to_index=23)
    assert not (tmp_path / "new").exists()


@BOTH_FORMATS
def test_replaced_entries_come_back_as_they_were(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "log"
    with wal.WAL.create(path, replace=True) as log, replicator(path, store):
        log.save(CommitState(2), [Entry(index, b"old") for index in range(1, 6)])
        log.save(CommitState(3), [Entry(index, b"new") for index in range(3, 9)])
    for index, expected in ((4, [b"old"] * 4), (6, [b"old"] * 2 + [b"new"] * 4)):
        wal.restore(store, tmp_path / str(index), to_index=index, split_save=True)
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


@pytest.mark.slow(everywhere=True)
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


@pytest.mark.slow(everywhere=True)
@pytest.mark.usefixtures("short_chains")
@BOTH_FORMATS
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
