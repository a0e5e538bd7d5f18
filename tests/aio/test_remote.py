"""``wal.aio`` on stores: the same log and the same consumers, for tasks."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

import wal.aio
from support.logs import HANG
from support.tasks import run
from support.unreliable import UnreliableStore
from support.waiting import until
from wal.stores import MemoryStore


async def read(values: wal.aio.AsyncFollower[tuple[int, bytes]], count: int) -> list[tuple[int, bytes]]:
    found = []
    async with values:
        async for value in values:
            found.append(value)
            if len(found) == count:
                break
    return found


def test_what_would_stop_the_event_loop_says_so() -> None:
    async def main() -> None:
        store = MemoryStore()
        async with wal.aio.open(store), wal.aio.open(store, "r") as reader, wal.aio.consumer(store, "a") as events:
            calls: list[Callable[[], object]] = [
                lambda: reader.first_index,
                lambda: reader.last_index,
                lambda: len(reader),
                lambda: events.lag,
            ]
            for call in calls:
                with pytest.raises(RuntimeError, match="to_thread"):
                    call()
                await asyncio.to_thread(call)

    run(main)


@pytest.mark.slow(everywhere=True)
def test_hundreds_of_followers_share_the_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        store, asked = MemoryStore(), Counter[str]()
        series = store.series("log")
        series.poll_s = 0.05
        monkeypatch.setattr("wal._remote.values.stored_values.LIST_S", float("inf"))
        async with wal.aio.open(store) as log, wal.aio.open(store, "r") as reader:
            followers = [asyncio.create_task(read(reader.follow(), 2)) for _ in range(100)]
            await log.append(b"1")
            changes, seen = reader._changes, None
            while seen != changes._number or len(changes._waiting) < 100:  # until all are idle again
                seen = changes._number
                await asyncio.sleep(0.3)
            for method in "read", "numbers", "objects":
                monkeypatch.setattr(type(series), method, counted(getattr(type(series), method), asked))
            started = time.monotonic()
            await until(lambda: asked.total() >= 6)
            assert asked.total() <= 3 + (time.monotonic() - started) / series.poll_s
            assert set(asked) == {"read"}
            assert threading.active_count() < 50
            await log.append(b"2")
            assert await asyncio.gather(*followers) == [[(1, b"1"), (2, b"2")]] * 100

    run(main)


def test_opening_that_was_cancelled_does_not_go_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would take the log over from the program that has it then."""

    def fail(*_: object) -> None:
        raise wal.StoreUnavailableError("the server is down")

    async def main() -> None:
        store = MemoryStore()
        with monkeypatch.context() as outage:
            outage.setattr(type(store.series("log")), "create", fail)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05):
                    await wal.aio.open(store)
        async with wal.aio.open(store) as log:
            await asyncio.sleep(0.2)
            assert await log.append(b"one") == 1
        assert list(store.series("log").numbers()) == [1, 2]

    run(main)


def counted(method: Callable[..., Any], asked: Counter[str]) -> Callable[..., Any]:
    def call(*arguments: Any) -> Any:
        asked[method.__name__] += 1
        return method(*arguments)

    return call


@pytest.mark.slow(everywhere=True)
def test_cancelled_calls_lose_nothing() -> None:
    async def main() -> None:
        store = UnreliableStore(MemoryStore(), 1)
        async with wal.aio.open(store) as log, wal.aio.consumer(store, "a") as events, log.follow() as follower:
            for number in range(1, 41):
                appending = asyncio.create_task(log.append(b"%d" % number))
                polling = asyncio.create_task(events.poll(1))
                step = asyncio.ensure_future(anext(follower))
                await asyncio.sleep(0.001 * (number % 4))
                for task in appending, polling, step:
                    task.cancel()
                await asyncio.wait([appending, polling, step])
                expected = (number, b"%d" % number)
                assert (await anext(follower) if step.cancelled() else step.result()) == expected
                assert await events.poll(1, timeout_s=HANG) == [expected]
                await events.commit(expected[0])

    run(main)


def test_close_ends_what_waits() -> None:
    async def main() -> None:
        store = MemoryStore()
        store.series("log").poll_s = HANG
        log, events = await wal.aio.open(store), await wal.aio.consumer(store, "a")
        polling = asyncio.create_task(events.poll(timeout_s=None))
        following = asyncio.create_task(read(log.follow(), 1))
        await until(lambda: log._changes._waiting)
        await asyncio.sleep(0.05)
        await asyncio.gather(log.close(), events.close())
        with pytest.raises(wal.WALClosedError):
            await polling
        assert await following == []

    run(main)


def test_tasks_save_more_than_the_store_accepts_at_once() -> None:
    async def main() -> None:
        async with wal.aio.open(UnreliableStore(MemoryStore(), 1)) as log:
            assert await asyncio.gather(*(log.append(bytes(9000)) for _ in range(20))) == list(range(1, 21))
            with pytest.raises(wal.EntryTooLargeError):
                await log.extend([bytes(9000)] * 20)

    run(main)


def test_a_remote_storage_is_followed_without_a_request_in_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        store, threads = MemoryStore(), set[threading.Thread]()
        series = type(store.series("log"))

        def noted(method: Any) -> Any:
            return lambda *arguments: threads.add(threading.current_thread()) or method(*arguments)

        for name in "read", "numbers", "objects":
            monkeypatch.setattr(series, name, noted(getattr(series, name)))
        async with (await wal.aio.open_storage(store))[0] as storage:
            await storage.save_entry([wal.Entry(wal.NEXT)] * 5)
            with wal.open_reader(store) as reader:
                async with wal.aio.follow(reader, 6) as records:
                    await storage.truncate_after(0)  # before the first step, and before the index
                    assert (await anext(records)).value == (1, 0)
                    step = asyncio.ensure_future(anext(records))
                    await until(lambda: bool(records._changes._waiting))
                    step.cancel()
                    await asyncio.wait([step])
                    await storage.save_entry([wal.Entry(1, b"new")])
                    assert (await anext(records)).value == wal.Entry(1, b"new")
                assert [record async for record in records] == []
                await storage.reset(9)
                with pytest.raises(wal.CompactedError):
                    await anext(wal.aio.follow(reader, 1))
        assert threads and threading.current_thread() not in threads

    run(main)
