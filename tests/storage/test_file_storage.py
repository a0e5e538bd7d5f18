"""A storage in a directory: opening, snapshots, and what is left after crashes, failures, and damage."""

from __future__ import annotations

import errno
import logging
import os
import shutil
import signal
import stat
import threading
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple

import pytest

import wal
from crash.crashes import Watch
from storage.stores import (
    entries,
    entry,
    grow,
    grown,
    open_storage,
    reopened,
    snapshot,
    snapshot_file,
)
from support.damage import append, flip_bit, truncate, zero
from support.formats import REPLACES_COMMITTED
from support.logs import Disk, in_child, segments, tree, untouched
from wal import CommitState, Entry, FileStorage, Recovered, Retention, SnapshotData, SnapshotMarker, Snapshotter
from wal.testing import SimulatedDisk

TOP = SimulatedDisk.top / "storage"


class Held(NamedTuple):
    """What an application gets from a storage that it opens."""

    snapshot: SnapshotData | None = None
    committed: int = 0
    entries: tuple[Entry, ...] = ()

    @classmethod
    def of(cls, recovered: Recovered) -> Held:
        assert recovered.metadata == b"node"
        return cls(recovered.snapshot, recovered.state.committed, tuple(recovered.entries))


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
    left = {file.name for file in path.iterdir()}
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


# ------------------------------------------------------------------------------------------------- crashes


class Life:
    """A storage in use on a simulated disk. Before each change of the disk, all crashes are tried."""

    def __init__(self, disk: SimulatedDisk, *, sync: bool = True, subsets: int = 1) -> None:
        self.history = [Held()]
        self.sync = sync
        self.watch = Watch(disk, self.check, subsets=subsets)

    def check(self, disk: SimulatedDisk, first: int, last: int) -> None:
        """A crashed storage holds one of the states that it can hold, durably, and continues to work."""
        storage, recovered = open_storage(TOP, disk)
        with storage:
            held = Held.of(recovered)
            assert held in self.history[max(first, 0) : last + 1]
            assert not [name for name in disk.files() if name.endswith(".tmp")]
            assert Held.of(reopened(TOP, SimulatedDisk(disk.synced_files()))) == held
            grow(storage, storage.last_index + 1, storage.last_index + 1, release=True)
        last_index = storage.last_index
        assert Held.of(reopened(TOP, disk)) == Held(snapshot(last_index), last_index)

    def step(self, held: Held, call: Callable[[], object], *, durable: bool = True) -> None:
        """Do something, after which the storage holds this."""
        self.history.append(held)
        number = len(self.history) - 1
        self.watch.report("begun", number)
        call()
        self.watch.report("done", number)
        if durable:
            self.watch.report("synced", number)

    def open(self) -> None:
        def call() -> None:
            self.storage, recovered = open_storage(TOP, self.watch.disk, sync=self.sync, retention=Retention(1))
            assert Held.of(recovered) == self.history[-1]

        self.step(self.history[-1], call)

    def save(self, committed: int, first: int, last: int, data: bytes = b"") -> None:
        new = [Entry(index, data + entry(index).data[: 99 * (index % 7)]) for index in range(first, last + 1)]
        before = self.history[-1]
        kept = [old for old in before.entries if old.index < first]
        after = Held(before.snapshot, committed, (*kept, *new))
        self.step(after, lambda: self.storage.save(CommitState(committed), new), durable=self.sync)

    def snap(self, index: int, committed: int | None = None) -> None:
        before = self.history[-1]
        kept = () if committed else tuple(old for old in before.entries if old.index > index)
        after = Held(snapshot(index), committed or before.committed, kept)
        state = CommitState(committed) if committed else None
        self.step(after, lambda: self.storage.save_snap(snapshot(index), state))

    def release(self, index: int) -> None:
        self.step(self.history[-1], lambda: self.storage.release(snapshot(index)), durable=False)

    def close(self) -> None:
        self.step(self.history[-1], self.storage.close)

    def live(self) -> None:
        """Save, replace entries, take snapshots, remove old ones, and get one from another node."""
        with self.watch:
            self.open()
            self.save(2, 1, 5, bytes(900))
            self.snap(2)
            self.save(6, 4, 6, b"replaced")
            self.snap(5)
            self.release(5)
            self.snap(20, 21)
            self.save(22, 21, 23)
            self.close()
            self.open()
            self.save(23, 23, 24)
            self.close()
            self.watch.look()


@pytest.fixture
def quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, logger="wal")  # thousands of repairs


@pytest.mark.usefixtures("quiet")
@pytest.mark.parametrize("sync", [True, False], ids=["sync", "no sync"])
def test_no_crash_loses_an_acknowledged_save_or_snapshot(sync: bool, effort: Callable[..., int]) -> None:
    """A snapshot from another node comes with its state, and replaces all entries, or it is not there at all."""
    life = Life(SimulatedDisk(), sync=sync, subsets=effort(quick=1, full=20, deep=200))
    life.live()

    assert not life.watch.failure
    assert life.watch.crashes > 100


