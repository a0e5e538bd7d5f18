"""``truncate_after``, ``truncate_before``, and ``reset`` on every storage, compared with a list."""

from random import Random

import pytest

import wal
from support.failing_store import FailingStore
from support.storages import entries, snapshot
from wal import CommitState, Entry, RecordType
from wal.stores import MemoryStore

pytestmark = pytest.mark.wine(repeats=True)


class Model:
    """Applies random calls to a storage and to a list."""

    def __init__(self, seed, replace):
        self.random, self.replace = Random(seed), replace
        self.first, self.entries, self.covered, self.committed = 1, [], 0, 0

    @property
    def last(self):
        return self.first + len(self.entries) - 1

    @property
    def recoverable(self):
        entries = [entry for entry in self.entries if entry.index > self.covered]
        return snapshot(self.covered) if self.covered else None, CommitState(self.committed), entries

    def keep(self, first, last):
        self.first, self.entries = first, [entry for entry in self.entries if first <= entry.index <= last]

    def follow_compaction(self, storage):
        """How many of the entries that a snapshot covers remain is up to the storage."""
        assert self.first <= storage.first_index <= max(self.first, self.covered + 1)
        self.keep(storage.first_index, self.last)

    def expect_refusal(self, storage, name, *arguments):
        if not isinstance(storage, Memory):  # it always follows a leader
            with pytest.raises(wal.IndexOrderError):
                getattr(storage, name)(*arguments)

    def save(self, storage):
        for _ in range(self.random.randint(1, 3)):  # one group commit
            first = max(self.first, self.covered + 1, self.last + 1 - self.random.choice([0, 0, 0, 2, 6]))
            if first <= self.last and (first <= self.committed or not self.replace):
                self.expect_refusal(storage, "submit", None, [Entry(first)])
                first = self.last + 1
            new = [Entry(first + i, self.random.randbytes(700)) for i in range(self.random.randint(1, 4))]
            self.entries[first - self.first :] = new
            self.committed = self.random.randint(max(self.covered, 1), self.last)
            storage.submit(CommitState(self.committed), new)
        storage.sync()

    def truncate(self, storage):
        index, lowest = self.random.randint(self.first - 2, self.last + 3), max(self.first - 1, self.covered)
        call, low, high, kept = self.random.choice(
            2 * [(storage.truncate_after, lowest, self.last, (self.first, index))]
            + 2 * [(storage.truncate_before, self.first, self.last + 1, (index, self.last))]
            + [(storage.reset, lowest + 1, index, (index, index - 1))]
        )
        if low <= index <= high:
            self.keep(*kept)
            call(index)
        else:
            with pytest.raises(wal.CompactedError if index < low else wal.UnavailableError):
                call(index)

    def take_snapshot(self, storage):
        index = self.random.randint(self.covered + 1, self.last + 2)
        if index <= min(self.committed, self.last):
            self.covered = index
            storage.save_snap(snapshot(index))
        elif index > self.committed and self.recoverable[2] and not self.replace:
            self.expect_refusal(storage, "save_snap", snapshot(index), CommitState(index))
        elif index > self.committed and self.random.random() < 0.3:
            self.covered = self.committed = index
            self.keep(index + 1, index)
            storage.save_snap(snapshot(index), CommitState(index))

    def release(self, storage):
        storage.release(snapshot(self.covered))
        self.follow_compaction(storage)

    def step(self, storage):
        self.random.choices([self.save, self.truncate, self.take_snapshot, self.release], [4, 4, 3, 1])[0](storage)
        self.check(storage)

    def check(self, storage):
        assert (storage.first_index, storage.last_index) == (self.first, self.last)
        assert storage.entries(self.first, self.last + 1) == self.entries


def contents(recovered):
    return recovered.snapshot, recovered.state, list(recovered.entries)


@pytest.mark.proof
def test_a_storage_behaves_like_a_list(new_storage, replace, effort):
    for seed in range(effort(quick=8, full=300, deep=5000)):
        model, open_storage = Model(seed, replace), new_storage()
        for session in range(10):
            retention = wal.Retention(1 + seed % 2)
            storage, recovered = open_storage(lazy=session % 2 == 1, retention=retention, replace=replace)
            with storage:
                assert contents(recovered) == model.recoverable, seed
                assert recovered.marker == (wal.SnapshotMarker(model.covered) if model.covered else None)
                model.follow_compaction(storage)
                model.check(storage)
                for _ in range(model.random.randint(1, 12)):
                    model.step(storage)


@pytest.mark.one_quick_case
def test_truncation_works_in_every_store(any_backend, replace):
    model = Model(1, replace)
    for _ in range(3):
        storage, recovered = wal.open_storage(any_backend(), lazy=True, replace=replace)
        with storage:
            assert contents(recovered) == model.recoverable
            model.follow_compaction(storage)
            for _ in range(12):
                model.step(storage)


