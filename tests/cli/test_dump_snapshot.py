"""``wal dump --snapshot`` prints the snapshot that a log would open from."""

import json
import pickle
import subprocess
import sys
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from pydantic import BaseModel, RootModel

import wal
from support.commands import run
from support.damage import flip_bit
from support.logs import HANG, segments, tree
from wal._cli.exits import Exit
from wal._cli.snapshots import newest


@dataclass
class Visit(wal.JSONRecord, wal.LogEntry):
    page: str
    index: int = wal.NEXT


@dataclass
class Position(wal.JSONRecord, wal.HardState):
    line: int = 0


@dataclass
class Totals(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    visits: dict[str, int] = field(default_factory=dict)


class Packed:
    """A format that the commands cannot read."""

    def marshal(self):
        return b"\xff" + self.index.to_bytes(8)

    @classmethod
    def unmarshal(cls, data):
        return cls(int.from_bytes(data[1:]))


@dataclass
class PackedEntry(Packed, wal.LogEntry):
    index: int


@dataclass
class PackedMarker(Packed, wal.Snapshot):
    index: int = 0


VISITS = wal.RecordRegistry(entry=Visit, state=Position, snapshot=Totals)
PACKED = wal.RecordRegistry(entry=PackedEntry, snapshot=PackedMarker)


@pytest.fixture(params=["directory", "store"])
def location(request, memory):
    return memory / "log" if request.param == "directory" else (memory / "log").as_uri()


@pytest.fixture
def dump(capsys):
    def call(location, *options, code=Exit.OK):
        """Return the snapshot, if one is printed, and the messages."""
        found = wal.__main__.main(["dump", "--snapshot", str(location), *options])
        output, messages = capsys.readouterr()
        assert found == code, messages
        assert output.isascii() and output[:-1].isprintable()
        return json.loads(output, parse_constant=pytest.fail) if output else None, messages

    return call


def count_visits(location, *, until=4):
    """Save a snapshot after each even entry, and three more entries."""
    with wal.open_storage(location, registry=VISITS)[0] as storage:
        for index in range(1, until + 4):
            storage.save(Position(index), [Visit(f"/page-{index}")])
            if index <= until and not index % 2:
                storage.save_snap(Totals(index, {"/home": index}))


def marker_at(index):
    return {"Totals": {"index": index, "visits": {"/home": index}}}


def save_data(location, data, metadata=b""):
    with wal.open_storage(location)[0] as storage:
        storage.save(None, [wal.Entry(1)])
        storage.save_snap(wal.SnapshotData(1, data, metadata))


def save_state(location, state, **options):
    with wal.StateMachine(location, lambda old, event: old, state, **options) as machine:
        machine.update(wal.Entry(wal.NEXT) if "registry" in options else b"event")
        machine.snapshot()


def damage(top, text):
    [file] = (each for each in top.rglob("*") if each.is_file() and text in each.read_bytes())
    flip_bit(file, 8 * file.read_bytes().index(text))


def test_the_state_in_a_marker_is_shown_and_nothing_changes(dump, location, memory):
    count_visits(location)
    before = tree(memory)
    assert dump(location) == ({"path": str(location), "index": 4, "bytes": 0, "marker": marker_at(4)}, "")
    assert tree(memory) == before


@pytest.mark.parametrize("options", [{}, {"registry": wal.RecordRegistry()}], ids=["values", "entries"])
def test_the_state_of_a_running_machine_is_shown_without_later_events(dump, location, options):
    @dataclass
    class Hall:
        seats: dict[int, str] = field(default_factory=dict)
        takings: Decimal = Decimal("1.50")
        opened: datetime = datetime(2027, 1, 31, tzinfo=UTC)
        key: bytes = field(default=b"\0\1", repr=False)

    def apply(hall, event):
        hall.seats[len(hall.seats)] = "Ada"

    with wal.StateMachine(location, apply, Hall(), version=3, **options) as machine:
        machine.update(wal.Entry(wal.NEXT) if options else b"")
        machine.snapshot()
        machine.update(wal.Entry(wal.NEXT) if options else b"")
        found, messages = dump(location)
        machine.update(wal.Entry(wal.NEXT) if options else b"")  # it was not fenced
    state = {"seats": {"0": "Ada"}, "takings": "1.50", "opened": "2027-01-31T00:00:00+00:00", "key": {"hex": "0001"}}
    assert (found["index"], found["version"], found["data"], messages) == (1, 3, state, "")


@wal.stored_as("Account")
class Account(BaseModel):
    cents: int
    note: str | None = None


class Bank(BaseModel):
    accounts: dict[str, Account]
    name: str = "unset"


class Accounts(RootModel[dict[str, Account]]):
    pass


@dataclass
class Outbox:
    waiting: list[Visit]


@pytest.mark.parametrize("part_bytes", [1 << 18, 8])
@pytest.mark.parametrize(
    ("state", "shown"),
    [
        (Bank(accounts={"a": Account(cents=5)}), {"accounts": {"a": {"cents": 5, "note": None}}, "name": "unset"}),
        (Accounts({"__droppable__": Account(cents=5, note="")}), {"__droppable__": {"cents": 5, "note": ""}}),
        (Outbox([Visit("/", 1)]), {"waiting": [{"page": "/", "index": 1}]}),
    ],
    ids=["model", "root model", "record"],
)
def test_the_notes_of_the_codec_are_not_shown_as_state(dump, memory, monkeypatch, state, shown, part_bytes):
    monkeypatch.setattr("wal._cli.snapshots.to_json.PART_BYTES", part_bytes)
    save_state(memory, state)
    assert dump(memory)[0]["data"] == shown


def test_the_state_of_a_json_codec_is_shown(dump, memory):
    save_state(memory, Position(7), state_codec=wal.JSON(Position))
    assert dump(memory)[0]["data"] == {"Position": {"line": 7}}


def test_the_state_of_a_machine_that_stored_no_version_is_shown(dump, memory):
    save_state(memory, [1])
    (snapshots := wal.Snapshotter(memory)).save(wal.SnapshotData(1, snapshots.load().data))
    found, messages = dump(memory)
    assert (found["version"], found["data"], messages) == (0, [1], "")


def test_a_state_that_two_codecs_read_differently_is_not_guessed(dump, memory):
    save_state(memory, 49)
    found, messages = dump(memory)
    assert "data" not in found and "49 with the default codec, or 1 in JSON" in messages


class Trap:
    def __reduce__(self):
        return pytest.fail, ("the snapshot was unpickled",)


@pytest.mark.parametrize("metadata", [b"", b"wal.StateMachine version 0"])
def test_a_pickle_is_not_loaded(dump, location, metadata):
    save_data(location, data := pickle.dumps(Trap()), metadata)
    found, messages = dump(location)
    assert found.keys() <= {"path", "index", "version", "bytes"} and found["bytes"] == len(data)
    assert "--full" in messages
    found, messages = dump(location, "--full")
    assert (found["hex"], messages) == (data.hex(), "")


def test_no_terminal_escape_is_printed(dump, memory):
    text = "\x1b[2J\x9b0m\x7f\u202e\n"
    save_data(memory / "json", json.dumps({text: text}, ensure_ascii=False, indent="\t").encode(), b"nodes: \x1b[2J")
    save_state(memory / "default", {text: text})
    assert dump(memory / "json")[0]["data"] == dump(memory / "default")[0]["data"] == {text: text}
    assert dump(memory / "json")[0]["metadata"] == {"text": "nodes: \x1b[2J"}


@pytest.mark.parametrize("has_damage", [False, True])
def test_entries_in_an_unknown_format_need_no_registry(dump, location, memory, has_damage):
    with wal.open_storage(location, registry=wal.RecordRegistry(entry=PackedEntry))[0] as storage:
        storage.save(None, [PackedEntry(1), PackedEntry(2)])
        storage.save_snap(wal.SnapshotData(1, b"[1]"))
        storage.save(None, [PackedEntry(3)])
        storage.save(None, [PackedEntry(4)])
    if has_damage:
        damage(memory, PackedEntry(3).marshal())
    assert dump(location, code=has_damage)[0]["data"] == [1]


def test_a_marker_in_an_unknown_format_needs_the_registry(dump, location):
    with wal.open_storage(location, registry=PACKED)[0] as storage:
        storage.save(None, [PackedEntry(1)])
        storage.save_snap(PackedMarker(1))
    assert "--registry" in dump(location, code=Exit.OK if isinstance(location, str) else Exit.USAGE)[1]
    assert dump(location, "--registry", f"{__name__}:PACKED")[0]["marker"] == {"bytes": 9}


@pytest.mark.parametrize("kind", ["default", "etcd", "json"])
def test_a_snapshot_that_was_never_committed_is_passed_over(dump, memory, kind):
    @dataclass
    class Commit(wal.JSONRecord, wal.HardState):
        committed: int = 0

    registry = {
        "default": wal.RecordRegistry(),
        "etcd": wal.etcd.registry(),
        "json": wal.RecordRegistry(state=Commit),
    }[kind]
    state = wal.etcd.HardState(term=5, commit=2) if kind == "etcd" else registry.state(2)
    with wal.WAL.create(memory, registry=registry) as log:
        log.save(state, [registry.entry(index=index) for index in (1, 2, 3)])
        for index in 2, 3:
            wal.Snapshotter(memory).save(wal.SnapshotData(index, b"{}"))
            log.save_snap(registry.snapshot(index=index))
    wal.Snapshotter(memory).save(wal.SnapshotData(4, b"{}"))  # this one has no marker
    assert dump(memory)[0]["index"] == 2


def test_a_damaged_snapshot_is_reported_and_passed_over(dump, location, memory):
    with wal.open_storage(location)[0] as storage:
        for index, data in enumerate([b'"older"', b'"newer"'], 1):
            storage.save(None, [wal.Entry(index)])
            storage.save_snap(wal.SnapshotData(index, data))
    damage(memory, b"newer")
    found, messages = dump(location)
    assert found["data"] == "older" and messages.count("checksum") == 1 and "skipped" in messages


def test_an_older_snapshot_that_the_log_does_not_continue_is_no_success(dump, location, memory):
    with wal.open_storage(location, replace=True)[0] as storage:
        storage.save(None, [wal.Entry(1)])
        storage.save_snap(wal.SnapshotData(1, b'"older"'))
        storage.save_snap(wal.SnapshotData(9, b'"newer"'))
    damage(memory, b"newer")
    assert "snapshot" in dump(location, code=Exit.FOUND)[1]


@pytest.mark.parametrize("page", [5, 6, 7])
def test_a_snapshot_is_shown_although_the_log_after_it_is_damaged(dump, location, memory, page):
    count_visits(location)
    damage(memory, b"/page-%d" % page)
    found, messages = dump(location, code=Exit.FOUND)
    assert found["marker"] == marker_at(4) and "backup" in messages


def test_a_snapshot_is_shown_although_a_later_segment_is_missing(dump, memory):
    with wal.open_storage(memory, segment_bytes=4096)[0] as storage:
        storage.save(None, [wal.Entry(1)])
        storage.save_snap(wal.SnapshotData(1, b"[1]"))
        for _ in range(4):
            storage.save(None, [wal.Entry(wal.NEXT, bytes(5000))])
    segments(memory)[-2].unlink()
    found, messages = dump(memory, code=Exit.FOUND)
    assert found["data"] == [1] and "missing" in messages


def test_a_lost_snapshot_is_not_called_one_that_was_never_taken(dump, location, memory):
    with wal.open_storage(location, retention=wal.Retention(snapshots=1))[0] as storage:
        for index in 1, 2, 3:
            storage.save(None, [wal.Entry(index, bytes(5000))])
            storage.save_snap(snapshot := wal.SnapshotData(index, b'"state"'))
            storage.release(snapshot)
    [file] = [*memory.glob("log/*.snap"), *memory.glob("log/snapshots/*")]
    file.unlink()
    found, messages = dump(location, code=Exit.FOUND)
    assert found is None and "missing" in messages and "Take one" not in messages


@pytest.mark.parametrize("create", [wal.open, wal.Queue, lambda location: wal.open_storage(location)[0]])
def test_a_log_without_a_snapshot_is_told_what_to_do(dump, location, create):
    create(location).close()
    found, messages = dump(location, code=Exit.FOUND)
    assert found is None and "Take one with save_snap" in messages and "run: wal dump" in messages


def test_a_replica_is_told_to_be_restored(dump, memory):
    count_visits(memory / "log")
    wal.Replicator(memory / "log", url := (memory / "replica").as_uri()).close()
    assert "restore it first: wal restore" in dump(url, code=Exit.SYSTEM)[1]
    assert run("restore", url, memory / "drill")[0] == Exit.OK
    assert dump(memory / "drill")[0]["marker"] == marker_at(4)


@pytest.mark.parametrize("options", [["--last", "1"], ["--from", "1"], ["--to", "1"]])
def test_a_range_is_refused(dump, memory, options):
    assert "cannot be combined" in dump(memory, *options, code=Exit.USAGE)[1]


@pytest.mark.parametrize("options", [{}, {"registry": wal.RecordRegistry()}], ids=["values", "entries"])
def test_a_writer_may_replace_the_snapshots_just_before_one_is_read(dump, location, monkeypatch, options):
    kind, name = (newest.StoredSnapshots, "read_at") if isinstance(location, str) else (wal.Snapshotter, "_read")

    def overtake(*arguments, **keywords):
        monkeypatch.undo()
        for _ in range(3):
            machine.update(wal.Entry(wal.NEXT) if options else b"")
            machine.snapshot()
        return getattr(kind, name)(*arguments, **keywords)

    with wal.StateMachine(location, lambda total, event: total + 1, 0, keep_events=False, **options) as machine:
        machine.update(wal.Entry(wal.NEXT) if options else b"")
        machine.snapshot()
        monkeypatch.setattr(kind, name, overtake)
        found, messages = dump(location)
    assert (found["data"], messages) == (4, "")


@pytest.mark.slow
def test_a_closed_pipe_ends_it_quietly(memory):
    save_data(memory, json.dumps([*range(200_000)]).encode())
    command = [sys.executable, "-m", "wal", "dump", "--snapshot", memory]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout.read(1) == b"{"
        process.stdout.close()
        assert (process.stderr.read(), process.wait(HANG)) == (b"", Exit.BROKEN_PIPE)