@pytest.mark.usefixtures("quiet")
def test_no_crash_during_a_recovery_loses_anything() -> None:
    """A recovery that is interrupted at any point can be repeated."""
    recoveries = crashes = 0
    life = Life(SimulatedDisk())

    def recover_and_crash(disk: SimulatedDisk, first: int, last: int) -> None:
        nonlocal recoveries, crashes
        recoveries += 1
        if recoveries % 29 == 0:
            with Watch(disk, lambda disk, *_: expect(disk), subsets=0) as watch:
                expected = life.history[max(first, 0) : last + 1]

                def expect(disk: SimulatedDisk) -> None:
                    assert Held.of(reopened(TOP, disk)) in expected

                reopened(TOP, disk)
            assert not watch.failure
            crashes += watch.crashes

    life.watch = Watch(life.watch.disk, recover_and_crash, subsets=1)
    life.live()
    assert not life.watch.failure
    assert crashes > 50


class NoFileSync(SimulatedDisk):
    def fsync(self, fd: int) -> None:
        if self._open[fd].is_directory:
            super().fsync(fd)


class NoDirectorySync(SimulatedDisk):
    def fsync(self, fd: int) -> None:
        if not self._open[fd].is_directory:
            super().fsync(fd)


def marker_first(self: FileStorage, data: SnapshotData, state: Any = None) -> None:
    wal.WAL.save_snap(self, SnapshotMarker(data.index), state)
    self.snapshotter.save(data)


def state_first(self: FileStorage, data: SnapshotData, state: Any = None) -> None:
    if state:
        self.save_state(state)
    save_snap(self, data)


save_snap = FileStorage.save_snap


@pytest.mark.usefixtures("quiet")
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize(
    ("disk", "owner", "name", "bug"),
    [
        pytest.param(NoFileSync, SimulatedDisk, "fsync", SimulatedDisk.fsync, id="files are not synced"),
        pytest.param(NoDirectorySync, SimulatedDisk, "fsync", SimulatedDisk.fsync, id="directories are not synced"),
        pytest.param(SimulatedDisk, FileStorage, "save_snap", marker_first, id="the marker comes first"),
        pytest.param(SimulatedDisk, FileStorage, "save_snap", state_first, id="the state comes first"),
    ],
)
def test_the_crashes_find_planted_bugs(
    disk: type[SimulatedDisk], owner: type, name: str, bug: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, name, bug)
    life = Life(disk())
    with suppress(wal.WALError, AssertionError):
        life.live()

    assert life.watch.failure


# ----------------------------------------------------------------------------- which snapshot is recovered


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
            storage.save_snap(snapshot(15))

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


def test_a_snapshot_from_another_node_cannot_be_replaced_by_an_older_one(path: Path) -> None:
    """The entries between them were never here."""
    storage, _ = open_storage(path)
    with storage:
        grow(storage, 5, 3)
        storage.save_snap(snapshot(20), CommitState(20))
    emptied(snapshot_file(path, 20))

    with pytest.raises(wal.CorruptionError, match=snapshot_file(path, 20).name):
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
    grown(path, 20, 5, 18)
    flip_bit(segments(path)[-2], 8 * 500)
    before = tree(path)

    with pytest.raises(wal.CorruptionError):
        open_storage(path)
    assert tree(path) == before


# ------------------------------------------------------------------------------------ what can be saved


def test_numbering_from_1_again_after_a_restart_is_rejected(path: Path) -> None:
    """The snapshot covers such entries, so they would be lost. The error says where to continue."""
    grown(path, 7, 5)
    storage, _ = open_storage(path)
    with storage:
        for save in (storage.save, storage.submit):
            with pytest.raises(wal.IndexOrderError, match="Continue with index 8") as rejected:
                save(CommitState(8), [entry(1)])
            assert (rejected.value.found, rejected.value.expected) == (1, 8)
        storage.save(CommitState(8), [entry(8)])

    assert Held.of(reopened(path)) == Held(snapshot(5), 8, tuple(entries(6, 8)))


@REPLACES_COMMITTED
def test_a_storage_with_covered_entries_opens(path: Path) -> None:
    """Version 0.1 accepted them, and a ``WAL`` does. What comes after the snapshot counts."""
    grown(path, 7, 5)
    with wal.WAL.open(path) as log:
        log.save_entry(entries(1, 2))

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
    with wal.WAL.open(path) as log:
        log.save_snap(SnapshotMarker(10))

    storage, recovered = open_storage(path)
    with storage:
        assert recovered.snapshot == snapshot(3)
        storage.save_entry(entries(6, 7))
        storage.save_entry([entry(7)])

    assert reopened(path).entries == entries(4, 7)


