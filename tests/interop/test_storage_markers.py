"""etcd's package accepts the empty ``CRC`` record that a storage writes before each marker."""

import pytest

import wal
from interop.gowal import GoError
from support.frames import CRC, SNAPSHOT, types
from support.logs import segments, tree
from wal.etcd import Entry, HardState, Snapshot

pytestmark = pytest.mark.slow(everywhere=True)

ENTRIES = [Entry(term=1, index=index, data=b"row") for index in range(1, 11)]
MARKERS = [Snapshot(), Snapshot(index=4, term=1), Snapshot(index=6, term=1)]


def create(path, **options):
    """One marker follows the head of a segment, and one a hard state in the middle of it."""
    with wal.open_storage(path, registry=wal.etcd.registry(), **options)[0] as storage:
        storage.save(HardState(term=1, commit=4), ENTRIES[:4])
        storage.save_snap(wal.SnapshotData(4, b"older"), marker=MARKERS[1])
        storage.save(HardState(term=1, commit=6), ENTRIES[4:8])
        storage.save_snap(wal.SnapshotData(6, b"newer"), HardState(term=2, commit=8), marker=MARKERS[2])
    return sum(bytes(types(segment)).count(bytes([CRC, SNAPSHOT])) for segment in segments(path))


def test_go_reads_and_continues_a_storage(go, path):
    assert create(path) == 2
    before = tree(path)
    assert go.repair(path) and tree(path) == before
    assert go.valid_snapshots(path) == MARKERS
    for marker in MARKERS:
        assert go.read(path, marker)[1:] == (HardState(term=2, commit=8), ENTRIES[marker.index : 8])
    go.open(path, MARKERS[2])
    go.save(None, ENTRIES[8:])
    go.close()
    storage, recovered = wal.open_storage(path, registry=wal.etcd.registry())
    storage.close()
    assert (recovered.snapshot.data, recovered.entries) == (b"newer", ENTRIES[6:])


def test_go_still_refuses_a_packed_storage_without_changing_it(go, path):
    assert create(path, packed=True) == 2
    before = tree(path)
    for marker in MARKERS:
        with pytest.raises(GoError, match="unexpected block type"):
            go.read(path, marker)
    go.repair(path)
    assert tree(path) == before


def test_a_storage_without_save_marks_writes_no_such_record(path):
    assert create(path, save_marks=False) == 0
