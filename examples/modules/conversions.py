"""
Converts a log's snapshot for another API: ``to_storage`` for a plain ``WAL``, and then ``to_machine`` for a storage.

Replace the classes, ``apply`` and the codec with your own. ``docs/switching.md`` says when a conversion is needed.
Both save the whole state as a ``SnapshotData``. They treat every entry as final, and keep no snapshot ``metadata``.

If a conversion is stopped, run it again. It must finish before the new program first opens the log.
"""

from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from typing import Any

import wal


@dataclass
class Add(wal.JSONRecord, wal.LogEntry):
    amount: int
    index: int = wal.NEXT


@wal.stored_as("Checkpoint.2", upgrades={"Checkpoint": dict})
@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


@dataclass
class State:
    total: int = 0


def apply(state: State, add: Add) -> None:
    state.total += add.amount


registry = wal.RecordRegistry(entry=Add, snapshot=Checkpoint)
codec = wal.JSON(State)  # if your snapshots already have data, use their codec


def save_whole_state(log: Any, state: State, entries: Iterable[Add]) -> int:
    """Apply the entries, and save a snapshot in a ``WAL`` or a storage. Return its index."""
    for entry in entries:
        apply(state, entry)
    needs_commit = log.state != log.state.empty() and "committed" in asdict(log.state)
    commit = replace(log.state, committed=wal.NEXT) if needs_commit else None
    [index] = log.save(commit, [Add(0)])  # must change nothing, since each repeat saves it again
    log.save_snap(wal.SnapshotData(index, codec.encode(state)), marker=Checkpoint(index, state.total))
    return index


def to_storage(path: str) -> None:
    """Take the state from a plain ``WAL``'s newest marker, or from its snapshot file in the log's directory."""
    marker = sorted(wal.valid_snapshots(path, registry=registry), key=lambda each: each.index)[-1]
    for record in wal.WALReader(path, marker, registry=registry):
        if record.type is wal.RecordType.SNAPSHOT and record.value.index > marker.index:
            raise ValueError(f"first save a hard state with committed={record.value.index}")
    snapshot = wal.Snapshotter(path).load([marker.index])
    if snapshot is None and marker.index > 0 and marker == Checkpoint(marker.index):
        raise ValueError("found no state; remove this check if it really is empty")
    data = b"" if snapshot is None else snapshot.data
    state = codec.decode(data) if data else State(marker.total)  # a marker with data may have only defaults
    log, _, _, entries = wal.read_wal(path, marker, registry=registry)
    with log:
        save_whole_state(log, state, entries)


def to_machine(path: str, *, drop_entries: bool) -> None:
    """Convert a storage's snapshot. A repeat after the machine has run keeps its state, but can drop its events too."""
    storage, recovered = wal.open_storage(path, registry=registry, create=False)
    with storage:
        if recovered.snapshot is None:
            raise ValueError("no snapshot to convert; if this is a plain WAL, call to_storage first")
        data = recovered.snapshot.data
        marker = None if data else recovered.marker
        state = codec.decode(data) if marker is None else State(marker.total)
        index = save_whole_state(storage, state, recovered.entries)
        if drop_entries:
            storage.truncate_before(index + 1)


def open_machine(path: str) -> wal.StateMachine[State, Add]:
    return wal.StateMachine(path, apply, State(), registry=registry, state_codec=codec, version=0)
