"""Each segment repeats the metadata, the hard state, and a truncated log's marker. They may be large."""

from dataclasses import dataclass

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.frames import FOOTER
from support.logs import segments

pytestmark = BOTH_FORMATS


@dataclass
class Notes(wal.JSONRecord, wal.HardState):
    text: str = ""
    committed: int = 0


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    text: str = ""


OPTIONS = {"registry": wal.RecordRegistry(state=Notes, snapshot=Checkpoint), "segment_bytes": 4096}
LARGE = "x" * 10_000


def entry():
    return wal.Entry(wal.NEXT, bytes(1000))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("openings", [0, 1, 30])
@pytest.mark.parametrize("large", ["metadata", "state", "marker"])
def test_a_segment_grows_to_twice_the_size_of_its_head(path, large, openings):
    with wal.WAL.create(path, LARGE.encode() if large == "metadata" else b"", **OPTIONS) as log:
        log.save(Notes(LARGE if large == "state" else "", 1), [entry(), entry()])
        if large == "marker":
            log.save_snap(Checkpoint(1, LARGE))
            log.truncate_before(2)
        for _ in range(0 if openings else 30):
            log.save(None, [entry()])
    for _ in range(openings):
        with wal.WAL.open(path, **OPTIONS) as log:
            for _ in range(30 // openings):
                log.save(None, [entry()])
    assert [20_000 <= segment.stat().st_size < 22_000 for segment in segments(path)[-3:-1]] == [True, True]


def test_the_file_size_limit_comes_first(path, monkeypatch):
    monkeypatch.setattr("wal._disk.system.file_size_limit", lambda: 30_000)
    with wal.WAL.create(path, LARGE.encode(), **OPTIONS) as log:
        for _ in range(12):
            log.save(None, [entry()])
    assert [15_000 <= segment.stat().st_size < 17_000 for segment in segments(path)[:-1]] == [True, True]


@pytest.mark.parametrize("limit", [20_000, 100_000])
def test_neither_large_saves_nor_the_zeros_after_them_exceed_the_file_size_limit(path, monkeypatch, limit):
    monkeypatch.setattr("wal._disk.system.file_size_limit", lambda: limit)
    wal.WAL.create(path).close()
    with wal.WAL.open(path) as log:
        for percent in 1, 45, 55, 1:
            log.submit(None, [wal.Entry(wal.NEXT, bytes(limit * percent // 100))]).wait()
            written = segments(path)[-1].read_bytes()
            assert len(written) <= limit and FOOTER not in written
