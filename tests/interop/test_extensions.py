"""etcd's package reads a truncated or packed log correctly, or refuses it. It never changes one."""

import pytest

import wal
from interop.gowal import GoError
from support.logs import tree
from wal.etcd import Entry, HardState, Snapshot

ENTRIES = [Entry(term=1, index=index, data=bytes(1000)) for index in range(1, 21)]
SNAPSHOT = Snapshot(index=8, term=1)


def create(path, **options):
    log = wal.WAL.create(path, registry=wal.etcd.registry(), segment_bytes=4096, **options)
    for entry in ENTRIES:
        log.save(HardState(term=1, commit=min(entry.index, 8)), [entry])
    log.save_snap(SNAPSHOT)
    return log


def check_refused(go, path):
    before = tree(path)
    for snapshot in Snapshot(), SNAPSHOT:
        for call in go.read, go.open:
            with pytest.raises(GoError, match=r"unexpected block type|file not found"):
                call(path, snapshot)
    go.repair(path)
    assert tree(path) == before


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("save_marks", [True, False])
def test_go_reads_and_continues_a_log_without_its_suffix(go, path, save_marks):
    with create(path, save_marks=save_marks) as log:
        log.truncate_after(9)
    assert go.read(path).entries == ENTRIES[:9]
    assert go.open(path, SNAPSHOT).entries == ENTRIES[8:9]
    go.save(None, ENTRIES[9:10])
    go.close()
    assert wal.WALReader(path, registry=log.registry).read_all().entries == ENTRIES[:10]


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(
    ("method", "index"), [("truncate_after", 8), ("truncate_before", 2), ("reset", 9), ("reset", 100)]
)
def test_go_refuses_a_truncation_that_its_records_cannot_express(go, path, method, index):
    with create(path) as log:
        getattr(log, method)(index)
    check_refused(go, path)


@pytest.mark.slow(everywhere=True)
def test_go_refuses_an_erased_log(go, path):
    with create(path) as log:
        log.reset(9, erase=True)
    check_refused(go, path)


@pytest.mark.slow(everywhere=True)
def test_go_refuses_a_packed_log_even_if_it_is_empty(go, tmp_path):
    create(tmp_path / "full", packed=True).close()
    wal.WAL.create(tmp_path / "empty", packed=True).close()
    check_refused(go, tmp_path / "full")
    check_refused(go, tmp_path / "empty")


@pytest.mark.slow(everywhere=True)
def test_go_reads_a_storage_whose_old_hard_states_were_released(go, path):
    with wal.open_storage(path, registry=wal.etcd.registry(), segment_bytes=4096)[0] as storage:
        storage.save(HardState(term=1, commit=8), ENTRIES[:8])
        storage.save_snap(wal.SnapshotData(8, b"state"), marker=SNAPSHOT)
        for term in range(1, 1001):
            storage.save_state(HardState(term=term, commit=8))
        for _ in range(2):
            storage.release(SNAPSHOT)
        storage.save(None, ENTRIES[8:10])
    assert len(list(path.glob("*.wal"))) == 1
    assert go.valid_snapshots(path) == [SNAPSHOT]
    found = go.read(path, SNAPSHOT)
    assert (found.state, found.entries) == (HardState(term=1000, commit=8), ENTRIES[8:10])
