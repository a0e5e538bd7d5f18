"""A dead letter names the errors inside an exception group."""

import asyncio

import wal
import wal.aio
from support.logs import HANG
from support.queues import fail


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError


def dead_letter(path, error):
    with wal.Queue(path, attempts=1) as queue:
        queue.put(b"job")
        fail(queue, error)
        return queue.failed()[0].error


def test_nested_groups_are_named(path):
    group = ExceptionGroup("outer", [ExceptionGroup("inner", [KeyError("id"), UnprintableError()]), OSError("down")])
    expected = "ExceptionGroup: outer (ExceptionGroup: inner (KeyError: 'id'; UnprintableError); OSError: down)"
    assert dead_letter(path, group) == expected


def test_a_group_keeps_its_own_text(path):
    class OrderErrors(ExceptionGroup):
        def __str__(self):
            return "order 17 failed"

    assert dead_letter(path, OrderErrors("", [KeyError(1)])) == "OrderErrors: order 17 failed (KeyError: 1)"


def test_a_repeated_error_leaves_room_for_another(path):
    group = ExceptionGroup("tasks", [*(OSError("down") for _ in range(500)), ValueError("no price")])
    assert dead_letter(path, group) == "ExceptionGroup: tasks (OSError: down; ValueError: no price)"


def test_the_error_of_a_task_group_reaches_the_dead_letter_and_the_log(path, caplog):
    async def fetch():
        raise ConnectionRefusedError("the service is down")

    async def quote(job):
        async with asyncio.TaskGroup() as group:
            group.create_task(fetch())

    async def main():
        async with wal.aio.Queue(path, attempts=1) as queue, asyncio.timeout(HANG):
            await queue.put(b"order")
            worker = asyncio.create_task(queue.run(quote))
            while not (failed := await queue.failed()):
                await asyncio.sleep(0.001)
        await worker
        return failed[0].error

    assert (error := asyncio.run(main())).endswith("(ConnectionRefusedError: the service is down)")
    assert error in caplog.text
