"""A directory into which a restore is unfinished says so to whatever opens it, and does not pass for damaged."""

import asyncio
import shutil

import pytest

import wal
import wal.aio
from support.commands import run
from wal._cli.exits import Exit
from wal._disk.files import OPERATING_SYSTEM

RECORDS = {"registry": wal.RecordRegistry()}


def count(total, _event):
    return total + 1


def write_values(path):
    with wal.open(path) as log:
        log.append(b"value")


def write_jobs(path):
    with wal.Queue(path) as queue:
        queue.put(b"job")


def write_events(path, event=b"event", **options):
    with wal.StateMachine(path, count, 0, **options) as machine:
        machine.update(event)
        machine.snapshot()


def write_entries(path):
    write_events(path, wal.Entry(wal.NEXT), **RECORDS)


def read_values(path):
    with wal.open(path, "r") as log:
        return list(log)


def consume(path):
    with wal.consumer(path, "billing") as consumer:
        consumer.poll()


def open_in_asyncio(path):
    async def main():
        await wal.aio.open(path)

    asyncio.run(main())


OPENERS = {
    write_values: [wal.open, open_in_asyncio, read_values, consume],
    write_jobs: [wal.Queue],
    write_events: [write_events, lambda path: wal.StateReader(path, count, 0, version=0)],
    write_entries: [
        write_entries,
        lambda path: wal.StateReader(path, count, 0, version=0, **RECORDS),
        wal.read_wal,
        wal.open_storage,
        wal.valid_snapshots,
        lambda path: wal.WALReader(path).read_all(),
    ],
}
TOOLS = [wal.verify, wal.repair, lambda path: wal.repair(path, force=True)]


@pytest.fixture
def unfinished(write, memory, monkeypatch):
    """The target of a restore before its first file is moved into it, and after each one."""
    url, target, states = (memory / "replica").as_uri(), memory / "target", []
    write(memory / "log")
    wal.Replicator(memory / "log", url).close()
    rename = OPERATING_SYSTEM.rename

    def keep_state():
        states.append(shutil.copytree(target, memory / f"state{len(states)}"))

    def rename_and_keep_state(old, new):
        if not states:
            keep_state()
        rename(old, new)
        keep_state()

    target.mkdir()
    with monkeypatch.context() as patch:
        patch.setitem(vars(OPERATING_SYSTEM), "rename", rename_and_keep_state)
        wal.restore(url, target)
    assert len(states) > 2
    return states


@pytest.mark.one_quick_case
@pytest.mark.parametrize("write", OPENERS)
def test_every_opener_names_the_unfinished_restore(write, unfinished):
    for path in unfinished:
        for open_it in OPENERS[write] + TOOLS:
            with pytest.raises(wal.CorruptionError, match="a restore, copy or salvage is unfinished"):
                open_it(path)


@pytest.mark.slow
@pytest.mark.parametrize("write", [write_values])
def test_every_command_names_the_unfinished_restore(unfinished, memory):
    for path in unfinished[0], unfinished[-1]:
        copies = ("copy", memory / "copy"), ("copy", (memory / "store").as_uri())
        for command, *more in ("ls",), ("dump",), ("verify",), ("repair", "--force", "--dry-run"), *copies:
            code, output = run(command, path, *more)
            assert code == Exit.FOUND and "is unfinished" in output and "wal salvage" not in output, output
            assert "damaged" not in output, output
