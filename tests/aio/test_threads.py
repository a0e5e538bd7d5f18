"""A call from another thread works, or says what to write instead and changes nothing."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import wal
from support.logs import HANG
from support.tasks import run

ADVICE = r"thread 'other_0'.*async def call\(\).*asyncio\.run_coroutine_threadsafe\(call\(\), loop\)"


async def in_thread(function):
    with ThreadPoolExecutor(1, "other") as pool:
        return await asyncio.wrap_future(pool.submit(function))


async def check_refused(*calls):
    """Make each call in a thread without an event loop, and in one with a loop of its own."""
    loop = asyncio.get_running_loop()

    async def awaiting(call):
        return await call()

    for call in calls:
        with pytest.raises(RuntimeError, match=ADVICE):
            await in_thread(lambda call=call: asyncio.run_coroutine_threadsafe(call(), loop).result(HANG))
        with pytest.raises(RuntimeError, match=ADVICE):
            await in_thread(lambda call=call: asyncio.run(awaiting(call)))


async def as_advised(function):
    loop = asyncio.get_running_loop()

    async def call():
        return await function()

    return await in_thread(lambda: asyncio.run_coroutine_threadsafe(call(), loop).result(HANG))


def test_machine(path):
    async def main():
        async with wal.aio.StateMachine(path, lambda total, n: total + n, 0, codec=wal.JSON(int)) as machine:
            await check_refused(lambda: machine.update(5), lambda: machine.transact(lambda tx: tx.update(5)))
            assert await as_advised(lambda: machine.update(7)) == 1
            assert await in_thread(lambda: machine.state) == 7

    run(main)


def test_log(path):
    async def main():
        async with wal.aio.open(path) as log:
            values = iter([b"a", b"b"])
            await check_refused(lambda: log.append(b"refused"), lambda: log.extend(values))
            assert await as_advised(lambda: log.extend(values)) == range(1, 3)

    run(main)


def test_a_call_is_refused_while_others_are_queued(path):
    async def main():
        async with wal.aio.open(path) as log:
            calls = [log.append(b"queued")]
            thread = threading.Thread(target=lambda: calls.append(log.append(b"refused")), name="other_0")
            thread.start()
            thread.join()
            assert await calls[0] == 1
            with pytest.raises(RuntimeError, match=ADVICE):
                await calls[1]
            assert log.last_index == 1

    run(main)


def test_storage(path):
    async def main():
        storage, _ = await wal.aio.open_storage(path)
        async with storage:
            entries = [wal.Entry(wal.NEXT, b"one")]
            assert await as_advised(lambda: storage.save(None, entries)) == range(1, 2)
            await check_refused(
                lambda: storage.save(None, [wal.Entry(2)]),
                lambda: storage.submit(None, [wal.Entry(2)]),
                lambda: storage.save_entry([wal.Entry(2)]),
                lambda: storage.save_state(wal.CommitState(1)),
                lambda: storage.save_snap(wal.SnapshotData(1, b"state")),
                lambda: storage.truncate_after(0),
                lambda: storage.truncate_before(2),
                lambda: storage.reset(9),
            )
        storage, found = await wal.aio.open_storage(path)
        await storage.close()
        assert (found.snapshot, found.state, found.entries) == (None, wal.CommitState(0), [wal.Entry(1, b"one")])

    run(main)


def test_queue(path):
    async def main():
        async with wal.aio.Queue(path) as queue:
            await check_refused(lambda: queue.put(b"refused"))
            with pytest.raises(RuntimeError, match=ADVICE):
                await in_thread(lambda: asyncio.run(queue.run(print)))
            assert await as_advised(lambda: queue.put(b"job")) == range(1, 2)
            assert await in_thread(lambda: len(queue)) == 1

    run(main)


def test_consumer(path):
    async def main():
        async with wal.aio.open(path) as log, wal.aio.consumer(path, "name") as consumer:
            polling = asyncio.create_task(consumer.poll(timeout_s=HANG))
            await asyncio.sleep(0)
            for call in consumer.poll, lambda: consumer.commit(0):
                with pytest.raises(RuntimeError, match=ADVICE):
                    await in_thread(lambda call=call: asyncio.run(call()))
            await log.append(b"one")
            assert await polling == [(1, b"one")]

    run(main)


def test_followers(path):
    async def main():
        async with wal.aio.open(path) as log:
            for call in log.follow, lambda: wal.aio.follow(wal.WALReader(path)):
                with pytest.raises(RuntimeError, match=ADVICE):
                    await in_thread(call)
            await log.append(b"one")
            async with log.follow() as own, await in_thread(log.follow) as second:
                assert await anext(own) == await anext(second) == (1, b"one")

    run(main)


def test_calls_that_start_when_they_are_awaited_can_be_passed_to_the_loop(path):
    async def main():
        loop = asyncio.get_running_loop()

        def use():
            def result(call):
                return asyncio.run_coroutine_threadsafe(call, loop).result(HANG)

            log = result(wal.aio.open(path))
            log.log.append(b"one")
            assert (result(log[1]), result(log.trim(1)), log.last_index) == (b"one", 1, 1)
            result(log.close())

        await in_thread(use)

    run(main)