class Memory(wal.MemoryStorage):
    """Translates the calls of the model."""

    def submit(self, state, entries):
        self.append(entries)

    def save_snap(self, snapshot, state=None):
        if state:
            self.apply_snapshot(snapshot)
        self.snapshot = snapshot

    def release(self, snapshot):
        if snapshot.index >= self.first_index:
            self.compact(snapshot.index)

    def sync(self):
        pass


def test_a_memory_storage_behaves_like_a_list():
    for seed in range(20):
        model, storage = Model(seed, replace=True), Memory()
        for _ in range(100):
            model.step(storage)


@pytest.mark.slow
def test_a_remote_reader_agrees_with_the_writer(replace):
    for seed in range(5):
        model, store = Model(seed, replace), MemoryStore()
        with wal.open_storage(store, replace=replace)[0] as storage, wal.open_reader(store) as reader:
            for _ in range(60):
                model.step(storage)
                assert contents(reader.read_all()) == model.recoverable
                seen = []
                for type, value, _, _ in reader.follow(timeout_s=0):
                    if type is RecordType.ENTRY:
                        seen = [entry for entry in seen if entry.index < value.index] + [value]
                    elif type is RecordType.TRUNCATE:
                        seen = [entry for entry in seen if value.first_index <= entry.index <= value.last_index]
                assert [entry for entry in seen if entry.index > model.covered] == model.recoverable[2]


@pytest.mark.proof
def test_a_remote_writer_can_crash_after_any_request(replace, effort):
    def crash_here(request, answer):
        if request in ("create", "delete"):
            storage, recovered = wal.open_storage(store.clone())
            storage.close()
            found.append(contents(recovered))
        return answer

    for seed in range(effort(quick=4, full=100, deep=2000)):
        model, store = Model(seed, replace), FailingStore()
        with wal.open_storage(store, replace=replace)[0] as storage:
            store.after = crash_here
            for _ in range(50):
                before, found = model.recoverable, []
                model.step(storage)
                assert all(each in (before, model.recoverable) for each in found)
                assert [before, *found][-1] == model.recoverable


def test_truncation_frees_objects_without_a_snapshot():
    store = MemoryStore()
    with wal.open_storage(store)[0] as storage:
        storage.save_state(CommitState(1))
        for index in range(1, 51):
            storage.save_entry(entries(index, index))
        storage.truncate_before(50)
    assert len(list(store.series("log").numbers())) == 4  # the fence, the entry, the truncation, and the new start
    assert contents(wal.open_reader(store).read_all()) == (None, CommitState(1), entries(50, 50))
    with pytest.raises(wal.CompactedError):
        next(wal.open_reader(store).follow(49))


def test_a_follower_that_has_caught_up_survives_a_reset():
    store = MemoryStore()
    with wal.open_storage(store)[0] as storage:
        storage.save_entry(entries(1, 1))
        records = wal.open_reader(store).follow(timeout_s=0)
        assert next(records).value.index == 1
        storage.reset(9)
        storage.save_entry(entries(9, 9))
        assert [record.value for record in records] == [(9, 8), *entries(9, 9)]


@pytest.mark.parametrize("name", ["truncate_after", "truncate_before", "reset"])
def test_a_fenced_writer_cannot_truncate(name):
    store = MemoryStore()
    with wal.open_storage(store)[0] as former:
        former.save_entry(entries(1, 3))
        wal.open_storage(store)[0].close()
        with pytest.raises(wal.FencedError):
            getattr(former, name)(2)
    assert wal.open_reader(store).read_all().entries == entries(1, 3)


def test_entries_that_stand_in_for_a_damaged_snapshot_cannot_be_dropped(location):
    with location()[0] as storage:
        storage.save_entry(entries(1, 9))
        storage.save_snap(snapshot(3))
        storage.save_snap(snapshot(6))
    location.damage_newest_snapshot()
    with location()[0] as storage:
        with pytest.raises(wal.SnapshotNotFoundError, match="Save a new snapshot"):
            storage.truncate_before(5)
        storage.truncate_before(4)
        storage.truncate_after(8)
    assert contents(location.recover()) == (snapshot(3), CommitState(), entries(4, 8))
    with location()[0] as storage:
        storage.save_snap(snapshot(6))
        storage.truncate_before(8)
    assert contents(location.recover()) == (snapshot(6), CommitState(), entries(8, 8))


def test_an_older_snapshot_is_no_fallback_once_its_entries_are_dropped(location):
    with location()[0] as storage:
        storage.save_entry(entries(1, 9))
        storage.save_snap(snapshot(3))
        storage.save_snap(snapshot(6))
        storage.truncate_before(5)
    location.damage_newest_snapshot()
    with pytest.raises(wal.CorruptionError):
        location()
