"""``wal.aio.consumer``: a durable position for tasks."""

from __future__ import annotations

import asyncio

import pytest

import wal.aio
from support.logs import HANG
from support.tasks import run


def test_a_consumer_continues_after_its_last_commit(any_backend) -> None:
    async def main() -> None:
        async with wal.aio.open(any_backend()) as log:
            await log.extend([b"1", b"2", b"3"])
            async with wal.aio.consumer(any_backend(), "shipper") as events:
                assert await events.poll(2) == [(1, b"1"), (2, b"2")]
                await events.commit()
                assert await events.poll() == [(3, b"3")]
            async with wal.aio.consumer(any_backend(), "shipper") as events:
                assert (events.position, await asyncio.to_thread(lambda: events.lag)) == (2, 1)
                await events.seek(1)
                assert len(await events.poll()) == 3

    run(main)


def test_poll_waits_for_a_value_and_returns_nothing_after_the_timeout(backend) -> None:
    async def main() -> None:
        async with wal.aio.consumer(backend(), "early", missing_ok=True) as events:  # there is no log yet
            assert await events.poll(timeout_s=0) == []
            polling = asyncio.create_task(events.poll(timeout_s=None))
            async with wal.aio.open(backend()) as log:
                await log.append(b"1")
                assert await polling == [(1, b"1")]
                await events.commit()
                assert await events.poll(timeout_s=0.01) == []

    run(main)


def test_a_commit_after_a_cancelled_poll_skips_nothing(backend) -> None:
    async def main() -> None:
        async with wal.aio.open(backend()) as log, wal.aio.consumer(backend(), "shipper") as events:
            await log.extend([b"%d" % number for number in range(1, 101)])
            found: list[int] = []
            while len(found) < 100:
                polling = asyncio.create_task(events.poll(1))
                for _ in range(len(found) % 5):
                    await asyncio.sleep(0)
                polling.cancel()
                await asyncio.wait([polling])
                if not polling.cancelled():
                    found += [index for index, _ in polling.result()]
                await events.commit()
                assert events.position == len(found)
                found += [index for index, _ in await events.poll(1)]
                await events.commit()
            assert found == list(range(1, 101))

    run(main)


def test_one_task_uses_a_consumer_and_any_can_close_it(backend) -> None:
    async def main() -> None:
        wal.open(backend()).close()
        events = await wal.aio.consumer(backend(), "shipper")
        polling = asyncio.create_task(events.poll(timeout_s=HANG))
        await asyncio.sleep(0)
        with pytest.raises(RuntimeError, match="another task"):
            await events.commit()
        await events.close()
        with pytest.raises(wal.WALClosedError):
            await polling
        with pytest.raises(wal.WALClosedError):
            await events.poll()

    run(main)
