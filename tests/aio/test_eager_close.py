"""A task that a transaction starts eagerly may close the machine. That ``close`` keeps its place among the calls."""

import asyncio

import pytest

import wal.aio
from support.machines import count
from support.tasks import run

KINDS = {"values": {}, "records": {"registry": wal.RecordRegistry()}}


def add(total, event):
    return count(total, getattr(event, "data", event))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("waits", [False, True], ids=["at once", "behind verify"])
@pytest.mark.parametrize("fails", [False, True], ids=["saved", "rolled back"])
def test_earlier_calls_are_saved_and_later_ones_refused(backend, kind, waits, fails):
    def event(data):
        return wal.Entry(wal.NEXT, data) if kind == "records" else data

    async def main():
        def last_call(tx):
            closing.append(asyncio.create_task(machine.close(), eager_start=True))
            tx.update(event(b"10"))
            if fails:
                raise LookupError

        machine, closing = await wal.aio.StateMachine(backend(), add, 0, **KINDS[kind]), []
        calls = [machine.update(event(b"1"))]
        if waits:
            verifying = asyncio.create_task(machine.verify(), eager_start=True)
        calls.append(machine.transact(last_call))
        if waits:
            await verifying
            assert machine.state is not None  # by now, the transaction has had its turn
        calls.append(machine.update(event(b"100")))
        first, last, late = await asyncio.gather(*calls, return_exceptions=True)
        await closing[0]
        assert first == 1 and isinstance(last, LookupError) == fails and isinstance(late, wal.WALClosedError)
        async with wal.aio.StateMachine(backend(), add, 0, **KINDS[kind]) as machine:
            assert machine.state == (1 if fails else 11)

    run(main)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_listener_of_apply_may_close_the_machine(memory, is_cancelled):
    async def main():
        def apply(total, event):
            closing.append(asyncio.create_task(machine.close(), eager_start=True))
            return count(total, event)

        machine, closing = await wal.aio.StateMachine(memory, apply, 0), []
        update = machine.update(b"1")
        if is_cancelled:
            closing[0].cancel()
        assert await update == 1
        await asyncio.wait(closing)
        async with wal.aio.StateMachine(memory, count, 0, lock_timeout_s=60) as machine:
            assert machine.state == 1

    run(main)
