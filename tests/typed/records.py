"""Types flow from the registry. Each ``type: ignore`` is an expected error. This file is only type-checked."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import assert_type

import attrs
import pydantic

import wal


@dataclass(frozen=True, slots=True)
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    size: int
    key: str


@attrs.define
class Delete(wal.LogEntry, wal.JSONRecord):
    index: int


@wal.register_record
class Vote(wal.JSONRecord, wal.HardState, pydantic.BaseModel):
    term: int = 0


@dataclass
class Progress(wal.JSONRecord, wal.HardState):
    committed: int
    term: int


REGISTRY = wal.RecordRegistry(entry=Put | Delete, state=Vote)


def logs() -> None:
    log, _, state, entries = wal.read_wal("log", registry=REGISTRY, create=True, packed=True)
    assert_type(state, Vote)
    assert_type(log.state, Vote)
    assert_type(entries, list[Put | Delete])
    assert_type(wal.read_wal("log", registry=REGISTRY, lazy=True).entries, Sequence[Put | Delete])
    assert_type(wal.WALReader("log", registry=REGISTRY).read_all().state, Vote)
    assert_type(Put.unmarshal(b"").size, int)
    log.save(Vote(term=2), [Put(1, 5, "a"), Delete(2)])
    log.save(wal.CommitState(), None)  # type: ignore[arg-type]
    any_state: wal.WAL[Put | Delete] = log
    any_state.save_state(Vote())


def storages() -> None:
    storage, recovered = wal.open_storage("log", registry=REGISTRY)
    assert_type(storage.state, Vote)
    assert_type(recovered.state, Vote)
    assert_type(recovered.entries, list[Put | Delete])
    assert_type(wal.open_storage("log", registry=REGISTRY, lazy=True)[1].entries, Sequence[Put | Delete])
    assert_type(wal.open_reader("s3://bucket/log", registry=REGISTRY).read_all().state, Vote)
    log, memory = wal.WAL.open("log", registry=REGISTRY), wal.MemoryStorage(registry=REGISTRY)
    use(storage, storage)
    use(log, log)
    assert_type(memory.hard_state, Vote)
    use(Custom(), Custom())
    default = wal.WAL.open("log")
    use(default, default)  # type: ignore[arg-type]


def use(typed: wal.Storage[Put | Delete, Vote], bare: wal.Storage) -> None:
    typed.save(Vote(), [Delete(1)])
    typed.save_snap(wal.SnapshotData(1))
    typed.save_snap(wal.SnapshotMarker(1))
    typed.save_entry([wal.Entry(1)])  # type: ignore[list-item]
    bare.save(Vote(), [Delete(1)])
    bare.save("nonsense", None)  # type: ignore[arg-type]
    bare.save(None, [1])  # type: ignore[list-item]
    bare.save_snap(1)  # type: ignore[arg-type]


class Custom:
    def save(self, state: wal.HardState | None, entries: Iterable[wal.LogEntry] | None) -> None: ...
    def save_state(self, state: wal.HardState) -> None: ...
    def save_entry(self, entries: Iterable[wal.LogEntry]) -> None: ...
    def save_snap(self, snapshot: wal.Snapshot | wal.SnapshotData, state: wal.HardState | None = None) -> None: ...
    def release(self, snapshot: wal.Snapshot | wal.SnapshotData) -> None: ...
    def sync(self) -> None: ...
    def close(self) -> None: ...


async def asynchronous() -> None:
    log, _, state, entries = await wal.aio.read_wal("log", registry=REGISTRY, create=True)
    assert_type(state, Vote)
    assert_type(entries, list[Put | Delete])
    assert_type(await log.entry(1), Put | Delete)
    assert_type((await wal.aio.read_wal("log", lazy=True)).entries, Sequence[wal.Entry])


async def batchers() -> None:
    with wal.Batcher(wal.WAL.create("log", registry=REGISTRY)) as batcher:
        assert_type(batcher.save(Delete(wal.NEXT)), int)
        batcher.save(Vote())  # type: ignore[arg-type]
    wal.Batcher(wal.WAL.create("log", registry=REGISTRY), on_saved=lambda entry: assert_type(entry.index, int))
    async with wal.aio.Batcher(await wal.aio.AsyncWAL.create("log", registry=REGISTRY)) as for_tasks:
        assert_type(await for_tasks.save(Delete(wal.NEXT)), int)
        await for_tasks.save(Vote())  # type: ignore[arg-type]
