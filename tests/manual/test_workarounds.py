"""The manual's remedies for lost data. Where a page prints a call, the test runs that text."""

import base64
import copy
import enum
import pickle
import shutil
from dataclasses import field, make_dataclass
from datetime import date
from pathlib import Path
from typing import Annotated, Literal

import attrs
import pydantic
import pytest

import wal
from support.archives import extract
from support.commands import run
from support.faulty_samples import ONE, REGISTRY, Position, Total
from support.pages import ROOT, printed
from wal.testing import SimulatedDisk

# ------------------------------------------------------------------------------------------- fields of bytes

BINARY = b"\xfb\xff\xfe\x00"  # its base64 differs between the two alphabets
TOKEN = b"0f3a9c41d2b87e65"  # text that is also valid base64
ENTRY = wal.JSONRecord, wal.LogEntry


def define(kind, name, bases=(), **fields):
    if kind == "dataclass":
        return make_dataclass(name, fields.items(), bases=bases)
    body = {"__annotations__": fields, "__module__": __name__}
    if kind == "base64 model":
        exec(printed("docs/evolution.md", "model_config"), {"ConfigDict": pydantic.ConfigDict}, body)
    return type(pydantic.BaseModel)(name, (*bases, pydantic.BaseModel), body)


def save(path, entry):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=type(entry))) as log:
        log.save(None, [entry])


def recover(path, cls):
    log, _, _, [entry] = wal.read_wal(path, registry=wal.RecordRegistry(entry=cls))
    log.close()
    return entry


def state_after(path, cls, *events, **options):
    with wal.StateMachine(path, lambda _, body: cls(body=body), cls(body=b""), **options) as machine:
        for event in events:
            machine.update(event)
            machine.snapshot()
        return machine.state


def test_the_base64_settings_keep_the_bytes_of_a_rewritten_record(path):
    def release(kind):
        part = define(kind, "Part", body=bytes)
        return define(kind, "Upload", ENTRY, index=int, body=bytes, part=part)(
            index=1, body=BINARY, part=part(body=TOKEN)
        )

    old, new = release("dataclass"), release("base64 model")
    save(path, old)
    assert recover(path, type(new)) == new


def test_the_base64_settings_keep_the_bytes_of_a_rewritten_state(path):
    state_after(path, define("dataclass", "Last", body=bytes), BINARY)
    assert state_after(path, define("base64 model", "Last", body=bytes)).body == BINARY


conversions = pytest.mark.parametrize(
    ("before", "after", "body", "convert"),
    [
        pytest.param("model", "base64 model", TOKEN, str.encode, id="settings are added"),
        pytest.param("model", "dataclass", TOKEN, str.encode, id="text to dataclass"),
        pytest.param("base64 model", "dataclass", BINARY, base64.urlsafe_b64decode, id="base64 to dataclass"),
    ],
)


@conversions
def test_an_upgrade_keeps_the_bytes_of_a_record(path, before, after, body, convert):
    save(path, define(before, "Upload", ENTRY, index=int, body=bytes)(index=1, body=body))
    upgrades = {"Upload": lambda old: {**old, "body": convert(old["body"])}}
    new = wal.stored_as("Upload.2", upgrades=upgrades)(define(after, "Upload", ENTRY, index=int, body=bytes))
    assert recover(path, new).body == body


@conversions
@pytest.mark.parametrize("rebuilds", [False, True])
def test_a_new_version_keeps_the_bytes_of_a_state(path, before, after, body, convert, rebuilds):
    state_after(path, define(before, "Last", body=bytes), body)
    new = define(after, "Last", body=bytes)
    upgrades = {} if rebuilds else {0: lambda old: new(body=convert(old["body"]))}
    assert state_after(path, new, version=1, upgrades=upgrades).body == body


# ------------------------------------------------------------------------------- snapshots that cannot be read


class User:
    """Loading a cycle of these hashes one before it has its name."""

    def __init__(self, name):
        self.name, self.friends = name, set()

    def __eq__(self, other):
        return self.name == other.name

    def __hash__(self):
        return hash(self.name)


def join(users, name):
    users.append(User(name))
    users[0].friends.add(users[-1])


class CheckedPickle:
    decode = staticmethod(pickle.loads)

    def encode(self, state):
        data = pickle.dumps(state)
        self.decode(data)
        return data


