"""Directories and archives thin early 0.1 wrote."""

import json
import shutil
from pathlib import Path

import pytest

import wal
import wal.archive
from compat.released import allow_deprecated, flip_bit, orders, recover, snapshot, tree
from wal.__main__ import main

pytestmark = [pytest.mark.usefixtures("samples"), pytest.mark.slow(everywhere=True)]


def url(name):
    return Path(name).absolute().as_uri()


def test_log_opens():
    log, *contents = wal.read_wal("entries")
    log.close()
    assert contents == [b"m", wal.CommitState(200), [wal.Entry(index, b"%d" % index * 20) for index in range(1, 201)]]


def test_split_storage_opens_in_place():
    storage, recovered = wal.open_storage("storage")
    with storage:
        assert recovered.snapshot == wal.SnapshotData(80, b"state 80")
        assert recovered.entries == [wal.Entry(index, b"%d" % index * 20) for index in range(81, 101)]
        for index in 101, 102:
            storage.save(wal.CommitState(index), orders(index, index))
            storage.save_snap(snapshot(index))
        storage.release(snapshot(102))
    assert {path.name for path in Path("storage").iterdir()} == {"wal", "snap"}
    assert wal.Snapshotter("storage/snap").indexes() == [102, 101]
    assert len(wal.verify("storage/wal").segments) == 3  # each snapshot has started one
    assert recover("storage").snapshot == snapshot(102)


@pytest.mark.posix("symbolic links")
def test_split_storage_may_link_to_another_disk(samples):
    Path("shop/wal").rename("elsewhere")
    Path("shop/wal").symlink_to(samples / "elsewhere")
    assert recover("shop")[:4] == (snapshot(80), b"node-1", wal.CommitState(100), orders(81, 100))


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("command", ["verify shop", "dump shop", "ls shop", "stat shop", "repair --dry-run shop"])
def test_commands_read_a_split_storage_without_changing_it(command):
    before = tree("shop")
    assert main(command.split()) == 0
    assert tree("shop") == before


@pytest.mark.parametrize("method", ["copy", "salvage", "replicate"])
@pytest.mark.parametrize("source", ["shop", "shop/wal"])
def test_backup_of_a_split_storage_has_its_snapshots(method, source):
    if method == "replicate":
        wal.Replicator(source, url("replica")).close()
        wal.restore(url("replica"), "new")
    else:
        assert main([method, source, "new"]) == 0
    assert recover("new")[:4] == (snapshot(80), b"node-1", wal.CommitState(100), orders(81, 100))


@pytest.mark.parametrize(("index", "covered"), [(None, 80), (91, 80), (80, 80), (79, 40), (39, 0), (1, 0)])
def test_archive_is_restored(index, covered):
    before, last = tree("shop-archive"), index or 91
    wal.restore(url("shop-archive"), "new", to_index=index)
    expected = snapshot(covered) if covered else None
    assert recover("new")[:4] == (expected, b"node-1", wal.CommitState(last), orders(covered + 1, last))
    assert [path.read_bytes() for path in Path("new").glob("*.db")] == [b"a database"] * (covered == 80)
    assert tree("shop-archive") == before


def test_restore_command_imports_an_archive():
    assert main(["restore", url("shop-archive"), "new"]) == 0
    assert recover("new").entries == orders(81, 91)


def test_replaced_entries_are_not_restored():
    wal.restore(url("raft-archive"), "new", to_index=5)
    assert [entry.data for entry in recover("new").entries] == [b"first"] * 3 + [b"second"] * 2
    with pytest.raises(wal.UnavailableError):
        wal.restore(url("raft-archive"), "other", to_index=9)
    assert not Path("other").exists()


@allow_deprecated
@pytest.mark.parametrize("folder", ["manifest", "segments", "snapshots"])
def test_damaged_archive_is_refused(folder):
    flip_bit(max(Path("shop-archive", folder).iterdir()), 5)
    with pytest.raises(wal.CorruptionError, match=folder):
        wal.restore(url("shop-archive"), "new")
    with pytest.raises(wal.archive.ArchiveDamagedError, match=folder):
        wal.archive.verify("shop-archive")
    assert not Path("new").exists()


@allow_deprecated
def test_archive_is_never_taken_for_an_empty_store():
    before = tree("shop-archive")
    for call in wal.open, wal.open_storage, wal.Queue, lambda store: wal.Replicator("raft", store):
        with pytest.raises(wal.StoreRefusedError, match=r"wal\.restore"):
            call(url("shop-archive"))
    with pytest.raises(wal.archive.ArchiveConflictError, match="new location"):
        wal.archive.Archiver("shop", "shop-archive")
    assert tree("shop-archive") == before
    shutil.rmtree("shop-archive/manifest")
    with pytest.raises(wal.CorruptionError, match="no manifest"):
        wal.archive.restore("shop-archive", "new")


