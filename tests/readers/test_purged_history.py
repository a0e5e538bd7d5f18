"""``read_all`` never passes off the entries that a purge has left as the whole history."""

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import SMALL, untouched
from support.sample_logs import numbered

pytestmark = BOTH_FORMATS

ENTRIES = numbered(1, 9, bytes(SMALL))


def write(log):
    for entry in ENTRIES:
        log.save(None, [entry])
        if entry.index % 3 == 1:
            log.save_snap(wal.SnapshotData(entry.index, b"state"))


@pytest.mark.parametrize("is_storage", [False, True])
def test_read_all_refuses_a_purged_log_and_its_advice_works_beside_the_writer(path, is_storage):
    log = wal.open_storage(path, segment_bytes=SMALL)[0] if is_storage else wal.WAL.create(path, segment_bytes=SMALL)
    with log:
        write(log)
        reader = wal.WALReader(path)
        assert reader.read_all().entries == ENTRIES
        log.release(wal.SnapshotMarker(7))
        if not is_storage:
            wal.purge(path, wal.SnapshotMarker(7))
        before = untouched(path)
        with pytest.raises(wal.SnapshotNotFoundError, match=r"snapshot 7 covers.*valid_snapshots"):
            reader.read_all()
        assert wal.WALReader(path, wal.valid_snapshots(path)[-1]).read_all().entries == ENTRIES[7:]
        assert reader.first_index > 1 and reader.entries() == ENTRIES[reader.first_index - 1 :]
        assert untouched(path) == before


@pytest.mark.parametrize("first", [5, 8, 9])
def test_read_all_returns_what_a_truncation_has_left(path, first):
    with wal.WAL.create(path, segment_bytes=SMALL) as log:
        write(log)
        log.truncate_before(first)
    assert wal.WALReader(path).read_all().entries == ENTRIES[first - 1 :]
