"""``wal.aio.open``: a value log for tasks."""

from __future__ import annotations

import asyncio
import sys
import threading
from pathlib import Path

import pytest

import wal.aio
from support.faults import FaultyFileSystem
from support.logs import HANG, HeldDisk
from support.tasks import in_sync, run
from wal._aio.log import Log


def values(path: Path) -> list[bytes]:
    return [value for _, value in wal.open(path, "r")]


# ---------------------------------------------------------------------------------------------------------- append


def test_tasks_share_syncs_and_the_event_loop_continues(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        async with await wal.aio.open(path, fs=fs) as log:
            first = asyncio.create_task(log.append(b"first"))
            await in_sync(fs)
            others = [asyncio.create_task(log.append(b"%d" % number)) for number in range(1000)]
            for _ in range(100):
                await asyncio.sleep(0)
            assert not first.done()
            assert log.last_index == 0
            fs.writes.clear()
            fs.go_on.set()
            assert await asyncio.gather(first, *others) == list(range(1, 1002))
            assert len(fs.writes) <= 3  # one save, and two ends that were published

    run(main)
    assert values(path) == [b"first", *(b"%d" % number for number in range(1000))]


def test_a_forgotten_await_is_explained(path: Path) -> None:
    log = wal.aio.open(path)
    with pytest.raises(AttributeError, match=r"Write `log = await wal\.aio\.open"):
        log.append  # type: ignore[attr-defined]  # noqa: B018
    log.close()
    assert not path.exists()


def test_a_forgotten_async_is_explained(path: Path) -> None:
    """Otherwise, the loop would never end."""

    async def main() -> None:
        async with wal.aio.open(path) as log:
            with pytest.raises(TypeError, match="use async for"):
                list(log)  # type: ignore[call-overload]
            with pytest.raises(TypeError, match="not reversible"):
                reversed(log)

    run(main)


def test_values_get_their_indexes_in_the_order_of_the_calls(backend) -> None:
    async def main() -> None:
        async with wal.aio.open(backend()) as log:
            one, two, three = log.append(b"1"), log.extend([b"2", b"3"]), log.extend([])
            four = asyncio.create_task(log.append(b"4"))
            assert await log.append(b"5") == 5
            assert (await four, await three, await two, await one) == (4, range(4, 4), range(2, 4), 1)

    run(main)
    assert values(backend()) == [b"1", b"2", b"3", b"4", b"5"]


def test_a_rejected_value_fails_alone(backend) -> None:
    async def main() -> None:
        async with wal.aio.open(backend()) as log:
            saves = log.append(b"1"), log.append("no"), log.extend([b"2", None]), log.append(b"3")  # type: ignore
            outcomes = await asyncio.gather(*saves, return_exceptions=True)
            assert [type(outcome) for outcome in outcomes] == [int, TypeError, TypeError, int]

    run(main)
    assert values(backend()) == [b"1", b"3"]


def test_a_cancelled_task_stops_waiting_and_its_value_is_in_the_log(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        async with await wal.aio.open(path, fs=fs) as log:
            saves = [asyncio.create_task(log.append(b"%d" % number)) for number in range(20)]
            await in_sync(fs)
            for task in saves[::3]:
                task.cancel()
            await asyncio.wait(saves[::3])
            fs.go_on.set()
            outcomes = await asyncio.gather(*saves, return_exceptions=True)
            assert [isinstance(outcome, int) for outcome in outcomes] == [number % 3 != 0 for number in range(20)]

    run(main)
    assert values(path) == [b"%d" % number for number in range(20)]


def test_long_values_are_saved_in_several_groups(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, sync=False) as log:
            saves = [log.append(bytes([number]) * 5_000_000) for number in range(5)]
            assert await asyncio.gather(*saves, log.extend([b"a", b"b"])) == [1, 2, 3, 4, 5, range(6, 8)]
            assert [value[:1] async for _, value in log] == [b"\0", b"\1", b"\2", b"\3", b"\4", b"a", b"b"]

    run(main)


def test_after_a_failed_sync_each_task_gets_the_error(path: Path) -> None:
    async def main() -> None:
        fs = FaultyFileSystem()
        async with await wal.aio.open(path, fs=fs) as log:
            await log.append(b"saved")
            fs.fail("fdatasync")
            outcomes = await asyncio.gather(*(log.append(b"lost") for _ in range(40)), return_exceptions=True)
            assert {type(outcome) for outcome in outcomes} == {wal.WALFailedError}
            with pytest.raises(wal.WALFailedError):
                await log.append(b"later")

    run(main)


# ------------------------------------------------------------------------------------------------------------ read


def test_reading_and_trimming(any_backend) -> None:
    async def main() -> None:
        async with wal.aio.open(any_backend()) as log:
            await log.extend([b"%d" % number for number in range(1, 3001)])
            assert [index async for index, _ in log] == list(range(1, 3001))
            assert [value async for value in log.read(1500, 1502)] == [(1500, b"1500"), (1501, b"1501")]
            assert (await log[-1], log.first_index, log.last_index, len(log)) == (b"3000", 1, 3000, 3000)
            assert await log.trim(3001) == 3001
            assert [value async for value in log] == []
            with pytest.raises(wal.CompactedError):
                await log[5]
        async with wal.aio.open(any_backend(), "r") as reader:
            assert type(reader) is wal.aio.LogReader
            assert await asyncio.to_thread(lambda: reader.last_index) == 3000

    run(main)


def test_a_reader_follows_concurrent_appends(any_backend):
    async def main():
        with pytest.raises(wal.WALNotFoundError):
            await wal.aio.open(any_backend(), "r")
        async with wal.aio.open(any_backend()) as log, wal.aio.open(any_backend(), "r") as reader:
            follower = reader.follow()
            first = asyncio.ensure_future(anext(follower))
            assert await asyncio.gather(*(log.append(b"") for _ in range(100))) == list(range(1, 101))
            assert await log.extend([b"a", b"b"]) == range(101, 103)
            assert await first == (1, b"")
            assert [(await anext(follower))[0] for _ in range(101)] == list(range(2, 103))
            assert [value async for value in reader.read(101)] == [(101, b"a"), (102, b"b")]
            assert [value async for value in log.follow(102, timeout_s=0)] == [(102, b"b")]

    run(main)


def test_a_value_that_cannot_be_decoded_comes_after_those_before_it(path: Path) -> None:
    class Numbers:
        def encode(self, value: int) -> bytes:
            return b"%d" % value

        def decode(self, data: bytes) -> int:
            return int(data)

    async def main() -> None:
        async with wal.aio.open(path) as log:
            await log.extend([b"1", b"2", b"three", b"4"])
        async with wal.aio.open(path, "r", codec=Numbers()) as reader:
            for iterator in reader.read(), reader.follow():
                found = []
                with pytest.raises(ValueError, match="three") as error:
                    async for _, value in iterator:
                        found.append(value)
                assert found == [1, 2]
                assert error.value.__notes__ == [f"This is value 3 of {path}. To skip it, call read(4) or follow(4)"]

    run(main)


@pytest.mark.slow(everywhere=True)
def test_hundreds_of_followers_get_each_value_and_need_no_thread_of_their_own(backend) -> None:
    async def main() -> None:
        async with wal.aio.open(backend()) as log:

            async def follow() -> list[int]:
                found = []
                async for index, _ in log.follow():
                    found.append(index)
                    if index == 20:
                        break
                return found

            followers = [asyncio.create_task(follow()) for _ in range(100)]
            for number in range(20):
                await log.append(b"%d" % number)
                await asyncio.sleep(0.001 * (number % 3))
            assert await asyncio.gather(*followers) == [list(range(1, 21))] * 100
            assert threading.active_count() < 50

    run(main)


def test_a_follower_sees_what_another_process_appends(path: Path) -> None:
    async def main() -> None:
        wal.open(path).close()
        async with wal.aio.open(path, "r") as reader:
            follower = reader.follow(timeout_s=HANG)
            step = asyncio.ensure_future(anext(follower))
            program = "import sys, wal; wal.open(sys.argv[1]).append(b'hello')"
            done = await asyncio.create_subprocess_exec(sys.executable, "-c", program, path)
            assert await step == (1, b"hello")
            assert await done.wait() == 0
            assert [value async for value in reader.follow(2, timeout_s=0.01)] == []

    run(main)


def test_a_cancelled_step_of_a_follower_loses_nothing(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, sync=False) as log, log.follow() as follower:
            found: list[int] = []
            while len(found) < 200:
                if len(found) + 1 > log.last_index:
                    await log.append(b"")
                step = asyncio.ensure_future(anext(follower))
                for _ in range(len(found) % 7):
                    await asyncio.sleep(0)
                step.cancel()
                await asyncio.wait([step])
                index, _ = await anext(follower) if step.cancelled() else step.result()
                found.append(index)
            assert found == list(range(1, 201))

    run(main)


def test_an_error_ends_a_follower_and_skips_nothing_silently(backend) -> None:
    class Text:
        def encode(self, value: str) -> bytes:
            return value.encode("latin-1")

        def decode(self, data: bytes) -> str:
            return data.decode()

    async def main() -> None:
        async with wal.aio.open(backend(), codec=Text()) as log:
            await log.extend(["1", "\xff", "3"])
            follower = log.follow(timeout_s=HANG)
            assert await anext(follower) == (1, "1")
            with pytest.raises(UnicodeDecodeError):
                await anext(follower)
            await log.append("4")
            with pytest.raises(StopAsyncIteration):
                await anext(follower)

    run(main)


# ------------------------------------------------------------------------------------------------------ a full log


FULL = wal.Keep(consumed=True, bytes=1_000_000, wait_s=None)


async def append_to_full(log: Log[bytes]) -> asyncio.Task[int]:
    """Start an append that waits for room."""
    with wal.open(log.path) as unlimited:
        unlimited.extend([bytes(100_000)] * 10)
    append = asyncio.create_task(log.append(b"more"))
    await asyncio.sleep(0.01)
    return append


def test_a_full_log_can_be_closed(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, keep=FULL) as log:
            append = await append_to_full(log)
        with pytest.raises(wal.LogFullError):
            await append

    run(main)


def test_a_trim_makes_room_in_a_full_log(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, keep=FULL) as log:
            append = await append_to_full(log)
            await log.trim(11)
            assert await append == 11

    run(main)


def test_tasks_can_append_more_at_once_than_a_log_has_room_for(backend) -> None:
    async def main() -> None:
        async with wal.aio.open(backend(), keep=FULL) as log, wal.aio.consumer(backend(), "name") as events:
            appends = asyncio.gather(*[log.append(bytes(100_000)) for _ in range(10)])
            while events.position < 10:
                await events.commit((await events.poll())[-1][0])
            assert await appends == list(range(1, 11))

    run(main)
