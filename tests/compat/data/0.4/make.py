"""
Write state machines on records and with versions, snapshots at index 0, emptied and expired logs, the lag of replicas,
and an unfinished upload. `format5/` in `logs.tar.xz` is the output of 0.4.

    python make.py DIRECTORY
"""

import json
import os
import shutil
import sys
import threading
import time
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any

import attrs
import pydantic

import wal

DATA = Path(__file__).absolute().parents[1]
format2, format3, format4 = (
    SimpleNamespace(**run_path(DATA / release / "make.py")) for release in ("0.1", "0.2", "0.3")
)
REGISTRY, Delete, Put, Marker, Vote = format3.REGISTRY, format3.Delete, format3.Put, format3.Marker, format3.Vote
entries, fill, url, stream = format3.entries, format3.fill, format3.url, format4.stream
CODEC, Bank, Moved, apply, in_child = format2.CODEC, format2.Bank, format2.Moved, format2.apply, format2.in_child
PLACES = "local", "remote"
LARGE = 13_000_000  # four blobs in a replica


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


def update(opened: wal.StateMachine, first: int, last: int) -> None:
    for entry in entries(first, last):
        entry.index = wal.NEXT
        opened.update(entry)


def make_machine(kind: str) -> None:
    """It adopts a log with a hard state, keeps its events, and is never closed."""
    options = {"packed": True} if kind == "packed" else {}
    with wal.open_storage(place("machine", kind), registry=REGISTRY, **options)[0] as storage:
        storage.save(Vote(5, 7), entries(1, 5))
    update(machine(place("machine", kind), stock, Stock(), version=2), 6, 35)
    os._exit(0)


def make_short_machine(kind: str) -> None:
    with machine(place("short-machine", kind), tally, Tally(), version=1, keep_events=False) as opened:
        update(opened, 1, 43)
        opened.snapshot()
        update(opened, 44, 45)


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


def make_versions(kind: str) -> None:
    location = place("versions", kind)
    with machine(location, bank, Bank(), registry=None, codec=CODEC) as opened:
        for number in range(1, 26):
            opened.update(Moved("ada", number))
    with machine(location, total, 0, registry=None, codec=CODEC, version=7) as opened:
        opened.update(Moved("ada", 26))
        opened.update(Moved("ada", 27))


def json_machine() -> wal.StateMachine:
    return machine("json-machine", collect, [], registry=None, codec=json, state_codec=json, keep_events=False)


def make_json_machine() -> None:
    with json_machine() as opened:
        for number in range(1, 46):
            opened.update({"number": number, "text": "h\u00e4user"})


# Storages: a snapshot at index 0, and a fresh start after many hard states.


def make_snapshot_0(kind: str) -> None:
    with wal.open_storage(place("snapshot-0", kind), registry=REGISTRY)[0] as storage:
        stream(storage, 0, 9)
        fill(storage, 1, 10)


def make_old_states(kind: str) -> None:
    options = {"segment_bytes": 4096} if kind == "local" else {}
    location, retention = place("old-states", kind), wal.Retention(1)
    with wal.open_storage(location, registry=REGISTRY, retention=retention, **options)[0] as storage:
        fill(storage, 1, 10)
        stream(storage, 10, 9)
        for term in range(400 if kind == "local" else 110, 1, -1):
            storage.save_state(Vote(10, term))
        storage.release(Marker(10))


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


def make_empty_state() -> None:
    """The hard state marshals to no bytes, and only the head of a later segment has it."""
    with wal.WAL.create("empty-state", registry=wal.RecordRegistry(state=Lease), segment_bytes=4096) as log:
        log.save_state(Lease(""))
        for _ in range(20):
            log.save(None, [wal.Entry(wal.NEXT, bytes(1000))])
        log.truncate_before(20)


# Logs without content, which must still know their last index.


def make_emptied(kind: str) -> None:
    """Each emptying starts a segment, and the next opening erases the earlier ones."""
    with wal.WAL.create(f"{kind}-emptied", b"node", registry=REGISTRY, packed=kind == "packed") as log:
        for first in 1, 11, 21, 31:
            fill(log, first, first + 9)
            log.truncate_before(first + 10)
    shutil.copytree(f"{kind}-emptied", f"{kind}-erased")
    wal.WAL.open(f"{kind}-erased", registry=REGISTRY).close()


def make_expired(kind: str) -> None:
    with wal.open(place("expired", kind)) as log:
        log.extend([b"one", b"two", b"three"])
    time.sleep(1.5)
    wal.open(place("expired", kind), keep=wal.Keep(seconds=0.2)).close()


def make_idle_queue() -> None:
    with wal.Queue("idle-queue") as jobs:
        jobs.put(*[bytes(400_000)] * 12)
        for _ in range(12):
            with jobs.take():
                pass
        jobs.put(b"waits")


# Replicas: what a log knows of them, and an upload that was killed.


def make_lag() -> None:
    with wal.open("lagging") as log:
        with wal.Replicator("lagging", url("lagging-replica")):
            log.extend([b"copied"] * 7)
        log.extend([b"not copied"] * 5)
    wal.restore(url("lagging-replica"), "restored", take_over=True)


def make_unfinished() -> None:
    """Two blobs of a snapshot have arrived, with their receipts. Points went on with the snapshot before it."""
    is_stuck = threading.Event()

    def progress(done: int, size: int) -> None:
        if size >= LARGE and done > 8_000_000:
            is_stuck.set()
            threading.Event().wait()

    storage, _ = wal.open_storage("uploading", registry=REGISTRY)
    fill(storage, 1, 10)
    stream(storage, 5, 9)
    copier = wal.Replicator("uploading", url("uploading-replica"), interval_s=0.2, progress=progress)
    copier.sync()
    stream(storage, 10, LARGE)
    assert is_stuck.wait(60)
    fill(storage, 11, 20)
    while copier.position < 20:
        time.sleep(0.01)
    os._exit(0)


def make_replica_of_machine() -> None:
    with (
        machine("source", stock, Stock(), version=2, keep_events=False) as opened,
        wal.Replicator("source", url("machine-replica"), interval_s=3600) as copier,
    ):
        for first in 1, 16, 31:
            update(opened, first, first + 14)
            copier.sync()
    shutil.rmtree("source")


SAMPLES = [
    *(("machine", kind) for kind in (*PLACES, "packed")),
    *((name, kind) for name in ("short_machine", "versions", "snapshot_0", "old_states", "expired") for kind in PLACES),
    *(("emptied", kind) for kind in ("plain", "packed")),
    *((name,) for name in ("json_machine", "empty_state", "idle_queue", "lag", "unfinished", "replica_of_machine")),
]


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for name, *kind in SAMPLES:
        in_child(lambda: globals()[f"make_{name}"](*kind))  # noqa: B023
