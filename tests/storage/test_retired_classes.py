"""Recovery needs the classes of only the entries that it returns, and never guesses which those are."""

from contextlib import nullcontext
from dataclasses import dataclass
from random import Random

import pytest

import wal
from support.damage import overwrite, remove_footer
from support.formats import BOTH_FORMATS
from support.frames import frames
from support.logs import segments, tree
from support.sample_logs import markers_anywhere
from support.unsynced import UNSYNCED
from wal import CommitState, RecordRegistry, SnapshotData, SnapshotMarker

pytest.importorskip("msgspec")


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    version: int = 0


@dataclass
class Old(wal.JSONRecord, wal.LogEntry):
    index: int
    version: int = 0


@dataclass
class Binary(wal.LogEntry):
    """Its bytes look like a ``JSONRecord`` with another index."""

    index: int
    version: int = 0
    is_old: bool = False

    def marshal(self):
        return b'{"Binary":{"index":1,"all":"%d %d %d "}}' % (self.index, self.version, self.is_old)

    @classmethod
    def unmarshal(cls, data):
        index, version, is_old = map(int, data.split(b'"all":"')[1].split()[:3])
        if is_old and cls is not Binary:
            raise ValueError(f"the format of number {index} was retired")
        return Binary(index, version, bool(is_old)) if cls is Binary else cls(index, version)


class NewBinary(Binary):
    pass


KINDS = {
    "json": (Put | Old, Put, lambda index, version, is_old: (Old if is_old else Put)(index, version)),
    "binary": (Binary, NewBinary, Binary),
}


def is_retired(entry):
    return getattr(entry, "is_old", isinstance(entry, Old))


def versions(entries):
    return [(entry.index, entry.version) for entry in entries]


def live(storage, make, rng, *, replaces):
    """Do random things, and return the entries after the snapshot."""
    kept, covered, first = [], 0, 1
    for version in range(rng.randint(1, 12)):
        last, action = storage.last_index, rng.random()
        lowest = max(covered + 1, first)
        if action < 0.55:
            start = rng.randint(lowest, last + 1) if replaces and rng.random() < 0.4 else last + 1
            new = [make(start + at, version, rng.random() < 0.25) for at in range(rng.randint(1, 3))]
            storage.save_entry(new)
            kept = [entry for entry in kept if entry.index < start] + new
        elif action < 0.75 and lowest <= last:
            covered = rng.choice([last, rng.randint(lowest, last)])
            storage.save_snap(SnapshotData(covered))
        elif action < 0.9 and replaces:
            storage.truncate_after(last := rng.randint(lowest - 1, last))
            kept = [entry for entry in kept if entry.index <= last]
        elif action >= 0.9:
            storage.truncate_before(first := rng.randint(lowest, last + 1))
    return [entry for entry in kept if entry.index > covered and entry.index >= first]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.slow
def test_recovery_is_right_or_raises_and_raises_only_if_it_must(new_storage, kind, effort):
    before, after, make = KINDS[kind]
    recovered_without_class = 0
    for seed in range(effort(quick=60, full=3000, deep=30_000)):
        location, replaces = new_storage(), seed % 3 > 0
        with location(registry=RecordRegistry(entry=before), replace=replaces)[0] as storage:
            is_packed = storage.packed and not location.is_remote
            if seed % 2:
                with markers_anywhere():
                    expected = live(storage, make, Random(seed), replaces=replaces)
            else:
                expected = live(storage, make, Random(seed), replaces=replaces)
            last_index = storage.last_index
        if not location.is_remote:
            assert wal.valid_snapshots(location.path, registry=RecordRegistry(entry=after))
        for lazy in False, True:
            try:
                storage, recovered = location(registry=RecordRegistry(entry=after), lazy=lazy)
                with storage:
                    assert (versions(recovered.entries), storage.last_index) == (versions(expected), last_index), seed
                    if expected:
                        assert versions([storage.entry(expected[0].index)]) == versions(expected[:1]), seed
                    assert storage.first_index <= last_index + 1 - len(expected), seed
                recovered_without_class += 1
            except wal.RecordDecodeError:
                may_be_unknown = kind == "binary" and replaces and not is_packed
                assert any(map(is_retired, expected)) or may_be_unknown, seed
    assert recovered_without_class > 30


@BOTH_FORMATS
@pytest.mark.parametrize("kind", KINDS)
def test_every_reader_of_a_log_skips_what_its_snapshot_covers(path, kind):
    before, after, make = KINDS[kind]
    with wal.WAL.create(path, registry=RecordRegistry(entry=before), fs=UNSYNCED) as log:
        log.save(CommitState(3), [make(index, 0, index < 3) for index in range(1, 5)])
        log.save_snap(marker := SnapshotMarker(2))
    options, expected = {"registry": RecordRegistry(entry=after), "fs": UNSYNCED}, [(3, 0), (4, 0)]

    assert wal.valid_snapshots(path, **options)[-1] == marker
    reader = wal.WALReader(path, marker, **options)
    assert versions(reader.read_all().entries) == versions(reader.entries(3, 5)) == expected
    for records in reader, reader.follow(3, timeout_s=0):
        assert versions(record.value for record in records if record.type is wal.RecordType.ENTRY) == expected
    assert wal.purge(path, marker, **options) == []
    with wal.WAL.open(path, marker, **options) as log:
        assert versions(log.entries(3, 5)) == expected
        with pytest.raises(wal.RecordDecodeError):
            log.entry(2)
    with pytest.raises(wal.RecordDecodeError):
        wal.read_wal(path, **options)


