"""Stored names, streamed snapshots and restore points, as 0.3 and later releases wrote them, open whole."""

import json
import os
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, TypeVar

import attrs
import msgspec
import pydantic
import pytest

import wal
from compat import test_data_0_2 as format3
from compat.released import working_in, written_since
from compat.test_data_0_2 import REGISTRY, Delete, Marker, Vote, both_formats, entries, fill, url
from compat.test_data_kinds import CODEC, VALUES, Bank, apply

T = TypeVar("T")
LARGE = 17_000_000  # three objects in a store, and five blobs in a replica


@pytest.fixture(autouse=True, scope="module", params=written_since("0.3"))
def _samples(request):
    """The samples are large, so they are unpacked once. No two tests open the same one."""
    with working_in(f"{request.param}/logs.tar.xz", "format4"):
        for kind in "plain", "packed":
            shutil.copytree(f"{kind}-upgrades", f"{kind}-lost")
        yield


def state(index: int, size: int) -> bytes:
    """Data that compresses well, although no two blocks of it are alike."""
    return b"".join((b"%d:%d;" % (index, at)).ljust(100_000, b".") for at in range(0, size, 100_000))[:size]


def check_storage(location: str, index: int, size: int, last: int) -> None:
    for lazy in True, False:
        storage, found = wal.open_storage(location, registry=REGISTRY, lazy=lazy)
        with storage, found.snapshot.open() as file:
            assert file.read() == state(index, size) and found.snapshot.metadata == b"about"
            assert (found.marker, found.state, list(found.entries)) == (
                Marker(index),
                Vote(last, 2),
                entries(index + 1, last),
            )
            if not lazy:
                assert storage.save(Vote(wal.NEXT, 2), [Delete(wal.NEXT, "key")]) == range(last + 1, last + 2)


# wal.NEXT


@both_formats
def test_next(kind):
    log, metadata, vote, found = wal.read_wal(f"{kind}-next", registry=REGISTRY)
    with log:
        assert (metadata, vote, found, log.entry(299)) == (b"node", Vote(300, 2), entries(1, 300), entries(299, 299)[0])
        assert log.save(None, [Delete(wal.NEXT, "key")]) == range(301, 302)
    found = wal.WALReader(f"{kind}-next-bytes").read_all()
    assert found.entries == [*(wal.Entry(*each) for each in enumerate(VALUES, 1)), wal.Entry(6, b"typed", 1)]
    assert found.state == wal.CommitState(5)


# Stored names and upgrades: the second version of a program has continued the log of the first, and a third reads it.


@wal.stored_as("Deposit.2", upgrades={"Deposit": lambda old: {"index": old["index"], "cents": old["amount"] * 100}})
@dataclass
class Deposit2(wal.JSONRecord, wal.LogEntry):
    index: int
    cents: int


@wal.stored_as(
    "Credit",
    upgrades={
        "Deposit": lambda old: {"index": old["index"], "money": f"{old['amount']}.00"},
        "Deposit.2": lambda old: Credit(old["index"], f"{old['cents'] / 100:.2f}"),
    },
)
@dataclass
class Credit(wal.JSONRecord, wal.LogEntry):
    index: int
    money: str


@wal.stored_as("Settings")
@dataclass
class Settings2(wal.JSONRecord, wal.HardState):
    committed: int = 0
    limit: int = 99


@both_formats
def test_upgrades(kind):
    for cls, expected in (Deposit2, [200, 300, 450]), (Credit, ["2.00", "3.00", "4.50"]):
        registry = wal.RecordRegistry(entry=cls, state=Vote, snapshot=Marker)
        storage, found = wal.open_storage(f"{kind}-upgrades", registry=registry)
        storage.close()
        assert found.entries == [cls(*each) for each in enumerate(expected, 2)]
        assert (found.state, found.marker, found.snapshot.data) == (Vote(3, 0), Marker(1), b"first")
    storage, found = wal.open_storage(f"{kind}-defaults", registry=wal.RecordRegistry(state=Settings2))
    with storage:
        assert (found.state, found.snapshot.index, found.entries) == (Settings2(0, 10), 1, [wal.Entry(2)])
        storage.save_snap(wal.SnapshotData(2, b"second"))


# Unset fields, and the classes that this release has begun to store.


class Address(pydantic.BaseModel):
    city: str = "nowhere"
    street: str | None = None


