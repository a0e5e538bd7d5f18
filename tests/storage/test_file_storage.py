"""A storage in a directory: opening it, and choosing the snapshot to recover from."""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import wal
from support.damage import flip_bit, truncate, zero
from support.formats import BOTH_FORMATS
from support.logs import Disk, files_in, segments, tree, untouched
from support.processes import in_child
from support.storages import (
    Held,
    entries,
    entry,
    grow,
    grown,
    open_storage,
    reopened,
    snapshot,
    snapshot_file,
)
from wal import CommitState, FileStorage, Retention, SnapshotMarker, Snapshotter
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

TOP = SimulatedDisk.top / "storage"


# ------------------------------------------------------------------------------------------------- opening


def test_a_storage_and_a_log_are_the_same_directory(path: Path) -> None:
    """``open_storage`` finds what ``WAL.create`` has started, and ``read_wal`` reads what a storage has saved."""
    with wal.WAL.create(path, b"node") as log:
        log.save(CommitState(2), entries(1, 3))

    storage, recovered = open_storage(path)
    with storage:
        assert Held.of(recovered) == Held(None, 2, tuple(entries(1, 3)))
        storage.save_snap(snapshot(2))
        storage.save_entry([entry(4)])

    log, metadata, state, found = wal.read_wal(path)
    with log:
        assert (metadata, state, found) == (b"node", CommitState(2), entries(1, 4))
        log.save_entry([entry(5)])
    assert Held.of(reopened(path)) == Held(snapshot(2), 2, tuple(entries(3, 5)))


@pytest.mark.posix("file modes")
def test_nobody_else_can_read_the_files(tmp_path: Path) -> None:
    before = os.umask(0)
    try:
        grown(tmp_path / "new" / "storage", 3, 2)
    finally:
        os.umask(before)

    modes = {stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "new").rglob("*")}
    assert modes == {0o700, 0o600}


def test_other_files_are_left_alone(path: Path) -> None:
    """Only snapshots that a crash has left unfinished are removed."""
    grown(path, 20, 5, 15)
    others = {"notes.txt", "db.tmp123", f"{9:016x}.snap.broken", f"{9:016x}.snap.db", "9.snap", f"{9:016x}.SNAP"}
    for name in others:
        (path / name).write_bytes(b"mine")
    (path / f"{8:016x}.snap.tmp").mkdir()
    (path / f"{9:016x}.snap.tmp").write_bytes(b"half of it")

    storage, recovered = open_storage(path, retention=Retention(1))
    with storage:
        storage.release(snapshot(15))

    assert recovered.snapshot == snapshot(15)
    left = {file.name for file in files_in(path)}
    assert left - {file.name for file in segments(path)} == {
        *others,
        f"{8:016x}.snap.tmp",
        f"{15:016x}.snap",
    }


def test_a_new_log_never_hides_old_data(path: Path) -> None:
    """Snapshots without their log are an error, in either layout."""
    grown(path, 5, 3)
    old = path.with_name("old")
    old.mkdir()
    shutil.copytree(path, old / "snap")
    (old / "wal").mkdir()
    for segment in segments(path):
        segment.unlink()
    for directory, error in ((path, wal.WALNotFoundError), (old, wal.WALNotFoundError)):
        before = tree(directory)
        with pytest.raises(error):
            open_storage(directory)
        assert tree(directory) == before


@pytest.mark.posix("fork")
def test_only_one_process_opens_a_storage(path: Path) -> None:
    storage, _ = open_storage(path)
    with storage:
        grow(storage, 5, 3)
        snapshot_file(path, 4).with_suffix(".snap.tmp").write_bytes(b"being written")
        before = tree(path)
        with pytest.raises(wal.WALLockedError):
            open_storage(path)
        assert in_child(lambda: open_storage(path)) == "WALLockedError"
        assert in_child(lambda: storage.save_snap(snapshot(4))) == "WALClosedError"
        assert in_child(lambda: storage.release(snapshot(3))) == "WALClosedError"
        assert tree(path) == before


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("stays", [True, False])
def test_two_processes_create_a_storage(stays: bool) -> None:
    """At any step, another process can be faster. Either it has the lock, or what it has saved is found."""
    for number in count(1):
        disk, calls = SimulatedDisk(), count(1)
        rivals: list[FileStorage] = []

        def interrupt(_: str, number: int = number, disk: Any = disk, calls: Any = calls, rivals: Any = rivals) -> None:
            if next(calls) == number:
                with suppress(wal.WALLockedError):
                    rivals.append(open_storage(TOP, disk)[0])
                    grow(rivals[0], 1)
                    if not stays:
                        rivals[0].close()

        disk.before_change = interrupt
        recovered = None
        with suppress(wal.WALLockedError):
            storage, recovered = open_storage(TOP, disk)
            storage.close()
        disk.before_change = lambda _: None
        for rival in rivals:
            rival.close()
            assert Held.of(reopened(TOP, disk)) == Held(None, 1, (entry(1),))
        assert recovered or rivals
        if next(calls) <= number:
            break


# ----------------------------------------------------------------------------- which snapshot is recovered


