"""What ``release`` keeps: the newest intact snapshots, and everything after them."""

from __future__ import annotations

import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import wal
from crash.crashes import Watch
from support.damage import truncate
from support.directories import copy_directory
from support.formats import BOTH_FORMATS
from support.logs import Disk, segments, tree
from support.storages import (
    entries,
    first_indexes,
    grow,
    grown,
    open_storage,
    reopened,
    snapshot,
    snapshot_file,
    snapshot_indexes,
)
from support.unsynced import Unsynced
from wal import CommitState, Entry, FileStorage, Retention, SnapshotData, SnapshotMarker
from wal._disk.files import OPERATING_SYSTEM, File
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

SNAPSHOTS = (7, 17, 27, 37)


def damage(path: Path, index: int) -> None:
    truncate(snapshot_file(path, index), 5)


def check_every_snapshot(path: Path, last: int, damaged: set[int] = frozenset()) -> None:  # type: ignore[assignment]
    """Each snapshot that is left can be recovered from, if all newer ones are damaged."""
    copy = copy_directory(path, path.with_name("copy"))
    for index in reversed(snapshot_indexes(copy)):
        if index not in damaged:
            recovered = reopened(copy)
            assert recovered.snapshot == snapshot(index)
            assert recovered.entries == entries(index + 1, last)
            damage(copy, index)
    shutil.rmtree(copy)


def test_the_retention_says_what_is_kept(tmp_path: Path) -> None:
    """The log is kept from the oldest snapshot on, and as many segments besides. The default keeps two snapshots."""
    all_segments = [0, 6, 8, 13, 18, 23, 28, 33, 38]
    table: list[tuple[Retention | None, list[int], list[int]]] = [
        (Retention(), [27, 37], [23, 28, 33, 38]),
        (Retention(1), [37], [33, 38]),
        (Retention(9), [7, 17, 27, 37], all_segments[1:]),
        (None, [7, 17, 27, 37], all_segments),
    ]
    for retention, snapshots, kept_segments in table:
        for often in (True, False):
            path = tmp_path / f"{retention} {often}"
            storage, _ = open_storage(path, retention=retention)
            with storage:
                grow(storage, 40, *SNAPSHOTS, release=often)
                storage.release(SnapshotMarker(37))
            assert (snapshot_indexes(path), first_indexes(path)) == (snapshots, kept_segments)
            check_every_snapshot(path, 40)

    with pytest.raises(ValueError, match="at least one snapshot"):
        Retention(0)


def test_newer_snapshots_than_the_released_one_are_kept(path: Path) -> None:
    """Whether that one exists or not."""
    for index, kept in ((5, [7, 17, 27, 37]), (20, [17, 27, 37]), (99, [37]), (17, [37])):
        storage, _ = open_storage(path, retention=Retention(1))
        with storage:
            grow(storage, 40, *SNAPSHOTS)
            storage.release(snapshot(index))
        assert snapshot_indexes(path) == kept
        check_every_snapshot(path, 40)


