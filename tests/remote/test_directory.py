"""``file://``: finding the end of a log without listing it, and deleting durably."""

import errno
import os
import random
from unittest.mock import Mock

import pytest

import wal
from support.costs import measure
from wal._disk.files import OPERATING_SYSTEM
from wal._remote.requests import RepeatedRequests
from wal._remote.stores.directory import MAX_PASSES, DirectorySeries
from wal.stores import DirectoryStore


@pytest.fixture
def url(memory):
    return memory.as_uri()


@pytest.fixture
def listings(memory, monkeypatch):
    """The sizes of all listings of the log's objects."""
    sizes, listdir = [], os.listdir

    def counted(path):
        names = listdir(path)
        if path == memory / "log":
            sizes.append(len(names))
        return names

    monkeypatch.setattr(os, "listdir", counted)
    return sizes


def append(log, count):
    for _ in range(count):
        log.append(b"value")


def test_an_open_reader_never_lists_the_log(url, listings):
    with wal.open(url) as log:
        append(log, 50)
    with wal.open(url) as log, wal.open(url, "r") as reader, wal.consumer(url, "shipper") as consumer:
        listings.clear()
        for more in 0, 1, 2, 37:
            append(log, more)
            assert consumer.lag == len(reader) == len(list(reader)) == len(log)
        assert listings == []


def test_trimming_one_value_at_a_time_is_linear(url, listings):
    with wal.open(url) as log:
        append(log, 100)
        listings.clear()
        for index in range(2, 100):
            assert log.trim(index) == index
        assert sum(listings) < 500


@pytest.mark.slow(everywhere=True)
def test_a_reader_finds_the_end_after_trims_and_takeovers(url):
    rng = random.Random(1)
    wal.open(url).close()
    with wal.open(url, "r") as reader:
        for _ in range(100):
            with wal.open(url) as log:
                append(log, rng.choice([0, 0, 1, 5]))
                if rng.random() < 0.3:
                    log.trim(rng.randint(log.first_index, log.last_index + 1))
                if rng.random() < 0.5:
                    assert (reader.first_index, reader.last_index) == (log.first_index, log.last_index)
                    assert list(reader) == list(log)


@pytest.mark.parametrize("misses", [1, 2, MAX_PASSES + 2])
def test_an_opener_whose_listings_miss_the_end_does_not_become_a_second_owner(url, memory, monkeypatch, misses):
    """Its fence gets the number of a trimmed object. Then the owner replaces the last objects during each pass."""
    monkeypatch.setattr("wal._remote.log.GIVE_WAY_S", 0)
    passes, create, listdir = [], DirectorySeries.create, OPERATING_SYSTEM.listdir

    def write_and_trim():
        append(owner, 2)
        owner.trim(owner.last_index)
        os.utime(memory / "log", (0, owner.last_index))  # the clock may not have ticked

    def late_create(series, *arguments):
        monkeypatch.setattr(DirectorySeries, "create", create)
        write_and_trim()
        passes.extend(range(misses))
        return create(series, *arguments)

    def disturbed_listdir(path):
        if path != memory / "log" or not passes:
            return listdir(path)
        passes.pop()
        before = set(listdir(path))
        write_and_trim()
        return list(before.intersection(listdir(path)))

    with wal.open(url) as owner:
        monkeypatch.setattr(DirectorySeries, "_remove_temporary_files", lambda *_: None)  # only the opener lists
        monkeypatch.setattr(DirectorySeries, "create", late_create)
        monkeypatch.setattr(type(OPERATING_SYSTEM), "listdir", staticmethod(disturbed_listdir))
        with wal.open(url) as log:
            assert log.append(b"new") == owner.last_index + 1
        assert not passes
        with pytest.raises(wal.FencedError):
            owner.append(b"old")


def test_an_empty_listing_does_not_wait_for_the_end_of_a_long_trim(memory, monkeypatch):
    series, numbers = DirectoryStore(memory).series("log"), range(1, 11)
    for number in numbers:
        series.create(number, b"object")

    def trimming_listdir(path, listdir=OPERATING_SYSTEM.listdir):
        oldest, *others = sorted(listdir(path))
        (path / oldest).unlink()
        os.utime(path, (0, int(oldest)))  # the clock may not have ticked
        return others

    monkeypatch.setattr(type(OPERATING_SYSTEM), "listdir", staticmethod(trimming_listdir))
    assert list(series.numbers(11)) == []
    assert [number for number in numbers if not series.has(number)] == [1, 2, 3]


def test_a_lost_object_is_not_taken_for_the_end(url, memory):
    with wal.open(url) as log:
        append(log, 20)
    DirectoryStore(memory).series("log").delete([8])
    with wal.open(url, "r") as reader, pytest.raises(wal.CorruptionError, match="missing"):
        list(reader)


@pytest.mark.parametrize("folder", ["", "log", "claims", "manifest"])
def test_a_failed_listing_is_not_an_empty_one(url, memory, monkeypatch, folder):
    def denied(path, listdir=OPERATING_SYSTEM.listdir):
        if path == memory / folder:
            raise PermissionError(errno.EACCES, "denied")
        return listdir(path)

    (memory / folder).mkdir(exist_ok=True)
    monkeypatch.setattr(type(OPERATING_SYSTEM), "listdir", staticmethod(denied))
    with pytest.raises(wal.StoreRefusedError, match="denied"):
        wal.open(url)