@pytest.mark.parametrize("lazy", [False, True])
def test_an_entry_that_may_have_replaced_another_needs_its_class(path, lazy):
    """Without the class, the log looks the same whether that entry has index 2 or 3."""
    with wal.WAL.create(path, registry=RecordRegistry(entry=Binary), fs=UNSYNCED, replace=True) as log:
        for entry in Binary(1), Binary(2), Binary(2, 1, is_old=True), Binary(3):
            log.save_entry([entry])
    options, before = {"registry": RecordRegistry(entry=NewBinary), "fs": UNSYNCED}, tree(path)
    with pytest.raises(wal.RecordDecodeError, match="retired"):
        wal.read_wal(path, lazy=lazy, **options)
    with pytest.raises(wal.RecordDecodeError, match="retired"):
        wal.WALReader(path, **options).entry(2)
    assert tree(path) == before


@pytest.mark.parametrize("saves", [[[1, 2, 3]], [[1], [2], [3]]], ids=["by its save", "by its neighbors"])
def test_an_entry_whose_index_follows_from_others_needs_no_class(path, saves):
    with wal.WAL.create(path, registry=RecordRegistry(entry=Binary), fs=UNSYNCED) as log:
        for save in saves:
            log.save_entry([Binary(index, is_old=index == 2 or (index == 3 and len(save) > 1)) for index in save])
        log.truncate_after(1)
    assert wal.WALReader(path, registry=RecordRegistry(entry=NewBinary)).read_all().entries == [NewBinary(1)]


@pytest.mark.parametrize(
    ("steps", "blamed"),
    [
        ("old 1, new 1", None),
        ("old 1, new 2", None),
        ("old 1, start 1", None),
        ("old 1, before 2", None),
        ("new 1, after 0, old 1, after 0", None),
        ("old 1, old 1, new 2, new 3, before 2", None),
        ("new 1, new 2, marker 1, new 3, old 4, new 5, after 1", None),
        ("new 1, old 2, before 2", 2),
        ("old 1, old 2, before 2", 2),
        ("old 1, start 1, old 2, old 3, new 4", 2),
        ("old 1, start 2, old 3, new 4", 3),
        ("old 1, new 2, old 3, old 2", 3),
        ("new 1, new 2, old 3, new 3, before 2", 3),
        ("new 1, before 2, new 2, old 3, before 3, new 4", 3),
        ("old 1, before 2, old 2, start 1, old 3", 2),
        ("old 1, after 0, old 1, before 2, old 2, new 2, old 3", 3),
    ],
)
def test_opening_blames_the_first_entry_whose_unknown_index_matters(path, steps, blamed):
    """A step saves an entry or a marker, or truncates. The log is opened at the marker called ``start``."""
    start = None
    with wal.WAL.create(path, registry=RecordRegistry(entry=Binary), replace=True) as log, markers_anywhere():
        for step, index in map(str.split, steps.split(",")):
            if step in ("old", "new"):
                log.save_entry([Binary(int(index), is_old=step == "old")])
            elif step in ("before", "after"):
                getattr(log, f"truncate_{step}")(int(index))
            else:
                log.save_snap(marker := SnapshotMarker(int(index)))
                start = marker if step == "start" else start
    with pytest.raises(wal.RecordDecodeError, match=f"number {blamed} was retired") if blamed else nullcontext():
        wal.WAL.open(path, start, registry=RecordRegistry(entry=NewBinary)).close()


@dataclass
class Text(wal.HardState):
    committed: int = 0

    def marshal(self):
        return b"%d" % self.committed

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


class Either(Text):
    @classmethod
    def unmarshal(cls, data):
        return cls(int(data) if data.isdigit() else CommitState.unmarshal(data).committed)


def test_only_the_last_hard_state_needs_its_class(location):
    with location()[0] as storage:
        storage.save(CommitState(1), [wal.Entry(1)])
    with location(registry=RecordRegistry(state=Either))[0] as storage:
        storage.save_state(Either(2))
    assert location.recover(registry=RecordRegistry(state=Text)).state == Text(2)


@BOTH_FORMATS
@pytest.mark.parametrize("lazy", [False, True])
@pytest.mark.parametrize("classes", [{"state": Text}, {"entry": Put}], ids=["state", "entry"])
def test_a_wrong_registry_is_refused_before_a_torn_write_is_repaired(path, classes, lazy):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        log.save(CommitState(1), [wal.Entry(1)])
    (segment,) = segments(path)
    remove_footer(segment)
    overwrite(segment, frames(segment)[-1].end, b"torn")
    before = tree(path)
    with pytest.raises(wal.RecordDecodeError):
        wal.read_wal(path, registry=RecordRegistry(**classes), lazy=lazy, fs=UNSYNCED)
    assert tree(path) == before
