"""A WAL neither misreads its options nor acknowledges a save that cannot be read back."""

import os
import time

import pytest

import wal
from support.formats import BOTH_FORMATS
from wal import Entry
from wal._segments.directory.high_water import read_live
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

OPENERS = [wal.WAL.create, lambda path, **options: wal.open_storage(path, **options)[0]]


@pytest.mark.parametrize("open_log", OPENERS)
@pytest.mark.parametrize("option", ["sync", "save_marks", "segment_bytes", "max_record_bytes", "observer"])
def test_none_selects_the_default(open_log, option):
    durable = []
    for options in {}, {option: None}:
        disk = SimulatedDisk()
        with open_log(disk.top / "log", fs=disk, **options) as log:
            log.save(None, [Entry(1, b"one")])
            durable.append(disk.synced_files())
    assert durable[0] == durable[1]


@pytest.mark.parametrize("open_log", OPENERS)
@pytest.mark.parametrize("value", ["false", "", []])
def test_a_flag_must_be_boolean(open_log, value, path):
    with pytest.raises(TypeError, match="sync"):
        open_log(path, sync=value)
    assert not path.exists()


@pytest.mark.parametrize("size", [10, 5000], ids=["append", "rotate"])
def test_a_log_whose_segment_shrank_stops(size, path):
    with wal.WAL.create(path, segment_bytes=4096) as log:
        log.save(None, [Entry(1, bytes(size))])
        (segment,) = path.glob("*.wal")
        os.truncate(segment, 0)
        for _ in range(2):
            with pytest.raises(wal.WALFailedError, match="truncated"):
                log.save(None, [Entry(2)])
    assert segment.stat().st_size == 0


@pytest.mark.parametrize("option", ["force", "dry_run"])
def test_the_flags_of_a_repair_must_be_boolean(option, path):
    wal.WAL.create(path).close()
    with pytest.raises(TypeError, match=option):
        wal.repair(path, **{option: "false"})


def test_a_new_log_does_not_report_an_append_in_1970(path):
    before = time.time_ns()
    with wal.WAL.create(path):
        assert read_live(path).time_ns >= before
