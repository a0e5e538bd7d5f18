"""
Write records, values and snapshots whose field names, aliases and tags are not ASCII. Also write snapshots with a field
named `model_config`, with the class `object`, from a spawned process, and with the keys that an upgrade gets as plain
data. `format13/` in `logs.tar.xz` is the output of 0.12.

    python make.py DIRECTORY

The pickles name the classes in this script, as those of `__main__` or `__mp_main__`, so those must stay as they are.
"""

import multiprocessing
import os
import sys
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, TypedDict

import attrs
import msgspec
import pydantic

import wal

LAST = 9
"""The last event. The newest snapshot of a machine has all but this one."""

# Every field has a default, which a decoder that misses its name would use.


@dataclass
class Box:
    größe: int = 0
    名前: str = ""


@attrs.define
class Bag:
    año: int = 0


class Cup(msgspec.Struct, tag="tässchen", tag_field="größenart"):
    height: int = msgspec.field(default=0, name="höhe")


class Jug(msgspec.Struct, tag="kännchen", tag_field="größenart"):
    объём: int = 0


class Label(TypedDict, total=False):
    straße: int


class Note(pydantic.BaseModel):
    état: int = 0


@dataclass
class Packed(wal.JSONRecord, wal.LogEntry):
    stück: int = 0
    things: tuple[Box, Bag, Cup | Jug, Label] | None = None
    note: Note | None = None
    index: int = wal.NEXT


@dataclass
class Shelf:
    """The type check vouches for it. Its initial state has none of the names."""

    boxes: list[Box] = field(default_factory=list)

    def add(self, event: Packed) -> None:
        self.boxes.append(Box(event.stück, event.things[0].名前))


@dataclass
class Cellar:
    """It is decoded and compared before it is saved."""

    things: list[tuple[Box, Bag, Cup | Jug, Label, Note]] = field(default_factory=list)

    def add(self, event: Packed) -> None:
        self.things.append((*event.things, event.note))


@dataclass
class Run:
    model_config: dict[str, int] = field(default_factory=dict)

    def add(self, event: Packed) -> None:
        self.model_config[str(event.index)] = event.stück


@dataclass
class Schema:
    columns: list[tuple[Box, type]] = field(default_factory=list)

    def add(self, event: Packed) -> None:
        self.columns.append((Box(event.stück), object))


@dataclass(frozen=True)
class Seat:
    row: int


@dataclass
class Hall:
    seats: dict[Seat, int] = field(default_factory=dict)
    count: int = 0

    def add(self, event: Packed) -> None:
        self.count += 1
        if event.index == 1:
            self.seats[Seat(1)] = 1


def packed(number: int) -> Packed:
    things = Box(number, "箱"), Bag(number), Cup(number) if number % 2 else Jug(number), Label(straße=number)
    return Packed(number, things, Note(état=number), number)


def events(first: int, last: int) -> list[Packed]:
    return [packed(number) for number in range(first, last + 1)]


def place(name: str, kind: str) -> str:
    return Path(f"remote-{name}").absolute().as_uri() if kind == "remote" else f"local-{name}"


# Logs without a state.


def make_log(name: str, kind: str) -> None:
    if name == "values":
        with wal.open(place(name, kind), codec=wal.JSON(Packed)) as log:
            log.extend(events(1, LAST))
    else:
        storage, _ = wal.open_storage(place(name, kind), registry=wal.RecordRegistry(entry=Packed))
        with storage:
            storage.save(None, events(1, LAST))


# Machines whose old events are gone.

# For each machine, the class of its state, and whether it is pickled.
MACHINES: dict[str, tuple[type, bool]] = {
    "shelf": (Shelf, False),
    "shelf-values": (Shelf, False),
    "cellar": (Cellar, False),
    "model-config": (Run, False),
    "object": (Schema, True),
    "spawned": (Cellar, True),
}

applied: set[int] = set()


def apply(state: Any, event: Packed) -> None:
    applied.add(event.index)
    if isinstance(state, dict):
        state["count"] += 1
    else:
        state.add(event)


def arguments(name: str, kind: str) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Return what a machine and its reader have in common."""
    cls, is_pickled = MACHINES.get(name, (dict, True))
    options = {"codec": wal.JSON(Packed)} if name.endswith("values") else {"registry": wal.RecordRegistry(entry=Packed)}
    options |= {"state_codec": wal.Pickle() if is_pickled else None, "version": int(name == "keys")}
    return (place(name, kind), apply, cls()), options


def machine(name: str, kind: str, **changes: Any) -> Any:
    given, options = arguments(name, kind)
    return wal.StateMachine(*given, snapshot_every=2, keep_events=False, **options | changes)


def fill(opened: Any, name: str, first: int, last: int) -> None:
    for event in events(first, last):
        opened.update(event if name.endswith("values") else replace(event, index=wal.NEXT))


def make_machine(name: str, kind: str) -> None:
    if name == "spawned" and __name__ == "__main__":  # its classes are stored as those of __mp_main__
        process = multiprocessing.get_context("spawn").Process(target=make_machine, args=(name, kind))
        process.start()
        process.join()
        assert process.exitcode == 0
        return
    with machine(name, kind) as opened:
        fill(opened, name, 1, LAST)


def built(name: str, last: int) -> Any:
    state = MACHINES[name][0]()
    for event in events(1, last):
        state.add(event)
    return state


def make_keys(name: str, kind: str) -> None:
    registry = wal.RecordRegistry(entry=Packed)
    with wal.StateMachine(place(name, kind), apply, Hall(), registry=registry, snapshot_every=1) as opened:
        fill(opened, name, 1, 1)
    with machine(name, kind, upgrades={0: lambda old: old}) as opened:
        fill(opened, name, 2, LAST)


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for kind in "local", "remote":
        for name in "values", "records":
            make_log(name, kind)
        for name in MACHINES:
            make_machine(name, kind)
        make_keys("keys", kind)
