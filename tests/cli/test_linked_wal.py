"""The tools treat the ``wal/`` of a split storage like its parent, even if it is a link to another disk."""

import json
from pathlib import Path

import pytest

import wal
from support.commands import run
from support.logs import segments
from support.replicas import replicator
from wal._cli.commands.metrics import Collector
from wal._cli.exits import Exit

pytestmark = pytest.mark.posix("symbolic links")


@pytest.fixture(autouse=True)
def _in_a_hurry(monkeypatch):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)


def advance(storage):
    """Save a snapshot that the log cannot do without, and one entry after it."""
    for _ in range(2):
        storage.save(None, [wal.Entry(wal.NEXT, b"covered") for _ in range(2)])
        storage.save_snap(snapshot := wal.SnapshotData(storage.last_index, b'"state"'))
        storage.release(snapshot)
    storage.save(None, [wal.Entry(wal.NEXT, b"later")])


def open_storage(path):
    return wal.open_storage(path, retention=wal.Retention(snapshots=1))[0]


def recover(path):
    storage, found = wal.open_storage(path)
    storage.close()
    return found.snapshot, [entry.index for entry in found.entries]


RECOVERED = wal.SnapshotData(4, b'"state"'), [5]


def split(top, *, is_linked=True):
    """Split the log in ``fast``, and return the parent."""
    (top / "member/snap").mkdir(parents=True)
    for file in [*(top / "fast").glob("*.snap")]:
        file.move_into(top / "member/snap")
    if is_linked:
        (top / "member/wal").symlink_to("../fast")
    else:
        (top / "fast").move(top / "member/wal")
    return top / "member"


@pytest.fixture
def parent(memory):
    with open_storage(memory / "fast") as storage:
        advance(storage)
        assert storage.first_index > 1
    return split(memory)


@pytest.fixture(params=["member/wal", "member", "member/wal/", "current", "release/wal", "~/member/wal"])
def given(request, parent, monkeypatch):
    (parent.parent / "current").symlink_to("member/wal")
    (parent.parent / "release").symlink_to("member")
    monkeypatch.chdir(parent.parent)
    monkeypatch.setenv("HOME", str(parent.parent))
    return request.param


@pytest.mark.one_quick_case
def test_no_backup_lacks_the_snapshots(given, memory):
    for command in "copy", "salvage":
        assert run(command, given, command)[0] == Exit.OK
        assert recover(command) == RECOVERED
    with replicator(given, store := wal.stores.MemoryStore()) as running:
        running.sync()
        assert (running.position, running.lag) == (5, 0)
    wal.restore(store, "restored")
    assert recover("restored") == RECOVERED


@pytest.mark.one_quick_case
def test_no_command_misses_the_snapshots(given, parent):
    assert wal.verify(given).path == parent.parent / "fast"
    for command in ["verify"], ["verify", "--registry", "wal.etcd"], ["repair"], ["repair", "--force"], ["dump"]:
        code, output = run(*command, given)
        assert code == Exit.OK and "snapshot files" not in output, output
    assert json.loads(run("dump", "--snapshot", given)[1])["data"] == "state"
    code, output = run("ls", "--json", given)
    assert (code, json.loads(output)["snapshot_index"]) == (Exit.OK, 4)


@pytest.mark.parametrize("path", ["member/wal", "member", "."])
def test_a_search_shows_a_running_storage_once_under_the_path_of_its_segments(parent, memory, path):
    with open_storage(parent) as storage:
        advance(storage)
        code, output = run("ls", "--json", memory / path)
        found = json.loads(output)
        assert (code, found["path"], found["is_open"]) == (Exit.OK, str(memory / "fast"), True)
        samples = [sample for metric in Collector([memory / path]).collect() for sample in metric.samples]
        exported = [(each.labels, each.value) for each in samples if each.name == "wal_snapshot_index"]
        assert exported == [({"log": str(memory / "fast")}, 9)]
        assert run("verify", memory / path)[0] == Exit.OK


@pytest.mark.parametrize("is_linked", [True, False])
@pytest.mark.parametrize("opened", ["member", "member/wal"])
def test_a_replicator_finds_the_first_snapshot_wherever_it_is_saved(memory, is_linked, opened):
    open_storage(memory / "fast").close()
    parent = split(memory, is_linked=is_linked)
    with open_storage(memory / opened) as storage, replicator(parent / "wal", store := wal.stores.MemoryStore()) as it:
        it.sync()
        advance(storage)
    wal.restore(store, memory / "restored")
    assert recover(memory / "restored") == RECOVERED


def test_a_replica_is_continued_under_either_name(parent, memory):
    store = wal.stores.MemoryStore()
    for path in parent, parent / "wal", parent:
        with open_storage(parent) as storage, replicator(path, store):
            advance(storage)
    wal.restore(store, memory / "restored")
    assert recover(memory / "restored") == recover(parent)


def test_a_link_with_snapshots_of_its_own_keeps_them(parent, memory):
    wal.Snapshotter(parent / "snap").save(wal.SnapshotData(99, b"of another log"))
    (parent / f"snap/{4:016x}.snap").move_into(memory / "fast")
    assert run("copy", parent / "wal", memory / "copy")[0] == Exit.OK
    assert recover(memory / "copy") == RECOVERED


@pytest.mark.one_quick_case
@pytest.mark.parametrize("name", ["member", "member/wal"])
@pytest.mark.parametrize("command", ["verify", "ls", "dump", "repair", "copy", "replicate"])
def test_the_advised_salvage_keeps_the_snapshots(parent, memory, name, command):
    with open_storage(parent) as storage:
        storage.save(None, [wal.Entry(6, b"damaged")])
        storage.save(None, [wal.Entry(7, b"last")])
    last = segments(memory / "fast")[-1]
    last.write_bytes(last.read_bytes().replace(b"damaged", b"dameged"))
    (memory / "fast/live").unlink()  # so that ls reads the segment
    if command == "replicate":  # the command logs this error, and keeps trying
        with pytest.raises(wal.CorruptionError) as raised, replicator(memory / name, wal.stores.MemoryStore()) as it:
            it.sync()
        output = str(raised.value)
    else:
        code, output = run(command, memory / name, *[memory / "copy"] * (command == "copy"))
        assert code == Exit.FOUND
    source, new = map(Path, output.partition("wal salvage ")[2].splitlines()[0].split())
    code, output = run("salvage", source, new)
    assert code == Exit.OK and f"If {new} replaces only wal/, delete its .snap files" in output
    assert recover(new) == RECOVERED
