"""
What type checkers reject. Nobody runs this file.

Each comment is an expected error: a checker complains about one that is not needed.
"""

from __future__ import annotations

import wal
from wal._machine.snapshots import EncodedState
from wal._machine.state.default_codec import StateCodec
from wal._machine.state.outlines import Outline

from .inferred import PUTS, Put


def registries() -> None:
    wal.RecordRegistry(entry=wal.CommitState)  # type: ignore[type-var]
    wal.RecordRegistry(state=Put)  # type: ignore[type-var]
    wal.RecordRegistry(Put)  # type: ignore[call-overload]
    entries: wal.RecordRegistry[wal.Entry] = PUTS  # type: ignore[assignment]
    del entries


def saves(log: wal.WAL[Put]) -> None:
    log.save(None, [wal.Entry(1)])  # type: ignore[list-item]
    log.save(Put(1, "a"), None)  # type: ignore[arg-type]
    log.save(None, Put(1, "a"))  # type: ignore[arg-type]
    log.submit(None, [wal.Entry(1)])  # type: ignore[list-item]
    log.save_entry([wal.CommitState(1)])  # type: ignore[list-item]
    log.save_state(Put(1, "a"))  # type: ignore[arg-type]
    log.save_snap(wal.CommitState(1))  # type: ignore[arg-type]


def reads(reader: wal.WALReader[Put]) -> None:
    str(reader.entry(1).value)  # type: ignore[attr-defined]
    str(wal.read_wal("log").entries[0].key)  # type: ignore[attr-defined]
    storage: wal.Storage = reader  # type: ignore[assignment]
    del storage


async def asynchronous(log: wal.aio.AsyncWAL[Put]) -> None:
    await log.save(None, [wal.Entry(1)])  # type: ignore[list-item]
    log.save(None, [Put(1, "a")])  # type: ignore[unused-coroutine]
    await wal.aio.AsyncWAL.create("log", segment_size=4096)  # type: ignore[call-arg]


def outlines(outline: Outline, codec: StateCodec[int], capture: EncodedState) -> None:
    wal.SnapshotData(1, outline)  # type: ignore[arg-type]
    wal.SnapshotData(1, codec.capture(0, 1_000_000))  # type: ignore[arg-type]
    wal.SnapshotData(1, capture.data)  # type: ignore[arg-type]


def options() -> None:
    wal.WAL.create("log", b"", PUTS)  # type: ignore[call-arg]
    wal.WAL.create("log", segment_bytes="4096")  # type: ignore[arg-type]
    wal.WAL.create("log", registry=Put)  # type: ignore[arg-type]
    wal.WALReader("log", 7)  # type: ignore[arg-type]
    wal.purge("log", 7)  # type: ignore[arg-type]
    wal.Entry("1")  # type: ignore[arg-type]
    wal.etcd.Entry(1, 2)  # type: ignore[call-arg]
    wal.nothing()  # type: ignore[attr-defined]
