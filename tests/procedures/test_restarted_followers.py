"""The steps of "Restarting a follower" in readers.md, for a writer that only appends."""

from copy import copy

import pytest

import wal
from support.pages import printed

pytestmark = pytest.mark.posix("opening a directory, and deleting an open file")

PAGE = "docs/readers.md"


class Follower:
    """Its state is the data of all entries, joined. It keeps its attributes across restarts."""

    def __init__(self):
        self.state, self.last = b"", None

    def __repr__(self):
        return repr(vars(self))

    def run(self, place):
        with place.reader() as reader:
            try:
                if self.last is not None and self.resume(place, reader):
                    return self
            except wal.CompactedError:
                pass
            self.start_over(place, reader)
        return self

    def start_over(self, place, reader):
        snapshot = self.newest_snapshot(place, reader)
        self.state, self.last = b"" if snapshot is None else snapshot.data, None
        index = 1 if snapshot is None else snapshot.index + 1
        try:
            entries = entries_from(reader, index)
        except wal.CompactedError:
            entries = entries_from(reader, None)
        if entries and entries[0].index > index and self.newest_snapshot(place, reader) != snapshot:
            self.start_over(place, reader)
        else:
            self.process(entries)

    def resume(self, place, reader):
        entries = entries_from(reader, self.last.index)
        if entries[:1] != [self.last] or entries[-1].index != self.last.index + len(entries) - 1:
            return False
        self.process(entries[1:])
        snapshot = self.newest_snapshot(place, reader)
        return snapshot is None or snapshot.index <= self.last.index

    def newest_snapshot(self, place, reader):
        names = {"wal": wal, "path": place.path, "reader": reader, "registry": None}
        if place.is_url:
            return eval(printed(PAGE, "read_all()"), names).snapshot
        exec(printed(PAGE, "valid_snapshots"), names)
        try:
            return eval(printed(PAGE, "Snapshotter(path)"), names)
        except FileNotFoundError:
            if names["marker"].index == 0:
                return None
            if wal.valid_snapshots(place.path)[-1] == names["marker"]:
                raise
            return self.newest_snapshot(place, reader)

    def process(self, entries):
        for entry in entries:
            self.state, self.last = self.state + entry.data, entry


class ResumingAfterTheLastEntry(Follower):
    def resume(self, place, reader):
        self.process(entries_from(reader, self.last.index + 1))
        return True


class LoadingTheNewestFile(Follower):
    def newest_snapshot(self, place, reader):
        return wal.Snapshotter(place.path).load()


def entries_from(reader, index):
    with reader.follow(index, timeout_s=0) as records:
        return [record.value for record in records if record.type is wal.RecordType.ENTRY]


def write(place, letters=b"", *, takes_snapshots=False):
    """Run the writer, which saves an entry for each letter. Return its state."""
    options = {} if place.is_url else {"segment_bytes": 4096}
    storage, recovered = wal.open_storage(place.path, replace=False, **options)
    with storage:
        state = b"" if recovered.snapshot is None else recovered.snapshot.data
        state += b"".join(entry.data for entry in recovered.entries)
        for letter in letters:
            pending = storage.submit(None, [wal.Entry(wal.NEXT, bytes([letter]))])
            state += bytes([letter])
            if takes_snapshots:  # as another thread may do before this one waits
                storage.save_snap(snapshot := wal.SnapshotData(len(state), state))
                storage.release(snapshot)
            pending.wait()
    return state


def mistakes(place, follower, *, takes_snapshots, is_following, later=b"yz"):
    """Stop the writer and the follower, and restart both. Return each state of the follower that is wrong."""

    def prepare():
        write(place, b"a")
        follower.run(place)
        write(place, b"bcd", takes_snapshots=takes_snapshots)

    def steps():
        write(place, b"E", takes_snapshots=takes_snapshots)

    def observe():
        return copy(follower).run(place) if is_following else copy(follower)

    wrong = []
    for stopped in place.stops(prepare, steps, observe):
        state = write(place, later)
        if (found := copy(stopped).run(place).state) != state:
            wrong.append((found, state))
    return wrong


