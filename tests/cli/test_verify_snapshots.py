"""``wal verify`` checks the snapshots of a log, in a directory or in a store."""

import json
from contextlib import closing
from functools import partial

import pytest

import wal
from support.commands import run
from support.costs import measure
from support.logs import SMALL
from wal._cli.exits import Exit
from wal._cli.rows.remote import RemoteRows
from wal._storage.remote.snapshots import StoredSnapshots


@pytest.fixture(autouse=True)
def small_segments(monkeypatch):
    monkeypatch.setattr("wal._machine.machine.Log", partial(wal.Log, segment_bytes=SMALL))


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


def open_stored(url, kind, keep=False):
    """Open a storage, or a state machine whose events are values or entries."""
    if kind == "storage":
        return wal.open_storage(url)[0]
    options = {"codec": json} if kind == "values" else {"registry": wal.RecordRegistry()}
    return wal.StateMachine(url, lambda state, _: state + 1, 0, keep_events=keep, **options)


def add_snapshots(owner, kind, count):
    for _ in range(count):
        if kind != "storage":
            owner.update(1 if kind == "values" else wal.Entry(wal.NEXT, b"event"))
            owner.snapshot()
        else:
            index = owner.last_index + 1
            owner.save(wal.CommitState(index), [wal.Entry(index, b"entry")])
            owner.save_snap(wal.SnapshotData(index))  # without data, as if the application kept that elsewhere
            owner.release(wal.SnapshotData(index))


def stored_snapshots(path):
    return sorted(file for file in (path / "snapshots").iterdir() if file.is_file())


STORED = pytest.mark.parametrize("kind", ["storage", "values", "entries"])


@STORED
@pytest.mark.parametrize("newest_first", [True, False])
def test_verify_reports_a_log_in_a_store_that_has_lost_its_snapshots(memory, kind, newest_first):
    url = memory.as_uri()
    with open_stored(url, kind) as owner:
        assert run("verify", url)[0] == Exit.OK
        add_snapshots(owner, kind, 4)
    for file in sorted(stored_snapshots(memory), reverse=newest_first):
        code, output = run("verify", url)
        assert (code, len(output.splitlines())) == (Exit.OK, 1)
        file.unlink()
    code, output = run("verify", url)
    assert code == Exit.FOUND
    assert ("has no intact one" if kind == "values" else "snapshot 4 is missing") in output
    assert "no damage" not in output and "wal salvage" not in output
    code, output = run("verify", url, "--json")
    assert (code, json.loads(output.splitlines()[0])["path"]) == (Exit.FOUND, url)
    with pytest.raises((wal.CorruptionError, wal.SnapshotNotFoundError)):
        open_stored(url, kind)


@STORED
def test_verify_is_not_satisfied_by_a_stored_snapshot_that_the_log_does_not_continue(memory, kind):
    with open_stored(memory.as_uri(), kind) as owner:
        add_snapshots(owner, kind, 1)
        [first] = stored_snapshots(memory)
        data = first.read_bytes()
        add_snapshots(owner, kind, 4)
    for file in stored_snapshots(memory):
        file.unlink()
    first.write_bytes(data)
    assert run("verify", memory.as_uri())[0] == Exit.FOUND


@pytest.mark.parametrize("kind", ["values", "entries"])
def test_verify_accepts_a_state_machine_in_a_store_that_can_replay_all_events(memory, kind):
    url = memory.as_uri()
    with open_stored(url, kind, keep=True) as machine:
        add_snapshots(machine, kind, 3)
    for file in stored_snapshots(memory):
        file.unlink()
    code, output = run("verify", url)
    assert (code, "not with wal.open_storage" in output) == (Exit.OK, kind == "entries")
    with open_stored(url, kind, keep=True) as machine:
        assert machine.state == 3


@STORED
def test_a_stored_snapshot_that_is_released_during_verify_is_not_lost(memory, monkeypatch, kind):
    is_intact, overtaken = StoredSnapshots.is_intact, []

    def release_first(self, index):
        if not overtaken:
            overtaken.append(index)
            add_snapshots(owner, kind, 3)
        return is_intact(self, index)

    with open_stored(memory.as_uri(), kind) as owner, closing(RemoteRows(memory.as_uri())) as log:
        add_snapshots(owner, kind, 3)
        monkeypatch.setattr(StoredSnapshots, "is_intact", release_first)
        assert log.find_snapshot_loss() is None
        assert overtaken
