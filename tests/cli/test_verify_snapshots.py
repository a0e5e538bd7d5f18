"""``wal verify`` checks the snapshots of a local log, as it does those of a remote one."""

import json
from functools import partial

import pytest

import wal
from support.commands import run
from support.costs import measure
from support.logs import SMALL
from wal._cli.exits import Exit


@pytest.fixture(autouse=True)
def small_segments(monkeypatch):
    monkeypatch.setattr("wal._log.state_machine.machine.Log", partial(wal.Log, segment_bytes=SMALL))


def build_storage(path, data=b"state"):
    with wal.open_storage(path, sync=False, segment_bytes=SMALL)[0] as storage:
        for index in range(1, 6):
            storage.save(wal.CommitState(index), [wal.Entry(index, bytes(SMALL))])
            storage.save_snap(wal.SnapshotData(index, data))
            storage.release(wal.SnapshotData(index))


def build_split_storage(path):
    build_storage(path / "wal")
    (path / "snap").mkdir()
    for file in (path / "wal").glob("*.snap"):
        file.rename(path / "snap" / file.name)


def open_machine(path):
    return wal.StateMachine(path, lambda state, _: state + 1, 0, snapshot_every=5, keep_events=False)


def build_machine(path):
    with open_machine(path) as machine:
        for _ in range(20):
            machine.update(bytes(SMALL))


@pytest.mark.parametrize("build", [build_storage, build_split_storage, build_machine])
def test_verify_names_each_damaged_snapshot(memory, build):
    log = memory / "log"
    build(log)
    assert run("verify", log)[0] == Exit.OK
    assert json.loads(run("verify", log, "--json")[1])["snapshot_damage"] == []
    files = sorted(log.rglob("*.snap"))
    assert len(files) == 2
    for count, file in enumerate(files, 1):
        file.write_bytes(file.read_bytes()[:-1] + b"?")
        for path in log, memory, next(log.rglob("*.wal")).parent:
            code, output = run("verify", path)
            assert code == Exit.FOUND
            assert f"{file.name} at byte 0: the checksum is wrong" in output
            assert "save a new snapshot" in output
            assert "no damage" not in output
        code, output = run("verify", log, "--json")
        assert (code, len(json.loads(output.splitlines()[0])["snapshot_damage"])) == (Exit.FOUND, count)


def test_verify_does_not_load_a_snapshot(memory):
    build_storage(memory, bytes(8_000_000))
    assert run("verify", memory)[0] == Exit.OK
    cost = measure(lambda: run("verify", memory))
    assert 16_000_000 < cost["bytes"] < 17_000_000
    assert cost["memory"] < 4_000_000


def test_a_snapshot_that_is_released_during_verify_is_not_damage(memory, monkeypatch):
    build_storage(memory)
    indexes = wal.Snapshotter.indexes
    monkeypatch.setattr(wal.Snapshotter, "indexes", lambda self: [*indexes(self), 1])
    assert run("verify", memory)[0] == Exit.OK


def test_verify_reports_a_state_machine_that_has_lost_its_snapshots(memory):
    build_machine(memory)
    for file in sorted(memory.glob("*.snap"), reverse=True):
        assert run("verify", memory)[0] == Exit.OK
        file.unlink()
    with pytest.raises(wal.SnapshotNotFoundError):
        open_machine(memory)
    code, output = run("verify", memory)
    assert code == Exit.FOUND
    assert "has no intact one" in output


def test_verify_accepts_a_log_whose_snapshots_are_kept_elsewhere(memory):
    build_storage(memory)
    for file in memory.glob("*.snap"):
        file.unlink()
    assert run("verify", memory)[0] == Exit.OK
