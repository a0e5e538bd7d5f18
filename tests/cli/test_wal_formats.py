"""The commands on a ``WAL`` or a storage with custom records, in both formats."""

import json

import pytest

import wal
from support.commands import run
from support.histories import OPAQUE, Opaque, Put, recover
from support.logs import segments
from wal._cli.exits import Exit
from wal._cli.rows import open_rows

REGISTRY = "--registry", "support.histories:OPAQUE"


def entries(first, last):
    return [Opaque(index, b"<%d>" % index) for index in range(first, last + 1)]


@pytest.fixture
def storage(packed, memory):
    """Entries 1 to 30, in saves of three."""
    storage, _ = wal.open_storage(memory / "log", b"node", registry=OPAQUE, packed=packed)
    with storage:
        for first in range(1, 31, 3):
            storage.save(wal.CommitState(first - 1), entries(first, first + 2))
        yield storage


def damage(storage, data):
    storage.close()
    segment = segments(storage.path)[0]
    segment.write_bytes(segment.read_bytes().replace(data, b"!" + data[1:]))


def dump(path, *options):
    rows = map(json.loads, run("dump", path, "--json", *options)[1].splitlines())
    return [(row["first_index"], row["last_index"]) if row["type"] == "TRUNCATE" else row.get("index") for row in rows]


def test_salvage_of_an_intact_log_loses_nothing(storage, memory):
    storage.close()
    found = json.loads(run("salvage", storage.path, memory / "new", "--json")[1])
    assert (found["saved"], found["lost"]) == ([{"from": 1, "to": 30}], [])
    assert recover(memory / "new", OPAQUE) == (0, entries(1, 30), 30)


def test_salvage_ends_at_the_damage_and_can_export_the_rest(storage, memory):
    damage(storage, b"<11>")
    code, output = run("salvage", storage.path, memory / "new")
    assert code == Exit.OK
    assert "saved  1 to 9\nlost   10 to 30\nLeft out 18 intact entries" in output
    assert "To export intact entries" in " ".join(output.split())
    assert "Export intact entries" in " ".join(run("salvage", "--help")[1].split())
    log, *contents = wal.read_wal(memory / "new", registry=OPAQUE)
    log.close()
    assert contents == [b"node", wal.CommitState(6), entries(1, 9)]
    assert "lost   10 to 12\n" in run("salvage", storage.path, memory / "values", "--as-values")[1]
    expected = [(entry.index, entry.marshal()) for entry in entries(1, 9) + entries(13, 30)]
    assert list(wal.open(memory / "values", "r")) == expected


@pytest.mark.parametrize("snapshot", [12, 20])
def test_salvage_continues_from_a_snapshot_that_covers_the_damage(storage, memory, snapshot):
    storage.save_snap(wal.SnapshotData(snapshot, b"state"))
    damage(storage, b"<11>")
    assert f"starts at snapshot {snapshot}" in run("salvage", storage.path, memory / "new")[1]
    assert recover(memory / "new", OPAQUE) == (snapshot, entries(snapshot + 1, 30), 30)


def test_damaged_metadata_costs_no_entries(storage, memory):
    damage(storage, b"node")
    assert "The metadata was damaged" in run("salvage", storage.path, memory / "new")[1]
    assert recover(memory / "new", OPAQUE) == (0, entries(1, 30), 30)


def test_dump_and_follow_show_truncations(storage):
    follower = open_rows(str(storage.path), OPAQUE).follow(0)
    assert next(follower) == []
    storage.truncate_before(5)
    storage.save(None, entries(31, 32))
    assert dump(storage.path, "--from", "3", "--to", "5", *REGISTRY) == [3, 4, 5, (5, 30)]
    assert dump(storage.path, "--from", "30", *REGISTRY) == [30, 31, 32]
    assert dump(storage.path, "--last", "1", *REGISTRY) == [32]
    rows = [(row.type, row.log_index) for row in next(follower)]
    assert rows[-3:] == [("TRUNCATE", None), ("ENTRY", 31), ("ENTRY", 32)]
    storage.truncate_after(28)
    assert dump(storage.path, "--from", "31", *REGISTRY) == [31, 32, 28]


def test_other_commands_accept_a_reset_log(storage, memory, monkeypatch):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)
    storage.reset(100)
    assert json.loads(run("ls", storage.path, "--json")[1])["last_index"] == 99
    storage.close()
    assert run("verify", storage.path)[0] == run("repair", storage.path)[0] == Exit.OK
    assert run("salvage", storage.path, memory / "values", "--as-values")[0] == Exit.OK
    with wal.open(memory / "values") as log:
        assert (list(log), log.append(b"")) == ([], 100)


def test_restore_cuts_a_save_and_undoes_a_later_reset(storage, memory):
    url = (memory / "replica").as_uri()
    with wal.Replicator(storage.path, url):
        storage.reset(100)
    for index, flags in (11, ["--split-save"]), (30, []):
        assert run("restore", url, memory / str(index), "--to-index", index, *flags, *REGISTRY)[0] == Exit.OK
        assert recover(memory / str(index), OPAQUE) == (0, entries(1, index), index)
    code, output = run("restore", url, memory / "new", "--to-index", 12)
    assert (code, "--registry" in output) == ((Exit.OK, False) if storage.packed else (Exit.SYSTEM, True))


def test_json_records_need_no_registry(memory):
    for location in memory / "log", (memory / "remote").as_uri():
        storage, _ = wal.open_storage(location, registry=wal.RecordRegistry(entry=Put))
        with storage:
            storage.save(None, [Put(index, b"") for index in range(1, 6)])
            storage.truncate_before(3)
        assert dump(location, "--from", "3", "--to", "4") == [3, 4]
        assert dump(location)[-1] == (3, 5)


def test_a_class_that_resembles_the_default_one_is_not_misread(memory):
    class TermFirst(Opaque):
        def marshal(self):
            return wal.Entry(1, self.data, self.index).marshal()

        @classmethod
        def unmarshal(cls, data):
            entry = wal.Entry.unmarshal(data)
            return cls(entry.type, entry.data)

    with wal.WAL.create(memory / "log", registry=wal.RecordRegistry(entry=TermFirst)) as log:
        log.save(None, [TermFirst(index, b"x") for index in range(1, 6)])
    assert "saved  1 to 5\n" in run("salvage", memory / "log", memory / "new")[1]


def test_a_log_without_save_marks_is_replicated_and_salvaged(memory):
    """As a Go program writes it."""
    registry, url = wal.etcd.registry(), (memory / "replica").as_uri()
    saved = [wal.etcd.Entry(term=1, index=index, data=b"<%d>" % index) for index in range(1, 10)]
    with wal.WAL.create(memory / "log", b"node", registry=registry, save_marks=False) as log:
        log.save(None, saved)
    wal.Replicator(log.path, url).close()
    damage(log, b"<5>")
    assert run("restore", url, memory / "a", "--to-index", 4)[0] == run("salvage", log.path, memory / "b")[0] == Exit.OK
    for name in "ab":
        assert wal.WALReader(memory / name, registry=registry).read_all().entries == saved[:4]
