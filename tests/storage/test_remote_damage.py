"""A remote storage with damaged, missing, or outdated objects."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

import wal
from wal import CommitState, Entry, SnapshotData
from wal._remote.objects import LogObject
from wal._segments.format.truncation import Truncation, encode_truncation
from wal.stores import DirectoryStore, MemoryStore


def entries(first, last):
    return [Entry(index, b"%d" % index) for index in range(first, last + 1)]


def damaged_store(directory: Path) -> Path:
    """Create a storage with two owners, saves, and a snapshot. Return the directory of its log."""
    for first in (1, 11):
        with wal.open_storage(DirectoryStore(directory), b"node")[0] as storage:
            for index in range(first, first + 10):
                storage.save(CommitState(index), entries(index, index))
            if first == 1:
                storage.save_snap(SnapshotData(5, b"state"))
    return directory / "log"


@pytest.mark.slow
def test_every_damaged_byte_is_noticed(memory: Path, effort: Callable[..., int]) -> None:
    log = damaged_store(memory)
    recovered = wal.open_reader(DirectoryStore(memory)).read_all()
    assert recovered.entries == entries(6, 20)
    for file in sorted(log.iterdir()):
        content = file.read_bytes()
        places = range(0, len(content), effort(quick=7, full=1, deep=1))
        flipped = [
            content[:place] + bytes([content[place] ^ 1 << place % 8]) + content[place + 1 :] for place in places
        ]
        for damaged in [b"", bytes(4), bytes(len(content)), content[:-1], *flipped]:
            file.write_bytes(damaged)
            try:
                assert wal.open_reader(DirectoryStore(memory)).read_all() == recovered
            except wal.CorruptionError as error:
                assert error.path.name == str(int(file.name))
        file.write_bytes(content)


def test_every_missing_object_is_noticed(memory: Path) -> None:
    log = damaged_store(memory)
    recovered = wal.open_reader(DirectoryStore(memory)).read_all()
    *files, last = sorted(log.iterdir())  # nobody can notice that the last one is missing
    for file in files:
        content = file.read_bytes()
        file.unlink()
        try:
            assert wal.open_reader(DirectoryStore(memory)).read_all() == recovered
        except wal.CorruptionError as error:
            assert error.path.name == str(int(file.name))
        file.write_bytes(content)
    last.unlink()
    assert wal.open_reader(DirectoryStore(memory)).read_all().entries == entries(6, 19)


def test_a_store_from_an_old_backup_is_noticed() -> None:
    store = MemoryStore()
    wal.open_storage(store)[0].close()
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(entries(1, 5))
    wal.open_storage(store)[0].close()
    log = store.series("log")
    log.delete([number for number in log.numbers() if number > 2])
    with pytest.raises(wal.CorruptionError, match="old backup"):
        wal.open_storage(store)


def test_an_owner_notices_that_its_saves_are_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._remote.log.OWNER_CHECK_S", 0.0)
    store = MemoryStore()
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(entries(1, 1))
        store.series("log").delete([2])
        for _ in range(2):
            with pytest.raises(wal.WALFailedError, match="old backup"):
                storage.save_entry(entries(2, 2))


def test_a_log_of_another_kind_is_left_alone() -> None:
    store = MemoryStore()
    log = store.series("log")
    wal.open_storage(store)[0].close()
    first = log.read(1)
    assert first is not None
    log.delete([1])
    log.create(1, LogObject(1, "owner", "values", "somebody").encode())
    with pytest.raises(wal.WALExistsError, match="values"):
        wal.open_storage(store)


@pytest.mark.parametrize("is_decodable", [False, True])
def test_a_record_of_an_unknown_type_does_not_pass_for_a_truncation(memory: Path, monkeypatch, is_decodable) -> None:
    with wal.open_storage(DirectoryStore(memory))[0] as storage:
        storage.save(None, entries(1, 3))
        storage._backend._create_object([(99, encode_truncation(Truncation(1, 1), b""))], 1)
    if is_decodable:  # as if the type had been added to the format, but not to recovery
        monkeypatch.setattr("wal._storage.remote.recovery.decode_record", lambda *_: Truncation(1, 1))
    with pytest.raises(wal.CorruptionError, match="record type 99 is unknown"):
        wal.open_storage(DirectoryStore(memory))


@pytest.mark.parametrize("streamed", [False, True])
@pytest.mark.parametrize("abandoned", range(6))
def test_a_lost_snapshot_does_not_get_the_data_of_a_later_one(abandoned, streamed):
    def lose_newest(name):
        store.series(name).delete([max(store.series(name).numbers())])

    store = MemoryStore()
    with wal.open_storage(store)[0] as storage:
        storage.save(None, entries(1, 9))
        storage.save_snap(SnapshotData(3, b"3"))
        for _ in range(abandoned):  # each takes a number, so that the snapshots' numbers overtake the log's
            with suppress(KeyError), storage.write_snapshot(6):
                raise KeyError
        storage.save_snap(SnapshotData(6, b"6"))
    lose_newest("snapshots")
    with wal.open_storage(store)[0] as storage:
        if streamed:
            with storage.write_snapshot(9) as file:
                file.write(b"9")
        else:
            storage.save_snap(SnapshotData(9, b"9"))
    lose_newest("log")  # as if the owner had died before it saved the marker

    storage, recovered = wal.open_storage(store)
    storage.close()
    assert (recovered.snapshot, recovered.entries) == (SnapshotData(3, b"3"), entries(4, 9))


def test_a_late_cleanup_by_the_previous_owner_spares_the_snapshot_of_the_new_one(monkeypatch):
    monkeypatch.setattr("wal._storage.remote.snapshots.PART_BYTES", 16)
    store, snapshot = MemoryStore(), SnapshotData(3, b"in several parts" * 4)
    series = store.series("snapshots")
    with wal.open_storage(store)[0] as storage:
        storage.save(None, entries(1, 3))
    series.create(1 << 16 | 1, b"left by a crash")  # the first part of the first snapshot

    delayed = []
    with monkeypatch.context() as patch:
        patch.setattr(series, "delete", delayed.append)
        wal.open_storage(store)[0].close()
    with wal.open_storage(store)[0] as storage:  # it deletes that part too, so no object shows that its number was used
        storage.save_snap(snapshot)
    [numbers] = delayed
    series.delete(numbers)

    storage, recovered = wal.open_storage(store)
    storage.close()
    assert recovered.snapshot == snapshot
