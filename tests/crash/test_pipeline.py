"""Simulated crashes of a program whose hard state has no ``committed``, gains it, or loses it. See ``pipeline``."""

import logging

import pytest

import wal
from crash.crashes import PATH, Watch
from crash.pipeline import VERSIONS, Pipeline
from crash.test_stores_and_backups import cut_at_every_sync, kill_at_every_sync
from support.formats import BOTH_FORMATS
from support.positions import Committing, Position, recover, registry, rows, snapshot
from wal._core.save.transitions import Transitions
from wal.testing import SimulatedDisk

shadowed = pytest.mark.posix("opening a directory, and deleting an open file")


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


@shadowed
def test_no_power_cut_in_a_short_life_loses_a_line_or_counts_it_twice(tmp_path):
    assert cut_at_every_sync(tmp_path / "disk", Pipeline(2, "never")) > 5


@shadowed
@pytest.mark.proof
@pytest.mark.parametrize("in_store", [False, True], ids=["directory", "store"])
@pytest.mark.parametrize("versions", VERSIONS)
@pytest.mark.parametrize("crash", [cut_at_every_sync, kill_at_every_sync])
def test_no_crash_loses_a_line_or_counts_it_twice(memory, crash, versions, in_store, effort, count):
    steps, subsets = effort(quick=2, full=7, deep=12), effort(quick=0, full=3, deep=30)
    work = Pipeline(steps, versions, in_store=in_store)
    count(crashes_of_a_simulated_disk=crash(memory / "disk", work, subsets))


@shadowed
def test_a_marker_without_the_final_state_before_it_is_found(tmp_path, monkeypatch):
    """The same test fails for a library with a bug."""
    monkeypatch.setattr(Transitions, "_as_final", lambda self, data: None)
    with pytest.raises((AssertionError, wal.SnapshotNotFoundError)):
        cut_at_every_sync(tmp_path / "disk", Pipeline(2, "never"))


def crash_during(disk, call, check):
    with Watch(disk, lambda crashed, *_: check(crashed), subsets=3) as watch:
        call()
        watch.look()
    assert not watch.failure
    assert watch.crashes > 5


@BOTH_FORMATS
@pytest.mark.slow
@pytest.mark.parametrize("index", [3, 4], ids=["at the end", "skipping"])
def test_a_snapshot_and_its_position_are_saved_together(index):
    def check(crashed):
        for cls in Position, Committing:
            assert recover(PATH, cls, fs=crashed) in [(snapshot(2), cls(20), before), (snapshot(index), cls(30), [])]

    before, disk = rows(3, 3) if index == 3 else [], SimulatedDisk()
    with wal.open_storage(PATH, registry=registry(Position), fs=disk, segment_bytes=4096)[0] as storage:
        storage.save(Position(20), rows(1, 2) + before)
        storage.save_snap(snapshot(2))
        crash_during(disk, lambda: storage.save_snap(snapshot(index), Position(30)), check)


@BOTH_FORMATS
@pytest.mark.slow
def test_no_crash_loses_the_snapshot_while_old_positions_are_freed():
    def check(crashed):
        for cls in Position, Committing:
            assert recover(PATH, cls, fs=crashed) == (snapshot(3), cls(399), [])
        with wal.open_storage(PATH, registry=registry(Position), fs=crashed, segment_bytes=4096)[0] as storage:
            storage.save(None, rows(4, 4))
        assert recover(PATH, Position, fs=crashed) == (snapshot(3), Position(399), rows(4, 4))

    disk = SimulatedDisk()
    with wal.open_storage(PATH, registry=registry(Position), fs=disk, segment_bytes=4096)[0] as storage:
        storage.save(None, rows(1, 3))
        storage.save_snap(snapshot(3))
        for line in range(400):
            storage.save_state(Position(line))
        crash_during(disk, lambda: storage.release(snapshot(3)), check)
    assert len([name for name in disk.files() if name.endswith(".wal")]) <= 2
