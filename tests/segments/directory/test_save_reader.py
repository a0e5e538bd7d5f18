"""Reading can stop after any save, and resume there."""

from __future__ import annotations

from pathlib import Path

import pytest

import wal
from support.damage import truncate
from support.logs import SMALL, Disk, segments
from support.unsynced import UNSYNCED
from wal import CommitState, Entry
from wal._segments.directory.directory import list_segments
from wal._segments.directory.findings import segments_after
from wal._segments.directory.save_reader import SaveReader


@pytest.fixture
def log(path: Path) -> Path:
    """A log of three segments."""
    with wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED) as log:
        for index in range(1, 25):
            log.save(CommitState(index), [Entry(index, bytes(400))])
    assert len(list_segments(UNSYNCED, path)) == 3
    return path


def test_another_reader_resumes_after_any_save(log: Path) -> None:
    names = list_segments(UNSYNCED, log)
    reader = SaveReader(UNSYNCED, log, list(names))
    places = [(reader.name, reader.segment.end, save) for save in reader]
    assert len(places) == 27
    for number, (name, end, _) in enumerate(places, 1):
        rest = SaveReader(UNSYNCED, log, names[names.index(name) :], start=end)
        assert list(rest) == [save for _, _, save in places[number:]]
        rest.fs = Disk()
        assert list(rest) == []
        assert not rest.fs.of("listdir")  # polling costs the same with any number of segments
    truncate(reader.path, 8)
    with pytest.raises(wal.CorruptionError, match="truncated after it was read"):
        list(reader)


def test_a_limit_is_kept(log: Path) -> None:
    """It is the end of a save, in any segment, and may move on."""
    names = list_segments(UNSYNCED, log)
    reader = SaveReader(UNSYNCED, log, list(names))
    places = [(reader.name.sequence, reader.segment.end.offset, save) for save in reader]
    limit = 0, 0
    limited = SaveReader(UNSYNCED, log, names[:1], limit=lambda: limit)
    assert list(limited) == []
    for start, end in [(0, 1), (1, 2), (2, 2), (2, 15), (15, 26), (26, 27)]:
        limit = places[end - 1][:2]
        assert list(limited) == [save for *_, save in places[start:end]]


@pytest.mark.parametrize("case", ["read", "unread", "all gone", "head gone", "gap"])
def test_a_reader_leaves_a_removed_segment_only_for_its_intact_successor(log: Path, case: str) -> None:
    names, (first, second, third) = list_segments(UNSYNCED, log), segments(log)
    reader = SaveReader(UNSYNCED, log, names[1:2], limit=lambda: (1, second.stat().st_size))
    if case != "unread":
        list(reader)
    first.unlink()
    second.unlink()
    with pytest.raises(wal.WALNotFoundError):
        segments_after(UNSYNCED, log, names[1])
    if case == "all gone":
        third.unlink()
    elif case == "head gone":
        third.write_bytes(b"")
    elif case == "gap":
        third.rename(log / str(names[2]._replace(sequence=3)))
    assert reader.leave_removed_segment() == (case == "read")
