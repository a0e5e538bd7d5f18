"""The buffer of an array of objects holds only addresses, so whatever takes a buffer refuses it."""

import ctypes
from array import array
from dataclasses import dataclass

import pytest

import wal.aio
from support.tasks import run

numpy = pytest.importorskip("numpy")

OBJECTS = {
    "numpy": numpy.array(["north", "south"], dtype=object),
    "column": numpy.zeros(2, dtype=[("id", "i8"), ("name", "O")]),
    "nested column": numpy.zeros(2, dtype=[("inner", [("names", "O", (2,))])]),
    "ctypes": (ctypes.py_object * 2)("north", "south"),
}
NUMBERS = {
    "numpy": numpy.arange(6.0).reshape(2, 3).T,
    "columns named O": numpy.ones(2, dtype=[("O", "i8"), ("inner", [("OO", "f4")])]),
    "ctypes": (ctypes.c_int * 2)(1, 2),
    "array": array("i", [1, 2]),
    "empty": numpy.array([], dtype=object),
}


@pytest.fixture(params=OBJECTS)
def objects(request):
    return OBJECTS[request.param]


def refused(error=wal.RecordTypeError):
    return pytest.raises(error, match="array of objects")


def test_a_storage_refuses_objects_and_stays_usable(backend, objects):
    view = memoryview(objects)
    with refused():
        wal.open_storage(backend(), view)
    with wal.open_storage(backend())[0] as storage:
        for data in objects, view:
            with refused():
                storage.save(None, [wal.Entry(wal.NEXT, b"plain"), wal.Entry(wal.NEXT, data)])
        assert storage.save(None, [wal.Entry(wal.NEXT)]) == range(1, 2)
        for snapshot in wal.SnapshotData(1, view), wal.SnapshotData(1, b"", view):
            with refused():
                storage.save_snap(snapshot)
        with refused(), storage.write_snapshot(1, metadata=view):
            pass
        with refused(TypeError), storage.write_snapshot(1) as file:
            file.write(objects)
    storage, recovered = wal.open_storage(backend())
    storage.close()
    assert recovered.snapshot is None


def test_asyncio_refuses_objects_before_it_copies_a_snapshot(path, objects):
    async def main():
        async with (await wal.aio.open_storage(path))[0] as storage:
            with refused():
                await storage.save_snap(wal.SnapshotData(1, memoryview(objects)))

    run(main)


def test_a_snapshotter_refuses_objects(path, objects):
    for snapshot in wal.SnapshotData(1, objects), wal.SnapshotData(1, b"", objects):
        with refused():
            wal.Snapshotter(path).save(snapshot)
    assert not path.exists()


def test_objects_from_marshal_are_refused(path, objects):
    @dataclass
    class Names(wal.LogEntry):
        index: int

        def marshal(self):
            return memoryview(objects)

        @classmethod
        def unmarshal(cls, data):
            return cls(1)

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Names)) as log, refused():
        log.save(None, [Names(1)])


def test_objects_from_a_state_codec_give_no_snapshot(path):
    class Names:
        def encode(self, state):
            return numpy.array(state, dtype=object)

        def decode(self, data):
            assert not data
            return []

    with wal.StateMachine(path, list.append, [], state_codec=Names()) as machine:
        machine.update(b"north")
        with refused():
            machine.snapshot()
    with wal.StateMachine(path, list.append, [], state_codec=Names()) as machine:
        assert machine.state == [b"north"]


@pytest.mark.parametrize("kind", NUMBERS)
def test_other_arrays_are_stored(path, kind):
    data, expected = NUMBERS[kind], memoryview(NUMBERS[kind]).tobytes()
    with wal.open_storage(path, memoryview(data))[0] as storage:
        storage.save(None, [wal.Entry(1, data)])
        assert storage.entry(1).data == storage.metadata == expected
        with storage.write_snapshot(1, metadata=memoryview(data)) as file:
            file.write(data)
    assert wal.Snapshotter(path).load() == wal.SnapshotData(1, expected, expected)
