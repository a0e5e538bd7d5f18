"""An iterator with ``NEXT`` is marshalled at once. If another save then takes its indexes, it gets others."""

import asyncio
import threading
from dataclasses import dataclass, field

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.tasks import run
from support.unsynced import UNSYNCED
from wal import NEXT, CommitState, Entry

TEXTS = [b"one", b"two", b"six"]


@dataclass
class Own(wal.LogEntry):
    index: int
    data: bytearray

    def marshal(self):
        return b"%d %b" % (self.index, self.data)

    @classmethod
    def unmarshal(cls, data):
        index, text = data.split()
        return cls(int(index), bytearray(text))


@dataclass
class Numbers(wal.JSONRecord, wal.LogEntry):
    index: int
    data: list[int]


KINDS = {  # a class, and a function that makes the value of its ``data``
    "bytearray": (Entry, bytearray),
    "memoryview": (Entry, lambda text: memoryview(bytearray(text))),
    "own": (Own, bytearray),
    "json": (Numbers, list),
}
EACH_KIND = pytest.mark.parametrize(("cls", "new_buffer"), KINDS.values(), ids=KINDS)


def from_one_buffer(cls, new_buffer, afterwards=lambda: None):
    buffer = new_buffer(b"...")
    for text in TEXTS:
        buffer[:] = text
        yield cls(NEXT, buffer)
    buffer[:] = b"end"
    afterwards()


def overtake(log, entry):
    thread = threading.Thread(target=log.save_entry, args=[[entry]])
    thread.start()
    thread.join()


def contents(log):
    return [(entry.index, bytes(entry.data)) for entry in log.entries()]


@BOTH_FORMATS
@EACH_KIND
@pytest.mark.parametrize("method", ["save", "submit"])
def test_a_reused_buffer_is_saved_as_yielded_if_another_thread_saves_meanwhile(path, cls, new_buffer, method):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=cls), fs=UNSYNCED) as log:
        entries = from_one_buffer(cls, new_buffer, lambda: overtake(log, cls(NEXT, new_buffer(b"first"))))
        indexes = (
            log.save(CommitState(NEXT), entries) if method == "save" else log.submit(CommitState(NEXT), entries).indexes
        )
        log.sync()
        assert (indexes, log.state) == (range(2, 5), CommitState(4))
        assert contents(log) == [*enumerate([b"first", *TEXTS], 1)]


@BOTH_FORMATS
@pytest.mark.parametrize("types", [[0], [0, 0], [7], [0, 7, 0]])
def test_renumbering_keeps_the_types_and_an_explicit_committed(backend, types):
    def entries():
        yield from (Entry(NEXT, b"data", type) for type in types)
        overtake(log, Entry(NEXT))

    with wal.open_storage(backend())[0] as log:
        log.save(CommitState(1), entries())
        assert log.entries(2) == [Entry(index, b"data", type) for index, type in enumerate(types, 2)]
        assert log.state == CommitState(1)


@EACH_KIND
@pytest.mark.parametrize("method", ["save", "submit"])
@pytest.mark.parametrize("is_deferred", [False, True])
def test_asyncio_saves_a_reused_buffer_as_yielded(path, cls, new_buffer, method, is_deferred):
    async def main():
        async with wal.aio.AsyncWAL.create(path, registry=wal.RecordRegistry(entry=cls), fs=UNSYNCED) as log:
            earlier = [log.reset(50)] if is_deferred else []  # the generator is first numbered from 1 on
            afterwards = (lambda: None) if is_deferred else lambda: overtake(log.log, cls(NEXT, new_buffer(b"first")))
            saving = getattr(log, method)(CommitState(NEXT), from_one_buffer(cls, new_buffer, afterwards))
            first = 50 if is_deferred else 2
            assert (await asyncio.gather(saving, *earlier))[0] == range(first, first + 3)
            assert (contents(log.log)[-3:], log.state) == ([*enumerate(TEXTS, first)], CommitState(first + 2))

    run(main)


@EACH_KIND
def test_a_deferred_save_that_a_thread_overtakes_keeps_what_was_yielded(path, cls, new_buffer):
    async def main():
        async with wal.aio.AsyncWAL.create(path, registry=wal.RecordRegistry(entry=cls), fs=UNSYNCED) as log:
            snapshot, saving = log.save_snap(wal.SnapshotMarker(0)), log.save(None, from_one_buffer(cls, new_buffer))
            overtake(log.log, cls(NEXT, new_buffer(b"first")))  # the worker gets both calls only when this task waits
            assert (await snapshot, await saving) == (None, range(2, 5))
            assert contents(log.log) == [*enumerate([b"first", *TEXTS], 1)]

    run(main)


def test_what_a_class_writes_but_does_not_read_back_survives_renumbering(path):
    @dataclass
    class Audited(wal.LogEntry):
        index: int
        user: str = field(default="", compare=False)

        def marshal(self):
            return f"{self.index} by {self.user}".encode()

        @classmethod
        def unmarshal(cls, data):
            return cls(int(data.split()[0]))

    def overtaken():
        yield Audited(wal.NEXT, "ada")
        log.save(None, [Audited(wal.NEXT, "bob")])

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Audited)) as log:
        assert log.save(None, overtaken()) == range(2, 3)
    assert b"2 by ada" in next(path.glob("*.wal")).read_bytes()
