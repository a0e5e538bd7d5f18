"""``Snapshotter.load`` takes indexes or markers, in any container or iterable."""

from collections import deque

import pytest

import wal

WANTED = wal.SnapshotData(2, b"second")
FORMS = [list, tuple, set, deque, iter, dict.fromkeys, lambda items: dict(enumerate(items)).values()]


@pytest.fixture
def files(path):
    with wal.WAL.create(path) as log:
        log.save(wal.CommitState(2), [wal.Entry(1), wal.Entry(2)])
        log.save_snap(wal.SnapshotData(1, b"first"))
        log.save_snap(WANTED)
    files = wal.Snapshotter(path)
    files.save(wal.SnapshotData(3, b"a crash kept its marker from being saved"))
    return files


@pytest.mark.parametrize("form", FORMS)
def test_markers_and_indexes_select_a_snapshot(files, form):
    assert files.load(form(wal.valid_snapshots(files.path))) == WANTED
    assert files.load(form([1, 2])) == files.load(form([wal.SnapshotMarker(1), 2])) == WANTED
    assert files.load(form([])) is None


def test_an_endless_container_is_only_searched(files):
    class Even:
        def __contains__(self, index):
            return index % 2 == 0

        def __iter__(self):
            raise AssertionError

    assert files.load(Even()) == files.load(range(0, 2**64, 2)) == WANTED
