"""``wal verify --registry`` succeeds exactly if the log opens with those classes."""

import json
import tracemalloc
from contextlib import closing
from dataclasses import dataclass, make_dataclass

import pytest

import wal
from support.commands import run
from support.logs import SMALL, segments, tree
from wal._cli.exits import Exit
from wal._cli.rows import open_rows
from wal._core.lookup.entries import EntryReader


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int


@dataclass
class Retired(wal.JSONRecord, wal.LogEntry):
    index: int


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    committed: int = 0
    term: int = 0


@wal.stored_as("Put.2", upgrades={"Put": lambda old: {"key": "", **old}, "Retired": lambda old: {"key": "", **old}})
@dataclass
class Merged(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str


MERGED = wal.RecordRegistry(entry=Merged)
OLD = wal.RecordRegistry(entry=Put | Retired)
NEW = wal.RecordRegistry(entry=Put)
VOTING = wal.RecordRegistry(entry=Put, state=Vote)


@pytest.fixture(params=["directory", "packed", "store"])
def storage(request, memory):
    """An open storage with the old classes. Its ``location`` is for the command line."""
    location = (memory / "log").as_uri() if request.param == "store" else str(memory / "log")
    with wal.open_storage(location, registry=OLD, packed=request.param == "packed")[0] as storage:
        storage.location = location
        yield storage


def verify(location, registry, *options):
    return run("verify", location, "--registry", f"{__name__}:{registry}", *options)


def test_one_undecodable_entry_among_others_is_found(storage):
    storage.save(None, [Put(1), Retired(2), Put(3)])
    assert run("verify", storage.location)[0] == Exit.OK
    code, output = verify(storage.location, "OLD")
    assert (code, output.endswith("recovers 3 entries\n")) == (Exit.OK, True)
    code, output = verify(storage.location, "NEW")
    assert (code, "Retired" in output, "salvage" in output) == (Exit.FOUND, True, False)
    assert json.loads(verify(storage.location, "OLD", "--json")[1])["recovered_entries"] == 3
    assert "Retired" in json.loads(verify(storage.location, "NEW", "--json")[1].splitlines()[0])["recovery_error"]
    storage.save(None, [Put(4)])  # it was not fenced


def test_the_commands_apply_upgrades(storage):
    storage.save(None, [Put(1), Retired(2), Put(3)])
    assert verify(storage.location, "MERGED")[0] == Exit.OK
    code, output = run("dump", storage.location, "--from", "-2", "--json", "--registry", f"{__name__}:MERGED")
    rows = [(row["index"], row["text"]) for row in map(json.loads, output.splitlines())]
    assert (code, rows) == (Exit.OK, [(2, Retired(2).marshal().decode()), (3, Put(3).marshal().decode())])
    with closing(open_rows(storage.location, MERGED)) as log:
        assert [row.log_index for row in next(log.follow(2))] == [2, 3]


def test_what_a_snapshot_covers_is_not_decoded(storage):
    storage.save(wal.CommitState(2), [Retired(1), Put(2), Put(3)])
    storage.save_snap(wal.SnapshotData(2, b"state"))
    storage.save(None, [Put(4)])
    code, output = verify(storage.location, "NEW")
    assert (code, output.endswith("recovers 2 entries\n")) == (Exit.OK, True)


@pytest.mark.parametrize("name", ["", "wal"])
def test_a_split_storage_starts_at_its_snapshot(path, name):
    wal.WAL.create(path / "wal", registry=OLD).close()
    (path / "snap").mkdir()
    with wal.open_storage(path, registry=OLD)[0] as storage:
        storage.save(wal.CommitState(1), [Retired(1), Put(2)])
        storage.save_snap(wal.SnapshotData(1, b"state"))
    assert verify(path / name, "NEW")[0] == Exit.OK


def test_a_damaged_snapshot_makes_older_entries_necessary(path):
    with wal.open_storage(path, registry=OLD)[0] as storage:
        storage.save(wal.CommitState(1), [Retired(1), Put(2)])
        storage.save_snap(wal.SnapshotData(1, b"state"))
    (snapshot,) = path.glob("*.snap")
    snapshot.write_bytes(snapshot.read_bytes().replace(b"state", b"stale"))
    assert "recovers 2 entries" in verify(path, "OLD")[1]
    assert "does not open with this registry" in verify(path, "NEW")[1]


def test_a_field_that_was_renamed_without_an_upgrade_is_reported(path, monkeypatch):
    old, new = (
        make_dataclass("Deposit", [("index", int), (name, int, 0)], bases=(wal.JSONRecord, wal.LogEntry))
        for name in ("amount", "cents")
    )
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=old)) as log:
        log.save(None, [old(1, 500)])
    monkeypatch.setitem(globals(), "NEW", wal.RecordRegistry(entry=new))
    code, output = verify(path, "NEW")
    assert (code, "has amount, which is no field of Deposit" in output) == (Exit.FOUND, True)