# Reported in https://github.com/etcd-io/etcd/issues/10219: The log was opened at a snapshot that was not committed.
@pytest.mark.parametrize(
    ("file", "marker", "state", "expected"),
    [
        (False, False, False, 5),
        (True, False, True, 5),
        (True, True, False, 5),
        (False, True, True, 5),
        (True, True, True, 9),
    ],
)
def test_a_snapshot_counts_with_its_file_its_marker_and_its_state(
    path: Path, file: bool, marker: bool, state: bool, expected: int
) -> None:
    """Whichever of them a crash, or another program, has left out: the snapshot before is recovered."""
    grown(path, 7, 5)
    with wal.WAL.open(path) as log:
        log.save_entry(entries(8, 10))
        if file:
            Snapshotter(path).save(snapshot(9))
        if marker:
            log.save_snap(SnapshotMarker(9))
        if state:
            log.save_state(CommitState(9))

    recovered = reopened(path)

    assert Held.of(recovered) == Held(snapshot(expected), 9 if state else 7, tuple(entries(expected + 1, 10)))
    assert recovered.skipped == ()


def emptied(file: Path) -> None:
    truncate(file, 0)


def half_zeroed(file: Path) -> None:
    zero(file, 10, file.stat().st_size)


def with_another_snapshot(file: Path) -> None:
    shutil.copyfile(snapshot_file(file.parent, 5), file)


@pytest.mark.parametrize("damage", [emptied, half_zeroed, with_another_snapshot], ids=lambda damage: damage.__name__)
def test_an_older_snapshot_replaces_a_damaged_one(
    path: Path, damage: Callable[[Path], None], caplog: pytest.LogCaptureFixture
) -> None:
    """The damaged file stays where it is, and is reported. The next snapshot is as good as any."""
    grown(path, 20, 5, 10, 15)
    damaged = snapshot_file(path, 15)
    damage(damaged)
    before = untouched(path)[damaged.name]

    storage, recovered = open_storage(path)
    with storage:
        assert Held.of(recovered) == Held(snapshot(10), 20, tuple(entries(11, 20)))
        assert [error.path for error in recovered.skipped] == [damaged]
        assert str(damaged) in caplog.text
        assert untouched(path)[damaged.name] == before
        storage.save_snap(snapshot(15))
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(wal.SnapshotData(15, b"another state"))

    assert reopened(path).snapshot == snapshot(15)


def test_without_snapshots_a_complete_log_is_enough(path: Path) -> None:
    """As long as it has its first entry, everything can be recovered from entries."""
    grown(path, 20, 5, 10)
    emptied(snapshot_file(path, 5))
    emptied(snapshot_file(path, 10))

    recovered = reopened(path)

    assert Held.of(recovered) == Held(None, 20, tuple(entries(1, 20)))
    assert len(recovered.skipped) == 2


def test_without_snapshots_the_rest_of_a_log_is_not_enough(path: Path) -> None:
    """Nothing is removed from what may still help."""
    storage, _ = open_storage(path, retention=Retention(1))
    with storage:
        grow(storage, 20, 15, release=True)
    emptied(snapshot_file(path, 15))
    before = tree(path)

    with pytest.raises(wal.CorruptionError):
        open_storage(path)
    assert tree(path) == before
    snapshot_file(path, 15).unlink()
    with pytest.raises(wal.SnapshotNotFoundError, match="read_wal"):
        open_storage(path)


def test_a_snapshot_that_cannot_be_read_is_not_damaged(path: Path) -> None:
    """An error of the disk says nothing about the file, so no older snapshot is used."""

    class Unreadable(Disk):
        def open(self, path: Path, flags: int) -> int:
            if path == newest:
                raise OSError(errno.EIO, "input/output error", str(path))
            return super().open(path, flags)

    newest = snapshot_file(grown(path, 20, 5, 10), 10)

    with pytest.raises(OSError, match="input/output"):
        open_storage(path, Unreadable())
    assert reopened(path).snapshot == snapshot(10)


def test_damage_to_the_log_changes_nothing(path: Path) -> None:
    """Snapshots do not replace acknowledged entries."""
    grown(path, 26, 5, 18)
    flip_bit(segments(path)[-2], 8 * 500)
    before = tree(path)

    with pytest.raises(wal.CorruptionError):
        open_storage(path)
    assert tree(path) == before


# ------------------------------------------------------------------------------------ what can be saved


def test_a_storage_with_covered_entries_opens(path: Path) -> None:
    """A ``WAL`` accepts them until the snapshot is committed. What comes after the snapshot counts."""
    with wal.WAL.create(path, b"node", replace=True) as log:
        log.save(CommitState(1), entries(1, 7))
        log.save_snap(snapshot(5))
        log.save(CommitState(7), [entry(2)])

    storage, recovered = open_storage(path)
    with storage:
        assert Held.of(recovered) == Held(snapshot(5), 7)
        with pytest.raises(wal.IndexOrderError, match="Continue with index 6"):
            storage.save_entry([entry(3)])
        storage.save_entry([entry(6)])

    assert reopened(path).entries == [entry(6)]


def test_a_marker_that_is_not_committed_covers_nothing(path: Path) -> None:
    """A crash of etcd while it received a snapshot leaves one. The leader then sends the entries again."""
    grown(path, 5, 3)
    with wal.WAL.open(path, replace=True) as log:
        log.save_snap(SnapshotMarker(10))

    storage, recovered = open_storage(path, replace=True)
    with storage:
        assert recovered.snapshot == snapshot(3)
        storage.save_entry(entries(6, 7))
        storage.save_entry([entry(7)])

    assert reopened(path).entries == entries(4, 7)


def test_opening_a_split_storage_removes_unfinished_snapshots(path: Path) -> None:
    grown(path / "wal", 1)
    (path / "snap").mkdir()
    (unfinished := snapshot_file(path / "snap", 1).with_suffix(".snap.tmp")).touch()
    reopened(path)
    assert not unfinished.exists()
