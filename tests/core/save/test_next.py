"""The log assigns indexes, and refuses the append that would replace a concurrent one."""

import copy
import pickle
import struct
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field

import pydantic
import pytest

import wal
from support.entry_classes import Plain, Wrapper
from support.logs import HANG
from support.unsynced import UNSYNCED
from wal import NEXT, CommitState, Entry


class ReadOnly(Wrapper):
    index = property(lambda self: self.message["index"])


@dataclass(frozen=True)
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    keys: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Vote(wal.JSONRecord, wal.HardState):
    committed: int = 0
    term: int = 0


def open_storage(backend, **options):
    return wal.open_storage(backend(), **options | ({"fs": UNSYNCED} if backend.is_local else {}))


def test_next_is_an_int_that_prints_as_its_name():
    assert (NEXT, repr(Entry(NEXT)), f"{NEXT}") == (2**64 - 1, "Entry(index=wal.NEXT, data=b'', type=0)", "wal.NEXT")
    assert copy.deepcopy(NEXT) is pickle.loads(pickle.dumps(NEXT)) is NEXT


def test_explicit_indexes_are_reported_too(path, packed):
    with wal.WAL.create(path, replace=True) as log:
        assert log.save(None, [Entry(1), Entry(2)]) == range(1, 3)
        assert log.submit(None, [Entry(2)]).indexes == range(2, 3)
        assert log.save(CommitState(1), []) == range(0)
        assert log.save(None, [Entry(NEXT)]) == range(3, 4)


def test_next_follows_truncations_and_snapshots(backend):
    with open_storage(backend, replace=True)[0] as log:
        log.save_entry([Entry(NEXT)] * 5)
        log.truncate_after(3)
        assert log.save_entry([Entry(NEXT)]) == range(4, 5)
        log.reset(100)
        assert log.save_entry([Entry(NEXT)]) == range(100, 101)
        log.save_snap(wal.SnapshotData(200), CommitState(200))
        assert log.save_entry([Entry(NEXT)]) == range(201, 202)


@pytest.mark.parametrize(
    ("cls", "state"),
    [(CommitState, CommitState(NEXT)), (Vote, Vote(NEXT, 7)), (wal.etcd.HardState, wal.etcd.HardState(commit=NEXT))],
)
def test_a_state_commits_the_last_index_after_its_save(backend, cls, state):
    with open_storage(backend, registry=wal.RecordRegistry(state=cls))[0] as log:
        for entries, last in ([Entry(NEXT)] * 2, 2), (map(Entry, [3, 4]), 4):
            log.save(state, entries)
            assert log.state.committed == last
        log.submit(None, [Entry(NEXT)])
        log.save_state(state)
        assert (log.state.committed, state.committed) == (5, NEXT)
        with pytest.raises(wal.IndexOrderError, match="explicit index"):
            log.save_snap(wal.SnapshotData(5), state)


@pytest.mark.parametrize(
    ("entries", "error", "message"),
    [
        ([Entry(NEXT), Entry(2)], wal.IndexOrderError, "all entries of a save"),
        ([Entry(2), Entry(NEXT)], wal.IndexOrderError, "all entries of a save"),
        ([Entry(NEXT), Entry(NEXT + 1)], wal.IndexOrderError, "all entries of a save"),
        ([Entry(NEXT), Entry(NEXT, bytes(2000))], wal.EntryTooLargeError, "2,00"),
        ([Entry(NEXT), Put(NEXT)], wal.RecordTypeError, "registered class"),
        ([Entry(NEXT), "text"], wal.RecordTypeError, "wal.NEXT, not .*str"),
    ],
)
def test_a_rejected_save_spends_no_index(backend, entries, error, message):
    with open_storage(backend, max_record_bytes=1000)[0] as log:
        log.save_entry([Entry(NEXT)])
        for save in log.save, log.submit:
            with pytest.raises(error, match=message):
                save(CommitState(NEXT), entries)
        assert (log.save_entry([Entry(NEXT)]), log.state) == (range(2, 3), CommitState(0))


def test_next_is_not_stored_silently_in_another_field(path, packed):
    class State(pydantic.BaseModel, wal.JSONRecord, wal.HardState):
        committed: int = 0
        applied: int = 0

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Put, state=State)) as log:
        for state, keys in (None, [f"order-{NEXT}"]), (None, [str(NEXT + 1000)]), (State(applied=NEXT), []):
            with pytest.warns(RuntimeWarning, match="saved with wal.NEXT in it"):
                log.save(state, [Put(NEXT, keys)] * 20)
    with pytest.raises(wal.RecordTypeError, match="works only as"):
        Vote(term=NEXT).marshal()


