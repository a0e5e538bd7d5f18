"""JSON records, packed and truncated logs, and their replicas, as 0.2 and later releases wrote them, open whole."""

from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import pytest

import wal
from compat.released import unpack, written_since


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str
    data: bytes
    id: UUID
    at: datetime
    prices: list[Decimal]
    note: str | None = None


@dataclass
class Delete(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    committed: int = 0
    term: int = 0


@dataclass
class Marker(wal.JSONRecord, wal.Snapshot):
    index: int = 0


REGISTRY = wal.RecordRegistry(entry=Put | Delete, state=Vote, snapshot=Marker)


def entries(first: int, last: int) -> list[Put | Delete]:
    at = datetime(2026, 12, 26, tzinfo=UTC)
    return [
        Put(i, f"k\u00e9y\n{i}", bytes([i % 256]) * 9, UUID(int=i), at, [Decimal("9.90")])
        if i % 3
        else Delete(i, "key")
        for i in range(first, last + 1)
    ]


def fill(log: wal.WAL, first: int, last: int) -> None:
    for index in range(first, last, 10):
        log.save(Vote(index + 9, 2), entries(index, index + 9))


def url(name):
    return Path(name).absolute().as_uri()


def check_storage(location: str, index: int, last: int) -> None:
    storage, found = wal.open_storage(location, registry=REGISTRY)
    with storage:
        assert found.snapshot == wal.SnapshotData(index, b"state %d" % index, b"about") and found.marker == Marker(
            index
        )
        assert (found.state, found.entries) == (Vote(last, 2), entries(index + 1, last))
        fill(storage, last + 1, last + 10)


def check_log(path: str, first: int, last: int) -> None:
    log, _, _, found = wal.read_wal(path, registry=REGISTRY)
    with log:
        assert found == entries(first, last) and log.entry(last) == found[-1]
        fill(log, last + 1, last + 10)


both_formats = pytest.mark.parametrize("kind", ["plain", "packed"])


@pytest.fixture(autouse=True, params=written_since("0.2"))
def _samples(request, memory, monkeypatch):
    unpack(f"{request.param}/logs.tar.xz", memory, "format3")
    with monkeypatch.context() as patch:
        patch.chdir(memory / "format3")
        yield


@both_formats
def test_truncated(kind):
    check_log(f"{kind}-truncated", 101, 295)


@both_formats
def test_reset(kind):
    check_log(f"{kind}-reset", 1001, 1020)


@both_formats
def test_storage(kind):
    check_storage(f"{kind}-storage", 250, 300)


def test_remote():
    check_storage(url("remote"), 50, 100)


@both_formats
def test_replica_restores(kind):
    wal.restore(url(f"{kind}-replica"), "restored")
    check_storage("restored", 250, 300)
    wal.restore(url(f"{kind}-replica"), "earlier", to_index=200)
    check_storage("earlier", 150, 200)


@pytest.mark.slow(everywhere=True)
@both_formats
def test_replication_continues(kind):
    wal.restore(url(f"{kind}-replica"), "standby", take_over=True)
    check_storage("standby", 250, 300)
    with wal.Replicator("standby", url(f"{kind}-replica")) as replicator:
        replicator.sync()
    wal.restore(url(f"{kind}-replica"), "later")
    check_storage("later", 250, 310)
