"""A storage passes over the marker of a snapshot that was never committed, as a crash of a plain ``WAL`` leaves it."""

import pytest

import wal


@pytest.mark.one_quick_case
@pytest.mark.parametrize("covered", [0, 2])
@pytest.mark.parametrize(("method", "first"), [("truncate_before", 5), ("truncate_before", 6), ("reset", 9)])
@pytest.mark.parametrize("later_resets", [0, 3])
def test_a_storage_opens_after_truncation_has_deleted_the_marker_before(tmp_path, covered, method, first, later_resets):
    snapshot = wal.SnapshotData(covered, b"state") if covered else None
    with wal.open_storage(tmp_path)[0] as storage:
        storage.save(wal.CommitState(3), [wal.Entry(wal.NEXT, b"old")] * 4)
        if snapshot:
            storage.save_snap(snapshot)
    with wal.WAL.open(tmp_path) as log:
        log.save_snap(wal.SnapshotMarker(4))
        log.save(None, [wal.Entry(wal.NEXT, b"old")] * (first - 5))
    with wal.open_storage(tmp_path)[0] as storage:
        getattr(storage, method)(first)
        storage.save(wal.CommitState(first), [wal.Entry(first, b"new")])
    for _ in range(later_resets):
        first += 1
        with wal.WAL.open(tmp_path) as log:
            log.reset(first)
            log.save(None, [wal.Entry(first, b"new")])
    for _ in range(2):
        assert covered in [marker.index for marker in wal.valid_snapshots(tmp_path)]
        storage, recovered = wal.open_storage(tmp_path)
        storage.close()
        assert (recovered.snapshot, recovered.entries) == (snapshot, [wal.Entry(first, b"new")])