def test_a_rejected_snapshot_changes_nothing(path: Path) -> None:
    """It must cover more than the last one, and only committed entries, and its marker must fit."""
    rejected: list[tuple[type[Exception], int, Any, Any]] = [
        (ValueError, 0, None, None),
        (wal.IndexOrderError, 2, None, None),
        (wal.IndexOrderError, 3, None, None),
        (wal.IndexOrderError, 6, None, None),
        (wal.IndexOrderError, 6, CommitState(5), None),
        (wal.IndexOrderError, 2**64 - 1, None, None),
        (wal.IndexOrderError, 4, CommitState(2), None),
        (wal.RecordTypeError, 4, Entry(4), None),
        (wal.RecordTypeError, 4, None, SnapshotMarker(5)),
        (wal.RecordTypeError, 4, None, SnapshotMarker(0)),
        (wal.RecordTypeError, 4, None, wal.etcd.Snapshot(index=4)),
        (wal.RecordTypeError, 4, None, SnapshotData(4)),
    ]
    storage, _ = open_storage(path)
    with storage:
        grow(storage, 5, 3)
        storage.save_entry(entries(6, 7))
        before = tree(path)
        for error, index, state, marker in rejected:
            with pytest.raises(error):
                storage.save_snap(SnapshotData(index), state, marker=marker)
        with pytest.raises(wal.RecordTypeError):
            storage.save_snap(Entry(4))
        with pytest.raises(wal.IndexOrderError):
            storage.save_state(CommitState(2))  # or snapshot 3 would not count any more
        assert tree(path) == before
        storage.save_snap(snapshot(4))

    assert Held.of(reopened(path)) == Held(snapshot(4), 5, tuple(entries(5, 7)))


def test_without_states_everything_is_committed(path: Path) -> None:
    """Then a snapshot can also cover entries that were never here."""
    storage, _ = open_storage(path)
    with storage:
        storage.save_entry([entry(1)])
        storage.save_snap(snapshot(100))
        storage.save_entry([entry(101)])
        storage.release(snapshot(100))

    assert Held.of(reopened(path)) == Held(snapshot(100), 0, (entry(101),))


def test_markers_of_etcd_can_have_a_term(path: Path) -> None:
    registry: Any = wal.etcd.registry()
    marker = wal.etcd.Snapshot(index=2, term=2, conf_state=b"voters")
    storage: Any = open_storage(path, registry=registry)[0]
    with storage:
        storage.save(
            wal.etcd.HardState(term=2, vote=1, commit=3),
            [wal.etcd.Entry(term=2, index=index, data=b"x") for index in (1, 2, 3)],
        )
        storage.save_snap(snapshot(2), marker=marker)
        storage.save_snap(snapshot(3))

    assert wal.valid_snapshots(path, registry=registry)[1:] == [marker, wal.etcd.Snapshot(index=3)]
    assert reopened(path, registry=registry).snapshot == snapshot(3)


# ----------------------------------------------------------------------------------- order, and failures


@pytest.mark.parametrize("sync", [True, False], ids=["sync", "no sync"])
def test_every_step_is_durable_before_the_next(path: Path, sync: bool) -> None:
    """First the snapshot, then its marker. Then older snapshots are removed, and then the segments that they needed."""
    fs = Disk()
    storage, _ = open_storage(path, fs, retention=Retention(1), sync=sync)
    with storage:
        grow(storage, 14, 3)
        fs.calls.clear()
        storage.save_snap(snapshot(14))
        storage.release(snapshot(14))
    calls = [(call, os.path.relpath(where, path)) for call, where in fs.of("fsync", "fdatasync", "rename", "unlink")]
    *older, last = [file for call, file in calls if call in ("unlink", "fdatasync") and file.endswith(".wal")]

    new = f"{14:016x}.snap.tmp"
    start = calls.index(("fsync", new))
    assert calls[start : start + 6] == [
        ("fsync", new),
        ("rename", new),
        ("fsync", "."),
        ("fdatasync", older[0]),
        ("unlink", f"{3:016x}.snap"),
        ("fsync", "."),
    ]
    assert calls[start + 6 : start + 8] == [("unlink", older[1]), ("fsync", ".")]
    assert last == older[0]


