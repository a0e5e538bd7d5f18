"""Tasks that are resumed together behave like any others."""

import asyncio
from collections import deque
from contextvars import ContextVar
from unittest.mock import Mock

import pytest

import wal.aio
from support.processes import in_child
from support.tasks import run
from wal._aio.grouping import Grouper


def test_each_task_resumes_as_itself(memory):
    variable = ContextVar("variable")

    async def append(log, number):
        variable.set(number)
        task = asyncio.current_task()
        await log.append(b"")
        assert (variable.get(), asyncio.current_task()) == (number, task)

    async def main():
        async with wal.aio.open(memory) as log:
            await asyncio.gather(*(append(log, number) for number in range(10)))

    run(main)


def test_a_task_can_cancel_another_of_its_group(memory):
    async def append(log):
        await log.append(b"")
        tasks[1].cancel()
        tasks[1].cancel()

    async def main():
        async with wal.aio.open(memory) as log:
            tasks.extend(asyncio.create_task(append(log)) for _ in range(3))
            await asyncio.wait(tasks)
            assert [task.cancelled() for task in tasks] == [False, True, False]
            assert len(log) == 3

    tasks = []
    run(main)


def test_a_task_that_exits_does_not_strand_its_group(memory):
    async def append(exits):
        index = await log.append(b"")
        if exits:
            raise SystemExit
        return index

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        log = loop.run_until_complete(wal.aio.open(memory))
        first, second = loop.create_task(append(True)), loop.create_task(append(False))
        with pytest.raises(SystemExit):
            loop.run_forever()
        assert isinstance(first.exception(), SystemExit)
        assert loop.run_until_complete(second) == 2
        runner.run(log.close())


def test_a_codec_that_raises_stop_iteration_fails_its_append(memory):
    class Codec:
        encode = decode = staticmethod(next)

    async def main():
        async with wal.aio.open(memory, codec=Codec()) as log:
            with pytest.raises(RuntimeError, match="StopIteration"):
                await log.append(iter([]))
            assert await log.append(iter([b""])) == 1

    run(main)


@pytest.mark.posix("fork")
def test_a_forked_child_gets_an_error_instead_of_waiting_for_a_thread(memory):
    async def append():
        return await log.append(b"")

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        log = loop.run_until_complete(wal.aio.open(memory))
        assert in_child(lambda: loop.run_until_complete(append())) == "WALClosedError"
        assert runner.run(append()) == 1
        runner.run(log.close())


def test_groups_join_again_after_other_calls_have_flushed_them():
    """Each ``release`` flushes. If those groups stayed apart, a busy service would share fewer and fewer syncs."""
    posted, sizes = deque(), []

    def write(items):
        sizes.append(len(items))
        return items

    async def save_forever(grouper):
        while True:
            await grouper.save(int, 1)

    async def settle():
        for _ in range(4):
            await asyncio.sleep(0)

    async def main():
        grouper, tasks = Grouper(Mock(post=posted.append, is_closed=False), write), []
        for _ in range(8):
            tasks.append(asyncio.create_task(save_forever(grouper)))
            await settle()
            grouper.flush()
        assert len(posted) == 8
        for _ in range(20):
            posted.popleft()()
            await settle()
        for task in tasks:
            task.cancel()

    run(main)
    assert sum(sizes[-2:]) == 8
