"""``wal.NEXT``, ``submit`` and storages in asyncio."""

import asyncio
import threading
from dataclasses import dataclass, field

import pytest

import wal
from support.tasks import run
from wal import NEXT, CommitState, Entry, SnapshotData


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    keys: list[str] = field(default_factory=list)


REGISTRY = wal.RecordRegistry(entry=Put)


def test_tasks_lose_no_save_and_survive_rejected_ones(backend):
    async def main():
        log, _ = await wal.aio.open_storage(backend(), registry=REGISTRY, max_record_bytes=1000)
        async with log:
            saves = [log.save(None, [Put(NEXT, [str(number)] * (1 if number % 10 else 999))]) for number in range(100)]
            results = await asyncio.gather(*saves, return_exceptions=True)
        assert {type(result) for result in results[::10]} == {wal.EntryTooLargeError}
        log, recovered = await wal.aio.open_storage(backend(), registry=REGISTRY)
        await log.close()
        assert recovered.entries == [
            Put(saved[0], [str(number)]) for number, saved in enumerate(results) if number % 10
        ]

    run(main)


def test_tasks_that_race_for_last_index_are_refused(path):
    async def main():
        async def write(number):
            return await log.save_entry([Entry(log.last_index + 1, b"%d" % number)])

        async with wal.aio.AsyncWAL.create(path) as log:
            first, *others = await asyncio.gather(*map(write, range(10)), return_exceptions=True)
            assert (first, {type(other) for other in others}) == (range(1, 2), {wal.IndexOrderError})
            assert await log.entries(1, log.last_index + 1) == [Entry(1, b"0")]

    run(main)


def test_a_stale_last_index_does_not_replace_what_child_tasks_have_appended(path):
    async def main():
        async def append():
            await log.save_entry([Entry(NEXT)])

        async with wal.aio.AsyncWAL.create(path) as log:
            late = Entry(log.last_index + 1)
            await asyncio.gather(append(), append())
            with pytest.raises(wal.IndexOrderError, match="is taken"):
                await log.save_entry([late])

    run(main)


@pytest.mark.parametrize(
    ("earlier", "next_index"),
    [
        (lambda log: asyncio.sleep(0), 6),
        (lambda log: log.truncate_after(3), 4),
        (lambda log: log.truncate_before(3), 6),
        (lambda log: log.reset(50), 50),
        (lambda log: log.save_snap(SnapshotData(2)), 6),
        (lambda log: log.save_snap(SnapshotData(4), CommitState(4)), 5),
    ],
)
def test_submit_knows_its_indexes_and_errors_behind_any_earlier_call(backend, earlier, next_index):
    async def main():
        log, _ = await wal.aio.open_storage(backend(), registry=REGISTRY, replace=True)
        async with log:
            log.submit(CommitState(2), [Put(NEXT)] * 5)
            call, entry, state = earlier(log), Put(NEXT, ["at the call"]), CommitState(NEXT)
            with pytest.raises(wal.IndexOrderError, match="gap"):
                log.submit(None, [Put(next_index + 1)])
            with pytest.raises(wal.RecordTypeError):
                log.submit(None, [Put(NEXT, [1])])
            saving, pending = log.save(state, [entry]), log.submit(state, [entry])
            entry.keys[0], state.committed = "changed", 0
            assert pending.indexes == range(next_index + 1, next_index + 2)
            assert [await pending, await pending, await call] == [pending.indexes, pending.indexes, None]
            assert await saving == range(next_index, next_index + 1)
            saved = await log.entries(next_index, log.last_index + 1)
            assert saved == [Put(next_index, ["at the call"]), Put(next_index + 1, ["at the call"])]
            assert log.state == CommitState(next_index + 1)

    run(main)


def test_a_thread_that_overtakes_deferred_saves_is_not_overwritten(path):
    async def main():
        async with wal.aio.AsyncWAL.create(path, registry=REGISTRY) as log:
            entry = Put(NEXT, ["task"])
            snapshot, saving = log.save_snap(wal.SnapshotMarker(0)), log.save(CommitState(NEXT), [entry])
            promised = log.submit(None, [entry])
            entry.keys.clear()
            thread = threading.Thread(target=log.log.save_entry, args=[[Put(NEXT, ["thread"])]])
            thread.start()
            thread.join()  # the worker gets the three calls only when this task waits
            assert (await snapshot, await saving) == (None, range(2, 3))
            with pytest.raises(wal.IndexOrderError, match="no longer the next"):
                await promised
            assert await log.entries(1, log.last_index + 1) == [Put(1, ["thread"]), Put(2, ["task"])]
            assert log.state == CommitState(2)

    run(main)


def test_a_submitted_save_can_be_awaited_again_after_a_cancellation(path):
    async def main():
        async with wal.aio.AsyncWAL.create(path) as log:
            waiting = asyncio.ensure_future(pending := log.submit(None, [Entry(NEXT)]))
            await asyncio.sleep(0)
            waiting.cancel()
            assert await pending == range(1, 2)
        with pytest.raises(wal.WALClosedError):
            log.submit(None, [Entry(NEXT)])

    run(main)


def test_a_storage_is_recovered_from_its_snapshot(any_backend):
    async def main():
        log, recovered = await wal.aio.open_storage(any_backend(), b"node", retention=wal.Retention(snapshots=1))
        async with log:
            assert (recovered.snapshot, recovered.entries) == (None, [])
            for snapshot in SnapshotData(2, b"two"), SnapshotData(4, b"four"):
                await log.save(CommitState(NEXT), [Entry(NEXT)] * 2)
                await log.save_snap(snapshot)
                await log.release(snapshot)
            await log.save(None, [Entry(NEXT)])
        log, recovered = await wal.aio.open_storage(any_backend())
        await log.close()
        assert recovered[:4] == (snapshot, b"node", CommitState(4), [Entry(5)])

    run(main)


def test_saves_continue_while_a_snapshot_is_streamed(backend):
    async def main():
        log, _ = await wal.aio.open_storage(backend())
        async with log:
            log.submit(CommitState(NEXT), [Entry(NEXT)] * 2)
            with pytest.raises(KeyError):
                async with log.write_snapshot(2) as file:
                    await file.write(b"abandoned")
                    raise KeyError
            async with log.write_snapshot(1, metadata=b"v2") as file:
                await file.write(b"one, ")
                await log.save(None, [Entry(NEXT)])
                await asyncio.to_thread(file.file.write, b"two")
            with pytest.raises(wal.IndexOrderError):
                await log.write_snapshot(1).__aenter__()
        log, recovered = await wal.aio.open_storage(backend())
        await log.close()
        assert (recovered.snapshot, recovered.entries) == (SnapshotData(1, b"one, two", b"v2"), [Entry(2), Entry(3)])

    run(main)
