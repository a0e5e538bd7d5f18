"""A record that another thread changes while it is being marshalled is never stored under the wrong index."""

import asyncio
import json
from dataclasses import dataclass

import pydantic
import pytest

import wal
import wal.aio
from wal import Entry, SnapshotData
from wal._codec.json import JSON
from wal._core.save import lines


class OwnFormat:
    def marshal(self):
        return json.dumps(vars(self)).encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(**json.loads(data))


def record_class(kind, base, key="index"):
    namespace = {"__annotations__": {key: int}, key: 0}
    if kind == "pydantic":
        return type(pydantic.BaseModel)("Live", (wal.JSONRecord, base, pydantic.BaseModel), namespace)
    return dataclass(type("Live", (wal.JSONRecord if kind == "dataclass" else OwnFormat, base), namespace))


kinds = pytest.mark.parametrize("kind", ["dataclass", "pydantic", "own format"])


@pytest.fixture
def change(monkeypatch):
    """``change(record, name, value)`` sets an attribute just before the record is marshalled, as a thread might."""
    pending = []

    def changing(marshal):
        def call(*arguments):
            if pending and arguments[-1] is pending[0][0]:
                setattr(*pending.pop())
            return marshal(*arguments)

        return call

    monkeypatch.setattr(JSON, "encode", changing(JSON.encode))
    monkeypatch.setattr(OwnFormat, "marshal", changing(OwnFormat.marshal))
    return lambda *arguments: pending.append(arguments)


@kinds
def test_a_marker_whose_index_changes_is_refused(location, change, kind):
    def at_the_end_of_the_block():
        with storage.write_snapshot(1, marker=marker):
            change(marker, "index", 2)

    cls = record_class(kind, wal.Snapshot)
    with location(registry=wal.RecordRegistry(snapshot=cls))[0] as storage:
        storage.save(None, [Entry(1), Entry(2)])
        for with_data in False, True:
            change(marker := cls(index=1), "index", 2)
            with pytest.raises(RuntimeError, match=r"Live\.index changed .* Pass a copy"):
                storage.save_snap(SnapshotData(1), marker=marker) if with_data else storage.save_snap(marker)
        marker = cls(index=1)
        with pytest.raises(RuntimeError, match="index changed"):
            at_the_end_of_the_block()
    recovered = location.recover(registry=storage.registry)
    assert (recovered.snapshot, len(recovered.entries)) == (None, 2)


@kinds
def test_asyncio_refuses_a_marker_whose_index_changes(location, change, kind):
    async def main():
        async with (await wal.aio.open_storage(location.path, registry=wal.RecordRegistry(snapshot=cls)))[0] as storage:
            await storage.save(None, [Entry(1), Entry(2)])
            change(marker := cls(index=1), "index", 2)
            with pytest.raises(RuntimeError, match="index changed"):
                await storage.save_snap(marker)

    cls = record_class(kind, wal.Snapshot)
    asyncio.run(main())
    assert not location.snapshots()


@kinds
def test_an_entry_whose_index_changes_is_refused(location, change, kind):
    cls = record_class(kind, wal.LogEntry)
    with location(registry=wal.RecordRegistry(entry=cls))[0] as storage:
        change(entry := cls(index=1), "index", 5)
        with pytest.raises(RuntimeError, match="index changed"):
            storage.save(None, [entry])
    assert location.recover(registry=storage.registry).entries == []


@pytest.mark.parametrize("indexes", [[1, 2, 3], [wal.NEXT] * 3], ids=["explicit", "next"])
def test_an_index_that_changes_while_a_list_is_encoded_is_refused(location, monkeypatch, indexes):
    def changing(encode):
        def call(*arguments):
            entries[1].index = 7
            return encode(*arguments)

        return call

    cls = record_class("dataclass", wal.LogEntry)
    entries = [cls(index) for index in indexes]
    monkeypatch.setattr(JSON, "_encode_bulk", changing(JSON._encode_bulk))
    monkeypatch.setattr(lines, "dump_run", changing(lines.dump_run))
    with location(registry=wal.RecordRegistry(entry=cls))[0] as storage, pytest.raises(wal.IndexOrderError):
        storage.save(None, entries)
    assert location.recover(registry=storage.registry).entries == []


def test_a_shared_hard_state_is_judged_by_the_bytes_that_are_saved(location, monkeypatch):
    def encode_then_commit(codec, record, encode=JSON.encode):
        data = encode(codec, record)
        state.committed = 2
        return data

    cls = record_class("dataclass", wal.HardState, "committed")
    state = cls()
    monkeypatch.setattr(JSON, "encode", encode_then_commit)
    with location(registry=wal.RecordRegistry(state=cls))[0] as storage:
        storage.save(cls(2), [Entry(1), Entry(2)])
        storage.save_snap(SnapshotData(2, b"state"))
        state.committed = 1
        with pytest.raises(wal.IndexOrderError, match="snapshot 2 covers more"):
            storage.save_state(state)
    assert location.recover(registry=storage.registry).snapshot.data == b"state"
