"""
Write each kind of data that 4.0 has introduced. The first three exist as ``local-*`` and as ``remote-*``.

- ``agent``: a storage whose entries and marker have the named members of a union, and the list of nested classes.
- ``machine``: a state with such members in its snapshot.
- ``dataclass-*``, ``model-*``: hard states without ``committed``, before and after the log has a snapshot. The
  first entry is then released. In a directory, each marker follows an empty ``CRC`` record.
- ``bucket``: the objects of a log in a bucket, where each series has its ``end``.
- ``joined``: a copy in a store, whose one object of values ends with their times.
- ``drill``, ``other-drill``: copies from ``replica``, each with a ``copy-id``. The first has signed ``drill-replica``.
- ``failover``: a log that has taken over, so that only ``restored-from-*`` tells of ``replica``.

    python make.py DIRECTORY
"""

import os
import shutil
import sys
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from unittest import mock

import pydantic

import wal
from wal.__main__ import main


@dataclass
class Called(wal.JSONRecord, wal.LogEntry):
    index: int
    tool: str


@dataclass
class Returned(wal.JSONRecord, wal.LogEntry):
    """It has the fields of ``Called``, so only a stored name tells them apart."""

    index: int
    tool: str


@dataclass
class Retried(wal.JSONRecord, wal.LogEntry):
    index: int
    step: Called | Returned


@dataclass
class Audited(wal.JSONRecord, wal.LogEntry):
    index: int
    call: Called


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    history: tuple[Called | Returned, ...] = ()


@dataclass
class History:
    steps: list[Called | Returned] = field(default_factory=list)


@wal.stored_as("Position")
@dataclass
class Position(wal.JSONRecord, wal.HardState):
    line: int = 0


@wal.stored_as("Position")
class ModelPosition(wal.JSONRecord, wal.HardState, pydantic.BaseModel):
    line: int = 0


class Volume(wal.stores.DirectoryStore):
    """A ``file://`` replica whose identity does not depend on where the samples are."""

    def __init__(self, name):
        super().__init__(name)
        self.place = f"/backups/{name}"


REGISTRY = wal.RecordRegistry(entry=Called | Returned | Retried | Audited, snapshot=Checkpoint)
STEPS = [Called(1, "search"), Returned(2, "search")]
LATER = [Retried(3, Returned(2, "search")), Audited(4, Called(1, "search"))]

POSITIONS = {"dataclass": Position, "model": ModelPosition}
ROWS = [wal.Entry(index, b"row") for index in (1, 2, 3)]
SNAPSHOT = wal.SnapshotData(2, b"2 rows")

VALUES = [b"first", b"second", b"third"]
COMMITS = {datetime(2026, 1, 1, tzinfo=UTC): VALUES[:2], datetime(2026, 1, 1, 0, 0, 5, tzinfo=UTC): VALUES[2:]}


def url(name):
    return Path(name).absolute().as_uri()


def place(name, kind):
    return url(f"remote-{name}") if kind == "remote" else f"local-{name}"


def remember(history, step):
    history.steps.append(step)


def machine(kind):
    return wal.StateMachine(place("machine", kind), remember, History(), codec=wal.JSON(Called, Returned))


def replicate(path, name):
    wal.Replicator(path, Volume(name)).close()


def make_unions(kind):
    with wal.open_storage(place("agent", kind), registry=REGISTRY)[0] as storage:
        storage.save(None, STEPS + LATER)
        storage.save_snap(Checkpoint(2, tuple(STEPS)))
    with machine(kind) as opened:
        for step in STEPS:
            opened.update(step)
        opened.snapshot()


def make_positions(kind):
    for name, cls in POSITIONS.items():
        registry = wal.RecordRegistry(state=cls)
        with wal.open_storage(place(f"{name}-before", kind), registry=registry)[0] as storage:
            storage.save(cls(line=3), ROWS)
        options = {"registry": registry, "retention": wal.Retention(1)}
        with wal.open_storage(place(f"{name}-after", kind), **options)[0] as storage:
            storage.save(cls(line=1), ROWS[:1])
            storage.save_snap(wal.SnapshotData(1, b"1 row"))
            storage.save(cls(line=2), ROWS[1:2])
            storage.save_snap(SNAPSHOT)
            storage.save(cls(line=3), ROWS[2:])
            storage.release(SNAPSHOT)


def make_bucket():
    with wal.open(store := wal.stores.ObjectStore("memory:///")) as log:
        log.extend(VALUES)
    with wal.consumer(store, "shipper") as shipper:
        shipper.commit(shipper.poll()[0][0])
    for found in store._bucket.list().collect():
        (path := Path("bucket", found["path"])).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(store._bucket.get(found["path"]).bytes())


def make_copies():
    with wal.open("original") as log:
        for moment, values in COMMITS.items():
            with mock.patch("time.time_ns", return_value=int(moment.timestamp()) * 10**9):
                log.extend(values)
    assert main(["copy", "original", url("joined")]) == 0
    replicate("original", "replica")
    for name in "drill", "other-drill":
        wal.restore(Volume("replica"), name)
    wal.restore(Volume("replica"), "failover", take_over=True)
    replicate("drill", "drill-replica")
    shutil.rmtree("original")


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for kind in "local", "remote":
        make_unions(kind)
        make_positions(kind)
    make_bucket()
    make_copies()
