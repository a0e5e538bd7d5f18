"""
Write entries numbered by `wal.NEXT`, upgrades, unset fields, streamed snapshots, restore points and a trimmed queue.
`format4/` in `logs.tar.xz` is the output of 0.3.

    python make.py DIRECTORY
"""

import json
import os
import shutil
import sys
import tarfile
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any, Generic, TypeVar

import attrs
import msgspec
import pydantic

import wal

T = TypeVar("T")
DATA = Path(__file__).absolute().parents[1]
EARLIER = DATA / "0.2" / "logs.tar.xz"
format2, format3 = (SimpleNamespace(**run_path(DATA / release / "make.py")) for release in ("0.1", "0.2"))
REGISTRY, Delete, Marker, Vote = format3.REGISTRY, format3.Delete, format3.Marker, format3.Vote
entries, fill, url = format3.entries, format3.fill, format3.url
CODEC, VALUES, Bank, Moved = format2.CODEC, format2.VALUES, format2.Bank, format2.Moved
apply, in_child = format2.apply, format2.in_child
KINDS = "plain", "packed"
LARGE = 17_000_000  # three objects in a store, and five blobs in a replica


def state(index: int, size: int) -> bytes:
    """Data that compresses well, although no two blocks of it are alike."""
    return b"".join((b"%d:%d;" % (index, at)).ljust(100_000, b".") for at in range(0, size, 100_000))[:size]


def stream(storage: Any, index: int, size: int) -> None:
    with storage.write_snapshot(index, metadata=b"about") as file:
        data = state(index, size)
        for at in range(0, size, 70_000):
            file.write(data[at : at + 70_000])


# wal.NEXT


def make_next(kind: str) -> None:
    log = wal.WAL.create(f"{kind}-next", b"node", registry=REGISTRY, packed=kind == "packed")
    for first, last in (1, 1), (2, 3), (4, 300):  # the last list fills more than one batch
        batch = entries(first, last)
        for entry in batch:
            entry.index = wal.NEXT
        log.save(Vote(wal.NEXT, 2), batch)
    with wal.WAL.create(f"{kind}-next-bytes", packed=kind == "packed") as other:
        other.save(wal.CommitState(wal.NEXT), [wal.Entry(wal.NEXT, value) for value in VALUES])
        other.save(None, [wal.Entry(wal.NEXT, b"typed", 1)])
    os._exit(0)  # the first log is never closed


# Stored names and upgrades: the second version of a program has continued the log of the first, and a third reads it.


@wal.stored_as("Deposit")
@dataclass
class Deposit1(wal.JSONRecord, wal.LogEntry):
    index: int
    amount: int


@wal.stored_as("Deposit.2", upgrades={"Deposit": lambda old: {"index": old["index"], "cents": old["amount"] * 100}})
@dataclass
class Deposit2(wal.JSONRecord, wal.LogEntry):
    index: int
    cents: int


@wal.stored_as("Settings")
@dataclass
class Settings1(wal.JSONRecord, wal.HardState):
    committed: int = 0
    limit: int = 10


def make_upgrades(kind: str) -> None:
    path, packed = f"{kind}-upgrades", kind == "packed"
    with wal.open_storage(path, registry=wal.RecordRegistry(entry=Deposit1), packed=packed)[0] as storage:
        storage.save(wal.CommitState(3), [Deposit1(index, index) for index in (1, 2, 3)])
        storage.save_snap(wal.SnapshotData(1, b"first"))
    with wal.open_storage(path, registry=wal.RecordRegistry(entry=Deposit2, state=Vote, snapshot=Marker))[0] as storage:
        storage.save(None, [Deposit2(wal.NEXT, 450)])
    with wal.open_storage(f"{kind}-defaults", registry=wal.RecordRegistry(state=Settings1), packed=packed)[
        0
    ] as storage:
        storage.save(Settings1(), [wal.Entry(1), wal.Entry(2)])  # equals its defaults, so it does not limit snapshots
        storage.save_snap(wal.SnapshotData(1, b"first"))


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


def make_classes(kind: str) -> None:
    with wal.WAL.create(f"{kind}-classes", registry=MIXED, packed=kind == "packed") as log:
        log.save(None, RECORDS)
    if kind == "plain":
        with wal.open("values-classes", codec=wal.JSON(*CLASSES)) as values:
            values.extend(RECORDS)


# Snapshots: each starts a segment, or has several objects in a store.


def make_snapshots(kind: str) -> None:
    location, options = (
        (url("remote-snapshots"), {}) if kind == "remote" else (f"{kind}-snapshots", {"packed": kind == "packed"})
    )
    storage, _ = wal.open_storage(location, registry=REGISTRY, **options)
    for index, size in (10, 0), (20, 9), (25, 600_000), (40, LARGE if kind == "remote" else 300_000):
        fill(storage, storage.last_index + 1, index + 5)  # some snapshots cover the last entry, and some do not
        stream(storage, index, size)
        storage.release(Marker(index))
    with storage.write_snapshot(50) as file:
        file.write(state(50, 9_000_000 if kind == "remote" else 600_000))
        os._exit(0)  # killed in the middle of a snapshot