@dataclass
class JSONMarker(wal.JSONRecord, wal.Snapshot):
    index: int = 0


class ModelMarker(pydantic.BaseModel, wal.JSONRecord, wal.Snapshot):
    index: int = 0


@dataclass
class TextMarker(wal.Snapshot):
    index: int = 0

    def marshal(self):
        return str(self.index).encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


class SignedMarker(TextMarker):
    def marshal(self):
        return struct.pack("<q", self.index)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack("<q", data))


@pytest.mark.parametrize("in_store", [False, True])
@pytest.mark.parametrize(
    ("cls", "error"),
    [
        (wal.SnapshotMarker, wal.IndexOrderError),
        (ModelMarker, wal.IndexOrderError),
        (JSONMarker, wal.RecordTypeError),
        (TextMarker, wal.RecordTypeError),
        (SignedMarker, struct.error),
    ],
)
def test_a_snapshot_at_the_index_of_an_unsaved_entry_is_told_to_save_it_first(path, in_store, cls, error):
    storage, _ = wal.open_storage(path.as_uri() if in_store else path, registry=wal.RecordRegistry(snapshot=cls))
    with storage:
        entry = Entry(NEXT)
        for snapshot in cls(index=entry.index), wal.SnapshotData(entry.index, b"state"):
            with pytest.raises(error, match="Save the entry first"):
                storage.save_snap(snapshot)
        with pytest.raises(error, match="Save the entry first"), storage.write_snapshot(entry.index):
            pass
        with pytest.raises((ValueError, wal.IndexOrderError), match="-1") as negative:
            storage.save_snap(cls(index=-1))
        assert "NEXT" not in str(negative.value)
        storage.save(None, [entry])
        storage.save_snap(cls(index=entry.index))


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    "datas",
    [
        [b"x" * 31_000, b"x" * 15_000 + b"%d" % NEXT + b"x" * 15_000],
        [b"%d" % NEXT + b"x" * 1_000_000],
        [b"x" * 1_000_000 + b"wal.NEXT"],
        [b"x" * 2000 + b"%d" % NEXT] * 100,
        [b"%d" % NEXT + b"x" * 2000] * 100,
        [b"order-%d" % NEXT] * 10_000,
    ],
    ids=["anywhere in 64 KB", "start", "end", "end of each", "start of each", "many"],
)
def test_next_in_another_field_is_noticed_in_a_large_save(path, packed, datas):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Plain), packed=packed) as log:
        with pytest.warns(RuntimeWarning, match="saved with wal.NEXT in it"):
            log.save(None, [Plain(NEXT, data) for data in datas])
        assert [entry.data for entry in log.entries()] == datas


def test_next_in_the_middle_of_each_record_is_noticed_in_a_large_save(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Plain)) as log:
        with pytest.warns(RuntimeWarning, match="saved with wal.NEXT in it"):
            log.save(None, [Plain(NEXT, b"x" * 500 + b"%d" % NEXT + b"x" * 500)] * 200)


def test_an_index_that_cannot_be_set_is_named(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=ReadOnly)) as log:
        with pytest.raises(wal.RecordTypeError, match=r"ReadOnly\.index cannot be set"):
            log.save_entry([ReadOnly(NEXT, b"")])
        assert log.save_entry([ReadOnly(1, b"")]) == range(1, 2)


def test_the_last_index_has_no_next_one(path):
    with wal.WAL.create(path) as log:
        log.reset(2**64 - 2)
        for count in 2, 1, 1:
            with suppress(wal.IndexOrderError):
                log.save_entry([Entry(NEXT)] * count)
        assert log.entries(log.first_index, log.last_index + 1) == [Entry(2**64 - 2)]


def test_a_generator_may_reuse_one_entry(path):
    def entries(entry):
        for entry.data in b"one", b"two":
            yield entry

    with wal.WAL.create(path) as log:
        log.save_entry(entries(Entry(NEXT)))
        assert log.entries(1, 3) == [Entry(1, b"one"), Entry(2, b"two")]


def test_memory_storage_assigns_indexes():
    memory = wal.MemoryStorage()
    assert (memory.append([Entry(1)]), memory.append([Entry(NEXT, b"x")] * 2)) == (range(1, 2), range(2, 4))
    assert memory.entries(2, 4) == [Entry(2, b"x"), Entry(3, b"x")]


