"""Real disks that are full or become read-only: small file systems, mounted for the test."""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import wal
from support.damage import overwrite
from support.formats import BOTH_FORMATS
from support.frames import frames
from support.logs import SMALL, read, segments, tree, untouched
from support.volumes import KIB, Ext4, Memory, Volume, why_not
from wal import CommitState, Entry
from wal._values.log import Log

pytestmark = [BOTH_FORMATS, pytest.mark.skipif(bool(why_not()), reason=f"needs to mount file systems: {why_not()}")]

Effort = Callable[..., int]


@pytest.fixture(scope="module")
def volumes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Volume]]:
    root = tmp_path_factory.mktemp("volumes")
    with Ext4(root / "ext4") as on_disk, Memory(root / "tmpfs") as in_memory:
        yield {"ext4": on_disk, "tmpfs": in_memory}


@pytest.fixture(params=["ext4", "tmpfs"])
def volume(request: pytest.FixtureRequest, volumes: dict[str, Volume]) -> Iterator[Volume]:
    """An empty file system."""
    found = volumes[request.param]
    yield found
    found.clear()


def entry(index: int, size: int = 700) -> Entry:
    return Entry(index, (b"%d " % index * size)[:size])


def grow(log: wal.WAL, stop: int) -> None:
    for index in range(log.last_index + 1, stop + 1):
        log.save(CommitState(index), [entry(index)])


def reopened(path: Path) -> list[Entry]:
    """Open a log as its owner would, use it, and return the entries that it had."""
    log, _, _, entries = wal.read_wal(path, segment_bytes=SMALL)
    with log:
        grow(log, log.last_index + 20)
    assert not list(path.glob("*.tmp"))
    return entries


def check_that_it_has_stopped(log: wal.WAL) -> None:
    before = untouched(log.path)
    for _ in range(20):
        with pytest.raises(wal.WALFailedError):
            log.save_entry([entry(log.last_index + 1)])
    assert untouched(log.path) == before


# Reported in https://github.com/prometheus/prometheus/issues/13027: After a full disk, commits were acknowledged and
# lost.
@pytest.mark.one_quick_case
@pytest.mark.parametrize("sizes", [[700], [SMALL], [2000] * 30, [64 * KIB]], ids=str)
def test_a_full_disk_stops_the_log_and_costs_nothing(volume: Volume, effort: Effort, sizes: list[int]) -> None:
    """The disk is full in a save or in a rotation. Space that is free again does not revive the log."""
    parts = effort(quick=1, full=12, deep=96)
    for space in [100 * KIB * part // parts for part in range(parts + 1)]:
        path = volume.path / str(space)
        log = wal.WAL.create(path, segment_bytes=SMALL)
        grow(log, 5)
        saved = [entry(index) for index in range(1, 6)]
        volume.fill(leave=space)
        batch: list[Entry] = []
        with pytest.raises(wal.WALFailedError) as full:
            while True:
                batch = [entry(index, size) for index, size in enumerate(sizes, len(saved) + 1)]
                log.save_entry(batch)
                saved += batch
        assert isinstance(full.value.__cause__, OSError)
        assert full.value.__cause__.errno == errno.ENOSPC
        volume.empty()
        check_that_it_has_stopped(log)
        log.close()
        assert reopened(path) in (saved, saved + batch)


@pytest.mark.one_quick_case
def test_a_create_on_a_full_disk_leaves_nothing(volume: Volume) -> None:
    refused = 0
    for space in (0, 4 * KIB, 16 * KIB, 200 * KIB):
        path = volume.path / str(space) / "log"
        volume.fill(leave=space)
        before = tree(volume.path)
        try:
            wal.WAL.create(path).close()
        except OSError as error:
            assert error.errno == errno.ENOSPC
            assert tree(volume.path) == before
            refused += 1
            volume.empty()
            wal.WAL.create(path).close()
        else:
            volume.empty()
        assert reopened(path) == []
    assert refused


# Reported in https://github.com/etcd-io/etcd/issues/2819: On a full disk, the log could not be opened.
def test_a_log_on_a_full_disk_can_be_opened(volume: Volume) -> None:
    """Unless it has a torn write and there is no space for the copy. Then nothing is truncated."""
    path = volume.path / "log"
    with wal.WAL.create(path) as log:
        grow(log, 5)
    torn = shutil.copytree(path, volume.path / "torn")
    overwrite(segments(torn)[0], frames(segments(torn)[0])[-1].end, bytes(range(1, 256)) * 64)
    volume.fill()
    wal.WAL.open(path).close()
    before = untouched(torn)
    with pytest.raises(OSError, match="No space"):
        wal.WAL.open(torn)
    assert untouched(torn) == before
    volume.empty()
    for name in (path, torn):
        assert reopened(name) == [entry(index) for index in range(1, 6)]


def test_a_disk_that_becomes_read_only_stops_the_log(volumes: dict[str, Volume]) -> None:
    """ext4 does that after an error. What was acknowledged can still be read."""
    ext4 = volumes["ext4"]
    assert isinstance(ext4, Ext4)
    log = wal.WAL.create(ext4.path / "log", segment_bytes=SMALL)
    grow(log, 5)
    saved = [entry(index) for index in range(1, 6)]
    ext4.become_read_only()
    with pytest.raises(wal.WALFailedError) as stopped:
        grow(log, 6)
    assert isinstance(stopped.value.__cause__, OSError)
    assert stopped.value.__cause__.errno == errno.EROFS
    log.close()
    assert read(log.path).entries == saved
    ext4.power_on()
    assert reopened(log.path) == saved
    ext4.clear()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("use", ["trim", "keep"])
def test_a_log_that_has_filled_its_disk_can_make_room(volume: Volume, use: str) -> None:
    """Although there is no room for a copy of the torn write, or for a new segment."""
    path = volume.path / "log"
    full: Log[bytes] = Log(path, None, segment_bytes=1_000_000)
    with full, pytest.raises(wal.WALFailedError):
        while True:
            full.append(bytes(300_000))
    volume.fill()
    if use == "trim":
        with wal.open(path) as log:
            last = log.last_index
            log.trim(last + 1)
            assert log.append(b"next") == last + 1
            assert len(log) == 1
    else:
        with wal.open(path, keep=wal.Keep(bytes=5_000_000)) as log:
            log.append(bytes(3_000_000))


def test_a_log_can_give_back_space_when_another_program_has_filled_the_disk(volume: Volume) -> None:
    log: Log[bytes] = Log(volume.path / "log", None, segment_bytes=1_000_000)
    with log:
        log.extend([bytes(500_000)] * 2)
        log.append(b"in another segment")
        volume.fill()
        assert log.trim(3) == 3


def test_a_segment_that_does_not_fit_is_closed_at_once(volume: Volume, caplog) -> None:
    with Log(volume.path / "log", None, segment_bytes=SMALL) as log:
        log.append(bytes(2 * SMALL))
        volume.fill()
        log.append(b"into the zeros after the last save")
    assert [record.wal_event for record in caplog.records] == ["not_rotated"]  # its error has the traceback
    assert [name for name in map(os.path.realpath, Path("/proc/self/fd").iterdir()) if str(volume.path) in name] == []
