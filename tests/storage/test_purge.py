"""Purging a log, next to writers, readers, and other purges."""

from __future__ import annotations

import errno
import os
import shutil
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import wal
from crash.crashes import Watch
from storage.test_release import locked
from support.damage import flip_bit, truncate
from support.formats import BOTH_FORMATS
from support.logs import Disk, segments, tree
from support.processes import Child
from support.sample_logs import markers_anywhere
from support.storages import entries, entry, first_indexes, grown, reopened, snapshot, snapshot_file
from support.unsynced import UNSYNCED, Unsynced
from wal import SnapshotMarker
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

MARKERS = (3, 5, 6, 12, 20, 28)
"""The snapshots of the log that is purged here. Its segments have five of its 28 entries each."""


def create(path: Path, fs: wal.FileSystem = UNSYNCED, *, sync: bool = True) -> wal.WAL:
    log = wal.WAL.create(path, segment_bytes=4096, fs=fs, sync=sync)
    for index in range(1, 29):
        log.save_entry([entry(index)])
        if index in MARKERS:
            with markers_anywhere():
                log.save_snap(SnapshotMarker(index))
    return log


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("purge") / "original"
    create(path).close()
    assert first_indexes(path) == [0, 6, 11, 16, 21, 26]
    return path


@pytest.fixture
def path(tmp_path: Path, original: Path) -> Path:
    return Path(shutil.copytree(original, tmp_path / "wal"))


def names_in(path: Path) -> list[str]:
    return [segment.name for segment in segments(path)]


def check(path: Path, index: int, fs: wal.FileSystem = UNSYNCED) -> None:
    """The log can be read and continued from a snapshot on."""
    log, _, _, found = wal.read_wal(path, SnapshotMarker(index), segment_bytes=4096, fs=fs)
    with log:
        assert found == entries(index + 1, 28)
        assert log.last_index == 28
    assert SnapshotMarker(index) in wal.valid_snapshots(path, fs=fs)


def test_only_segments_before_the_snapshot_are_removed(original: Path, tmp_path: Path) -> None:
    names = names_in(original)
    for index, older in ((0, 0), (3, 0), (5, 0), (6, 1), (12, 2), (20, 3), (28, 5)):
        path = Path(shutil.copytree(original, tmp_path / str(index)))
        before = tree(path)
        (path / "notes").write_bytes(b"mine")

        removed = wal.purge(path, SnapshotMarker(index), fs=UNSYNCED)

        assert removed == names[:older]
        assert tree(path) == {name: data for name, data in before.items() if name not in removed} | {"notes": b"mine"}
        check(path, index)


def test_a_purge_that_is_not_safe_removes_nothing(original: Path, tmp_path: Path) -> None:
    """The snapshot must exist, and the log must be intact after it."""
    table: list[tuple[type[Exception], dict[str, Any], Callable[[Path], object]]] = [
        (wal.SnapshotNotFoundError, {"snapshot": SnapshotMarker(11)}, lambda path: None),
        (wal.SnapshotNotFoundError, {"snapshot": SnapshotMarker(99)}, lambda path: None),
        (wal.SnapshotNotFoundError, {"snapshot": SnapshotMarker(3)}, lambda path: wal.purge(path, SnapshotMarker(12))),
        (wal.CorruptionError, {}, lambda path: flip_bit(segments(path)[4], 8 * 1000)),
        (wal.CorruptionError, {}, lambda path: segments(path)[4].unlink()),
        (wal.WALNotFoundError, {}, shutil.rmtree),
    ]
    for number, (error, arguments, prepare) in enumerate(table):
        path = Path(shutil.copytree(original, tmp_path / str(number)))
        prepare(path)
        before = tree(path) if path.exists() else {}
        with pytest.raises(error):
            wal.purge(path, **{"snapshot": SnapshotMarker(20), **arguments})
        assert not before or tree(path) == before


def test_damage_before_the_snapshot_and_a_torn_write_do_not_matter(path: Path) -> None:
    names = names_in(path)
    flip_bit(segments(path)[1], 8 * 1000)
    *_, last = wal.WALReader(path, SnapshotMarker(20))
    truncate(last.path, last.offset + 3)

    assert wal.purge(path, SnapshotMarker(20)) == names[:3]