def test_submitted_saves_share_a_sync(path):
    commits = []
    observer = type("Commits", (wal.Observer,), {"committed": lambda _, commit: commits.append(commit.saves)})()
    with wal.WAL.create(path, observer=observer) as log:
        [log.submit(None, [Entry(NEXT)]) for _ in range(10)][-1].wait()
    assert commits == [10]


@pytest.fixture
def busy_threads():
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    yield
    sys.setswitchinterval(interval)


@pytest.mark.usefixtures("busy_threads")
@pytest.mark.parametrize("next_index", [lambda _: NEXT, lambda log: log.last_index + 1], ids=["NEXT", "last_index"])
def test_64_threads_lose_no_acknowledged_save(path, packed, next_index):
    registry, acknowledged = wal.RecordRegistry(entry=Put), []

    def write(number):
        index = next_index(log)
        with suppress(*[] if index is NEXT else [wal.IndexOrderError]):
            [index] = log.save(None, [Put(index, [str(number)])])
            acknowledged.append(Put(index, [str(number)]))

    with wal.WAL.create(path, registry=registry, fs=UNSYNCED) as log, ThreadPoolExecutor(64) as pool:
        list(pool.map(write, range(640), timeout=HANG))
    assert wal.WALReader(path, registry=registry).read_all().entries == sorted(acknowledged, key=lambda put: put.index)


def in_thread(call):
    thread = threading.Thread(target=call)
    thread.start()
    thread.join()


@pytest.mark.parametrize("state", [None, CommitState(1)])
def test_a_stale_last_index_does_not_replace_a_save_in_progress(backend, state):
    with open_storage(backend)[0] as log:
        log.submit(state, [Entry(1, b"first")])
        late = Entry(log.last_index + 1, b"second")
        for save in log.save, log.submit:  # and a retry fares no better
            with pytest.raises(wal.IndexOrderError, match=r"is taken.*wal\.NEXT") as caught:
                save(state, [late])
            assert (caught.value.found, caught.value.expected) == (1, 2)
        log.sync()
        assert log.entries(1, log.last_index + 1) == [Entry(1, b"first")]


@pytest.mark.parametrize("next_index", [lambda _: NEXT, lambda log: log.last_index + 1])
def test_a_stale_last_index_does_not_replace_an_append_that_has_completed_since(path, next_index):
    with wal.WAL.create(path) as log:
        late = Entry(log.last_index + 1, b"late")
        in_thread(lambda: log.save_entry([Entry(next_index(log), b"acknowledged")]))
        with pytest.raises(wal.IndexOrderError, match="is taken"):
            log.save_entry([late])
        log.truncate_after(0)
        log.save_entry([late])


def test_a_raft_follower_overwrites_its_pipelined_entries(backend):
    with open_storage(backend, replace=True)[0] as log:
        for start in 1, 3:
            log.submit(None, [Entry(log.last_index + offset, b"term 1") for offset in (1, 2, 3)])
            log.submit(None, [Entry(start, b"term 2"), Entry(start + 1, b"term 2")])
            assert log.last_index == start - 1
            log.save(None, [Entry(start + 1, b"term 3")])
        assert [entry.data for entry in log.entries(1, 5)] == [b"term 2", b"term 3"] * 2


class OwnCopy(Wrapper):
    def __deepcopy__(self, memo):
        return self


class Uncopyable(Wrapper):
    def __deepcopy__(self, memo):
        raise copy.Error("it holds a lock")


class IgnoredSetter(Wrapper):
    index = property(lambda self: self.message["index"], lambda self, index: None)


@pytest.mark.parametrize(
    ("cls", "reason"),
    [
        (OwnCopy, "cannot be copied.*the object itself"),
        (Uncopyable, "cannot be copied.*holds a lock"),
        (IgnoredSetter, "cannot be set.*has no effect"),
    ],
)
def test_an_entry_is_refused_unchanged_if_no_copy_of_it_takes_the_index(path, cls, reason):
    entry = cls(NEXT, b"data")
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=cls), fs=UNSYNCED) as log:
        with pytest.raises(wal.RecordTypeError, match=reason):
            log.save(None, [entry])
        assert entry.index is NEXT and log.last_index == 0


def test_an_entry_with_an_empty_slot_gets_its_index(path):
    class Cached(Plain):
        __slots__ = ("cache",)

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Cached), fs=UNSYNCED) as log:
        log.save(None, [Cached(NEXT, b"data")])
        assert vars(log.entry(1)) == {"index": 1, "data": b"data"}
