"""A job that its codec cannot decode becomes a dead letter, and its content stays out of the logged events."""

import asyncio
import json
from dataclasses import dataclass

import pydantic
import pytest

import wal
from support.batchers import in_thread
from support.logs import HANG
from support.tasks import run
from support.waiting import wait_until


@dataclass
class Mail:
    address: str
    copies: int


class Letter(pydantic.BaseModel):
    address: str
    copies: int


JOBS = {
    "not JSON": (wal.JSON(str), b"ada@example.org"),
    "truncated": (wal.JSON(Mail), b'{"Mail":{"address":"ada@example.org","cop'),
    "other class": (wal.JSON(Mail), b'{"Fax":{"address":"ada@example.org"} }'),
    "missing field": (wal.JSON(Mail), b'{"Mail":{"address":"ada@example.org"} }'),
    "wrong type": (wal.JSON(Mail), b'{"Mail":{"address":"ada@example.org","copies":[]} }'),
    "missing field of a model": (wal.JSON(Letter), b'{"Letter":{"address":"ada@example.org"} }'),
    "not UTF-8": (wal.JSON(str), b'{"str":"ada@example.org\xff"}'),
    "json module": (json, b"ada@example.org"),
    "not UTF-8 for the json module": (json, b'"ada@example.org\xff"'),
}


def in_threads(path, codec, handler):
    with wal.Queue(path, codec, attempts=1) as queue:
        running = in_thread(queue.run, handler)
        wait_until(queue.failed)
    running.result(HANG)


def in_tasks(path, codec, handler):
    async def main():
        async with wal.aio.Queue(path, codec, attempts=1) as queue:
            running = asyncio.create_task(queue.run(handler))
            await asyncio.to_thread(wait_until, lambda: not len(queue))
        await running

    run(main)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("work", [in_threads, in_tasks])
@pytest.mark.parametrize("name", JOBS)
def test_the_index_is_logged_but_not_the_job(path, caplog, work, name):
    (codec, data), handled = JOBS[name], []
    with wal.Queue(path) as queue:
        queue.put(data)
        work(path, codec, handled.append)
        [failed] = queue.failed()
    assert (handled, failed.data) == ([], data)
    assert "job 1 failed" in caplog.text and "ada@" not in caplog.text + failed.error