class Patch(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    model_config = pydantic.ConfigDict(extra="forbid")
    index: int
    name: str | None = None
    email: str | None = pydantic.Field(None, alias="eMail")
    homes: list[Address] = []
    offices: dict[str, Address] = {}


@attrs.define
class Tagged(wal.JSONRecord, wal.LogEntry):
    index: int
    tags: tuple[str, ...] = attrs.field(converter=tuple)
    _version: int = 0


@pydantic.dataclasses.dataclass
class Limited(wal.JSONRecord, wal.LogEntry):
    index: int
    count: int = pydantic.Field(gt=0, alias="n")


@dataclass
class Box(Generic[T]):
    item: T


@dataclass
class Upload(wal.JSONRecord, wal.LogEntry):
    index: int
    file: Path
    size: Box[int]


@wal.LogEntry.register
class Tick(wal.JSONRecord, msgspec.Struct, rename="camel"):
    index: int
    clock_ms: int = 0


CLASSES = Patch, Tagged, Limited, Upload, Tick
RECORDS = [
    Patch(index=1, name="ada"),
    Patch(index=2, eMail=None, homes=[Address(city="Bonn"), Address()], offices={"a.b": Address(street=None)}),
    Patch(index=3, name=None, eMail="e", homes=[], offices={}),
    Tagged(4, ["a", "b"], 7),
    Limited(5, n=3),
    Upload(6, Path("in/a.txt"), Box(9)),
    Tick(7, 1000),
]
MIXED = wal.RecordRegistry(entry=Patch | Tagged | Limited | Upload | Tick)


@pytest.mark.parametrize("kind", ["plain", "packed", "values"])
def test_classes(kind):
    if kind == "values":
        found = [value for _, value in wal.open("values-classes", "r", codec=wal.JSON(*CLASSES))]
    else:
        found = wal.WALReader(f"{kind}-classes", registry=MIXED).read_all().entries
    assert found == RECORDS
    assert [each.model_dump(exclude_unset=True) for each in found[:3]] == [
        {"index": 1, "name": "ada"},
        {"index": 2, "email": None, "homes": [{"city": "Bonn"}, {}], "offices": {"a.b": {"street": None}}},
        {"index": 3, "name": None, "email": "e", "homes": [], "offices": {}},
    ]


# Snapshots: each starts a segment, or has several objects in a store.


@pytest.mark.parametrize("kind", ["plain", "packed", "remote"])
def test_snapshots(kind):
    if kind == "remote":
        check_storage(url("remote-snapshots"), 40, LARGE, 50)
        return
    path = f"{kind}-snapshots"
    shutil.copytree(path, f"{path}-fallback")
    wal.verify(path)
    check_storage(path, 40, 300_000, 50)
    os.truncate(f"{path}-fallback/{40:016x}.snap", 100)
    check_storage(f"{path}-fallback", 25, 600_000, 50)


# What `tail` and `live` know: the first record that a queue needs, and the end of a log.


def job(number: int) -> bytes:
    return b"job %d " % number + bytes(400_000)


def test_queue():
    oldest = min(Path(shutil.copytree("queue-trimmed", "queue-lost")).glob("*.wal"))
    assert not oldest.name.startswith("0" * 16)
    oldest.unlink()
    with pytest.raises(wal.CorruptionError):
        wal.Queue("queue-lost")
    with wal.Queue("queue-trimmed") as jobs:
        assert len(jobs) == 12
        for number in range(13, 25):
            with jobs.take(timeout_s=10) as found:
                assert found == job(number)


@both_formats
def test_lost_end(kind):
    max(Path(f"{kind}-lost").glob("*.wal")).unlink()
    with pytest.raises(wal.CorruptionError):
        wal.open_storage(f"{kind}-lost", registry=wal.RecordRegistry(entry=Deposit2))


# Replicas that consist of restore points. Only the replicas are kept, not their logs.


def restore(name: str, **point: Any) -> str:
    path = tempfile.mkdtemp(dir=".")
    wal.restore(url(f"replicas/{name}"), path, **point)
    return path


def noted_time(name: str) -> float:
    return json.loads(Path(f"{name}.time").read_text())


@both_formats
def test_replica_of_wal(kind):
    name = f"{kind}-wal"
    format3.check_log(restore(name), 21, 55)
    format3.check_log(restore(name, to_index=30), 1, 30)
    format3.check_log(restore(name, to_time=noted_time(name)), 1, 60)


@pytest.mark.slow(everywhere=True)
@both_formats
def test_replica_of_storage(kind):
    name, size = f"{kind}-storage", LARGE if kind == "plain" else 9
    check_storage(restore(name, to_index=10), 5, 9, 10)
    check_storage(restore(name, to_index=20), 15, 9, 20)
    check_storage(restore(name), 25, size, 40)
    with wal.open_storage(path := restore(name, take_over=True), registry=REGISTRY)[0] as storage:  # another failover
        with wal.Replicator(path, url(f"replicas/{name}")):
            fill(storage, 41, 50)
    check_storage(restore(name), 25, size, 50)


def test_replica_of_values():
    points = (
        ({}, 260, 249),
        ({"to_index": 200}, 200, 91),
        ({"to_time": noted_time("values")}, 150, 91),
        ({"to_index": 7}, 7, 1),
    )
    for point, last, position in points:
        path = restore("values", **point)
        assert list(wal.open(path, "r")) == [(number, b"%d" % number) for number in range(1, last + 1)]
        with wal.consumer(path, "Shipper") as found:
            assert found.poll()[0][0] == position


def test_replica_with_retention():
    check_storage(restore("expired"), 45, 9, 50)
    check_storage(restore("expired", to_index=40), 35, 9, 40)
    with pytest.raises(wal.CompactedError):
        restore("expired", to_index=10)


def test_replica_of_queue():
    with wal.Queue(restore("queue"), attempts=1) as jobs:
        [failed] = jobs.failed()
        assert (failed.job, len(jobs)) == (b"fails", 2) and "this one fails" in failed.error
        for expected in b"waits", b"last":
            with jobs.take(timeout_s=10) as found:
                assert found == expected


def machine(path: str) -> wal.StateMachine:
    return wal.StateMachine(path, apply, Bank(), codec=CODEC, snapshot_every=10, keep_events=False)


def test_replica_of_machine():
    for point, cents in ({}, 1035), ({"to_index": 15}, 120):
        with machine(restore("machine", **point)) as bank:
            assert bank.state.balances == {"ada": cents}


@pytest.mark.parametrize("kind", ["plain", "packed", "values"])
def test_migrated(kind):
    name = f"{kind}-migrated"
    if kind == "values":
        for point, times in ({}, 4), ({"to_index": 5}, 1):
            assert [value for _, value in wal.open(restore(name, **point), "r")] == VALUES * times
        return
    format3.check_storage(restore(name), 310, 320)
    for last in 100, 200, 300:  # these are from before the migration
        format3.check_storage(restore(name, to_index=last), last - 50, last)
