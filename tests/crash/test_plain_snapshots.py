"""``examples/programs/counter.py``, the recipe for snapshots on a plain ``WAL``, with a crash at every step."""

import builtins
import logging
from pathlib import Path
from types import SimpleNamespace

import pytest

import wal
from crash.crashes import Watch
from support.pages import EXAMPLES
from wal.testing import SimulatedDisk

RECIPE = EXAMPLES["counter.py"].read_text("utf-8")
PATH = SimulatedDisk.top / "counter"


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


def library_on(disk):
    """Return a stand-in for ``wal`` whose paths lead to the disk, and whose segments are small."""

    def on_disk(call, **options):
        return lambda path, *arguments: call(disk.top / path, *arguments, fs=disk, **options)

    return SimpleNamespace(
        **{name: getattr(wal, name) for name in ("NEXT", "CommitState", "Entry", "SnapshotData", "SnapshotMarker")},
        **{name: on_disk(getattr(wal, name)) for name in ("exists", "valid_snapshots", "purge", "Snapshotter")},
        WAL=SimpleNamespace(create=on_disk(wal.WAL.create, segment_bytes=4096)),
        read_wal=on_disk(wal.read_wal, segment_bytes=4096),
    )


def run(recipe, disk):
    """Run the program once, and return its variables."""
    variables = {"__builtins__": vars(builtins) | {"__import__": lambda *_: library_on(disk)}}
    exec(recipe, variables)
    return variables


def names(disk, pattern):
    return sorted(Path(name).name for name in disk.files() if Path(name).match(pattern))


def disk_after(runs):
    disk = SimulatedDisk()
    for _ in range(runs):
        run(RECIPE, disk)
    return disk


def crash_at_every_step(recipe, disk, saved):
    """Run the program on a log of ``saved`` entries, and again after each kill or power cut that could interrupt it."""

    def check(crashed, *_):
        found = run(recipe, crashed)
        index = found["entry"].index
        assert found["total"] == 5 * index, "the total is wrong"
        assert index > acknowledged, "an acknowledged entry is lost"
        assert names(crashed, "*.snap*") == [f"{index:016x}.snap"]

    def look(what):
        nonlocal acknowledged
        if names(disk, "*.snap.tmp"):  # the snapshot begins after ``save`` has returned
            acknowledged = saved + 1
        watch.look(what)

    acknowledged = saved
    with Watch(disk, check) as watch:
        disk.before_change = look
        run(recipe, disk)
        watch.look()
    return watch


@pytest.mark.slow
@pytest.mark.parametrize("runs", [0, 1, 2])
def test_after_a_crash_at_any_step_the_recipe_applies_every_entry_once(runs):
    disk = disk_after(runs)
    older_files = {*names(disk, "*.wal")[:1], *names(disk, "*.snap")}
    watch = crash_at_every_step(RECIPE, disk, runs)

    assert not watch.failure
    assert watch.crashes > 10
    assert not older_files.intersection(names(disk, "*"))  # so the crashes have also interrupted deletions


@pytest.mark.slow
def test_with_a_plain_load_a_crash_applies_an_entry_twice():
    careless = RECIPE.replace("read(marker.index)", "load()")
    assert "the total is wrong" in crash_at_every_step(careless, disk_after(1), 1).failure


def test_a_snapshot_is_neither_listed_nor_purged_to_until_a_hard_state_commits_it():
    with wal.WAL.create(PATH, fs=(disk := SimulatedDisk()), segment_bytes=4096) as log:
        log.save(wal.CommitState(1), [wal.Entry(1), wal.Entry(2)])
        log.save_snap(wal.SnapshotData(2, b"state"))
        assert wal.valid_snapshots(PATH, fs=disk) == [wal.SnapshotMarker(0)]
        with pytest.raises(wal.SnapshotNotFoundError):
            wal.purge(PATH, wal.SnapshotMarker(2), fs=disk)

        log.save_state(wal.CommitState(2))
        assert wal.valid_snapshots(PATH, fs=disk)[-1] == wal.SnapshotMarker(2)