@pytest.mark.parametrize("takes_snapshots", [False, True])
@pytest.mark.parametrize("later", [b"", b"yz"])
def test_a_follower_that_resumes_at_its_last_entry_skips_none(place, takes_snapshots, later):
    assert mistakes(place, Follower(), takes_snapshots=takes_snapshots, is_following=True, later=later) == []


def test_a_follower_that_resumes_after_its_last_entry_skips_one(place):
    wrong = mistakes(place, ResumingAfterTheLastEntry(), takes_snapshots=False, is_following=True)
    assert (b"abcdEz", b"abcdyz") in wrong


def test_a_follower_that_starts_over_gets_the_state_of_the_writer(place):
    assert mistakes(place, Follower(), takes_snapshots=True, is_following=False) == []


def test_a_follower_that_starts_over_from_the_newest_file_skips_an_entry(directory):
    wrong = mistakes(directory, LoadingTheNewestFile(), takes_snapshots=True, is_following=False)
    assert (b"abcdEz", b"abcdyz") in wrong


@pytest.mark.parametrize("later", [b"", b"g"])
def test_a_follower_starts_over_after_a_snapshot_that_skips_indexes(place, later):
    write(place, b"abc")
    follower = Follower().run(place)
    with wal.open_storage(place.path)[0] as storage:
        storage.save_snap(wal.SnapshotData(6, b"abcdef"), wal.CommitState(6))
    assert write(place, later) == follower.run(place).state == b"abcdef" + later


@pytest.mark.parametrize("takes_snapshots", [False, True])
def test_a_follower_that_starts_over_after_a_truncation_gets_what_recovery_does(place, takes_snapshots):
    write(place, b"ab", takes_snapshots=takes_snapshots)
    follower = Follower().run(place)
    write(place, b"cdef")
    with wal.open_storage(place.path)[0] as storage:
        storage.truncate_before(5)
    assert write(place) == follower.run(place).state == (b"abef" if takes_snapshots else b"ef")


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_follower_that_starts_over_does_not_take_a_release_for_a_truncation(place, has_snapshot):
    write(place, b"ab", takes_snapshots=has_snapshot)
    options = {} if place.is_url else {"segment_bytes": 4096}

    class Overtaken(Follower):
        is_overtaken = False

        def newest_snapshot(self, place, reader):
            snapshot = super().newest_snapshot(place, reader)
            if not self.is_overtaken:
                self.is_overtaken = True
                with wal.open_storage(place.path, **options)[0] as storage:
                    for count in range(1, 11):
                        [index] = storage.save(None, [wal.Entry(wal.NEXT, b"c" * 3000)])
                        storage.save_snap(newer := wal.SnapshotData(index, b"ab" + b"c" * 3000 * count))
                        storage.release(newer)
                write(place, b"d")
                with pytest.raises(wal.CompactedError):
                    entries_from(reader, 3)
            return snapshot

    assert Overtaken().run(place).state == write(place) == b"ab" + b"c" * 30_000 + b"d"


def test_a_follower_that_starts_over_loads_a_snapshot_at_index_0(place):
    with wal.open_storage(place.path)[0] as storage:
        storage.save_snap(wal.SnapshotData(0, b"imported "))
    assert write(place, b"ab") == Follower().run(place).state == b"imported ab"


def test_a_follower_that_starts_over_gets_the_marker_again_if_its_snapshot_was_just_deleted(directory, monkeypatch):
    write(directory, b"ab", takes_snapshots=True)
    valid_snapshots = wal.valid_snapshots

    def overtaken(path, registry):
        monkeypatch.setattr(wal, "valid_snapshots", valid_snapshots)
        markers = valid_snapshots(path, registry=registry)
        write(directory, b"cde", takes_snapshots=True)
        with pytest.raises(FileNotFoundError):
            wal.Snapshotter(path).read(markers[-1].index)
        return markers

    monkeypatch.setattr(wal, "valid_snapshots", overtaken)
    assert Follower().run(directory).state == b"abcde"


def test_a_follower_that_starts_over_does_not_retry_a_marker_that_has_no_file(directory):
    write(directory, b"ab")
    with wal.open_storage(directory.path)[0] as storage:
        storage.save_snap(wal.SnapshotData(2, b"ab"))
    [file] = directory.path.rglob("*.snap")
    file.unlink()
    with pytest.raises(FileNotFoundError):
        Follower().run(directory)