def test_a_passing_failure_to_create_a_file_is_retried(url, monkeypatch):
    failures = [OSError(errno.ESTALE, "stale file handle"), OSError(errno.EMFILE, "too many open files")]

    def flaky(path, flags, real=OPERATING_SYSTEM.open):
        if failures and flags & os.O_CREAT:
            raise failures.pop()
        return real(path, flags)

    with wal.open(url) as log:
        monkeypatch.setattr(type(OPERATING_SYSTEM), "open", staticmethod(flaky))
        assert (log.append(b"value"), failures) == (1, [])


def test_consumer_names_do_not_collide_on_any_file_system(url, memory):
    with wal.open(url) as log:
        append(log, 3)
    names = ["ship", "Ship", "nul"]
    for _ in range(2):
        for start, name in enumerate(names, 1):
            with wal.consumer(url, name, start=start) as consumer:
                assert consumer.lag == 4 - start
    assert sorted(os.listdir(memory / "consumers")) == ["@+Ship@", "@nul@", "ship"]


def test_retention_does_not_list_the_consumers_once_per_consumer(url):
    wal.open(url).close()
    for number in range(40):
        wal.consumer(url, f"c{number}").close()
    with wal.open(url, keep=wal.Keep(consumed=True)) as log:
        assert 40 <= measure(lambda: log.append(b""))["names"] < 5 * 40


def test_a_consumer_that_an_earlier_listing_missed_is_found(memory):
    store, directory = DirectoryStore(memory), memory / "consumers"
    store.series("consumers/other").create(1, b"other")
    store.series("consumers/other")
    before = directory.stat()
    for name in "ship", "Ship":
        DirectoryStore(memory).series(f"consumers/{name}").create(1, name.encode())
    os.utime(directory, ns=(before.st_atime_ns, before.st_mtime_ns))  # as within one tick of the clock
    assert store.series("consumers/Ship").read(1) == b"Ship"


def test_a_listing_of_consumers_does_not_outlive_its_log(memory):
    store = DirectoryStore(memory)
    store.series("consumers/Ship").create(1, b"old")
    store.series("consumers/Ship")
    (memory / "consumers").rename(memory / "old")
    for name in "ship", "Ship":
        DirectoryStore(memory).series(f"consumers/{name}").create(1, name.encode())
    assert store.series("consumers/Ship").read(1) == b"Ship"


# ------------------------------------------------------------------------------------------------------ deleting


@pytest.fixture
def unsynced(monkeypatch):
    """The deleted files that a power cut could bring back. No object may be created while there are any."""
    deleted, system = [], type(OPERATING_SYSTEM)

    def unlink(path, real=OPERATING_SYSTEM.unlink):
        real(path)
        deleted.append(path)

    def fsync(fd):
        deleted[:] = [path for path in deleted if not OPERATING_SYSTEM.is_at(fd, path.parent)]

    def create(*arguments, real=DirectorySeries.create):
        assert not deleted
        return real(*arguments)

    monkeypatch.setattr(system, "unlink", staticmethod(unlink))
    monkeypatch.setattr(system, "fsync", staticmethod(fsync))
    monkeypatch.setattr(DirectorySeries, "create", create)
    return deleted


@pytest.mark.posix("descriptors of directories")
def test_a_power_cut_brings_back_nothing_that_a_trim_has_erased(url, unsynced):
    with wal.open(url) as log:
        append(log, 5)
        for index in 3, 6:
            log.trim(index)
            assert not unsynced


@pytest.mark.posix("descriptors of directories")
def test_a_power_cut_brings_back_no_temporary_file_that_a_reset_has_erased(url, memory, unsynced):
    with wal.open_storage(url)[0] as storage:
        storage.save(None, [wal.Entry(1, b"secret")])
        for _ in range(2):
            (left := memory / "log" / f"{2:020}.0.tmp").write_bytes(b"secret")
            storage.reset(2, erase=True)
            assert not unsynced and not left.exists()


@pytest.mark.posix("descriptors of directories")
def test_a_power_cut_brings_back_no_released_snapshot(url, memory, unsynced):
    with wal.open_storage(url)[0] as storage:
        for index in range(1, 5):
            storage.save(None, [wal.Entry(index)])
            storage.save_snap(wal.SnapshotData(index, b"state"))
            storage.release(wal.SnapshotMarker(index))
            assert not unsynced
    assert len(os.listdir(memory / "snapshots")) == 2


@pytest.mark.posix("descriptors of directories")
def test_a_repeated_deletion_syncs_what_a_killed_process_has_deleted(memory, unsynced):
    series = DirectoryStore(memory).series("log")
    series.create(1, b"object")
    OPERATING_SYSTEM.unlink(memory / "log" / f"{1:020}")
    series.delete([1])
    assert not unsynced


def test_a_failed_sync_of_a_deletion_is_raised_and_not_retried(memory, monkeypatch):
    requests, fsync = RepeatedRequests(DirectoryStore(memory).series("log"), 30), Mock()
    requests.delete([1])  # there is no directory to sync yet
    requests.create(1, b"object")
    fsync.side_effect = [OSError(errno.EIO, "I/O error"), None]
    monkeypatch.setattr(type(OPERATING_SYSTEM), "fsync", fsync)
    with pytest.raises(wal.StoreRefusedError, match="could not be synced"):
        requests.delete([1])
