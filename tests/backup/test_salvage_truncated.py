"""Salvaging a log whose entries were truncated or replaced."""

import json
import subprocess
import sys

import pytest

import wal
from wal import Entry


def damage_and_salvage(path, target, *flags):
    for segment in path.glob("*.wal"):
        segment.write_bytes(segment.read_bytes().replace(b"victim", b"damage"))
    done = subprocess.run(
        [sys.executable, "-m", "wal", "salvage", path, target, *flags], capture_output=True, check=True
    )
    return done.stdout + done.stderr


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("packed", [False, True])
def test_a_snapshot_without_a_hard_state_covers_damage_before_a_truncation(path, tmp_path, packed):
    with wal.open_storage(path, packed=packed)[0] as storage:
        storage.save_entry([Entry(1), Entry(2), Entry(3, b"victim")])
        storage.truncate_before(3)
        storage.save_snap(wal.SnapshotData(3, b"state"))
        storage.save_entry([Entry(4)])
    damage_and_salvage(path, tmp_path / "new")
    storage, recovered = wal.open_storage(tmp_path / "new")
    with storage:
        assert recovered.snapshot == wal.SnapshotData(3, b"state")
        assert recovered.entries == storage.entries(storage.first_index, 5) == [Entry(4)]


@pytest.mark.parametrize("index", [2, 3])
@pytest.mark.slow
def test_a_lost_replacement_is_reported(path, tmp_path, index):
    with wal.WAL.create(path, replace=True) as log:
        log.save_entry([Entry(1), Entry(2), Entry(3)])
        log.save_entry([Entry(index, b"victim")])
    assert b"which indexes are lost is unknown" in damage_and_salvage(path, tmp_path / "new")


@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize("last", [3, 4, 7])
@pytest.mark.slow
def test_entries_replaced_after_the_damage_are_not_reported_as_saved(path, tmp_path, packed, last):
    with wal.WAL.create(path, packed=packed, replace=True) as log:
        for index in range(1, 7):
            log.save_entry([Entry(index, b"victim" if index == 5 else b"old")])
        log.save_entry([Entry(index, b"new") for index in range(3, last + 1)])
    report, _ = json.JSONDecoder().raw_decode(damage_and_salvage(path, tmp_path / "new", "--json").decode())
    assert report["saved"] == [{"from": 1, "to": 2}]
    assert report["lost"] == [{"from": 3, "to": last}]
    assert report["stale"] == [{"from": 3, "to": 4}]
    assert b"stale  3 to 4" in damage_and_salvage(path, tmp_path / "again")


@pytest.mark.slow(everywhere=True)
def test_entries_dropped_by_a_reset_after_the_damage_are_stale(path, tmp_path):
    with wal.WAL.create(path) as log:
        for index in range(1, 5):
            log.save_entry([Entry(index, b"victim" if index == 3 else b"old")])
        log.reset(1)
        log.save_entry([Entry(1, b"new")])
    assert b"stale  1 to 2" in damage_and_salvage(path, tmp_path / "new")


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_log_that_has_lost_its_only_truncation_record_is_salvaged(path, tmp_path, packed, is_emptied):
    with wal.WAL.create(path, segment_bytes=4096, packed=packed) as log:
        for index in range(1, 31):
            log.save(wal.CommitState(index), [Entry(index, bytes(1000))])
        log.truncate_before(15)
        log.save_entry([Entry(31)])
    *_, newest = sorted(path.glob("*.wal"))
    newest.write_bytes(b"") if is_emptied else newest.unlink()
    report = json.loads(damage_and_salvage(path, tmp_path / "new", "--json").splitlines()[0])
    log, _, state, entries = wal.read_wal(tmp_path / "new")
    log.close()
    assert entries[0].index <= 15
    assert entries == [Entry(index, bytes(1000)) for index in range(entries[0].index, 31)]
    assert (state.committed, report["lost"][-1]) == (30, {"from": 31, "to": 31})
