"""The steps of "Following a log that replaces entries" in readers.md."""

from copy import deepcopy
from itertools import count, islice
from random import Random

import pytest

import wal
from procedures.stops import Place

pytestmark = pytest.mark.posix("opening a directory, and deleting an open file")


class Mirror:
    """A copy of the entries, by index. It keeps its attributes across restarts."""

    def __init__(self):
        self.entries, self.committed = {}, 0

    def __repr__(self):
        return repr(vars(self))

    def run(self, place, max_records=None):
        """Follow the log to its end, or stop after some records. Return how many there were."""
        with place.reader() as reader:
            if self.committed and not self.is_confirmed(reader):
                self.entries, self.committed = {}, 0
            self.keep(0, self.committed)
            with reader.follow(self.committed + 1 if self.committed else None, timeout_s=0) as records:
                return len([self.process(record) for record in islice(records, max_records)])

    def is_confirmed(self, reader):
        log = reader.read_all()
        return log.state.committed >= self.committed and self.entries.get(self.committed) in log.entries

    def process(self, record):
        value = record.value
        if record.type is wal.RecordType.STATE:
            self.committed = max(self.committed, value.committed)
        elif record.type is wal.RecordType.TRUNCATE:
            self.keep(value.first_index, value.last_index)
        elif record.type is wal.RecordType.ENTRY:
            self.keep(0, value.index - 1)
            self.entries.setdefault(value.index, value)

    def keep(self, first, last):
        last = max(last, self.committed)
        self.entries = {index: entry for index, entry in self.entries.items() if first <= index <= last}


class Unchecked(Mirror):
    """Resumes without looking at its last committed entry."""

    def is_confirmed(self, reader):
        return True


class Unguarded(Unchecked):
    """Also lets a record replace or cut off committed entries."""

    def keep(self, first, last):
        self.entries = {index: entry for index, entry in self.entries.items() if first <= index <= last}


def open_writer(place, **options):
    return wal.open_storage(place.path, replace=True, **{} if place.is_url else {"segment_bytes": 4096} | options)[0]


def entries(first, *data):
    return [wal.Entry(index, each) for index, each in enumerate(data, first)]


def catches_up(mirror, place, storage):
    mirror.run(place)
    expected = storage.entries(storage.first_index, storage.last_index + 1)
    return [entry for index, entry in sorted(mirror.entries.items()) if index >= storage.first_index] == expected


def stops_that_go_wrong(top, kind, is_url):
    """Restart a mirror after a replacement that is past, and stop it after each number of records in turn."""
    wrong = []
    for number in count():
        place, mirror = Place(top / str(number), is_url=is_url), kind()
        with open_writer(place) as storage:
            storage.save(wal.CommitState(1), entries(1, b"one"))
            storage.save(None, entries(2, b"draft", b"draft", b"draft"))
            storage.truncate_after(1)
            storage.save(wal.CommitState(3), entries(2, b"two", b"three"))
            assert catches_up(mirror, place, storage)
            is_last = mirror.run(place, number) < number
            storage.truncate_before(2)
            storage.save(wal.CommitState(4), entries(4, b"four"))
            if not catches_up(mirror, place, storage):
                wrong.append(number)
        if is_last:
            return wrong


@pytest.mark.parametrize("is_url", [False, True])
def test_a_mirror_keeps_its_committed_entries_wherever_it_is_stopped(tmp_path, is_url):
    assert stops_that_go_wrong(tmp_path, Mirror, is_url) == []


@pytest.mark.parametrize("is_url", [False, True])
def test_a_mirror_that_obeys_every_record_loses_committed_entries(tmp_path, is_url):
    assert stops_that_go_wrong(tmp_path, Unguarded, is_url) != []


def crashes_that_go_wrong(place, kind):
    """Stop the writer beside a running mirror. The next writer replaces whatever is not committed."""

    def prepare():
        with open_writer(place) as storage:
            storage.save(wal.CommitState(1), entries(1, b"one", b"draft"))

    def steps():
        with open_writer(place) as storage:
            storage.save_state(wal.CommitState(2))
            storage.save(wal.CommitState(3), entries(3, b"three"))

    def observe():
        (mirror := kind()).run(place)
        return mirror

    wrong = 0
    for stopped in place.stops(prepare, steps, observe):
        early, late = deepcopy(stopped), deepcopy(stopped)
        early.run(place)
        storage, recovered = wal.open_storage(place.path, replace=True)
        with storage:
            storage.save(wal.CommitState(wal.NEXT), entries(recovered.state.committed + 1, b"new", b"newer"))
            wrong += not (catches_up(early, place, storage) and catches_up(late, place, storage))
    return wrong


def test_a_mirror_notices_a_commit_that_a_power_cut_has_removed(place):
    assert crashes_that_go_wrong(place, Mirror) == 0


def test_a_mirror_that_does_not_check_keeps_an_entry_that_a_power_cut_has_removed(place):
    assert crashes_that_go_wrong(place, Unchecked) > 0


@pytest.mark.parametrize("seed", range(4))
def test_a_mirror_that_is_stopped_at_random_follows_a_random_history(place, seed):
    random, mirror, committed = Random(seed), Mirror(), 0
    with open_writer(place, packed=seed > 1) as storage:
        for step in range(25):
            if committed and random.random() < 0.4:
                storage.save(None, entries(committed + 1, *[b"draft" * 140] * random.randint(1, 4)))
                if random.random() < 0.5:  # otherwise the next save replaces the drafts, as in Raft
                    storage.truncate_after(committed)
            added = entries(committed + 1, *[b"%d" % step * 400] * random.randint(1, 2))
            storage.save(wal.CommitState(committed := added[-1].index), added)
            for _ in range(random.randint(0, 2)):
                mirror.run(place, random.choice([1, 2, 3, 5, None]))
            if random.random() < 0.25 and mirror.committed - 2 > storage.first_index:
                if seed % 2:
                    storage.truncate_before(mirror.committed - 2)
                else:
                    storage.save_snap(marker := wal.SnapshotMarker(mirror.committed - 2))
                    storage.release(marker)
            if step % 8 == 0:
                assert catches_up(mirror, place, storage)
