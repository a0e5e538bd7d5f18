"""``wal.aio.read_wal`` and truncation in asyncio."""

import asyncio
import copy
import pickle
from dataclasses import dataclass
from random import Random

import pytest

import wal
from support.processes import in_child
from support.tasks import run
from support.unsynced import UNSYNCED
from wal import CommitState, Entry


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_packed", [False, True])
def test_an_async_log_behaves_like_a_list(path, is_packed):
    async def main():
        random, first, model = Random(1), 1, []
        for session in range(30):
            log, metadata, _, entries = await wal.aio.read_wal(
                path, create=True, metadata=b"node", lazy=session % 2 == 1, packed=is_packed, fs=UNSYNCED
            )
            async with log:
                assert (metadata, log.log.packed, isinstance(entries, list)) == (b"node", is_packed, session % 2 == 0)
                assert await asyncio.to_thread(list, entries) == model
                model += [Entry(log.last_index + i, random.randbytes(9)) for i in (1, 2, 3)]
                saving = log.save_entry(model[-3:])  # it precedes the truncation, though it is awaited later
                cut, choice = random.randint(0, len(model)), random.randrange(3)
                if choice == 0:
                    await log.truncate_after(first + cut - 1)
                    del model[cut:]
                else:
                    first, model = first + cut, model[cut:] if choice == 1 else []
                    await (log.truncate_before if choice == 1 else log.reset)(first)
                await saving
                with pytest.raises(wal.UnavailableError):
                    await log.truncate_after(first + len(model))
                assert await log.entries(log.first_index, log.last_index + 1) == model

    run(main)


def test_the_data_of_a_snapshot_is_stored(path):
    async def main():
        async with wal.aio.AsyncWAL.create(path) as log:
            await log.save(CommitState(1), [Entry(1)])
            await log.save_snap(wal.SnapshotData(1, b"state"))
            assert (log.state, await log.entry(1)) == (CommitState(1), Entry(1))

    run(main)
    assert wal.Snapshotter(path).load() == wal.SnapshotData(1, b"state")


@pytest.mark.posix("fork")
def test_neither_a_copy_nor_a_forked_child_can_use_the_log(path):
    async def main():
        async with wal.aio.AsyncWAL.create(path, sync=None) as log:
            for duplicate in copy.copy, copy.deepcopy, pickle.dumps:
                with pytest.raises(TypeError, match="cannot be pickled or copied"):
                    duplicate(log)
            for call in lambda: log.save_entry([Entry(1)]), lambda: log.reset(9):
                assert in_child(lambda call=call: call().send(None)) in ("WALClosedError", "RuntimeError")
            await log.save_entry([Entry(1, b"parent")])

    run(main)
    assert wal.WALReader(path).read_all().entries == [Entry(1, b"parent")]


@pytest.mark.parametrize(
    "drop",
    [
        lambda log: log.truncate_after(1),
        lambda log: log.reset(2),
        lambda log: log.save_snap(wal.SnapshotMarker(1), CommitState(1)),
    ],
)
def test_a_save_does_not_overtake_a_call_that_drops_entries(path, drop):
    async def main():
        async with wal.aio.AsyncWAL.create(path, replace=True) as log:
            await log.save_entry([Entry(1), Entry(2), Entry(3)])
            buffer = [Entry(2, b"new")]
            calls = [drop(log), log.save_entry(buffer), log.save_entry([Entry(9)]), log.save_entry([Entry(3, b"new")])]
            buffer.clear()
            assert await log.entry(2) == Entry(2, b"new")
            results = await asyncio.gather(*calls, return_exceptions=True)
            assert [result and type(result) for result in results] == [None, range, wal.IndexOrderError, range]

    run(main)
    assert wal.WALReader(path).entries(2, 4) == [Entry(2, b"new"), Entry(3, b"new")]


def test_a_cancelled_truncation_does_not_drop_the_next_save(path):
    async def main():
        async with wal.aio.AsyncWAL.create(path) as log:
            await log.save_entry([Entry(1), Entry(2)])
            truncation = asyncio.create_task(log.truncate_after(1))
            await asyncio.sleep(0)
            truncation.cancel()
            await log.save_entry([Entry(2, b"new")])

    run(main)
    assert wal.WALReader(path).read_all().entries == [Entry(1), Entry(2, b"new")]


def test_a_snapshot_saves_its_arguments_as_they_were_at_the_call(path):
    @dataclass
    class State(wal.JSONRecord, wal.HardState):
        committed: int = 0

    @dataclass
    class Marker(wal.JSONRecord, wal.Snapshot):
        index: int = 0
        term: int = 0

    registry = wal.RecordRegistry(state=State, snapshot=Marker)

    async def main():
        async with wal.aio.AsyncWAL.create(path, registry=registry) as log:
            data, state, marker = bytearray(b"old"), State(5), Marker(5, term=1)
            saving = log.save_snap(wal.SnapshotData(5, data, memoryview(data)), state, marker=marker)
            data[:], state.committed, marker.term = b"new", 50, 2
            await saving

    run(main)
    storage, recovered = wal.open_storage(path, registry=registry)
    storage.close()
    assert recovered.snapshot == wal.SnapshotData(5, b"old", b"old")
    assert (recovered.state, recovered.marker) == (State(5), Marker(5, term=1))


def test_a_storage_does_not_scan_its_covered_entries_in_the_loop(path):
    async def main():
        async with (await wal.aio.open_storage(path))[0] as storage:
            with pytest.raises(RuntimeError, match="to_thread"):
                _ = storage.first_index
            assert await asyncio.to_thread(lambda: storage.first_index) == 1

    run(main)
