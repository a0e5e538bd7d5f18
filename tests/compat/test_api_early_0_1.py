"""The deprecated names, arguments and commands of early 0.1."""

import asyncio
import io
import json
import pydoc
import subprocess
import sys
from pathlib import Path

import pytest

import wal
from compat.released import DATA, allow_deprecated, api, flip_bit, orders, recover, snapshot
from wal.__main__ import main

pytestmark = [allow_deprecated, pytest.mark.usefixtures("samples"), pytest.mark.slow(everywhere=True)]

UNSUPPORTED = (
    "wal.FileSystem.allocate",
    "wal.testing.SimulatedDisk.allocate",
    "wal.testing.StorageConformance.test_",  # only pytest calls them
    *(f"wal.PendingSave.{undocumented}" for undocumented in ("failure", "finish", "known", "slept_for")),
)
CALLBACKS = ("Observer.cut", "Observer.synced")  # subclasses define them


def segments(path="shop/wal"):
    return sorted(Path(path).glob("*.wal"))


def tear(path="raft"):
    *_, last = wal.WALReader(path)
    last.path.write_bytes(last.path.read_bytes()[: last.offset + 20])


def test_every_name_remains():
    async def check():
        async with wal.aio.AsyncWAL(wal.WAL.open("raft")) as log:
            with wal.open_storage("shop")[0] as storage:
                event = wal.SnapshotSave(Path("1.snap"), 0, 0, 0)
                some = log, log.log, storage, storage.snapshotter, wal.MemoryStorage(), wal.Retention(), event
                instances = {type(each): each for each in some}
                for name in api("early-0.1/api.json"):
                    if name.startswith(("$", *UNSUPPORTED)) or name.endswith(CALLBACKS):
                        continue
                    parent, _, attribute = name.rpartition(".")
                    owner = pydoc.locate(parent)
                    if not hasattr(instances.get(owner, owner), attribute):
                        assert attribute in getattr(owner, "__annotations__", ()), name

    asyncio.run(check())


def test_current_programs_neither_load_nor_see_the_adapters():
    script = "import sys, wal; wal.open_storage('shop')[0].close(); hasattr(wal, 'x'); print(*sys.modules)"
    assert b"wal._compat" not in subprocess.check_output([sys.executable, "-Werror", "-c", script])
    assert not {"survey", "ReadWAL", "cluster", "archive"} & {*wal.__all__, *dir(wal)}
    assert "sweep" not in pydoc.render_doc(wal.Snapshotter)


@pytest.mark.parametrize(
    ("use", "replacement"),
    [
        (lambda: wal.CRCMismatchError, "CorruptionError"),
        (lambda: wal.aio.AsyncReadWAL, "AsyncOpenedLog"),
        (lambda: wal.WAL.create("new", segment_size=4096).close(), "segment_bytes"),
        (lambda: wal.Snapshotter("new").names(), "indexes"),
        (lambda: wal.Retention(2, 1), "Replicator"),
    ],
)
def test_warning_points_at_the_caller_and_names_the_replacement(use, replacement):
    with pytest.warns(DeprecationWarning, match=replacement) as caught:
        use()
    assert [each.filename for each in caught] == [__file__]


@pytest.mark.parametrize(
    "name",
    [
        "WAL",
        "FileStorage",
        "RecordRegistry",
        "WALReader",
        "ReadWAL",
        "Recovered",
        "LogContents",
        "MemoryStorage",
        "Storage",
        "Follower",
        "LogRecord",
    ],
)
def test_three_type_arguments(name):
    cls = getattr(wal, name)
    assert cls[wal.Entry, wal.CommitState, wal.SnapshotMarker].__origin__ is cls


def test_unsupported_uses_name_the_replacement():
    with pytest.raises(AttributeError, match="truncate"):
        wal.testing.SimulatedDisk().allocate(3, 4096)
    with wal.open_storage(wal.stores.MemoryStore())[0] as storage, pytest.raises(AttributeError, match="FencedError"):
        _ = storage.epoch


def test_error_groups():
    assert issubclass(wal.IndexOrderError, wal.WALUsageError) and not issubclass(wal.WALLockedError, wal.WALUsageError)
    assert issubclass(wal.WALLockedError, wal.WALEnvironmentError)
    assert not issubclass(wal.CorruptionError, (wal.WALUsageError, wal.WALEnvironmentError))


def test_options_and_observer_callbacks():
    events = []

    class Old(wal.Observer):
        def synced(self, seconds):
            events.append("synced")

        def cut(self, cut):
            events.append(cut.path.name)

    async def save():
        options = {"zero_ahead_bytes": 0, "slow_sync_s": None, "index_entries": True, "max_pending_bytes": 1}
        async with (await wal.aio.read_wal("raft", segment_size=4096, observer=Old(), **options)).wal as log:
            await log.save(None, orders(9, 9))

    asyncio.run(save())
    assert events == [segments("raft")[2].name, "synced"]
    with pytest.raises(TypeError, match="either"):
        wal.WAL.create("new", segment_size=4096, segment_bytes=8192)