@pytest.mark.parametrize("codec", [wal.Pickle, CheckedPickle])
def test_a_codec_that_checks_its_snapshots_keeps_the_events(backend, codec, caplog):
    options = {"state_codec": codec(), "snapshot_every": 10, "keep_events": False}
    names = [b"%d" % number for number in range(45)]
    with wal.StateMachine(backend(), join, [], **options) as machine:
        for name in names:
            machine.update(name)
    assert "snapshot_failed" in [record.wal_event for record in caplog.records]
    with wal.StateMachine(backend(), join, [], **options) as machine:
        assert [user.name for user in machine.state] == names


def test_a_follower_reads_a_remote_storage_whose_snapshots_are_all_damaged(tmp_path):
    url, entries = tmp_path.as_uri(), [wal.Entry(index, b"order") for index in range(1, 6)]
    with wal.open_storage(url, registry=REGISTRY)[0] as storage:
        for entry in entries:
            storage.save(None, [entry])
            if entry.index in (2, 4):
                storage.save_snap(wal.SnapshotData(entry.index, b"intact"), marker=Total(entry.index))
    for file in tmp_path.rglob("*"):
        if file.is_file():
            file.write_bytes(file.read_bytes().replace(b"intact", b"broken"))
    with pytest.raises(wal.CorruptionError):
        wal.open_storage(url, registry=REGISTRY)

    names = {"wal": wal, "url": url, "registry": REGISTRY}
    with eval(printed("docs/recovery.md", "wal.open_reader("), names) as records:
        assert [record.value for record in records if record.type is wal.RecordType.ENTRY] == entries


# ----------------------------------------------------------------------------------------- moving to a store


@pytest.mark.parametrize("committed", [1, 2, 3])
def test_the_rollback_of_a_move_to_a_store_keeps_values_and_positions(tmp_path, monkeypatch, committed):
    monkeypatch.chdir(tmp_path)
    url = (tmp_path / "store").as_uri()

    def copy(start):
        command = printed("docs/remote.md", start).replace("s3://bucket/orders", url)
        assert run(*command.split()[1:])[0] == 0

    with wal.open("orders") as log:
        log.append(b"book")
    copy("wal copy orders")
    Path("orders").rename("orders.old")
    with wal.open(url) as log, wal.consumer(url, "billing") as billing:
        log.extend([b"lamp", b"vase"])
        billing.poll()
        billing.commit(committed)

    copy("wal copy s3:")
    with wal.consumer("orders", "billing") as billing:
        assert billing.poll(timeout_s=0) == [(1, b"book"), (2, b"lamp"), (3, b"vase")][committed:]


