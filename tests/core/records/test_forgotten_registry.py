"""Wherever ``registry=`` can be forgotten, the error names it."""

import asyncio
import struct
from dataclasses import dataclass, make_dataclass

import pytest

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int = wal.NEXT


@dataclass
class Reading(wal.LogEntry):
    index: int = wal.NEXT

    def marshal(self):
        return struct.pack(">q", self.index)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack(">q", data))


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    committed: int = 0


@dataclass
class Mark(wal.JSONRecord, wal.Snapshot):
    index: int = 0


each_class = pytest.mark.parametrize(
    "classes",
    [{"entry": Put}, {"entry": Reading}, {"state": Vote}, {"snapshot": Mark}],
    ids=["json", "binary", "state", "marker"],
)


@pytest.fixture(params=["directory", "store"])
def location(request, memory):
    return memory / "log" if request.param == "directory" else (memory / "log").as_uri()


def write(location, classes):
    registry = wal.RecordRegistry(**classes)
    with wal.open_storage(location, registry=registry)[0] as storage:
        storage.save(registry.state(2), [registry.entry(1), registry.entry(2)])
        storage.save_snap(registry.snapshot(1))


def ignore(state, event):
    pass


@each_class
@pytest.mark.parametrize(
    "read", [wal.read_wal, wal.WAL.open, lambda path: wal.WALReader(path).read_all()], ids=["read", "open", "reader"]
)
def test_reading_a_directory(memory, classes, read, packed):
    write(memory / "log", classes)
    with pytest.raises(wal.RecordDecodeError, match="registry="):
        read(memory / "log")


def test_listing_snapshots(memory):
    write(memory / "log", {"snapshot": Mark})
    with pytest.raises(wal.RecordDecodeError, match="registry="):
        wal.valid_snapshots(memory / "log")


@each_class
def test_opening_a_storage(location, classes):
    async def open_storage():
        await wal.aio.open_storage(location)

    write(location, classes)
    with pytest.raises(wal.RecordDecodeError, match="registry="):
        wal.open_storage(location)
    with pytest.raises(wal.RecordDecodeError, match="registry="):
        asyncio.run(open_storage())


SAVES = {
    "save": ("entry=Put", lambda log: log.save(None, [Put()])),
    "save with a state": ("state=Vote", lambda log: log.save(Vote(), [])),
    "save_state": ("state=Vote", lambda log: log.save_state(Vote())),
    "save_snap": ("snapshot=Mark", lambda log: log.save_snap(Mark())),
    "save_snap with data": ("snapshot=Mark", lambda log: log.save_snap(wal.SnapshotData(0, b""), marker=Mark())),
}


@pytest.mark.parametrize("call", SAVES)
def test_saving(location, call):
    argument, save = SAVES[call]
    refused = pytest.raises(wal.RecordTypeError, match=rf"registry=wal\.RecordRegistry\({argument}\)")

    async def save_in_a_loop():
        storage, _ = await wal.aio.open_storage(location)
        async with storage:
            await save(storage)

    with wal.open_storage(location)[0] as storage, refused:
        save(storage)
    with refused:
        asyncio.run(save_in_a_loop())


@pytest.mark.parametrize("codec", [None, wal.JSON(Put)], ids=["bytes", "codec"])
def test_reopening_a_state_machine(location, codec):
    async def reopen():
        async with wal.aio.StateMachine(location, ignore, [], codec=codec):
            pass

    with wal.StateMachine(location, ignore, [], registry=wal.RecordRegistry(entry=Put)) as machine:
        machine.update(Put())
        for call in lambda: wal.StateMachine(location, ignore, [], codec=codec), lambda: asyncio.run(reopen()):
            with pytest.raises(wal.WALExistsError, match="registry=") as raised:
                call()
            assert "WAL.create" not in str(raised.value)
        assert machine.update(Put()) == 2


@pytest.mark.parametrize("cls", [Put, Reading, wal.Entry])
def test_updating_a_state_machine(location, cls):
    refused = pytest.raises(TypeError, match=rf"registry=wal\.RecordRegistry\(entry={cls.__name__}\)")

    async def update():
        async with wal.aio.StateMachine(location, ignore, []) as machine:
            await machine.update(cls(wal.NEXT))

    with wal.StateMachine(location, ignore, []) as machine, refused:
        machine.update(cls(wal.NEXT))
    with refused:
        asyncio.run(update())


def test_a_value_that_is_no_entry_gets_no_advice_about_a_registry(location):
    with wal.open(location) as log, pytest.raises(TypeError, match="codec=") as raised:
        log.append({"key": "a"})
    assert "registry" not in str(raised.value)


@pytest.mark.parametrize(
    ("name", "base", "argument", "save"),
    [
        ("Entry", wal.LogEntry, "entry", lambda log, record: log.save(None, [record])),
        ("CommitState", wal.HardState, "state", lambda log, record: log.save(record, [])),
        ("SnapshotMarker", wal.Snapshot, "snapshot", lambda log, record: log.save_snap(record)),
    ],
)
def test_a_class_with_the_name_of_a_default_class_is_not_blamed_on_a_notebook(path, name, base, argument, save):
    cls = make_dataclass(name, [("index", int, 1)], bases=(wal.JSONRecord, base))
    with wal.WAL.create(path) as log, pytest.raises(wal.RecordTypeError, match=rf"RecordRegistry\({argument}={name}\)"):
        save(log, cls())
