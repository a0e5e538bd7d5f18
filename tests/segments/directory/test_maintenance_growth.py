"""Opening, checking and shortening a log are at most linear in its segments, and hold none of their data."""

import shutil
from contextlib import suppress
from functools import partial

import pytest

import wal
from support.costs import measure
from support.formats import BOTH_FORMATS
from support.logs import SMALL, segments

DATA = bytes(30_000)


def check_growth(name, small, large, *, scans):
    assert large["bytes"] <= (12 if scans else 1.5) * small["bytes"], name
    assert large["calls"] <= 12 * small["calls"], name
    assert large["names"] <= 12 * small["names"], name
    assert large["descriptors"] <= small["descriptors"] + 16, name  # a writer locks its newest segments
    assert large["memory"] <= small["memory"] + 300_000, name


def build(path, count):
    with wal.open_storage(path, sync=False, segment_bytes=SMALL)[0] as storage:
        for index in range(1, count + 1):
            storage.save_entry([wal.Entry(index, DATA)])
        storage.save_snap(wal.SnapshotData(count))
    return path


@pytest.mark.slow
@BOTH_FORMATS
def test_scans_are_linear(memory):
    logs = [build(memory / str(count), count) for count in (5, 50)]
    scans = {
        "open": lambda path: wal.WAL.open(path).close(),
        "open_storage": lambda path: wal.open_storage(path)[0].close(),
        "verify": wal.verify,
        "repair": wal.repair,
    }
    for name, scan in scans.items():
        check_growth(name, *(measure(partial(scan, path)) for path in logs), scans=True)


@BOTH_FORMATS
def test_segments_are_removed_without_being_read(memory):
    def costs(count):
        path, marker, found = build(memory / str(count), count), wal.SnapshotMarker(count), {}
        for name, argument in {"release": marker, "truncate_before": count, "reset": count + 9}.items():
            with wal.open_storage(shutil.copytree(path, memory / f"{name}{count}"))[0] as storage:
                found[name] = measure(partial(getattr(storage, name), argument))
            assert len(segments(storage.path)) < 5
        found["purge"] = measure(lambda: wal.purge(path, marker))
        assert len(segments(path)) < 5
        return found

    small, large = costs(5), costs(50)
    for name in small:
        check_growth(name, small[name], large[name], scans=False)


def reopened_at_snapshot(kind, path, count):
    if kind == "WAL":
        return wal.read_wal(path, wal.SnapshotMarker(count), sync=False).wal
    return wal.open_storage(path, sync=False)[0]


@BOTH_FORMATS
@pytest.mark.parametrize("kind", ["WAL", "storage"])
@pytest.mark.parametrize(
    "firsts",
    [
        pytest.param(range(2, 22), id="small steps"),
        pytest.param(range(21, 1, -1), id="refused"),
        pytest.param(range(2, 42, 2), id="up to the snapshot", marks=pytest.mark.slow),
        pytest.param([10] * 20, id="repeated", marks=pytest.mark.slow),
    ],
)
@pytest.mark.slow(everywhere=True)
def test_truncations_of_covered_entries_do_not_scan_the_log_each_time(memory, kind, firsts):
    size = sum(segment.stat().st_size for segment in segments(build(memory, 40))[:-1])

    def truncate():
        for first in firsts:
            with suppress(wal.CompactedError):
                log.truncate_before(first)

    with reopened_at_snapshot(kind, memory, 40) as log:
        assert measure(truncate)["bytes"] <= 3 * size
        assert log.first_index == max(firsts)
        assert log.entry(max(firsts)).data == DATA


@pytest.mark.parametrize("kind", ["WAL", "storage"])
def test_a_truncation_reuses_the_scan_of_first_index(memory, kind):
    with reopened_at_snapshot(kind, build(memory, 40), 40) as log:
        assert log.first_index == 1
        assert measure(lambda: log.truncate_before(2))["bytes"] < len(DATA)
        assert log.first_index == 2


def test_trim_reads_only_the_heads_of_segments(memory):
    def cost(count):
        with wal.Log(memory / str(count), None, sync=False, segment_bytes=SMALL) as log:
            for _ in range(count):
                log.append(DATA)
            found = measure(lambda: log.trim(count))
            assert log.first_index == count
        assert found["bytes"] < 1000 * count
        return found

    check_growth("trim", cost(5), cost(50), scans=True)