# What `tail` and `live` know: the first record that a queue needs, and the end of a log.


def job(number: int) -> bytes:
    return b"job %d " % number + bytes(400_000)


def make_queue() -> None:
    with wal.Queue("queue-trimmed") as jobs:
        for number in range(1, 25):
            jobs.put(job(number))
        for _ in range(12):
            with jobs.take():
                pass


# Replicas that consist of restore points. Only the replicas are kept, not their logs.


def replicator(name: str, **options: Any) -> wal.Replicator:
    return wal.Replicator(f"sources/{name}", url(f"replicas/{name}"), interval_s=3600, **options)


def note_time(name: str) -> None:
    time.sleep(0.01)
    Path(f"{name}.time").write_text(json.dumps(time.time()))
    time.sleep(0.01)


def make_replica_of_wal(kind: str) -> None:
    log = wal.WAL.create(f"sources/{kind}-wal", b"node", registry=REGISTRY, packed=kind == "packed", segment_bytes=4096)
    with log, replicator(f"{kind}-wal") as copier:
        for first in 1, 31:
            fill(log, first, first + 29)
            copier.sync()
        note_time(f"{kind}-wal")
        log.truncate_before(21)
        log.truncate_after(55)


def make_replica_of_storage(kind: str) -> None:
    name = f"{kind}-storage"
    storage, _ = wal.open_storage(f"sources/{name}", registry=REGISTRY, packed=kind == "packed")
    with storage, replicator(name) as copier:
        for index, size in (5, 9), (15, 9), (25, LARGE if kind == "plain" else 9):
            fill(storage, index - 4, index + 5)
            stream(storage, index, size)
            storage.release(Marker(index))
            copier.sync()
    shutil.rmtree(f"sources/{name}")  # a failover
    wal.restore(url(f"replicas/{name}"), f"sources/{name}", take_over=True)
    with wal.open_storage(f"sources/{name}", registry=REGISTRY)[0] as storage, replicator(name):
        fill(storage, 31, 40)


def make_replica_of_values() -> None:
    with wal.open("sources/values") as log, replicator("values") as copier:
        for number in range(1, 261):  # after 256 points, one lists all files again
            log.append(b"%d" % number)
            if number in (100, 258):
                with wal.consumer("sources/values", "Shipper") as found:
                    found.seek(number - 9)
            copier.sync()
            if number == 150:
                note_time("values")


def make_replica_with_retention() -> None:
    with (
        wal.open_storage("sources/expired", registry=REGISTRY)[0] as storage,
        replicator("expired", keep_s=0.2) as copier,
    ):
        for index in 5, 15, 25, 35, 45:
            fill(storage, index - 4, index + 5)
            stream(storage, index, 9)
            storage.release(Marker(index))
            copier.sync()
            time.sleep(0.3)


def make_replica_of_queue() -> None:
    with wal.Queue("sources/queue", attempts=1) as jobs, replicator("queue") as copier:
        jobs.put(b"done", b"fails", b"waits")
        copier.sync()
        with jobs.take():
            pass
        with suppress(ValueError), jobs.take():
            raise ValueError("this one fails")
        jobs.put(b"last")


def machine(path: str) -> wal.StateMachine:
    return wal.StateMachine(path, apply, Bank(), codec=CODEC, snapshot_every=10, keep_events=False)


def make_replica_of_machine() -> None:
    with machine("sources/machine") as bank, replicator("machine") as copier:
        for number in range(1, 46):
            bank.update(Moved("ada", number))
            if number % 15 == 0:
                copier.sync()


def make_migrated() -> None:
    """Continue three replicas of 0.2. Each then has both formats."""
    with tarfile.open(EARLIER) as archive:
        archive.extractall("sources/earlier", filter="data")
    pairs = {kind: (f"format3/{kind}-storage", f"format3/{kind}-replica") for kind in KINDS}
    for kind, (log, replica) in (pairs | {"values": ("logs/copied", "logs/copy")}).items():
        os.rename(f"sources/earlier/{log}", path := f"sources/{kind}-migrated")
        os.rename(f"sources/earlier/{replica}", f"replicas/{kind}-migrated")
        opened = wal.open(path) if kind == "values" else wal.open_storage(path, registry=REGISTRY)[0]
        with opened, replicator(f"{kind}-migrated"):
            if kind == "values":
                opened.extend(VALUES)
            else:
                fill(opened, 301, 320)
                format3.snapshot(opened, 310)


def make_all() -> None:
    os.mkdir("replicas")
    for make in make_next, make_upgrades, make_classes, make_snapshots, make_replica_of_wal, make_replica_of_storage:
        for kind in (*KINDS, "remote") if make is make_snapshots else KINDS:
            in_child(lambda: make(kind))  # noqa: B023
    for make in (make_queue, make_replica_of_values, make_replica_with_retention, make_replica_of_queue,
                 make_replica_of_machine, make_migrated):  # fmt: skip
        in_child(make)
    shutil.rmtree("sources")


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    make_all()