def test_read_all_starts_at_the_snapshot_of_open():
    with wal.WAL.open("shop/wal", wal.SnapshotMarker(80)) as log, wal.WAL.create("new") as new:
        assert log.read_all() == (b"node-1", wal.CommitState(100), orders(81, 100), None)
        assert [record.value for record in log.replay() if record.type.name == "ENTRY"] == orders(81, 100)
        assert (log.has_state, new.has_state) == (True, False)


def test_async_follower_stops_at_once():
    async def follow():
        async with wal.aio.follow(wal.WALReader("raft")) as records:
            await anext(records)
            records.stop()
            return [record async for record in records]

    assert asyncio.run(follow()) == []


def test_snapshotter():
    snapshots = wal.Snapshotter("shop/snap")
    newer, older = snapshots.names()
    assert snapshots.load_newest_available([wal.SnapshotMarker(40)]) == snapshot(40)
    with pytest.raises(wal.WALExistsError):
        snapshots.save(wal.SnapshotData(40, b"other"), replace=False)
    flip_bit(snapshots.path / newer, 100)
    with pytest.raises(wal.NoSnapshotError):
        snapshots.load_newest_available([wal.SnapshotMarker(80)])
    assert snapshots.set_aside(newer).name == f"{newer}.broken"
    assert snapshots.save_db_from(io.BytesIO(b"db"), 90) == snapshots.db_path(90)
    (snapshots.path / f"{older}.tmp").touch()
    assert snapshots.sweep() + snapshots.release(90) + snapshots.release_dbs(90) == [
        f"{older}.tmp",
        older,
        f"{newer}.db",
    ]
    assert snapshots.db_path(90).read_bytes() == b"db"


@pytest.mark.parametrize(
    ("options", "removed"),
    [({"keep": 0}, 2), ({"keep": 1}, 1), ({"keep": 9}, 0), ({"archived": lambda path: path.name[15] == "0"}, 1)],
)
def test_purge(options, removed):
    before = segments()
    assert wal.purge("shop/wal", wal.SnapshotMarker(80), **options) == [path.name for path in before[:removed]]
    assert segments() == before[removed:]


def test_purge_keeps_a_segment_whose_copy_is_not_found():
    first, *rest = segments()
    Path(first.name).touch()
    assert wal.purge("shop/wal", wal.SnapshotMarker(80), archived=lambda path: Path(path.name).stat()) == [first.name]
    assert segments() == rest


@pytest.mark.parametrize(
    ("options", "snapshots", "kept"), [({"segments": 1}, [100], 3), ({"archived": lambda _: False}, [100, 80, 40], 5)]
)
def test_retention(options, snapshots, kept):
    with wal.open_storage("shop", retention=wal.Retention(1, **options))[0] as storage:
        storage.save_snap(snapshot(100), wal.SnapshotMarker(100))
        storage.release(snapshot(100))
        assert (storage.snapshotter.indexes(), len(segments())) == (snapshots, kept)
    assert recover("shop").snapshot == snapshot(100)


def test_verify_and_survey():
    report = wal.verify("shop/wal", wal.SnapshotMarker(80), registry=wal.RecordRegistry())
    assert (report.segments, report.last_index, wal.verify("shop/wal").last_index) == (2, 100, 100)
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.verify("shop/wal", wal.SnapshotMarker(81))
    flip_bit(segments()[1], 1000)
    assert [segment.read for segment in wal.survey("shop/wal").segments] == [True, True, False, False]
    with pytest.raises(wal.CRCMismatchError):
        list(wal.raw_records("shop/wal"))


def test_repair_follows_the_confirmed_plan():
    tear()
    plan = wal.plan_repair("raft")
    assert plan.torn and wal.repair("raft", confirm=lambda _: False).backup is None
    report = wal.repair("raft", confirm=plan.__eq__)
    assert (report.offset, report.bytes_cut, report.backup) == (plan.offset, plan.bytes_cut, plan.backup)


@pytest.mark.parametrize("command", json.loads((DATA / "early-0.1/commands.json").read_text()))
def test_json_output_is_that_of_the_release(command, samples, capsys):
    expected = json.loads((DATA / "early-0.1/commands.json").read_text())[command]
    assert main([*command.split(), "--json"]) == 0
    output = capsys.readouterr().out.replace("\\\\", "/").replace(f"{samples.resolve().as_posix()}/", "")
    assert list(map(json.loads, output.splitlines())) == expected


def test_exit_codes():
    tear()
    flip_bit(segments()[1], 1000)
    for command, code in [
        ("stat raft", 1),
        ("repair raft -n", 1),
        ("repair raft --yes", 0),
        ("verify raft --raw", 0),
        ("dump shop --raw", 1),
        ("dump shop --keep-going", 4),
        ("dump raft --records missing:REGISTRY", 2),
        ("dump raft --raw --no-such-flag", 2),
        ("follow shop --from 1", 1),
        ("stat nowhere", 3),
        ("archive raft backup", 0),
        ("restore backup new", 0),
        ("restore shop-archive earlier --index 50", 0),
        ("bench . --writes 2 --seconds 1", 0),
    ]:
        assert main(command.split()) == code, command
    assert recover("new").entries == recover("raft").entries
    assert recover("earlier").entries == orders(41, 50)
