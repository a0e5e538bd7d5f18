"""What type checkers infer. ``make check`` runs mypy over this file, and ``make check-api`` basedpyright."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self, assert_type

import wal


@dataclass(frozen=True, slots=True)
class Put(wal.LogEntry):
    """An entry of an application."""

    index: int
    key: str

    def marshal(self) -> bytes:
        return f"{self.index} {self.key}".encode()

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        index, _, key = data.decode().partition(" ")
        return cls(int(index), key)


PUTS = wal.RecordRegistry(entry=Put)


def registries() -> None:
    assert_type(PUTS, wal.RecordRegistry[Put, wal.CommitState])
    assert_type(PUTS.copy(), wal.RecordRegistry[Put, wal.CommitState])
    assert_type(PUTS.entry, type[Put])
    assert_type(wal.RecordRegistry(), wal.RecordRegistry[wal.Entry, wal.CommitState])
    assert_type(wal.RecordRegistry(state=wal.etcd.HardState), wal.RecordRegistry[wal.Entry, wal.etcd.HardState])
    assert_type(wal.etcd.registry(), wal.RecordRegistry[wal.etcd.Entry, wal.etcd.HardState])
    assert_type(PUTS.register(wal.RecordType.ENTRY, Put), type[Put])

    @wal.register_record(wal.RecordType.STATE)
    class Vote(wal.CommitState):
        """A hard state of an application."""

    assert_type(Vote(), Vote)


def logs(path: Path) -> None:
    """Without a registry, a log has entries of the class ``wal.Entry``."""
    with wal.WAL.create(path) as log:
        assert_type(log, wal.WAL[wal.Entry, wal.CommitState])
        log.save(wal.CommitState(1), [wal.Entry(1, b"one")])
        assert_type(log.submit(None, (wal.Entry(index) for index in (2, 3))), wal.PendingSave)
        assert_type(log.entry(1).data, bytes)
    assert_type(wal.WAL.open(path), wal.WAL[wal.Entry, wal.CommitState])
    log, metadata, state, entries = wal.read_wal(path)
    assert_type(log, wal.WAL[wal.Entry, wal.CommitState])
    assert_type(metadata, bytes)
    assert_type(state, wal.CommitState)
    assert_type(entries, list[wal.Entry])

    assert_type(wal.WAL.create(path, registry=PUTS), wal.WAL[Put, wal.CommitState])
    assert_type(wal.WAL.open(path, registry=PUTS), wal.WAL[Put, wal.CommitState])
    opened = wal.read_wal(path, wal.SnapshotMarker(4), registry=PUTS, segment_bytes=4096)
    assert_type(opened, wal.OpenedLog[Put, wal.CommitState])
    assert_type(opened.entries, list[Put])
    assert_type(opened.wal.entries(1, 3), list[Put])


def readers(path: Path) -> None:
    reader = wal.WALReader(path, registry=PUTS)
    assert_type(reader, wal.WALReader[Put, wal.CommitState])
    assert_type(reader.read_all(), wal.LogContents[Put, wal.CommitState])
    assert_type(reader.entry(1), Put)
    with reader.follow() as records:
        assert_type(records, wal.Follower[Put])
        assert_type(next(records), wal.LogRecord)
    assert_type(wal.WALReader(path).read_all().entries, list[wal.Entry])
    assert_type(wal.verify(path), wal.LogReport)


def storages(path: Path) -> None:
    storage, recovered = wal.open_storage(path, registry=PUTS)
    with storage:
        assert_type(storage, wal.FileStorage[Put, wal.CommitState])
        assert_type(recovered, wal.Recovered[Put, wal.CommitState])
        assert_type(storage.entry(1), Put)
        storage.save(wal.CommitState(1), [Put(1, "a")])
        storage.save_snap(wal.SnapshotData(1))
    assert_type(wal.open_storage(path)[1].entries, list[wal.Entry])
    remote, recovered = wal.open_storage(wal.stores.MemoryStore(), registry=PUTS)
    assert_type(remote, wal.RemoteStorage[Put, wal.CommitState])
    assert_type(recovered, wal.Recovered[Put, wal.CommitState])
    assert_type(wal.MemoryStorage(registry=PUTS), wal.MemoryStorage[Put, wal.CommitState])
    assert_type(wal.MemoryStorage(), wal.MemoryStorage[wal.Entry])


async def asynchronous(path: Path) -> None:
    async with await wal.aio.AsyncWAL.create(path, registry=PUTS, segment_bytes=4096) as log:
        assert_type(log, wal.aio.AsyncWAL[Put, wal.CommitState])
        assert_type(log.log, wal.WAL[Put, wal.CommitState])
        await log.save(wal.CommitState(1), [Put(1, "a")])
    assert_type(await wal.aio.AsyncWAL.open(path), wal.aio.AsyncWAL[wal.Entry, wal.CommitState])
    opened = await wal.aio.read_wal(path, registry=PUTS)
    assert_type(opened, wal.aio.AsyncOpenedLog[Put, wal.CommitState])
    assert_type(opened.entries, list[Put])


async def entries_of(reader: wal.WALReader[Put]) -> AsyncGenerator[Put]:
    async with wal.aio.follow(reader) as records:
        assert_type(records, wal.aio.AsyncFollower[wal.LogRecord])
        async for record in records:
            if isinstance(record.value, Put):
                yield record.value


def protocols(path: Path) -> None:
    """Every storage can be passed where any of them is accepted."""
    log, memory, reader = wal.WAL.create(path, registry=PUTS), wal.MemoryStorage(registry=PUTS), wal.WALReader(path)
    storages: list[wal.Storage] = [log, wal.open_storage(path)[0]]
    sources: list[wal.EntrySource[wal.LogEntry]] = [log, memory, reader, wal.open_storage(path)[0]]
    puts: wal.EntrySource[Put] = log
    assert_type(puts.entry(1), Put)
    assert_type(sources[0].entries(1, 2), Sequence[wal.LogEntry])
    storages[0].save(wal.CommitState(1), [Put(1, "a")])


class Application:
    """Annotations need no type parameter."""

    log: wal.WAL
    puts: wal.WAL[Put]
    reader: wal.WALReader
    registry: wal.RecordRegistry
    observer: wal.prometheus.PrometheusObserver

    def entries(self) -> None:
        assert_type(self.log.entry(1), wal.Entry)
        assert_type(self.puts.entry(1), Put)


class Conformance(wal.testing.StorageConformance):
    def open(self, path: Path) -> tuple[wal.Storage, wal.HardState, Sequence[wal.LogEntry]]:
        log, _, state, entries = wal.read_wal(path)
        return log, state, entries

    def snapshot(self, index: int) -> wal.SnapshotMarker:
        return wal.SnapshotMarker(index)
