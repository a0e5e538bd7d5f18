"""
One program that two releases run in turn on the same logs, for ``test_release_1_3_4.py``.

A turn opens each log, reads the whole history, and adds two entries, with a snapshot between them unless the log is a
queue. A storage and a machine delete what the snapshot covers.

As a script, this takes the arguments of ``take_turn`` as JSON.
"""

import json
import sys
import warnings
from dataclasses import dataclass, field, make_dataclass
from pathlib import Path

import attrs
import msgspec
import pydantic

import wal

LOGS = [
    *(f"plain-directory-{state}" for state in ("none", "initial", "changing")),
    *(
        f"{host}-{place}-{state}"
        for host in ("storage", "machine")
        for place in ("directory", "store")
        for state in ("none", "initial", "changing")
    ),
    "queue-directory-none",  # a queue has no hard state
    "queue-store-none",
]


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    term: int = 0
    committed: int = 0


@dataclass
class History:
    rows: list[list[str]] = field(default_factory=list)


@dataclass
class Mark(History, wal.JSONRecord, wal.Snapshot):
    index: int = 0


def entry_class(kind, has_comment, droppable):
    fields = {"key": (str, ""), "index": (int, 0)} | ({"comment": (str, "")} if has_comment else {})
    bases, specs = (wal.JSONRecord, wal.LogEntry), [(name, *spec) for name, spec in fields.items()]
    if kind == "dataclass":
        cls = make_dataclass("Put", specs, bases=bases)
    elif kind == "attrs":
        cls = attrs.make_class("Put", {name: attrs.field(type=t, default=d) for name, t, d in specs}, bases=bases)
    elif kind.endswith("Struct"):
        strict = kind == "strict Struct"
        cls = msgspec.defstruct("Put", specs, bases=(wal.JSONRecord, msgspec.Struct), forbid_unknown_fields=strict)
        wal.LogEntry.register(cls)
    else:
        config = {"extra": {"model": "ignore", "strict model": "forbid", "open model": "allow"}[kind]}
        body = {name: default for name, _, default in specs} | {"model_config": config, "__module__": __name__}
        body["__annotations__"] = {name: hint for name, hint, _ in specs}
        cls = type(pydantic.BaseModel)("Put", (*bases, pydantic.BaseModel), body)
    return wal.stored_as("Put", droppable=droppable)(cls) if droppable else cls


def row(entry):
    return [entry.key, getattr(entry, "comment", "")]


def apply(history, entry):
    history.rows.append(row(entry))


def next_state(mode, state, is_storage_with_snapshot=False):
    """A storage of 1.3.4 refuses the initial hard state once it has a snapshot."""
    initial = None if is_storage_with_snapshot else Vote()
    return {"none": None, "initial": initial, "changing": Vote(state.term + 1, wal.NEXT)}[mode]


def in_plain(place, cls, mode, added):
    registry = wal.RecordRegistry(entry=cls, state=Vote, snapshot=Mark)
    log, _, state, entries = wal.read_wal(place, registry=registry, create=True)
    with log:
        [index] = log.save(next_state(mode, state), added[:1])
        log.save_snap(Mark(index=index))
        log.save(next_state(mode, state), added[1:])
    assert [marker.index for marker in wal.valid_snapshots(place, registry=registry)] == [0, *range(1, index + 1, 2)]
    return [*map(row, entries)], state.term


def in_storage(place, cls, mode, added):
    registry = wal.RecordRegistry(entry=cls, state=Vote, snapshot=Mark)
    storage, found = wal.open_storage(place, registry=registry, retention=wal.Retention(snapshots=1))
    with storage:
        rows = [*(found.marker.rows if found.marker else []), *map(row, found.entries)]
        [index] = storage.save(next_state(mode, found.state, bool(found.snapshot)), added[:1])
        storage.save_snap(marker := Mark([*rows, row(added[0])], index))
        storage.release(marker)
        storage.save(next_state(mode, found.state, True), added[1:])
    return rows, found.state.term


def in_machine(place, cls, mode, added):
    registry = wal.RecordRegistry(entry=cls, state=Vote)
    storage, found = wal.open_storage(place, registry=registry)
    with storage:
        storage.save(next_state(mode, found.state, bool(found.snapshot)), None)
    with wal.StateMachine(place, apply, History(), registry=registry, keep_events=False) as machine:
        rows = [*machine.state.rows]
        machine.update(added[0])
        machine.snapshot()
        machine.update(added[1])
    return rows, found.state.term


def in_queue(place, cls, mode, added):
    jobs = []
    with wal.Queue(place, wal.JSON(cls), attempts=1) as queue:
        for _ in range(len(queue)):
            with queue.take(timeout_s=0) as job:
                jobs.append(job)
        queue.put(*jobs, *added)
    return [*map(row, jobs)], 0


def take_turn(directory, number, kind, has_comment=True, droppable=()):
    """Return the rows and the term that each log had, or the class of its error, and the number of warnings."""
    results = {}
    for name in LOGS:
        cls = entry_class(kind, has_comment, droppable)  # a class warns only once
        host, place, mode = name.split("-")
        location = Path(directory, name).as_uri() if place == "store" else Path(directory, name)
        comment = {"comment": "note"} if has_comment else {}
        added = [cls(key=f"{number}{part}", index=0 if host == "queue" else wal.NEXT, **comment) for part in "ab"]
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            try:
                results[name] = [*globals()[f"in_{host}"](location, cls, mode, added), len(caught)]
            except wal.WALError as error:
                results[name] = type(error).__name__
    return results


if __name__ == "__main__":
    assert wal.__version__ == "1.3.4"
    print(json.dumps(take_turn(*json.loads(sys.argv[1]))))
