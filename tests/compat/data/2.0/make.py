"""
Write JSON records of format 14: entries, hard states, markers, values and jobs, with droppable and unset fields.
`format14.tar.xz` is the output of this script when that format was introduced.

    python make.py DIRECTORY
"""

import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pydantic

import wal


@dataclass
class Line:
    item: str
    gift: bool = False


@wal.stored_as("Order", droppable=["comment", "gift"])
@dataclass
class Order(wal.JSONRecord, wal.LogEntry):
    index: int
    lines: list[Line]
    comment: str = ""


@wal.stored_as("Refund", droppable=["comment"])
class Refund(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    index: int
    cents: int = 0
    comment: str = ""


@dataclass
class Cancel(wal.JSONRecord, wal.LogEntry):
    index: int
    reason: str = ""


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    term: int = 0
    committed: int = 0


@dataclass
class Total(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


@dataclass
class Seen:
    indexes: list[int] = field(default_factory=list)


def apply(seen, event):
    seen.indexes.append(event.index)


CODEC = wal.JSON(Order, Refund, Cancel)
REGISTRY = wal.RecordRegistry(entry=Order | Refund | Cancel, state=Vote, snapshot=Total)
STATES = {"initial": Vote(), "committed": Vote(2, 6)}


def events(first, last):
    kinds = (
        lambda index: Order(index, [Line("a lamp", gift=True)], "urgent }"),
        lambda index: Refund(index=index, comment="broken"),
        lambda index: Cancel(index, "too late"),
    )
    return [kinds[index % 3](index) for index in range(first, last + 1)]


def place(name, kind):
    return Path(f"remote-{name}").absolute().as_uri() if kind == "remote" else f"local-{name}"


def machine(kind):
    return wal.StateMachine(place("machine", kind), apply, Seen(), codec=CODEC, keep_events=False)


def make(kind):
    for name, state in STATES.items():
        with wal.open_storage(place(name, kind), registry=REGISTRY)[0] as storage:
            storage.save(state, events(1, 6))
            storage.save_snap(Total(3, 30))
    with wal.open(place("values", kind), codec=CODEC) as log:
        log.extend(events(1, 6))
    with wal.Queue(place("jobs", kind), CODEC) as queue:
        queue.put(*events(1, 6))
    with machine(kind) as opened:
        for event in events(1, 6):
            opened.update(event)
            if event.index == 3:
                opened.snapshot()


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for kind in "local", "remote":
        make(kind)