def test_the_log_of_a_storage_is_purged_only_up_to_an_intact_snapshot(path: Path) -> None:
    """Its marker does not say whether the storage can be recovered."""
    shutil.rmtree(path)
    grown(path, 30, 7, 17, 27)
    for damage in (lambda file: truncate(file, 5), Path.unlink):
        damage(snapshot_file(path, 27))
        before = tree(path)
        with pytest.raises(wal.SnapshotNotFoundError, match="Save a new snapshot"):
            wal.purge(path, SnapshotMarker(27))
        assert tree(path) == before

    assert wal.purge(path, SnapshotMarker(17))
    assert reopened(path).snapshot == snapshot(17)


def test_a_segment_in_use_ends_the_purge(original: Path, tmp_path: Path) -> None:
    """The ones after it stay, too, so there is no gap."""
    names = names_in(original)
    for number in range(6):
        path = Path(shutil.copytree(original, tmp_path / str(number)))
        with locked(segments(path)[number]):
            assert wal.purge(path, SnapshotMarker(28)) == names[: min(number, 5)]
        assert wal.purge(path, SnapshotMarker(28)) == names[number:5]
        check(path, 28)


def test_a_truncation_releases_nothing_that_its_first_entry_needs(tmp_path: Path) -> None:
    with create(tmp_path / "wal") as log:
        log.save_snap(SnapshotMarker(11))
        log.truncate_before(11)  # the first entry of a segment
        assert wal.purge(log.path, SnapshotMarker(11)) == []
    assert wal.WALReader(log.path).read_all().entries == entries(11, 28)


def test_a_writer_keeps_what_it_has_not_released(tmp_path: Path) -> None:
    path = tmp_path / "wal"
    with create(path) as log:
        names = names_in(path)
        assert wal.purge(path, SnapshotMarker(28)) == []
        log.release(SnapshotMarker(12))
        assert wal.purge(path, SnapshotMarker(28)) == names[:2]
        log.release(SnapshotMarker(28))
        log.save_entry([entry(29)])
        assert wal.purge(path, SnapshotMarker(28)) == names[2:5]
        log.save_entry([entry(30)])

    assert wal.WALReader(path, SnapshotMarker(28)).read_all().entries == entries(29, 30)


class Interrupted(Unsynced):
    """Something else happens just before the call with this number."""

    def __init__(self, number: int, action: Callable[[], object]) -> None:
        self.left = number
        self.action = action

    def __getattribute__(self, name: str) -> Any:
        if not name.startswith("_") and name not in ("left", "action"):
            self.left -= 1
            if self.left == 0:
                self.action()
        return super().__getattribute__(name)


@pytest.mark.slow
def test_a_purge_can_happen_during_any_other_call(original: Path, tmp_path: Path) -> None:
    """Readers find what is left, an open is not disturbed, and each removed segment is returned by one purge only."""
    names = names_in(original)

    def purge_again(path: Path, fs: wal.FileSystem) -> None:
        removed = wal.purge(path, SnapshotMarker(28), fs=fs)
        assert not set(removed) & set(others)
        assert set(removed) | set(others) <= set(names[:5])

    def open_log(path: Path, fs: wal.FileSystem) -> None:
        wal.read_wal(path, SnapshotMarker(28), fs=fs).wal.close()

    def look(path: Path, fs: wal.FileSystem) -> None:
        assert wal.valid_snapshots(path, fs=fs)[-1] == SnapshotMarker(28)
        assert wal.WALReader(path, SnapshotMarker(28), fs=fs).read_all().entries == []
        assert wal.exists(path, fs=fs)

    for call in (purge_again, open_log, look):
        for number in count(1):
            path = Path(shutil.copytree(original, tmp_path / f"{call.__name__} {number}"))
            others: list[str] = []

            def purge(path: Path = path, others: list[str] = others) -> None:
                others += wal.purge(path, SnapshotMarker(28), fs=UNSYNCED)

            fs = Interrupted(number, purge)
            call(path, fs)
            purge()
            assert names_in(path) == names[5:]
            shutil.rmtree(path)
            if fs.left > 0:
                break