def test_the_hard_state_is_decoded(path):
    with wal.WAL.create(path, registry=VOTING) as log:
        log.save(Vote(1, 7), [Put(1)])
    assert (verify(path, "VOTING")[0], verify(path, "NEW")[0]) == (Exit.OK, Exit.FOUND)


def test_a_torn_write_is_neither_repaired_nor_in_the_way(path):
    with wal.WAL.create(path, registry=OLD) as log:
        log.save(None, [Put(1), Retired(2), Put(3)])
        log.save(None, [Put(4)])
    (segment,) = segments(path)
    (path / "live").unlink(missing_ok=True)
    segment.write_bytes(segment.read_bytes().partition(b'"index":4')[0])
    before = tree(path)
    assert "recovers 3 entries" in verify(path, "OLD")[1]
    assert "does not open with this registry" in verify(path, "NEW")[1]
    assert tree(path) == before


def test_a_log_of_values_does_not_pass_unchecked(memory):
    for location in str(memory / "local"), (memory / "remote").as_uri():
        with wal.open(location) as log:
            log.append(b"value")
        assert verify(location, "NEW")[0] == Exit.USAGE


@dataclass
class Note(wal.JSONRecord, wal.LogEntry):
    text: str
    index: int = wal.NEXT


NOTES = wal.RecordRegistry(entry=Note)


@pytest.mark.slow
@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("kind", ["directory", "packed", "store"])
def test_the_entries_are_not_held_in_memory(memory, kind, has_snapshot):
    location = memory.as_uri() if kind == "store" else memory
    with wal.open_storage(location, registry=NOTES, packed=kind == "packed")[0] as storage:
        storage.save(None, [Note("first")])
        if has_snapshot:
            storage.save_snap(wal.SnapshotMarker(1))
        for _ in range(150):
            storage.save(None, [Note("x" * 20_000)] * 5)
    tracemalloc.start()
    try:
        code, output = verify(location, "NOTES", "--json")
        assert tracemalloc.get_traced_memory()[1] < 750 * 20_000 / 2
    finally:
        tracemalloc.stop()
    assert (code, json.loads(output)["recovered_entries"]) == (Exit.OK, 750 + (not has_snapshot))


def test_only_the_entries_that_truncation_has_left_are_decoded(storage):
    storage.save(None, [Retired(1), Put(2), Put(3), Retired(4)])
    storage.truncate_after(3)
    assert verify(storage.location, "NEW")[0] == Exit.FOUND
    storage.truncate_before(2)
    assert json.loads(verify(storage.location, "NEW", "--json")[1])["recovered_entries"] == 2
    storage.reset(10)
    assert json.loads(verify(storage.location, "NEW", "--json")[1])["recovered_entries"] == 0


@pytest.mark.parametrize(
    ("change", "count"),
    [(lambda log: log.save(None, [Note("new", 5)]), 12), (lambda log: log.truncate_before(11), 2)],
    ids=["replaces", "deletes"],
)
def test_a_writer_may_change_the_log_between_the_scan_and_the_decoding(memory, monkeypatch, change, count):
    page, changes = EntryReader.page, [change]

    def change_first(*arguments):
        while changes:
            changes.pop()(log)
        return page(*arguments)

    with wal.WAL.create(memory, registry=NOTES, segment_bytes=SMALL, replace=True) as log:
        for _ in range(12):
            log.save(None, [Note("x" * SMALL)])
        monkeypatch.setattr(EntryReader, "page", change_first)
        code, output = verify(memory, "NOTES", "--json")
    assert (code, json.loads(output)["recovered_entries"]) == (Exit.OK, count)


def test_a_log_that_does_not_open_is_not_said_to_have_no_damage(storage):
    storage.save(None, [Retired(1)])
    code, output = verify(storage.location, "NEW")
    assert code == Exit.FOUND and "does not open" in output and "no damage" not in output
    code, output = verify(storage.location, "OLD")
    assert code == Exit.OK and "no damage" in output
