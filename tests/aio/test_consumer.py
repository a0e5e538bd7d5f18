"""``wal.aio.consumer``: a durable position for tasks."""

from __future__ import annotations

import asyncio
import threading
from random import Random

import pytest

import wal.aio
from support.either_api import done
from support.logs import HANG
from support.tasks import run
from wal.stores import MemoryStore


class Abort(BaseException):
    """Is no ``Exception``, like ``SystemExit``."""


class FlakyCodec:
    """Fails to decode while ``error`` is set."""

    error: type[BaseException] | None = None

    def encode(self, value: bytes) -> bytes:
        return value

    def decode(self, data: bytes) -> bytes:
        if self.error is not None:
            raise self.error("the key service is away")
        return data


async def cancel_after_its_start(call) -> None:
    task = asyncio.create_task(call)
    await asyncio.sleep(0)
    assert task.cancel()
    await asyncio.wait([task])


def test_a_consumer_continues_after_its_last_commit(any_backend) -> None:
    async def main() -> None:
        async with wal.aio.open(any_backend()) as log:
            await log.extend([b"1", b"2", b"3"])
            async with wal.aio.consumer(any_backend(), "shipper") as events:
                assert await events.poll(2) == [(1, b"1"), (2, b"2")]
                await events.commit(2)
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
                await events.commit(1)
                assert await events.poll(timeout_s=0.01) == []

    run(main)


@pytest.mark.one_quick_case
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
                await events.commit(len(found))
                assert events.position == len(found)
                found += [index for index, _ in await events.poll(1)]
                await events.commit(found[-1])
            assert found == list(range(1, 101))

    run(main)


def test_what_only_a_cancelled_poll_has_read_cannot_be_committed(backend) -> None:
    async def main() -> None:
        async with wal.aio.open(backend()) as log, wal.aio.consumer(backend(), "shipper") as events:
            await log.extend([b"1", b"2", b"3"])
            await events.poll(2)
            await cancel_after_its_start(events.poll())
            with pytest.raises(ValueError, match="only reached 2"):
                await events.commit(3)
            await events.commit(2)
            assert events.position == 2

    run(main)


def test_a_poll_does_not_undo_a_cancelled_commit_that_is_still_to_run(backend) -> None:
    async def main() -> None:
        async with wal.aio.open(backend()) as log, wal.aio.consumer(backend(), "shipper") as events:
            await log.append(b"1")
            await events.poll()
            events._worker.submit((may_run := threading.Event()).wait, HANG)
            await cancel_after_its_start(events.commit(1))
            polling = asyncio.create_task(events.poll(timeout_s=0))
            await asyncio.sleep(0)
            may_run.set()
            assert await polling == []
            await events.commit(1)
            assert events.position == 1

    run(main)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("is_local", [True, False])
def test_both_consumers_give_the_same_results_for_random_calls(path, is_local, seed) -> None:
    random, codec, place = Random(seed), FlakyCodec(), path if is_local else MemoryStore()

    def random_call(last_index):
        return random.choice(
            [
                *[("poll", random.choice([0, 1, 2, 1000]), 0)] * 4,
                *[("commit", random.randint(max(last_index - 5, 0), last_index + 1))] * 3,
                ("poll", *random.choice([(-1, 0), (1, "soon")])),
                ("seek", random.choice(["oldest", "newest", "nowhere", random.randint(0, last_index + 3)])),
            ]
        )

    async def outcome(events, name, *arguments):
        try:
            result = await done(getattr(events, name)(*arguments))
        except (Exception, Abort) as error:
            result = type(error)
        return result, events.position

    async def main() -> None:
        with wal.open(place, keep=wal.Keep(bytes=10**6)) as log, wal.consumer(place, "one", codec=codec) as blocking:
            async with wal.aio.consumer(place, "two", codec=codec) as events:
                for step in range(200):
                    if random.random() < 0.3:
                        log.append(bytes([step]) * 20_000)
                    if random.random() < 0.03:
                        log.trim(log.last_index + 1)
                    codec.error = random.choice([None] * 6 + [ConnectionError, Abort])
                    call = random_call(log.last_index)
                    assert await outcome(events, *call) == await outcome(blocking, *call), (step, call)

    run(main)


def test_one_task_uses_a_consumer_and_any_can_close_it(backend) -> None:
    async def main() -> None:
        wal.open(backend()).close()
        events = await wal.aio.consumer(backend(), "shipper")
        polling = asyncio.create_task(events.poll(timeout_s=HANG))
        await asyncio.sleep(0)
        with pytest.raises(RuntimeError, match="another task"):
            await events.commit(0)
        await events.close()
        with pytest.raises(wal.WALClosedError):
            await polling
        with pytest.raises(wal.WALClosedError):
            await events.poll()

    run(main)
