"""``commit(index)`` advances a consumer only that far, blocking and in asyncio."""

import asyncio
import shutil
import threading
from contextlib import nullcontext

import pytest

import wal
from support.either_api import done, entered
from support.logs import HANG
from support.tasks import run
from wal._remote.stores.memory import MemorySeries, MemoryStore

VALUES = [b"a", b"b", b"c", b"d"]
PAIRS = list(enumerate(VALUES, 1))

BOTH_APIS = pytest.mark.parametrize("api", [wal, wal.aio], ids=["blocking", "asyncio"])


def fill(location, values=VALUES):
    with wal.open(location) as log:
        log.extend(values)


def left(location):
    with wal.consumer(location, "shipper") as events:
        return events.poll(timeout_s=0)


@BOTH_APIS
def test_the_values_after_the_index_are_delivered_again(backend, api):
    async def main():
        async with entered(api.consumer(backend(), "shipper")) as events:
            assert await done(events.poll()) == PAIRS
            await done(events.commit(1))
            assert await done(events.poll()) == PAIRS[1:]
            for index in 2, 3, 2, 0:
                await done(events.commit(index))
            assert (events.position, await asyncio.to_thread(lambda: events.lag)) == (3, 1)

    fill(backend())
    run(main)
    assert left(backend()) == PAIRS[3:]


@BOTH_APIS
def test_a_commit_without_an_index_is_refused(backend, api):
    async def main():
        async with entered(api.consumer(backend(), "shipper")) as events:
            await done(events.poll())
            for arguments in (), (None,):
                with pytest.raises(TypeError, match="index"):
                    await done(events.commit(*arguments))

    fill(backend())
    run(main)
    assert left(backend()) == PAIRS


@BOTH_APIS
@pytest.mark.parametrize("later", ["empty", "shorter", "failed"])
def test_a_processed_value_can_be_committed_after_a_later_poll(backend, api, later):
    class Codec:
        encode = decode = bytes

    async def main():
        async with entered(api.consumer(backend(), "shipper", codec=Codec())) as events:
            await done(events.poll(3))
            if later == "failed":
                Codec.decode = int
                with pytest.raises(ValueError, match="invalid literal"):
                    await done(events.poll())
            else:
                count = 1 if later == "shorter" else 0
                assert await done(events.poll(count, timeout_s=0)) == PAIRS[:count]
            with pytest.raises(ValueError, match="only reached 3"):
                await done(events.commit(4))
            await done(events.commit(3))

    fill(backend())
    run(main)
    assert left(backend()) == PAIRS[3:]


@BOTH_APIS
def test_a_commit_from_before_a_seek_does_not_undo_it(backend, api):
    async def main():
        async with entered(api.consumer(backend(), "shipper", start=3)) as events:
            await done(events.poll())
            await done(events.seek(1))
            await done(events.poll(1))
            with pytest.raises(ValueError, match="only reached 1"):
                await done(events.commit(4))

    fill(backend())
    run(main)
    assert left(backend()) == PAIRS


@BOTH_APIS
@pytest.mark.parametrize("call", ["commit", "seek"])
def test_of_two_unanswered_calls_only_a_seek_takes_back_what_was_delivered(api, call, monkeypatch):
    def lose_answer(*arguments, create=MemorySeries.create):
        create(*arguments)
        raise wal.StoreUnavailableError("no answer")

    async def main():
        async with entered(api.consumer(store, "shipper", start=2)) as events:
            await done(events.poll())
            with monkeypatch.context() as outage, pytest.raises(wal.StoreUnavailableError):
                outage.setattr(MemorySeries, "create", lose_answer)
                await done(events.commit(2) if call == "commit" else events.seek(1))
            await done(events.poll(1))
            with nullcontext() if call == "commit" else pytest.raises(ValueError, match="only reached 1"):
                await done(events.commit(4))

    fill(store := MemoryStore())
    store.timeout_s = 0
    run(main)
    assert left(store) == ([] if call == "commit" else PAIRS)


@BOTH_APIS
def test_an_index_that_was_not_delivered_is_refused(backend, api):
    async def main():
        async with entered(api.consumer(backend(), "shipper")) as events:
            await done(events.poll(2))
            for wrong, error in (-1, ValueError), (1.5, TypeError), ((1, b"a"), TypeError):
                with pytest.raises(error, match="index must be"):
                    await done(events.commit(wrong))
            with pytest.raises(ValueError, match=r"only reached 2. To skip the values up to it, call seek\(4\)"):
                await done(events.commit(3))
            assert events.position == 0
            await done(events.seek(4))

    fill(backend())
    run(main)
    assert left(backend()) == PAIRS[3:]


def check_that_a_replaced_log_is_noticed(path):
    """The consumer is at 2, and only that value differs in the new log."""
    assert left(path) == PAIRS[2:]
    fill(new := path.with_name("new"), [b"a", b"other", b"c", b"d"])
    shutil.copytree(path / "consumers", new / "consumers", dirs_exist_ok=True)
    with pytest.raises(wal.UnavailableError, match="has another value there"):
        left(new)


@BOTH_APIS
@pytest.mark.parametrize("change", [list.clear, list.reverse, lambda batch: batch.insert(1, (2, b"other"))])
def test_a_replaced_log_is_noticed_whatever_happens_to_the_batch(memory, api, change):
    async def main():
        async with entered(api.consumer(memory / "log", "shipper")) as events:
            change(await done(events.poll()))
            await done(events.commit(2))

    fill(memory / "log")
    run(main)
    check_that_a_replaced_log_is_noticed(memory / "log")


@BOTH_APIS
def test_a_replaced_log_is_noticed_after_a_poll_for_a_shorter_batch(memory, api):
    async def main():
        async with entered(api.consumer(memory / "log", "shipper")) as events:
            await done(events.poll())
            await done(events.poll(1))
            await done(events.commit(2))

    fill(memory / "log")
    run(main)
    check_that_a_replaced_log_is_noticed(memory / "log")


def test_a_replaced_log_is_noticed_after_a_cancelled_poll_for_a_shorter_batch(memory):
    class Held:
        is_reading, may_continue = threading.Event(), threading.Event()
        encode = bytes

        def decode(self, data):
            self.is_reading.set()
            assert self.may_continue.wait(HANG)
            return data

    async def main():
        async with wal.aio.consumer(memory / "log", "shipper", codec=Held()) as events:
            Held.may_continue.set()
            await events.poll()
            Held.is_reading.clear()
            Held.may_continue.clear()
            polling = asyncio.create_task(events.poll(1))
            assert await asyncio.to_thread(Held.is_reading.wait, HANG)
            polling.cancel()
            await asyncio.sleep(0)
            Held.may_continue.set()
            await asyncio.wait([polling])
            assert polling.cancelled()
            await events.commit(2)

    fill(memory / "log")
    run(main)
    check_that_a_replaced_log_is_noticed(memory / "log")
