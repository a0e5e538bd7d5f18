"""A subclass may do more when it is opened, and may open itself in either way."""

import asyncio

import pytest

import wal.aio
from support.tasks import run


class AwaitsItself:
    async def __aenter__(self):
        await self
        await self.put(b"start")
        return self


class Awaiting(wal.aio.Queue):
    __aenter__ = AwaitsItself.__aenter__


class Mixed(AwaitsItself, wal.aio.Queue):
    pass


class Inheriting(Awaiting):
    pass


class InAnotherTask(wal.aio.Queue):
    async def __aenter__(self):
        await asyncio.ensure_future(self)
        await self.put(b"start")
        return self


class CallingSuper(wal.aio.Queue):
    async def __aenter__(self):
        await super().__aenter__()
        await self.put(b"start")
        return self


class Plain(wal.aio.Queue):
    pass


class Diamond(Plain, CallingSuper):
    pass


@pytest.mark.parametrize("cls", [Awaiting, Mixed, Inheriting, InAnotherTask, CallingSuper, Diamond])
def test_aenter_of_a_queue_runs_once_for_each_opening(memory, cls):
    async def main():
        async with cls(memory) as queue:
            assert await queue.put(b"job") == range(2, 3)
        queue = await cls(memory)
        assert await asyncio.to_thread(len, queue) == 3
        await queue.close()

    run(main)


def test_aenter_runs_again_after_a_failed_opening(path):
    async def main():
        path.write_text("not a directory")
        queue = Awaiting(path)
        with pytest.raises(OSError):
            await queue
        path.unlink()
        await queue
        assert await asyncio.to_thread(len, queue) == 1
        await queue.close()

    run(main)


def test_a_state_machine_can_await_itself_in_aenter(memory):
    class Seeded(wal.aio.StateMachine):
        async def __aenter__(self):
            await self
            await self.update(b"start")
            return self

    async def main():
        async with Seeded(memory, lambda count, _: count + 1, 0) as machine:
            assert machine.state == 1

    run(main)
