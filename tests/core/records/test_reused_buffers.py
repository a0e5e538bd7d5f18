"""A class whose ``marshal`` fills and returns the same buffer each time is treated like one that returns ``bytes``."""

import struct
from dataclasses import dataclass

import pytest

import wal
from wal import Entry
from wal.stores import MemoryStore

RESULTS = {
    "bytes": bytes,
    "bytearray": lambda buffer: buffer,
    "memoryview": memoryview,
    "read-only view": lambda buffer: memoryview(buffer).toreadonly(),
    "view of integers": lambda buffer: memoryview(buffer).cast("Q"),
}


@pytest.fixture(params=RESULTS.values(), ids=RESULTS)
def registry(request):
    """The hard state and the marker share one buffer."""
    buffer = bytearray(16)

    class Reusing:
        def marshal(self):
            struct.pack_into("<QQ", buffer, 0, *vars(self).values())
            return request.param(buffer)

        @classmethod
        def unmarshal(cls, data):
            return cls(*struct.unpack("<QQ", data))

    @dataclass
    class Position(Reusing, wal.HardState):
        committed: int = 0
        offset: int = 0

    @dataclass
    class Total(Reusing, wal.Snapshot):
        index: int = 0
        total: int = 0

    return wal.RecordRegistry(state=Position, snapshot=Total)


@pytest.fixture(params=["file", "packed", "remote"])
def open_storage(request, path, registry):
    if request.param == "remote":
        store = MemoryStore()
        return lambda: wal.open_storage(store, registry=registry)
    return lambda: wal.open_storage(path, registry=registry, packed=request.param == "packed")


def recover(open_storage):
    storage, recovered = open_storage()
    storage.close()
    return recovered


@pytest.mark.parametrize("lines", [[], [b"a line"]], ids=["alone", "with an entry"])
def test_a_new_log_stores_its_hard_states(path, registry, lines):
    with wal.read_wal(path, registry=registry, create=True)[0] as log:
        for offset in 10, 20, 30:
            log.save(registry.state(wal.NEXT, offset), [Entry(wal.NEXT, line) for line in lines])
    log, _, state, _ = wal.read_wal(path, registry=registry)
    log.close()
    assert state == registry.state(3 * len(lines), 30)


def test_a_storage_stores_its_first_hard_state_after_reopening(open_storage, registry):
    with open_storage()[0] as storage:
        storage.save(None, [Entry(1)])
    with open_storage()[0] as storage:
        storage.save_state(registry.state(1, 10))
    assert recover(open_storage).state == registry.state(1, 10)


def test_a_snapshot_does_not_cover_uncommitted_entries(open_storage, registry):
    with open_storage()[0] as storage:
        storage.save(registry.state(1, 10), [Entry(1), Entry(2)])
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(registry.snapshot(2, 5))


def test_a_changed_marker_is_not_taken_for_a_repeated_one(open_storage, registry):
    with open_storage()[0] as storage:
        storage.save(None, [Entry(1)])
        storage.save_snap(registry.snapshot(1, 5))
        storage.save_snap(registry.snapshot(1, 5))
        with pytest.raises(wal.IndexOrderError, match="must cover more entries"):
            storage.save_snap(registry.snapshot(1, 6))


def test_a_truncation_repeats_the_first_marker_and_not_a_later_content_of_the_buffer(path, registry):
    wal.open_storage(path, registry=registry)[0].close()
    with wal.open_storage(path, registry=registry)[0] as storage:
        storage.save(registry.state(2, 10), [Entry(1), Entry(2)])
        storage.reset(5)
    assert wal.valid_snapshots(path, registry=registry) == [registry.snapshot(0, 0)]
