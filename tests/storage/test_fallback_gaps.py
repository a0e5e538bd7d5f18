"""Recovery falls back to an older snapshot only if the log has every entry after it, in a store as in a directory."""

import random
import shutil
from collections import Counter

import pytest

import wal

REFUSALS = wal.CorruptionError, wal.SnapshotNotFoundError


class Place:
    """A storage in a directory or in a store, and the file of each of its snapshots."""

    def __init__(self, path, is_store, replace=False):
        self.replace = replace
        self.path, self.location = path, path.as_uri() if is_store else path
        self._pattern = "snapshots/[0-9]*" if is_store else "*.snap"

    def open(self, **options):
        return wal.open_storage(self.location, replace=self.replace, **options)

    def snapshot_files(self):
        return sorted(self.path.glob(self._pattern))


def damage(file):
    file.write_bytes(b"damaged")


def lose(file):
    file.unlink()


def snapshot_at(index):
    return wal.SnapshotData(index, b"the state after %d" % index)


@pytest.mark.parametrize("is_store", [False, True])
@pytest.mark.parametrize("harm", [damage, lose])
@pytest.mark.parametrize("truncates", [False, True])
def test_a_storage_without_its_skipping_snapshot_is_refused_until_that_is_back(path, is_store, harm, truncates):
    place = Place(path, is_store, replace=True)
    with place.open()[0] as storage:
        storage.save(None, [wal.Entry(wal.NEXT, b"old")] * 3)
        storage.save_snap(snapshot_at(2))
        storage.save_snap(snapshot_at(10))
        if truncates:
            storage.truncate_before(11)
            storage.save(None, [wal.Entry(11, b"new")])
    file = place.snapshot_files()[-1]
    intact = file.read_bytes()
    harm(file)
    for lazy in False, True:
        with pytest.raises(wal.CorruptionError if is_store or harm is damage else wal.SnapshotNotFoundError):
            place.open(lazy=lazy)[0].close()
    if is_store:
        with wal.open_reader(place.location) as reader, pytest.raises(wal.CorruptionError):
            reader.read_all()

    file.write_bytes(intact)
    storage, recovered = place.open()
    storage.close()
    assert recovered.snapshot == snapshot_at(10)
    assert recovered.entries == ([wal.Entry(11, b"new")] if truncates else [])


def test_a_state_reader_applies_no_event_across_a_gap(path):
    def collect(seen, event):
        seen.append(event.index)

    place, registry = Place(path, is_store=True, replace=True), wal.RecordRegistry()
    with wal.StateMachine(place.location, collect, [], registry=registry) as machine:
        machine.update(wal.Entry(wal.NEXT, b""))
        machine.snapshot()
        machine.update(wal.Entry(wal.NEXT, b""))
    with place.open()[0] as storage:
        storage.save_snap(snapshot_at(4))
        storage.truncate_before(5)
        storage.save(None, [wal.Entry(wal.NEXT, b"")] * 3)
    damage(place.snapshot_files()[-1])
    with pytest.raises(wal.CorruptionError):
        wal.StateReader(place.location, collect, [], registry=registry, version=0).close()


