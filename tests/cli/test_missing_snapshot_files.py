"""The tools fail for a storage that has lost all its snapshots, and pass a log that opens without such files."""

import asyncio
import shutil
from dataclasses import dataclass

import pytest

import wal
import wal.aio
from support.commands import run
from support.formats import BOTH_FORMATS
from support.monitoring import first_object, listed, scrape
from wal._cli.commands.metrics import Collector
from wal._cli.exits import Exit

pytestmark = BOTH_FORMATS


@dataclass
class Added(wal.JSONRecord, wal.LogEntry):
    amount: int
    index: int = wal.NEXT


@dataclass
class Total(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


REGISTRY = wal.RecordRegistry(entry=Added, snapshot=Total)


def grow(log, rounds=4):
    with log:
        for _ in range(rounds):
            [index] = log.save(None, [Added(1)])
            log.save_snap(total := Total(index, index))
            log.release(total)
        log.save(None, [Added(1)])
    return total


def storage(path, **options):
    grow(wal.open_storage(path, registry=REGISTRY, **options)[0])


def machine(path, keep_events=False):
    registry = wal.RecordRegistry(entry=Added)
    with wal.StateMachine(path, lambda n, event: n + event.amount, 0, registry=registry, keep_events=keep_events) as it:
        for _ in range(4):
            it.update(Added(1))
            it.snapshot()


def storage_in_asyncio(path):
    async def main():
        storage, _ = await wal.aio.open_storage(path, registry=REGISTRY)
        async with storage:
            for _ in range(4):
                [index] = await storage.save(None, [Added(1)])
                await storage.save_snap(wal.SnapshotData(index, b"state"), marker=Total(index))
                await storage.release(Total(index))

    asyncio.run(main())


def plain(path):
    wal.purge(path, grow(wal.WAL.create(path, registry=REGISTRY)), registry=REGISTRY)


def split(path):
    wal.WAL.create(path / "wal", registry=REGISTRY).close()
    (path / "snap").mkdir()
    storage(path)


def lose_files(path):
    for file in [*path.rglob("*.snap")]:
        file.unlink()


def check_healthy(path):
    assert wal.verify(path).snapshot_damage == []
    for command in ["verify", path], ["repair", path], ["copy", path, f"{path}-copy"]:
        assert run(*command)[0] == Exit.OK
    assert listed(path)[0] == Exit.OK
    wal.Replicator(path, url := path.with_name("replica").as_uri()).close()
    assert run("verify", url)[0] == Exit.OK


@pytest.mark.one_quick_case
@pytest.mark.parametrize("build", [storage, machine, storage_in_asyncio])
def test_every_tool_fails_until_the_files_are_back(memory, build):
    build(path := memory / "log")
    collector = Collector([path])
    assert scrape(collector, "wal_problems") == 0
    shutil.copytree(path, memory / "before")
    lose_files(path)

    for command in ["verify", path], ["repair", path], ["repair", path, "--force"], ["copy", path, memory / "copy"]:
        code, said = run(*command)
        assert (code, "all of them are missing" in said, "put the snapshot files back" in said) == (1, True, True)
    assert not (memory / "copy").exists()
    assert "needs a snapshot" in first_object(run("verify", path, "--json")[1])["snapshot_damage"][0]
    code, status = listed(path)
    assert (code, "needs a snapshot" in status["findings"][0]["problem"]) == (Exit.FOUND, True)
    assert scrape(collector, "wal_problems") == 1
    with pytest.raises(wal.CorruptionError, match="needs a snapshot"):
        wal.verify(path)
    with pytest.raises(wal.CorruptionError, match="needs a snapshot"):
        wal.Replicator(path, (memory / "replica").as_uri()).close()

    for file in (memory / "before").glob("*.snap"):
        shutil.copy(file, path)
    wal.Replicator(path, (memory / "replica").as_uri()).close()
    assert scrape(collector, "wal_problems") == 0
    check_healthy(path)


def test_a_marker_of_the_plain_log_says_that_the_snapshots_are_elsewhere(memory):
    storage(path := memory / "log")
    lose_files(path)
    assert "open the log with wal.read_wal, and save one marker" in run("verify", path)[1]
    marker = wal.valid_snapshots(path, registry=REGISTRY)[-1]
    with wal.read_wal(path, marker, registry=REGISTRY)[0] as log:
        log.save_snap(marker)
    check_healthy(path)
    assert "opens as a plain WAL" in run("verify", path, "--registry", f"{__name__}:REGISTRY")[1]


@pytest.mark.parametrize("build", [storage, split, plain])
def test_a_state_in_the_marker_raises_no_alarm(memory, build):
    build(path := memory / "log")
    check_healthy(path)


def test_the_segments_of_a_split_storage_pass_on_their_own(memory):
    split(memory / "log")
    check_healthy(shutil.move(memory / "log" / "wal", memory / "segments"))


def test_a_machine_with_all_its_events_needs_no_snapshot(memory):
    machine(path := memory / "log", keep_events=True)
    lose_files(path)
    assert run("verify", path)[0] == run("copy", path, memory / "copy")[0] == listed(path)[0] == Exit.OK


def rows(storage, count):
    storage.save(None, [wal.Entry(wal.NEXT, b"row") for _ in range(count)])


def snap(storage, index):
    storage.save_snap(wal.SnapshotData(index, b"state"))


HISTORIES = {
    "at the last entry": lambda it: (rows(it, 3), snap(it, 6)),
    "before the last entry": lambda it: (rows(it, 9), snap(it, 6)),
    "truncated afterwards": lambda it: (rows(it, 9), snap(it, 6), it.truncate_after(6)),
    "after replaced entries": lambda it: (rows(it, 9), it.truncate_after(4), rows(it, 2), snap(it, 6)),
    "far past the entries": lambda it: snap(it, 30),
    "just past the entries": lambda it: snap(it, 5),
    "past truncated entries": lambda it: (rows(it, 9), it.truncate_after(4), snap(it, 8)),
    "after one that skipped": lambda it: (snap(it, 6), rows(it, 9), snap(it, 8)),
}


@pytest.mark.parametrize("packed", [False], indirect=True)  # a store has one format
@pytest.mark.parametrize("history", HISTORIES)
def test_verify_fails_exactly_if_a_store_cannot_fall_back(memory, history):
    with wal.open_storage(url := memory.as_uri(), replace=True)[0] as opened:
        rows(opened, 4)
        snap(opened, 3)
        older = {*memory.glob("snapshots/[0-9]*")}
        HISTORIES[history](opened)
        rows(opened, 20)
    for file in {*memory.glob("snapshots/[0-9]*")} - older:
        file.unlink()
    code, said = run("verify", url, "--json")
    if "past" in history or "skipped" in history:
        assert (code, "is missing" in first_object(said)["snapshot_damage"][0]) == (Exit.FOUND, True)
        with pytest.raises((wal.CorruptionError, wal.SnapshotNotFoundError)):
            wal.open_storage(url)
    else:
        assert code == Exit.OK
        wal.open_storage(url)[0].close()
