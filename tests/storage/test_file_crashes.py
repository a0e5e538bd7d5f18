"""A storage in a directory after a power cut at every step."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

import wal
from crash.crashes import Watch
from support.formats import BOTH_FORMATS
from support.storages import Held, entry, grow, open_storage, reopened, snapshot
from wal import CommitState, Entry, FileStorage, Retention, SnapshotData, SnapshotMarker
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

TOP = SimulatedDisk.top / "storage"


class Life:
    """A storage in use on a simulated disk. Before each change of the disk, all crashes are tried."""

    def __init__(self, disk: SimulatedDisk, *, sync: bool = True, subsets: int = 1, replace: bool = True) -> None:
        self.history = [Held()]
        self.sync, self.replace = sync, replace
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
            options = {"sync": self.sync, "retention": Retention(1), "replace": self.replace}
            self.storage, recovered = open_storage(TOP, self.watch.disk, **options)
            assert Held.of(recovered) == self.history[-1]

        self.step(self.history[-1], call)

    def save(self, committed: int, first: int, last: int, data: bytes = b"") -> None:
        if first <= self.storage.last_index and not self.replace:
            self.truncate("truncate_after", first - 1, 1, first - 1)
        new = [Entry(index, data + entry(index).data[: 99 * (index % 7)]) for index in range(first, last + 1)]
        before = self.history[-1]
        kept = [old for old in before.entries if old.index < first]
        after = Held(before.snapshot, committed, (*kept, *new))
        self.step(after, lambda: self.storage.save(CommitState(committed), new), durable=self.sync)

    def snap(self, index: int, committed: int | None = None) -> None:
        if committed and not self.replace:
            self.truncate("reset", index, index, index - 1)
        before = self.history[-1]
        kept = () if committed else tuple(old for old in before.entries if old.index > index)
        after = Held(snapshot(index), committed or before.committed, kept)
        state = CommitState(committed) if committed else None
        self.step(after, lambda: self.storage.save_snap(snapshot(index), state))

    def release(self, index: int) -> None:
        self.step(self.history[-1], lambda: self.storage.release(snapshot(index)), durable=False)

    def truncate(self, name, index, first, last):
        before = self.history[-1]
        after = before._replace(entries=tuple(old for old in before.entries if first <= old.index <= last))
        self.step(after, lambda: getattr(self.storage, name)(index))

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
@pytest.mark.proof
def test_no_crash_loses_an_acknowledged_save_or_snapshot(sync: bool, replace: bool, effort: Callable[..., int]) -> None:
    """A snapshot from another node comes with its state, and replaces all entries, or it is not there at all."""
    life = Life(SimulatedDisk(), sync=sync, subsets=effort(quick=1, full=20, deep=200), replace=replace)
    life.live()

    assert not life.watch.failure
    assert life.watch.crashes > 100


@pytest.mark.slow
@pytest.mark.usefixtures("quiet")
def test_no_crash_during_a_recovery_loses_anything(replace: bool) -> None:
    """A recovery that is interrupted at any point can be repeated."""
    recoveries = crashes = 0
    life = Life(SimulatedDisk(), replace=replace)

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


@pytest.mark.usefixtures("quiet")
@pytest.mark.proof
def test_a_truncation_is_atomic_and_durable_even_without_sync(replace, effort):
    life = Life(SimulatedDisk(), sync=False, subsets=effort(quick=0, full=20, deep=200), replace=replace)
    with life.watch:
        life.open()
        life.save(2, 1, 6, bytes(900))
        life.snap(2)
        life.truncate("truncate_after", 5, 1, 5)
        life.truncate("truncate_before", 5, 5, 5)
        life.truncate("truncate_after", 4, 5, 4)
        life.save(2, 5, 6)
        life.truncate("reset", 20, 20, 19)
        life.save(20, 20, 21)
        life.close()
        life.watch.look()
    assert not life.watch.failure
    assert life.watch.crashes > 50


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
@pytest.mark.slow
def test_the_crashes_find_planted_bugs(
    disk: type[SimulatedDisk], owner: type, name: str, bug: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, name, bug)
    life = Life(disk())
    with suppress(wal.WALError, AssertionError):
        life.live()

    assert life.watch.failure