class History:
    """Makes the same random changes to any storage, and knows what the storage then holds."""

    def __init__(self, seed, may_replace):
        self.chance, self.may_replace = random.Random(seed), may_replace
        self.has_state = self.chance.random() < 0.3
        self.entries = {}
        self.first = 1  # the first entry that recovery from the newest snapshot returns
        self.last = self.snapshot = 0
        self.has_fallen_back = False  # if so, the storage refuses to drop its first entries

    def change(self, storage):
        steps = [self.append, self.replace, self.cover, self.skip, self.drop_end, self.drop_start, self.reset]
        self.chance.choices(steps, [6, 1, 5, 3, 3, 1, 0.5])[0](storage)

    def append(self, storage):
        count = self.chance.randint(1, 3)
        new = [wal.Entry(self.last + 1 + number, self.chance.randbytes(4)) for number in range(count)]
        storage.save(None, new)
        self.entries |= {entry.index: entry for entry in new}
        self.last += count

    def replace(self, storage):
        self._end_at(self.chance.randint(self.first - 1, self.last))
        if not self.may_replace:
            storage.truncate_after(self.last)
        self.append(storage)

    def cover(self, storage):
        if self.first <= self.last:
            self._save_snapshot(storage, self.chance.randint(self.first, self.last), restarts=False)

    def skip(self, storage):
        if self.first <= self.last and not self.may_replace:
            self._save_snapshot(storage, self.last, restarts=False)
        self.last += self.chance.choice((1, 2, 7))
        self._save_snapshot(storage, self.last, restarts=self.has_state and self.chance.random() < 0.5)

    def drop_end(self, storage):
        self._end_at(self.chance.randint(self.first - 1, self.last))
        storage.truncate_after(self.last)

    def drop_start(self, storage):
        index = self.chance.randint(1, self.last + 1)
        if not self.has_fallen_back:
            storage.truncate_before(max(index, storage.first_index))
            self.first = max(self.first, index)

    def reset(self, storage):
        index = self.last + self.chance.choice((1, 5))
        if not self.has_fallen_back:
            storage.reset(index)
            self.first, self.last = index, index - 1

    def _end_at(self, last):
        self.entries = {index: entry for index, entry in self.entries.items() if index <= last}
        self.last = last

    def _save_snapshot(self, storage, index, restarts):
        if self.has_state and not restarts:
            storage.save_state(wal.CommitState(index))
        storage.save_snap(snapshot_at(index), wal.CommitState(index) if restarts else None)
        self.snapshot, self.first, self.has_fallen_back = index, index + 1, False
        if self.chance.random() < 0.2:
            storage.release(snapshot_at(index))

    def check(self, storage, recovered):
        """Assert that no entry is missing after the recovered snapshot."""
        covered = 0 if recovered.snapshot is None else recovered.snapshot.index
        self.has_fallen_back = covered != self.snapshot
        first = covered + 1 if self.has_fallen_back else self.first
        assert recovered.snapshot in (None, snapshot_at(covered))
        assert list(recovered.entries) == [self.entries.get(index) for index in range(first, self.last + 1)]
        assert storage.last_index == self.last


def live(place, seed):
    """Change a storage and harm its snapshots in turns, and yield the outcome of each opening."""
    history, chance, is_harmed = History(seed, place.replace), random.Random(f"harm {seed}"), False
    for _ in range(5):
        try:
            storage, recovered = place.open(lazy=chance.random() < 0.3)
        except REFUSALS:
            assert is_harmed
            yield "refused"
            return
        with storage:
            history.check(storage, recovered)
            yield "fell back" if history.has_fallen_back else "opened"
            history.append(storage)
        storage, recovered = place.open()  # it has acknowledged a save, so it must open with that
        with storage:
            history.check(storage, recovered)
            for _ in range(chance.randint(2, 8)):
                history.change(storage)
        harms = chance.choices([None, damage, lose], k=chance.choice((1, 1, 2, 3)))
        for harm, file in zip(harms, reversed(place.snapshot_files()), strict=False):
            if harm:
                harm(file)
                is_harmed = True


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("is_store", [False, True], ids=["directory", "store"])
def test_no_history_is_recovered_with_a_gap(memory, is_store, replace, effort, count):
    histories, outcomes = effort(quick=60, full=2000, deep=50_000), Counter()
    for seed in range(histories):
        try:
            outcomes.update(live(Place(memory / "log", is_store, replace), seed))
        except Exception as error:
            error.add_note(f"the seed is {seed}")
            raise
        shutil.rmtree(memory / "log")
    assert min(outcomes["refused"], outcomes["fell back"]) > histories / 10
    count(histories_with_harmed_snapshots=histories)
