"""``wal.aio.AsyncWAL`` and ``follow``: the log for consensus."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

import wal
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS
from support.logs import HANG, SMALL, HeldDisk
from support.tasks import in_sync, run, threads
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, RecordType, SnapshotMarker, WALReader
from wal.aio import AsyncWAL, follow, read_wal

pytestmark = BOTH_FORMATS


def entry(index: int) -> Entry:
    return Entry(index, b"data")


def entries(path: Path) -> list[Entry]:
    return WALReader(path).read_all().entries


def fail_to_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the system have no thread left, once."""
    start = threading.Thread.start

    def fail(thread: threading.Thread) -> None:
        monkeypatch.setattr(threading.Thread, "start", start)
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", fail)


# ------------------------------------------------------------------------------------------------------ saving


def test_tasks_share_syncs_and_the_event_loop_continues(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        async with AsyncWAL.create(path, b"node", fs=fs) as log:
            fs.writes.clear()
            first = asyncio.create_task(log.save(None, [entry(1)]))
            await in_sync(fs)
            others = [asyncio.create_task(log.save(CommitState(i), [entry(i)])) for i in range(2, 1000)]
            for _ in range(100):
                await asyncio.sleep(0)
            assert not first.done()
            assert log.last_index == 0
            fs.go_on.set()
            await asyncio.gather(first, *others)
            assert log.last_index == 999
            assert len(fs.writes) == 2
            await log.save_entry([entry(1000)])
            await log.save_state(CommitState(1000))
            await log.save_snap(SnapshotMarker(1000))
            await log.release(SnapshotMarker(1000))
            await log.sync()

    run(main)
    assert entries(path) == [entry(index) for index in range(1, 1001)]
    assert wal.valid_snapshots(path)[-1] == SnapshotMarker(1000)


def test_saves_take_effect_in_the_order_of_the_calls(path: Path) -> None:
    async def main() -> None:
        async with AsyncWAL.create(path) as log:
            first = log.save(None, [entry(1)])
            second = asyncio.create_task(log.save_entry([entry(2)]))
            await log.save(None, [entry(3)])
            await second
            await first

    run(main)
    assert entries(path) == [entry(1), entry(2), entry(3)]


def test_a_rejected_save_changes_nothing(path: Path) -> None:
    async def main() -> None:
        async with AsyncWAL.create(path) as log:
            first = asyncio.create_task(log.save(None, [entry(1)]))
            gap = asyncio.create_task(log.save(None, [entry(3)]))
            second = asyncio.create_task(log.save(None, [entry(2)]))
            with pytest.raises(wal.IndexOrderError):
                await gap
            await asyncio.gather(first, second)

    run(main)
    assert entries(path) == [entry(1), entry(2)]


def test_a_cancelled_task_stops_waiting_and_its_save_is_in_the_log(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        async with AsyncWAL.create(path, fs=fs) as log:
            saves = [asyncio.create_task(log.save(None, [entry(index)])) for index in range(1, 21)]
            marker = asyncio.create_task(log.save_snap(SnapshotMarker()))
            await in_sync(fs)
            for task in (marker, *saves[::3]):
                task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await marker
            fs.go_on.set()
            outcomes = await asyncio.gather(*saves, return_exceptions=True)
            assert [isinstance(outcome, range) for outcome in outcomes] == [number % 3 != 0 for number in range(20)]

    run(main)
    assert entries(path) == [entry(index) for index in range(1, 21)]
    assert [record.type for record in WALReader(path)].count(RecordType.SNAPSHOT) == 2


def test_after_a_failed_sync_each_task_gets_the_error(path: Path) -> None:
    async def main() -> None:
        fs = FaultyFileSystem()
        async with AsyncWAL.create(path, fs=fs) as log:
            await log.save(None, [entry(1)])
            fs.fail("fdatasync")
            saves = [log.save(None, [entry(index)]) for index in range(2, 40)]
            outcomes = await asyncio.gather(*saves, return_exceptions=True)
            assert {type(outcome) for outcome in outcomes} == {wal.WALFailedError}
            for call in (log.save(None, [entry(2)]), log.sync()):
                with pytest.raises(wal.WALFailedError):
                    await call

    run(main)


def test_only_the_saves_after_a_failure_fail(path: Path) -> None:
    """One wait of the thread can be for several groups, of which the first is durable."""

    class Full(HeldDisk):
        def fdatasync(self, fd: int) -> None:
            super().fdatasync(fd)
            if len(self.writes) == 3:
                raise OSError("the disk is gone")

    async def main() -> None:
        fs = Full()
        async with AsyncWAL.create(path, fs=fs) as log:
            fs.writes.clear()
            first = asyncio.create_task(log.save(None, [entry(1)]))
            await in_sync(fs)
            others = [asyncio.create_task(log.save(None, [entry(i)])) for i in range(2, 2002)]
            await asyncio.sleep(0)
            fs.go_on.set()
            outcomes = await asyncio.gather(first, *others, return_exceptions=True)
            assert [type(outcome) for outcome in outcomes] == [range] * 1001 + [wal.WALFailedError] * 1000

    run(main)


def test_without_a_thread_nothing_is_opened_and_an_open_log_needs_no_other(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        fail_to_start(monkeypatch)
        with pytest.raises(RuntimeError, match="thread"):
            await AsyncWAL.create(path)
        assert not path.exists()
        async with AsyncWAL.create(path) as log:
            fail_to_start(monkeypatch)
            await log.save(None, [entry(1)])
            await log.sync()
            await log.save(None, [entry(2)])
        monkeypatch.undo()

    run(main)
    assert len(entries(path)) == 2


# ----------------------------------------------------------------------------------------------------- closing


def test_close_completes_all_saves_and_ends_the_thread(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        log = await AsyncWAL.create(path, fs=fs)
        saves = [asyncio.create_task(log.save(None, [entry(1)]))]
        await in_sync(fs)
        saves += [asyncio.create_task(log.save(None, [entry(index)])) for index in range(2, 50)]
        await asyncio.sleep(0)
        closing = [asyncio.create_task(log.close()) for _ in range(2)]
        await asyncio.sleep(0)
        for call in (log.save(None, [entry(50)]), log.sync()):
            with pytest.raises(wal.WALClosedError):  # at once, although the disk is busy
                await call
        fs.go_on.set()
        await asyncio.gather(*saves, *closing)
        await log.close()
        assert threads() == []

    run(main)
    assert len(entries(path)) == 49


def test_closing_a_closed_log_does_nothing(path: Path) -> None:
    async def main() -> None:
        log = await AsyncWAL.create(path)
        log.log.close()
        await log.close()
        with pytest.raises(wal.WALClosedError):
            await log.save(None, [entry(1)])

    run(main)


CANCELLED = """
import asyncio, sys, wal
from wal.aio import AsyncWAL

async def main():
    log = await AsyncWAL.create(sys.argv[1])
    try:
        for index in range(1, 1001):
            asyncio.create_task(log.save(None, [wal.Entry(index)]))
        await asyncio.sleep(0)
    finally:
        asyncio.current_task().cancel()
        await log.close()

try:
    asyncio.run(main())
except asyncio.CancelledError:
    print("cancelled")
"""


def test_a_close_that_is_cancelled_at_the_end_of_the_program_still_closes(path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", CANCELLED, path], capture_output=True, text=True, timeout=HANG)

    assert (done.stdout, done.stderr) == ("cancelled\n", "")
    assert len(entries(path)) == 1000
    assert b"wal ends" in next(path.glob("*.wal")).read_bytes()


def test_another_event_loop_is_rejected_but_can_close(path: Path) -> None:
    async def create() -> AsyncWAL:
        return await AsyncWAL.create(path)

    log = asyncio.run(create())

    async def main() -> None:
        for call in (log.save(None, [entry(1)]), log.sync()):
            with pytest.raises(RuntimeError, match="another event loop"):
                await call
        await log.close()

    run(main)
    assert log.log.closed


# ----------------------------------------------------------------------------------------------------- opening


def test_read_wal_and_open_return_a_log_that_is_ready(path: Path) -> None:
    async def main() -> None:
        async with AsyncWAL.create(path, b"node", segment_bytes=SMALL) as log:
            await log.save(CommitState(1), [entry(1)])
        log, metadata, state, found = await read_wal(path)
        async with log:
            assert (metadata, state, found) == (b"node", CommitState(1), [entry(1)])
            await log.save(None, [entry(2)])
        async with AsyncWAL.open(path) as log:
            await log.save(None, [entry(3)])
        with pytest.raises(wal.SnapshotNotFoundError):
            await read_wal(path, SnapshotMarker(2))

    run(main)
    assert len(entries(path)) == 3


@pytest.mark.parametrize("opening", [AsyncWAL.create, AsyncWAL.open, read_wal])
def test_an_opening_that_is_cancelled_leaves_no_log_open(path: Path, opening: Any) -> None:
    if opening != AsyncWAL.create:
        wal.WAL.create(path).close()

    class Slow(HeldDisk):
        def fsync(self, fd: int) -> None:
            self.fdatasync(fd)

    async def main() -> None:
        fs = Slow()
        task = asyncio.create_task(opening(path, fs=fs))
        await in_sync(fs)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        fs.go_on.set()
        for thread in threads():
            thread.join(HANG)
        wal.WAL.open(path).close()

    run(main)


# --------------------------------------------------------------------------------------------------- following


def test_a_follower_returns_each_record_once_also_if_steps_are_cancelled(path: Path) -> None:
    async def main() -> None:
        async with AsyncWAL.create(path, segment_bytes=SMALL, fs=UNSYNCED) as log:

            async def write() -> None:
                for index in range(1, 501):
                    await log.save(None, [entry(index)])

            async with asyncio.TaskGroup() as tasks, follow(WALReader(path), 1) as records:
                tasks.create_task(write())
                found: list[Entry] = []
                while len(found) < 500:
                    step = asyncio.ensure_future(anext(records))
                    for _ in range(len(found) % 7):
                        await asyncio.sleep(0)
                    step.cancel()
                    await asyncio.wait([step])
                    record = await anext(records) if step.cancelled() else step.result()
                    if record.type is RecordType.ENTRY:
                        found.append(record.value)
                assert found == [entry(index) for index in range(1, 501)]

    run(main)


@pytest.mark.parametrize("is_waiting", [True, False])
def test_closing_a_follower_ends_the_iteration_in_another_task(path: Path, is_waiting: bool) -> None:
    """And the event loop forgets its descriptor, which the next socket may get."""

    async def main() -> None:
        wal.WAL.create(path).close()
        started = asyncio.Event()

        async def iterate() -> None:
            async for _ in records:
                started.set()

        records = follow(WALReader(path))
        task = asyncio.create_task(iterate())
        await started.wait()
        while is_waiting and not records._changes._waiting:
            await asyncio.sleep(0)
        await records.close()
        sockets = [socket.socketpair() for _ in range(3)]
        await task
        for one, other in sockets:
            one.setblocking(False)
            reading = asyncio.create_task(asyncio.get_running_loop().sock_recv(one, 1))
            await asyncio.sleep(0)
            other.send(b"!")
            assert await reading == b"!"
            one.close()
            other.close()
        await records.close()
        assert [record async for record in records] == []

    run(main)


def test_a_follower_without_a_thread_fails_and_ends(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        wal.WAL.create(path).close()
        async with follow(WALReader(path)) as records:
            fail_to_start(monkeypatch)
            with pytest.raises(RuntimeError, match="thread"):
                await anext(records)
            assert [record async for record in records] == []

    run(main)


def test_a_follower_reports_what_is_wrong(path: Path) -> None:
    async def main() -> None:
        with pytest.raises(wal.WALNotFoundError):
            follow(WALReader(path))
        wal.WAL.create(path).close()
        next(path.glob("*.wal")).write_bytes(b"\xff" * SMALL)
        async with follow(WALReader(path)) as records:
            with pytest.raises(wal.CorruptionError):
                await anext(records)

    run(main)
