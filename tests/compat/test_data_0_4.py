"""State machines, emptied logs, the lag of replicas and an unfinished upload, from 0.4 on, open whole."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import attrs
import pydantic
import pytest

import wal
from compat.released import working_in, written_since
from compat.test_data_0_2 import REGISTRY, Delete, Marker, Put, Vote, both_formats, entries, url
from compat.test_data_0_3 import check_storage
from compat.test_data_kinds import CODEC, Bank, Moved, apply
from wal.__main__ import main

LARGE = 13_000_000  # four blobs in a replica

both_places = pytest.mark.parametrize("kind", ["local", "remote"])


@pytest.fixture(autouse=True, scope="module", params=written_since("0.4"))
def _samples(request):
    """The samples are large, so they are unpacked once. No two tests open the same one."""
    with working_in(f"{request.param}/logs.tar.xz", "format5"):
        yield


def place(name: str, kind: str) -> str:
    return url(f"remote-{name}") if kind == "remote" else f"{kind}-{name}"


# State machines on records. Each notes the events that it replays, which shows from where it has started.


class Shelf(pydantic.BaseModel):
    opened: datetime
    note: str | None = None


class Stock(pydantic.BaseModel):
    total: Decimal = Decimal(0)
    shelves: dict[int, Shelf] = {}


@attrs.define
class Tally:
    keys: set[str] = attrs.Factory(set)
    _last: int = 0


REPLAYED: set[int] = set()


def stock(found: Stock, entry: Put | Delete) -> None:
    REPLAYED.add(entry.index)
    if isinstance(entry, Put):
        found.total += entry.prices[0]
        found.shelves[entry.index] = Shelf(opened=entry.at)


def tally(found: Tally, entry: Put | Delete) -> None:
    REPLAYED.add(entry.index)
    found.keys.add(entry.key[0])
    found._last = entry.index


def machine(location: str, reduce: Any, initial: Any, **options: Any) -> wal.StateMachine:
    REPLAYED.clear()
    return wal.StateMachine(location, reduce, initial, **{"registry": REGISTRY, "snapshot_every": 10} | options)


def check_stock(found: Stock, last: int) -> None:
    indexes = [index for index in range(1, last + 1) if index % 3]
    assert found.total == Decimal("9.90") * len(indexes)
    assert found.shelves == {index: Shelf(opened=datetime(2026, 12, 26, tzinfo=UTC)) for index in indexes}
    assert found.shelves[1].model_fields_set == {"opened"}


@pytest.mark.parametrize("kind", ["local", "remote", "packed"])
def test_machine(kind):
    location = place("machine", kind)
    with machine(location, stock, Stock(), version=2) as opened:
        check_stock(opened.state, 35)
        assert {*range(31, 36)} == REPLAYED
    storage, found = wal.open_storage(location, registry=REGISTRY)
    storage.close()
    assert (found.marker, found.state, found.entries) == (Marker(30), Vote(35, 7), entries(31, 35))
    assert found.snapshot.metadata == b"wal.StateMachine version 2"
    with machine(location, tally, Tally(), version=3) as opened:
        assert opened.state == Tally({"k"}, 35) and {*range(1, 36)} == REPLAYED
        assert opened.update(Delete(wal.NEXT, "key")) == 36


@both_places
def test_short_machine(kind):
    location = place("short-machine", kind)
    with pytest.raises(wal.RecordTypeError):
        machine(location, stock, Stock(), version=2, keep_events=False)
    with machine(location, tally, Tally(), version=1, keep_events=False) as opened:
        assert opened.state == Tally({"k"}, 45) and {44, 45} == REPLAYED


# State machines on values: the snapshots of two versions side by side, and a codec with `dumps` and `loads`.


def bank(found: Bank, event: Moved) -> None:
    REPLAYED.add(event.cents)
    apply(found, event)


def total(found: int, event: Moved) -> int:
    REPLAYED.add(event.cents)
    return found + event.cents


def collect(found: list[Any], event: Any) -> None:
    REPLAYED.add(event["number"])
    found.append(event)


@both_places
def test_versions(kind):
    for reduce, initial, version, expected, first in (bank, Bank(), 0, Bank({"ada": 378}), 21), (total, 0, 7, 378, 27):
        with machine(place("versions", kind), reduce, initial, registry=None, codec=CODEC, version=version) as opened:
            assert opened.state == expected and {*range(first, 28)} == REPLAYED


def json_machine() -> wal.StateMachine:
    return machine("json-machine", collect, [], registry=None, codec=json, state_codec=json, keep_events=False)


def test_json_machine():
    with json_machine() as opened:
        assert opened.state == [{"number": number, "text": "h\u00e4user"} for number in range(1, 46)]
        assert {*range(41, 46)} == REPLAYED
    with wal.open("json-machine", "r", codec=json) as log:
        assert log.first_index > 1


# Storages: a snapshot at index 0, and a fresh start after many hard states.


@both_places
def test_snapshot_0(kind):
    check_storage(place("snapshot-0", kind), 0, 9, 10)


@both_places
def test_old_states(kind):
    check_storage(place("old-states", kind), 10, 9, 10)


@dataclass
class Lease(wal.HardState):
    holder: str = "nobody yet"

    def marshal(self) -> bytes:
        return self.holder.encode()

    @classmethod
    def unmarshal(cls, data: bytes) -> "Lease":
        return cls(data.decode())

    @classmethod
    def empty(cls) -> "Lease":
        return cls()


def test_empty_state():
    found = wal.WALReader("empty-state", registry=wal.RecordRegistry(state=Lease)).read_all()
    assert (found.state, found.entries) == (Lease(""), [wal.Entry(20, bytes(1000))])


# Logs without content, which must still know their last index.


@both_formats
def test_emptied(kind):
    for path in f"{kind}-emptied", f"{kind}-erased":
        wal.verify(path)
        log, metadata, vote, found = wal.read_wal(path, registry=REGISTRY)
        with log:
            assert (metadata, vote, found, log.first_index) == (b"node", Vote(40, 2), [], 41)
            assert log.save(None, [Delete(wal.NEXT, "key")]) == range(41, 42)


@both_places
def test_expired(kind):
    with wal.open(place("expired", kind)) as log:
        assert (list(log), log.first_index, log.append(b"new")) == ([], 4, 4)


def test_idle_queue():
    with wal.Queue("idle-queue") as jobs, jobs.take(timeout_s=10) as job:
        assert (job, len(jobs)) == (b"waits", 1)


# Replicas: what a log knows of them, and an upload that was killed.


@pytest.mark.slow
def test_lag(capsys):
    for path, lag in ("lagging", 5), ("restored", 0):
        main(["ls", path, "--json"])
        [replica] = json.loads(capsys.readouterr().out)["replicas"]
        assert (replica["last_index"], replica["lag"]) == (7, lag)
    with wal.open("lagging") as log:
        log.trim(before=13)
        assert log[8] == b"not copied"
    with wal.open("restored") as log, wal.Replicator("restored", url("lagging-replica")):
        log.append(b"after the failover")
    wal.restore(url("lagging-replica"), "restored-again")
    with wal.open("restored-again", "r") as log:
        assert [value for _, value in log] == [b"copied"] * 7 + [b"after the failover"]


def test_unfinished():
    wal.restore(url("uploading-replica"), "without-snapshot")
    check_storage("without-snapshot", 5, 9, 20)
    arrived = {path for path in Path("uploading-replica/blobs").iterdir() if path.stat().st_size > 4_000_000}
    wal.Replicator("uploading", url("uploading-replica")).close()
    assert len(arrived) == 2 and all(path.exists() for path in arrived)
    wal.restore(url("uploading-replica"), "with-snapshot")
    check_storage("with-snapshot", 10, LARGE, 20)


def test_replica_of_machine():
    for last in 45, 15:
        wal.restore(url("machine-replica"), f"machine-{last}", to_index=last, registry=REGISTRY)
        with machine(f"machine-{last}", stock, Stock(), version=2) as opened:
            check_stock(opened.state, last)
            assert {*range(last - 4, last + 1)} == REPLAYED