@allow_deprecated
def test_archive_in_a_bucket():
    bucket = pytest.importorskip("obstore.store").MemoryStore()
    for path, data in tree("shop-archive").items():
        bucket.put(path.relative_to("shop-archive").as_posix(), data)
    bucket.put("segments/stray", b"")
    report = wal.archive.verify(bucket)
    assert (report.segments, report.snapshots, report.last_index, report.orphans) == (3, 3, 91, ("segments/stray",))
    assert wal.archive.restore(bucket, "new").snapshot == 80
    assert recover("new").entries == orders(81, 91)


@allow_deprecated
@pytest.mark.parametrize("in_bucket", [False, True])
def test_archiver_writes_a_replica(in_bucket):
    store = pytest.importorskip("obstore.store").MemoryStore() if in_bucket else "backup"
    wal.Snapshotter("shop/snap").release_dbs(81)
    with wal.archive.Archiver("shop", store) as archiver:
        report = archiver.run()
        assert (len(report.segments), len(report.snapshots), report.last_index) == (3, 2, 100)
        assert archiver.run().segments == ()
        assert [archiver.holds(path) for path in sorted(Path("shop/wal").glob("*.wal"))] == [True] * 3 + [False]
        with pytest.raises(wal.archive.ArchiveConflictError):
            wal.archive.Archiver("raft", store)
    assert wal.archive.verify(store).last_index == 100
    assert wal.archive.restore(store, "new", index=50).last_index == 50
    assert recover("new")[:4] == (snapshot(40), b"node-1", wal.CommitState(50), orders(41, 50))


@allow_deprecated
def test_archiver_reports_databases_that_it_cannot_upload():
    with wal.archive.Archiver("shop", "backup") as archiver:
        with pytest.raises(wal.archive.ArchiveStoreError, match="SnapshotData"):
            archiver.run()


@pytest.mark.parametrize("command", ["copy", "salvage"])
def test_databases_are_copied(command):
    Path("new").mkdir()
    assert main([command, "shop", "new"]) == 0
    assert [path.read_bytes() for path in Path("new").glob("*.snap.db")] == [b"a database"]


@pytest.mark.parametrize("command", ["verify", "ls", "copy"])
def test_commands_recognize_an_archive(command, capsys):
    assert main([command, url("shop-archive"), *["new"] * (command == "copy")]) == 3
    assert "wal restore URL NEW" in capsys.readouterr().err


@allow_deprecated
@pytest.mark.parametrize("snapshot_at", [0, 20])
def test_overruled_entries_are_not_restored_from_a_replica(snapshot_at):
    committed = [wal.Entry(index, b"committed".ljust(200)) for index in range(1, 151)]
    with wal.open_storage("node", segment_bytes=4096, sync=False)[0] as storage:
        for entry in committed:
            storage.save(wal.CommitState(entry.index), [entry])
            if entry.index == snapshot_at:
                storage.save_snap(snapshot(snapshot_at))
                storage.release(snapshot(snapshot_at))
            if entry.index == 45:
                storage.save(None, [wal.Entry(index, b"overruled") for index in range(46, 60)])
    wal.archive.Archiver("node", "backup").close()
    assert wal.archive.restore("backup", "new", index=50).last_index == 50
    recovered = recover("new")
    assert (recovered.state, recovered.entries) == (wal.CommitState(50), committed[snapshot_at:50])
    with pytest.raises(wal.CompactedError if snapshot_at else wal.UnavailableError):
        wal.archive.restore("backup", "other", index=5 if snapshot_at else 151)


@allow_deprecated
def test_archives_do_not_hold_back_retention():
    before = tree("storage")
    with wal.archive.Archiver("storage", "backup") as archiver:
        archiver.run()
        assert tree("storage") == before
    wal.archive.restore("backup", "new")
    assert not list(Path("new").glob("copied-*"))


@allow_deprecated
def test_archiver_reports_the_loss_of_the_snapshot_that_the_log_needs():
    files = sorted(Path("storage/snap").glob("*.snap"))
    for file in files:
        flip_bit(file, 5)
    min(Path("storage/wal").glob("*.wal")).unlink()
    with wal.archive.Archiver("storage", "backup") as archiver:
        report = archiver.run()
    assert ([error.path.name for error in report.damaged], report.last_index) == ([file.name for file in files], 0)


@allow_deprecated
def test_reports_count_values_rather_than_batches(capsys):
    with wal.open("values") as log:
        log.extend([b"a"] * 100)
    with wal.archive.Archiver("values", "backup") as archiver:
        assert archiver.run().last_index == 100
    assert wal.archive.verify("backup").last_index == wal.archive.restore("backup", "new").last_index == 100
    assert wal.archive.restore("backup", "earlier", index=7).last_index == 7
    assert main(["stat", "values", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["last_index"] == 100
