"""No storage call costs more as the rest of the storage grows."""

import subprocess
import sys
import tracemalloc

import pytest

import wal
from support.failing_store import FailingStore
from wal import Entry, SnapshotData
from wal.stores import DirectoryStore


def peak_bytes(call):
    trace = sys.gettrace()
    sys.settrace(None)  # coverage.py allocates memory for each new line
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
        sys.settrace(trace)


def count_calls(call):
    events = []
    sys.setprofile(lambda frame, event, argument: events.append(event))
    try:
        call()
    finally:
        sys.setprofile(None)
    return events.count("call") + events.count("c_call")


@pytest.mark.one_quick_case
def test_calls_cost_the_same_in_a_storage_of_ten_times_the_size(new_storage):
    def costs(last):
        with new_storage()()[0] as storage:
            for index in range(1, last + 1):
                storage.save_entry([Entry(index, bytes(500))])
            storage.entry(last)
            calls = {
                "save": lambda: storage.save_entry([Entry(last + 1)]),
                "entry": lambda: storage.entry(last // 2),
                "entries": lambda: storage.entries(1, last, max_size=2000),
                "bounds": lambda: (storage.first_index, storage.last_index, storage.state),
                "save_snap": lambda: storage.save_snap(SnapshotData(1)),
                "truncate_after": lambda: storage.truncate_after(last - 1),
            }
            if isinstance(storage, wal.RemoteStorage):  # in a directory, these list the segments
                calls["truncate_before"] = lambda: storage.truncate_before(3)
                calls["release"] = lambda: storage.release(SnapshotData(1))
            return {name: count_calls(call) for name, call in calls.items()}

    small, large = costs(50), costs(500)
    assert {name: (small[name], large[name]) for name in small if large[name] > 2 * small[name] + 100} == {}


def test_reading_the_entries_of_one_object_takes_one_request():
    store = FailingStore()
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(map(Entry, range(1, 101)))
    with wal.open_storage(store)[0] as storage:
        store.requests = 0
        assert [storage.entry(index).index for index in range(1, 101)] == list(range(1, 101))
        assert store.requests == 1


def test_recovery_does_not_hold_the_entries_that_the_snapshot_covers(memory):
    with wal.open_storage(memory, sync=False)[0] as storage:
        for index in range(1, 61):
            storage.save_entry([Entry(index, bytes(100_000))])
        storage.save_snap(SnapshotData(59))  # recovery must read the segment, for its last entry
    assert peak_bytes(lambda: wal.open_storage(memory)[0].close()) < 3_000_000


@pytest.mark.slow(everywhere=True)
def test_lazy_recovery_does_not_hold_the_entries(location):
    with location()[0] as storage:
        for index in range(1, 201):
            storage.save_entry([Entry(index, bytes(100_000))])

    def replay():
        storage, recovered = location(lazy=True)
        with storage:
            assert sum(len(entry.data) for entry in recovered.entries) == 20_000_000

    assert peak_bytes(replay) < 6_000_000


@pytest.mark.parametrize("locate", [str, DirectoryStore])
def test_a_snapshot_is_in_memory_once(memory, locate, monkeypatch):
    monkeypatch.setattr("wal._storage.remote.snapshots.PART_BYTES", 1 << 20)
    snapshot = SnapshotData(1, bytes(16_000_000), b"members")

    def load():
        storage, recovered = wal.open_storage(locate(memory))
        storage.close()
        assert recovered.snapshot == snapshot

    with wal.open_storage(locate(memory))[0] as storage:
        assert peak_bytes(lambda: storage.save_snap(snapshot)) < 0.3 * len(snapshot.data)
    assert peak_bytes(load) < 1.4 * len(snapshot.data)


def test_a_memory_storage_does_not_copy_the_entries_that_a_call_leaves_alone():
    storage = wal.MemoryStorage()
    storage.append(map(Entry, range(1, 20_001)))
    assert peak_bytes(lambda: (storage.entries(1, 20_001, max_size=10), storage.truncate_before(5))) < 10_000


def test_a_local_storage_imports_no_remote_code(path):
    code = "import sys, wal; wal.open_storage(sys.argv[1])[0].close(); wal.exists(sys.argv[1]); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code, str(path)], text=True).split()
    assert [name for name in modules if name.startswith("wal.") and "remote" in name] == []


def test_repair_does_not_hold_a_long_torn_write(memory):
    wal.WAL.create(memory, save_marks=False).close()
    with max(memory.glob("*.wal")).open("r+b") as segment:
        segment.seek(12_000_000)
        segment.write(b"torn")
    assert peak_bytes(lambda: wal.repair(memory, force=True)) < 6_000_000
    assert max(memory.glob("*.broken")).read_bytes().rstrip(b"\0").endswith(b"torn")