@pytest.mark.posix("fork")
def test_threads_and_processes_can_purge_at_once(original: Path, tmp_path: Path) -> None:
    for number in range(5):
        path = Path(shutil.copytree(original, tmp_path / str(number)))
        problems: list[BaseException] = []

        def purge(path: Path = path, problems: list[BaseException] = problems) -> None:
            try:
                for index in MARKERS:
                    with suppress(wal.SnapshotNotFoundError):  # another one is ahead
                        wal.purge(path, SnapshotMarker(index), fs=UNSYNCED)
            except BaseException as error:
                problems.append(error)

        with Child(partial(wal.purge, path, SnapshotMarker(28))) as child:
            threads = [threading.Thread(target=purge) for _ in range(3)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            assert child.wait().startswith("[")
        assert problems == []
        wal.purge(path, SnapshotMarker(28))
        assert names_in(path) == names_in(original)[5:]
        check(path, 28)


@pytest.mark.slow(everywhere=True)
def test_a_failed_purge_leaves_no_gap(original: Path, tmp_path: Path) -> None:
    names = names_in(original)
    for number in count(1):
        path, fs = Path(shutil.copytree(original, tmp_path / str(number))), Disk()
        fs.fail("any", number=number)
        with suppress(OSError):
            wal.purge(path, SnapshotMarker(28), fs=fs)
        assert names_in(path) in [names[place:] for place in range(6)]
        assert not fs.open_descriptors
        check(path, 28)
        if fs.faults:
            break


def test_no_crash_during_a_purge_leaves_a_gap() -> None:
    """Also if the writer has not synced the marker: a purge makes it durable first."""
    path = SimulatedDisk.top / "log"
    for sync in (True, False):
        disk = SimulatedDisk()
        log = create(path, disk, sync=sync)
        log.release(SnapshotMarker(28))
        with Watch(disk, lambda disk, *_: check_crashed(disk), subsets=0) as watch:

            def check_crashed(disk: SimulatedDisk) -> None:
                if len([name for name in disk.files() if name.endswith(".wal")]) < 6:
                    check(path, 28, disk)

            assert len(wal.purge(path, SnapshotMarker(28), fs=disk)) == 5
            watch.look()
        log.close()
        assert not watch.failure
        assert watch.crashes > 10


def test_segments_are_removed_oldest_first_and_durably(path: Path) -> None:
    fs, names = Disk(), names_in(path)
    wal.purge(path, SnapshotMarker(28), fs=fs)

    calls = [(call, os.path.basename(file)) for call, file in fs.of("unlink", "fsync")]
    assert calls[-10:] == [call for name in names[:5] for call in (("unlink", name), ("fsync", path.name))]


def test_a_purge_after_a_failed_sync_makes_the_marker_durable() -> None:
    disk = SimulatedDisk()
    with create(disk.top / "log", disk) as log, markers_anywhere():
        disk.fail_syncs = True
        with pytest.raises(wal.WALFailedError):
            log.save_snap(SnapshotMarker(27))
        disk.fail_syncs = False
    assert wal.purge(log.path, SnapshotMarker(27), fs=disk)
    check(log.path, 27, SimulatedDisk(disk.synced_files()))


def test_a_purge_beside_a_writer_writes_nothing_and_starts_again_if_a_segment_vanishes(path: Path) -> None:
    with wal.WAL.open(path, SnapshotMarker(3)) as log:
        log.save_entry([entry(29)])
        wal.purge(path, SnapshotMarker(3), fs=(disk := Disk()))
        assert not disk.of("pwrite")
        disk.fail("open", number=disk.trace[: disk.trace.index("lock")].count("open"), error=errno.ENOENT)
        assert wal.purge(path, SnapshotMarker(3), fs=disk) == []


def test_a_purge_says_that_it_waits_for_a_replica(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", logger="wal")
    (path / f"copied-{0:016x}").write_text(names_in(path)[1])
    assert len(wal.purge(path, SnapshotMarker(20))) == 1
    assert caplog.records[0].wal_event == "segment_not_copied"


def test_release_deletes_a_snapshot_that_a_truncation_has_made_useless(memory):
    with wal.open_storage(memory / "storage")[0] as storage:
        for index in 1, 2:
            storage.save_entry([wal.Entry(index)])
            storage.save_snap(wal.SnapshotData(index))
        storage.truncate_before(3)
        storage.release(wal.SnapshotMarker(2))
        assert storage.snapshotter.indexes() == [2]