def test_deploying_again_after_a_rollback_keeps_all_values_only_at_a_new_url(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    old_url, new_url = (tmp_path / "store").as_uri(), (tmp_path / "store2").as_uri()

    def copy(start, url):
        return run(*printed("docs/remote.md", start).replace("s3://bucket/orders", url).split()[1:])[0]

    def values_after(place, *values):
        with wal.open(place) as log:
            log.extend(values)
            return [value for _, value in log]

    values_after("orders", b"book")
    assert copy("wal copy orders", old_url) == 0
    Path("orders").rename("orders.old")
    values_after(old_url, b"lamp")
    assert copy("wal copy s3:", old_url) == 0
    values_after("orders", b"vase")

    assert copy("wal copy orders", old_url) != 0
    assert values_after(old_url) == [b"book", b"lamp"]
    assert copy("wal copy orders", new_url) == 0
    assert values_after(new_url) == [b"book", b"lamp", b"vase"]


# -------------------------------------------------------------------------------------- a log inside an entry


@pytest.mark.posix("reads the files of an open log")
def test_a_forced_repair_keeps_the_saves_before_a_torn_entry_that_contains_a_log(tmp_path):
    """
    The inner log's frames look like later saves if they are aligned, which one of the paddings achieves.

    The inner log is a ``WAL``, whose bytes are the same in every run. A value log stores times, which would change the
    outer entry's CRC. One CRC in 16 has a shorter varint, and then all eight paddings can miss the alignment.
    """
    with wal.WAL.create(tmp_path / "inner") as log:
        for index in range(1, 21):
            log.save(None, [wal.Entry(index, b"x" * 100)])
    [inner] = (tmp_path / "inner").glob("*.wal")
    acknowledged, false_alarms = wal.Entry(1, b"acknowledged"), 0

    for padding in range(8):
        running, path = tmp_path / f"running-{padding}", tmp_path / f"crashed-{padding}"
        with wal.WAL.create(running) as log:
            log.save(None, [acknowledged])
            [segment] = running.glob("*.wal")
            shutil.copytree(running, path, ignore=shutil.ignore_patterns("*.wal"))
            first_sector = segment.read_bytes()[:512].ljust(512, b"\0")
            log.save(None, [wal.Entry(2, bytes(padding) + inner.read_bytes()[:4096])])
            (path / segment.name).write_bytes(first_sector + segment.read_bytes()[512:])
        try:
            wal.read_wal(path)[0].close()
        except wal.CorruptionError:
            false_alarms += 1
            exec(printed("docs/known-issues.md", "wal.repair("), {"wal": wal, "path": path})
        assert recover(path, wal.Entry) == acknowledged
    assert false_alarms


# ------------------------------------------------------------------------------------------- logs from 1.2.1


@pytest.fixture
def samples(tmp_path):
    extract(ROOT / "tests/compat/data/faulty-1.2.1.tar.xz", tmp_path)
    return tmp_path


@pytest.mark.parametrize("wrong_index", [4, 6, 20])
def test_the_step_for_a_wrong_marker_keeps_the_entries(samples, wrong_index):
    path = samples / f"marker-{wrong_index}"
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.open_storage(path, registry=REGISTRY)

    names = {"wal": wal, "path": path, "registry": REGISTRY, "YourMarker": Total}
    log, _, _, entries = eval(printed("docs/old-releases.md", "wal.read_wal("), names)
    with log:
        assert [entry.index for entry in entries] == [3, 4, 5, 6]
        names |= {"log": log, "data": b"4"}
        exec(printed("docs/old-releases.md", "index = "), names)
        log.save(Position(committed=names["index"]), [])
        exec(printed("docs/old-releases.md", "YourMarker").replace("...", "4"), names)

    with wal.open_storage(path, registry=REGISTRY)[0] as storage:
        storage.save(None, [copy.replace(ONE, index=wal.NEXT)])
    storage, recovered = wal.open_storage(path, registry=REGISTRY)
    storage.close()
    assert (recovered.snapshot.data, recovered.marker.total, len(recovered.entries)) == (b"4", 4, 1)


def test_the_step_for_a_snapshot_at_next_keeps_the_only_copy_of_the_state(samples):
    path = samples / "snapshot-at-next"
    names = {"wal": wal, "path": path, "index": 6}
    exec(printed("docs/old-releases.md", "old = "), names)
    (path / "ffffffffffffffff.snap").rename(samples / "kept.snap")
    with wal.read_wal(path)[0] as log:
        exec(printed("docs/old-releases.md", "old.data"), names | {"log": log})

    storage, recovered = wal.open_storage(path)
    storage.close()
    assert recovered.snapshot == wal.Snapshotter(path).load() == wal.SnapshotData(6, b"6", b"version 1")
    assert recovered.entries == [wal.Entry(7, b"1")]


def test_the_step_for_entries_without_their_fields_keeps_the_whole_ones(tmp_path):
    class Stored(wal.LogEntry):
        def __init__(self, index, data):
            self.index, self.data = index, data

        def marshal(self):
            return self.data

        @classmethod
        def unmarshal(cls, data):
            return cls(1 if b"cents" in data else 2, data)

    with wal.WAL.create(tmp_path, registry=wal.RecordRegistry(entry=Stored)) as log:
        log.save(None, [Stored(1, b'{"Debit":{"cents":5,"index":1}}'), Stored(2, b'{"Debit":2}')])

    Lost = attrs.make_class("Lost", {"index": attrs.field(type=int)}, bases=ENTRY)
    Debit = attrs.make_class("Debit", {"cents": attrs.field(type=int), "index": attrs.field(type=int)}, bases=ENTRY)
    decorator = printed("docs/old-releases.md", "@wal.stored_as").removeprefix("@")
    Debit = eval(decorator, {"wal": wal, "Lost": Lost})(Debit)
    log, _, _, entries = wal.read_wal(tmp_path, registry=wal.RecordRegistry(entry=Debit | Lost))
    log.close()
    assert entries == [Debit(5, 1), Lost(2)]


# ---------------------------------------------------------------------------------- consumers of an unsynced log

EVENTS = SimulatedDisk.top / "events"
LATER = [b"v", b"w", b"tick", b"y"]


def consume_unsynced_values(how, before_moving=lambda log: None):
    """Move a consumer past three unsynced values, and return the disk after a power cut."""
    with wal.open(EVENTS, sync=False, fs=(disk := SimulatedDisk())) as importer, wal.open(EVENTS, fs=disk) as log:
        importer.extend([b"a", b"b", b"tick"])
        if how == "start":
            before_moving(log)
        with wal.consumer(EVENTS, "mailer", start=4 if how == "start" else "oldest", fs=disk) as consumer:
            consumer.poll(timeout_s=0)
            if how != "start":
                before_moving(log)
                consumer.seek(4) if how == "seek" else consumer.commit(3)
        return SimulatedDisk(disk.synced_files())


def append_and_consume(disk):
    with wal.open(EVENTS, keep=wal.Keep(consumed=True), fs=disk) as log:
        log.extend(LATER)
    with wal.consumer(EVENTS, "mailer", fs=disk) as consumer:
        return [value for _, value in consumer.poll()]


@pytest.mark.parametrize("how", ["start", "seek", "commit"])
class TestConsumerOfAnUnsyncedLog:
    def test_it_skips_new_values_after_a_power_cut(self, how):
        assert append_and_consume(consume_unsynced_values(how)) == LATER[3:]

    def test_it_skips_nothing_if_it_syncs_the_log_first(self, how):
        assert append_and_consume(consume_unsynced_values(how, wal.Log.sync)) == LATER

    def test_it_skips_nothing_if_it_is_recreated_before_the_first_append(self, how):
        disk = consume_unsynced_values(how)
        with pytest.raises(wal.UnavailableError):
            wal.consumer(EVENTS, "mailer", fs=disk)
        wal.remove_consumer(EVENTS, "mailer", fs=disk)
        wal.consumer(EVENTS, "mailer", start="oldest", fs=disk).close()
        assert append_and_consume(disk) == LATER

    def test_it_gets_the_skipped_values_if_it_is_recreated_later(self, how):
        append_and_consume(disk := consume_unsynced_values(how))
        wal.remove_consumer(EVENTS, "mailer", fs=disk)
        assert append_and_consume(disk) == LATER + LATER


# ------------------------------------------------------------------------------------------- changes of a class


def test_an_upgrade_that_sets_a_new_field_never_runs_its_default_factory():
    old = define("dataclass", "Invoice", cents=int)
    new = make_dataclass("Invoice", [("cents", int), ("due", date, field(default_factory=pytest.fail))])
    new = wal.stored_as("Invoice.2", upgrades={"Invoice": lambda old: {"due": "2020-01-31", **old}})(new)
    assert wal.JSON(new).decode(wal.JSON(old).encode(old(5))) == new(5, date(2020, 1, 31))


def test_an_upgrade_that_tags_the_old_members_of_a_union_keeps_their_classes():
    def member(name, **fields):
        return pydantic.create_model(name, kind=(Literal[name], name), **fields)

    def tag(old):
        return {"line": {"kind": "Note" if "text" in old["line"] else "Charge", **old["line"]}}

    plain_charge = define("model", "Charge", cents=int)
    old = define("model", "Booked", line=plain_charge | define("model", "Note", text=str))
    charge = member("Charge", cents=int)
    union = member("Refund", cents=int) | charge | member("Note", text=str)
    new = define("model", "Booked", line=Annotated[union, pydantic.Discriminator("kind")])
    new = wal.stored_as("Booked.2", upgrades={"Booked": tag})(new)
    assert wal.JSON(new).decode(wal.JSON(old).encode(old(line=plain_charge(cents=5)))).line == charge(cents=5)


def test_an_upgrade_that_removes_the_name_keeps_the_last_member_of_a_union():
    card = make_dataclass("Card", [("number", str, "")])
    old = define("dataclass", "Paid", method=card | define("dataclass", "Cheque", bank=str))
    upgrades = {"Paid": lambda old: {"method": old["method"]["Card"]}}
    new = wal.stored_as("Paid.2", upgrades=upgrades, droppable=True)(define("dataclass", "Paid", method=card))
    assert wal.JSON(new).decode(wal.JSON(old).encode(old(card("4242")))).method == card("4242")


class Lenient(enum.Enum):
    @classmethod
    def _missing_(cls, value):
        return cls.UNKNOWN


@pytest.mark.parametrize(("version", "expected"), [(0, "UNKNOWN"), (1, "REFUNDED")])
def test_a_new_version_keeps_a_new_member_of_a_lenient_enum_through_a_rollback(path, version, expected):
    def run_release(names, version):
        status = Lenient("Status", {name: name for name in names})
        state = define("dataclass", "Orders", statuses=list[status])([])
        event = define("dataclass", "Changed", status=status)

        def apply(orders, event):
            orders.statuses.append(event.status)

        with wal.StateMachine(path, apply, state, codec=wal.JSON(event), version=version) as machine:
            machine.update(event(status[names[-1]]))
            machine.snapshot()
            return machine.state.statuses[0].name

    run_release(["UNKNOWN", "PAID", "REFUNDED"], version)
    run_release(["UNKNOWN", "PAID"], 0)
    assert run_release(["UNKNOWN", "PAID", "REFUNDED"], version) == expected