def test_a_snapshot_that_was_not_saved_can_be_saved_again(tmp_path: Path) -> None:
    """If any call fails, the one before is recovered, or the new one if only the last sync has failed."""
    for number in count(1):
        path, fs = tmp_path / str(number), Disk()
        storage, _ = open_storage(path, fs, retention=Retention(1))
        failure = None
        with storage:
            grow(storage, 8, 3)
            fs.fail("any", number=number, error=errno.ENOSPC)
            try:
                storage.save_snap(snapshot(8))
            except (OSError, wal.WALFailedError) as error:
                failure = error
            is_done = bool(fs.faults)
            fs.faults.clear()
            if failure and not isinstance(failure, wal.WALFailedError):
                copy = Path(shutil.copytree(path, tmp_path / f"{number} copy"))
                assert reopened(copy).snapshot == snapshot(3)
                storage.save_snap(snapshot(8))
        assert not fs.open_descriptors
        recovered = reopened(path)
        assert recovered.snapshot == snapshot(8) or isinstance(failure, wal.WALFailedError)
        assert recovered.skipped == ()
        if is_done:
            break
    assert number > 10


def test_a_failed_open_loses_nothing(tmp_path: Path) -> None:
    """Whichever call fails, everything is closed, and the next one finds the same. Also if there was no storage yet."""
    original = grown(tmp_path / "original", 20, 5, 15)
    (original / f"{16:016x}.snap.tmp").write_bytes(b"half of it")
    *_, last = wal.WALReader(original)
    truncate(last.path, last.offset + 9)
    append(last.path, b"torn")
    for expected in (Held(snapshot(15), 19, tuple(entries(16, 19))), Held()):
        for number in count(1):
            path, fs = tmp_path / f"{number} {expected.committed}", Disk()
            if expected.committed:
                shutil.copytree(original, path)
            fs.fail("any", number=number)
            with suppress(OSError, wal.WALError):
                storage, recovered = open_storage(path, fs)
                is_done = bool(fs.faults)
                fs.faults.clear()
                storage.close()
                assert Held.of(recovered) == expected
                if is_done:
                    break
            assert not fs.open_descriptors, fs.trace
            assert Held.of(reopened(path)) == expected


def test_a_storage_that_has_stopped_touches_no_file(path: Path) -> None:
    """Neither snapshots nor segments are written or removed after ``close``, or after a failure."""
    for fails, error in ((False, wal.WALClosedError), (True, wal.WALFailedError)):
        fs = Disk()
        storage, _ = open_storage(path, fs, retention=Retention(1))
        with suppress(wal.WALFailedError), storage:
            grow(storage, storage.last_index + 5)
            index = storage.last_index
            storage.save_snap(snapshot(index - 1))
            if fails:
                fs.fail("fdatasync")
                with pytest.raises(wal.WALFailedError):
                    storage.save_entry([entry(index + 1)])
            else:
                storage.close()
            fs.trace.clear()
            for call in (storage.save_snap, storage.release):
                with pytest.raises(error):
                    call(snapshot(index))
            assert fs.trace == []


# ----------------------------------------------------------------------------------- threads and signals


def test_threads_can_call_everything_at_once(path: Path) -> None:
    storage, _ = open_storage(path)
    done = threading.Event()
    problems: list[BaseException] = []

    def repeat(call: Callable[[], object]) -> None:
        try:
            while not done.is_set():
                with suppress(wal.IndexOrderError, wal.SnapshotNotFoundError):  # another thread was faster
                    call()
        except BaseException as error:
            problems.append(error)

    calls = [
        lambda: storage.save_snap(snapshot(storage.state.committed)),
        lambda: storage.save_snap(snapshot(storage.state.committed)),
        lambda: storage.release(snapshot(storage.state.committed)),
        storage.sync,
        lambda: storage.entry(storage.last_index),
    ]
    grow(storage, 1)
    threads = [threading.Thread(target=repeat, args=(call,)) for call in calls]
    for thread in threads:
        thread.start()
    grow(storage, 200)
    done.set()
    for thread in threads:
        thread.join()
    storage.close()

    assert problems == []
    recovered = reopened(path)
    assert recovered.snapshot
    assert Held.of(recovered) == Held(recovered.snapshot, 200, tuple(entries(recovered.snapshot.index + 1, 200)))


def test_a_signal_handler_can_close_a_storage_that_saves_a_snapshot(path: Path) -> None:
    """The snapshot is saved, or an error says that it was not."""

    class Signalled(Disk):
        def rename(self, old: Path, new: Path) -> None:
            super().rename(old, new)
            if new == snapshot_file(path, 5):
                signal.raise_signal(signal.SIGUSR1)

    def stop(_: int, __: FrameType | None) -> None:
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(snapshot(3))
        storage.close()

    storage, _ = open_storage(path, Signalled())
    before = signal.signal(signal.SIGUSR1, stop)
    try:
        grow(storage, 5, 3)
        with pytest.raises(wal.WALClosedError):
            storage.save_snap(snapshot(5))
    finally:
        signal.signal(signal.SIGUSR1, before)

    assert Held.of(reopened(path)) == Held(snapshot(3), 5, tuple(entries(4, 5)))