# Reported in https://github.com/etcd-io/etcd/issues/5518: On a full disk, an empty snapshot replaced the good ones.
def test_a_damaged_snapshot_does_not_count(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Even if this process has written it, and it rotted since. An older one is kept in its place."""
    storage, _ = open_storage(path)
    with storage:
        grow(storage, 40, *SNAPSHOTS)
        damage(path, 37)
        damage(path, 17)
        storage.release(snapshot(37))
        assert snapshot_indexes(path) == [7, 17, 27, 37]
        assert snapshot_file(path, 37).name in caplog.text
        assert "save a new snapshot" in caplog.text
        check_every_snapshot(path, 40, {17, 37})
        storage.save_snap(snapshot(37))
        storage.release(snapshot(37))
        assert snapshot_indexes(path) == [27, 37]
    check_every_snapshot(path, 40)


def test_without_an_intact_snapshot_nothing_is_removed(path: Path) -> None:
    """Nor if a snapshot cannot be read: an error of the disk says nothing about it."""
    fs = Disk()
    storage, _ = open_storage(path, fs, retention=Retention(1))
    with storage:
        grow(storage, 20, 7, 17)
        before = tree(path).keys()
        fs.fail("pread")
        with pytest.raises(OSError, match="error"):
            storage.release(snapshot(17))
        damage(path, 7)
        damage(path, 17)
        storage.release(snapshot(17))
        assert tree(path).keys() == before
    assert reopened(path).entries == entries(1, 20)


def test_a_snapshot_without_a_marker_does_not_count(path: Path) -> None:
    """A crash can leave one. The log cannot be opened at it."""
    storage, _ = open_storage(path, retention=Retention(1))
    with storage:
        grow(storage, 12, 7)
        storage.snapshotter.save(snapshot(12))
        storage.release(snapshot(12))
        assert snapshot_indexes(path) == [7, 12]
    assert reopened(path).snapshot == snapshot(7)


@contextmanager
def locked(segment: Path) -> Iterator[None]:
    """Another program uses a segment."""
    fd = OPERATING_SYSTEM.open(segment, os.O_RDWR)
    try:
        OPERATING_SYSTEM.lock(fd)
        yield
    finally:
        OPERATING_SYSTEM.close(fd)


# Reported in https://github.com/etcd-io/etcd/issues/12841: One locked file stopped all purging, silently.
def test_a_segment_in_use_is_removed_later(path: Path) -> None:
    storage, _ = open_storage(path, retention=Retention(1))
    with storage:
        grow(storage, 7, 7)
        wal.WAL.release(storage, SnapshotMarker(7))
        with locked(segments(path)[0]):
            grow(storage, 40, *SNAPSHOTS, release=True)
            assert (snapshot_indexes(path), first_indexes(path)[0]) == ([37], 0)
        storage.release(snapshot(37))
    assert first_indexes(path) == [33, 38]


@pytest.mark.slow
def test_a_failed_release_can_be_repeated(tmp_path: Path) -> None:
    """Whichever call fails, everything that is left can be recovered."""
    original = grown(tmp_path / "original", 40, *SNAPSHOTS)
    for number in count(1):
        path, fs = Path(shutil.copytree(original, tmp_path / str(number))), Disk()
        storage, _ = open_storage(path, fs)
        with storage:
            fs.fail("any", number=number)
            with suppress(OSError, wal.WALFailedError):
                storage.release(snapshot(37))
            is_done = bool(fs.faults)
            fs.faults.clear()
            check_every_snapshot(path, 40)
            storage.release(snapshot(37))
            assert (snapshot_indexes(path), first_indexes(path)) == ([27, 37], [23, 28, 33, 38])
        assert not fs.open_descriptors
        if is_done:
            break


@pytest.mark.slow
def test_no_crash_leaves_a_snapshot_without_its_entries(caplog: pytest.LogCaptureFixture) -> None:
    """At any moment of saves, snapshots, and releases, each snapshot that the log knows can be recovered from."""
    caplog.set_level(logging.CRITICAL, logger="wal")
    top = SimulatedDisk.top / "storage"

    def check(disk: SimulatedDisk, first: int, last: int) -> None:
        files = dict(disk.files())
        known = {marker.index for marker in wal.valid_snapshots(top, fs=disk)}
        assert known
        for name in sorted(files, reverse=True):
            if name.endswith(".snap") and (index := int(Path(name).stem, 16)) in known:
                recovered = reopened(top, SimulatedDisk(files))
                assert recovered.snapshot == snapshot(index)
                assert first <= index + len(recovered.entries) <= last
                files[name] = b"damaged"

    for retention in (Retention(1), Retention(2)):
        disk = SimulatedDisk()
        storage, _ = open_storage(top, disk, retention=retention)
        with storage:
            grow(storage, 18, 7, 17, release=True)
            with Watch(disk, check, subsets=0) as watch:
                for index in range(19, 29):
                    watch.report("begun", index)
                    grow(storage, index, 27, release=True)
                    watch.report("done", index)
                    watch.report("synced", index)
        assert not watch.failure
        assert watch.crashes > 50


class Model:
    """A storage whose snapshots are damaged now and then, but never all."""

    def __init__(self, retention: Retention | None) -> None:
        self.top = SimulatedDisk.top / "storage"
        self.retention = retention
        self.damaged: set[int] = set()
        self.disk = SimulatedDisk()
        self.storage: FileStorage = open_storage(self.top, self.disk, retention=retention)[0]

    def snapshots(self) -> list[int]:
        return sorted(int(Path(name).stem, 16) for name in self.disk.files() if name.endswith(".snap"))

    def intact(self) -> list[int]:
        return [index for index in self.snapshots() if index not in self.damaged]

    def grow(self, number: int) -> None:
        grow(self.storage, self.storage.last_index + number)

    def snap(self, _: int) -> None:
        last = self.storage.last_index
        if last and last not in self.intact():
            self.storage.save_snap(snapshot(last))
            self.damaged.discard(last)

    def release(self, _: int) -> None:
        before = self.intact()
        self.storage.release(snapshot(self.storage.last_index))
        assert self.intact() == (before if self.retention is None else before[-self.retention.snapshots :])

    def damage(self, number: int) -> None:
        if number < len(self.intact()) - 1:
            index = self.intact()[number]
            self.damaged.add(index)
            with File(self.disk, snapshot_file(self.top, index), os.O_RDWR) as file:
                self.disk.truncate(file.fd, 5)

    def reopen(self, _: int) -> None:
        self.storage.close()
        self.storage, recovered = open_storage(self.top, self.disk, retention=self.retention)
        newest = max(self.intact(), default=0)
        assert (recovered.snapshot.index if recovered.snapshot else 0) == newest
        assert recovered.entries == entries(newest + 1, self.storage.last_index)
        assert [int(error.path.stem, 16) for error in recovered.skipped] == [
            index for index in reversed(self.snapshots()) if index > newest
        ]


STEPS = st.lists(
    st.tuples(st.sampled_from(["grow", "snap", "release", "damage", "reopen"]), st.integers(0, 12)), max_size=40
)


@pytest.mark.slow
@settings(max_examples=60)
@given(retention=st.none() | st.builds(Retention, st.integers(1, 3)), steps=STEPS)
def test_the_newest_intact_snapshot_is_always_recovered(
    retention: Retention | None, steps: list[tuple[str, int]]
) -> None:
    logging.getLogger("wal").setLevel(logging.CRITICAL)
    model = Model(retention)
    try:
        for name, number in [*steps, ("reopen", 0)]:
            getattr(model, name)(number)
    finally:
        model.storage.close()
        logging.getLogger("wal").setLevel(logging.NOTSET)


class Measured(Unsynced):
    """Notes how many bytes the files in a directory have had at most."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.most = 0

    def unlink(self, path: Path) -> None:
        self.most = max(self.most, sum(file.stat().st_size for file in os.scandir(self.path)))
        super().unlink(path)


@pytest.mark.slow(everywhere=True)
def test_a_storage_does_not_grow(path: Path) -> None:
    """
    However much is written, the files have at most: the log of three intervals between snapshots, three snapshots, and
    two segments that are partly used.
    """
    fs = Measured(path)
    storage, _ = wal.open_storage(path, segment_bytes=64_000, sync=False, fs=fs)
    interval, state = 100_000, 20_000
    with storage:
        for number in range(1, 2001):
            storage.save(CommitState(number), [Entry(number, bytes(5000))])
            if number % 20 == 0:
                storage.save_snap(SnapshotData(number, bytes(state)))
                storage.release(SnapshotMarker(number))

    assert fs.most <= 1.02 * (3 * interval + 3 * state + 2 * 70_000)
