"""Transactions in asyncio keep their order while a thread has the state. tests/machine has the common rules."""

import asyncio
import contextvars
import errno
import threading
from functools import wraps

import pytest

import wal
from support.logs import HANG, logged
from support.machines import REGISTRY, Payment, nothing
from support.shops import Gate, GatedDisk, Shop, Unnumbered, careful, careless, order, place, shop_after
from wal.testing import SimulatedDisk


def in_a_loop(test):
    return wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def open_shop(path, apply=careless, **options):
    return wal.aio.StateMachine(path, apply, Shop(), registry=REGISTRY, **options)


def stored(path, apply=careless, **options):
    with wal.StateMachine(path, apply, Shop(), registry=REGISTRY, **options) as shop:
        return shop.state


class SlowReplay(Gate):
    """An ``apply`` that can be held up outside the event loop."""

    def __call__(self, shop, event):
        if threading.current_thread() is not threading.main_thread():
            self.enter()
        careless(shop, event)


@in_a_loop
async def test_calls_keep_their_order_across_rollbacks_and_checks(backend):
    async with open_shop(backend()) as shop:
        with logged():
            calls = [shop.transact(place, 1), shop.transact(place, 1, -1), shop.update(order()), shop.update(order(-1))]
            calls += [shop.transact(lambda tx: tx.state.orders), shop.transact(place, -1), shop.transact(place, 1, 1)]
            results = await asyncio.gather(*reversed(calls), return_exceptions=True)
        assert [None if isinstance(each, ValueError) else each for each in reversed(results)] == [
            *([1], None, 2, None),
            *(2, None, [3, 4]),
        ]
    assert shop.state == stored(backend()) == shop_after(4)


@in_a_loop
async def test_the_loop_runs_during_a_rollback_and_waiting_calls_keep_what_they_were_given(memory):
    request = contextvars.ContextVar("request")
    async with open_shop(memory, replay := SlowReplay()) as shop:
        await shop.update(order())
        replay.shut()
        failed = asyncio.ensure_future(shop.transact(place, -1))
        assert await asyncio.to_thread(replay.is_reached.wait, HANG)
        event, later = order(), []
        for event.cents in 10, 100:
            request.set(event.cents)
            later += shop.update(event), shop.transact(lambda tx: request.get())
        assert not failed.done()
        replay.is_open.set()
        assert await asyncio.gather(*later) == [2, 10, 3, 100]
        assert isinstance(failed.exception(), ValueError)
        assert shop.state == Shop(3, {"ada": 111})


@in_a_loop
async def test_the_state_never_shows_what_is_being_rolled_back(backend):
    async with open_shop(backend()) as shop:
        first, failed = shop.transact(place, 1), shop.transact(place, 5, -1)
        assert shop.state == shop_after(1)
        await asyncio.gather(first, failed, return_exceptions=True)


@pytest.mark.parametrize("cause", ["refusal", "rollback", "verify"])
@in_a_loop
async def test_checking_the_state_and_updating_it_is_atomic_during_a_replay(memory, cause):
    async def first_order():
        if not shop.state.orders:
            await shop.update(order())

    async def replay():
        await {
            "refusal": lambda: shop.update(order(-1)),
            "rollback": lambda: shop.transact(place, -1),
            "verify": shop.verify,
        }[cause]()

    async with open_shop(memory, careful) as shop:
        await asyncio.gather(replay(), first_order(), first_order(), return_exceptions=True)
        assert shop.state == shop_after(1)


@in_a_loop
async def test_apply_can_read_the_state_while_other_updates_wait(memory):
    def apply(state, event):
        careful(state, event)
        seen.append(shop.state.orders)

    seen = []
    async with open_shop(memory, apply) as shop:
        await asyncio.gather(*(shop.update(order(cents)) for cents in (-1, 1, 1, 1)), return_exceptions=True)
    assert seen == [1, 2, 3]


@in_a_loop
async def test_an_observer_can_read_the_state_during_a_rollback(memory):
    class Gauge(wal.Observer):
        def committed(self, commit):
            seen.append(shop.state)

    seen = []
    async with open_shop(memory, observer=Gauge()) as shop:
        await asyncio.gather(shop.transact(place, 1), shop.transact(place, -1), return_exceptions=True)
    assert seen


@pytest.mark.parametrize("is_cancelled", [False, True])
@in_a_loop
async def test_closing_completes_the_calls_that_wait_for_a_rollback(memory, is_cancelled):
    shop = await open_shop(memory, replay := SlowReplay())
    await shop.update(order())
    replay.shut()
    calls = asyncio.gather(shop.transact(place, -1), shop.transact(place, 1), return_exceptions=True)
    closing = asyncio.ensure_future(shop.close())
    await asyncio.sleep(0)
    late = shop.transact(place, 1)
    if is_cancelled:
        closing.cancel()
    replay.is_open.set()
    assert (await calls)[1] == [2]
    with pytest.raises(wal.WALClosedError):
        await late
    await asyncio.wait([closing])
    await shop.close()
    assert stored(memory) == shop_after(2)


@in_a_loop
async def test_cancelling_ends_the_wait_and_not_the_transaction(memory):
    async with open_shop(memory) as shop:
        calls = [shop.transact(place, 1), shop.transact(place, -1), shop.transact(place, 1), shop.transact(place, 1)]
        tasks = [*map(asyncio.create_task, calls)]
        await asyncio.sleep(0)
        for task in tasks[:3]:
            task.cancel()
        assert await tasks[3] == [3]
    assert stored(memory) == shop_after(3)


def test_another_loop_can_close_a_machine_in_the_middle_of_a_rollback(memory):
    async def leave():
        await shop
        await shop.update(order())
        replay.shut()
        asyncio.create_task(shop.transact(place, -1)).cancel()

    shop = open_shop(memory, replay := SlowReplay())
    asyncio.run(leave())
    replay.is_open.set()
    asyncio.run(shop.close())
    assert stored(memory) == shop_after(1)


@in_a_loop
async def test_a_snapshot_that_overlaps_an_automatic_one_stores_no_refused_change(backend):
    with logged():
        async with open_shop(backend(), snapshot_every=1) as shop:
            with pytest.raises(ValueError):
                await shop.update(order(-1))
            updates = shop.update(order()), shop.update(order())  # the first starts an automatic snapshot
            await shop.snapshot()
            await asyncio.gather(*updates)
    assert stored(backend(), nothing) == shop_after(2)


@in_a_loop
async def test_a_snapshot_is_not_stored_before_its_events_are_durable():
    class Crash(wal.Observer):
        def saved_snapshot(self, snapshot):
            crashed.append(SimulatedDisk(disk.synced_files()))
            is_saved.set()

    disk, crashed, is_saved, path = SimulatedDisk(), [], threading.Event(), SimulatedDisk.top / "log"
    async with wal.aio.StateMachine(path, lambda n, _: n + 1, 0, snapshot_every=3, fs=disk, observer=Crash()) as total:
        updates = [total.update(b"") for _ in range(3)]
        assert is_saved.wait(HANG)  # the event loop is blocked, so only the snapshot can have synced the events
        await asyncio.gather(*updates)
    with wal.StateMachine(path, nothing, 0, fs=crashed[0]) as total:
        assert total.state == 3


@in_a_loop
async def test_updates_wait_for_verify_and_do_not_disturb_it(memory):
    async with open_shop(memory, careful, fs=GatedDisk(Gate())) as shop:

        async def work():
            for _ in range(20):
                await shop.transact(place, 1, 1)

        await asyncio.gather(work(), shop.verify(), work(), shop.verify())
        assert shop.state == shop_after(80)


@in_a_loop
async def test_a_failed_reload_names_the_file_that_it_cannot_read(memory):
    """The ``repr`` of an ``OSError`` omits its file."""
    async with open_shop(memory, replay := SlowReplay()) as shop:
        await shop.update(order())
        replay.error = OSError(errno.EIO, "Input/output error", "prices.csv")
        with pytest.raises(ValueError):
            await shop.transact(place, 1, -1)
        with pytest.raises(wal.WALFailedError, match=r"could not be reloaded.*Input/output error.*prices\.csv"):
            await shop.update(order())


@pytest.mark.parametrize("options", [{"registry": REGISTRY}, {"codec": Unnumbered(Payment), "state_codec": None}])
@in_a_loop
async def test_the_next_call_tries_a_failed_reload_again_and_waiting_calls_share_the_attempt(options):
    def apply(shop, event):
        if threading.current_thread() is not threading.main_thread():
            attempts.append(event)
            replay.enter()
        careless(shop, event)

    replay, attempts = Gate(), []
    async with wal.aio.StateMachine(wal.stores.MemoryStore(), apply, Shop(), **options) as shop:
        await shop.update(order())
        replay.error = wal.StoreUnavailableError("the connection was lost")
        with pytest.raises(ValueError):
            await shop.transact(place, 1, -1)

        replay.shut()
        calls = asyncio.gather(shop.update(order()), shop.transact(place, 1), shop.verify(), return_exceptions=True)
        await asyncio.sleep(0)  # starts verify
        assert await asyncio.to_thread(replay.is_reached.wait, HANG)
        with pytest.raises(wal.WALFailedError, match="could not be reloaded"):
            _ = shop.state  # without waiting for the attempt
        replay.is_open.set()
        assert [error.__cause__ for error in await calls] == [replay.error] * 3
        assert len(attempts) == 2

        replay.error, event = None, order()
        update = shop.update(event)
        event.cents = 100
        assert await update == 2
        assert shop.state == shop_after(2)


class Abort(BaseException):
    pass


@pytest.mark.parametrize("error", [asyncio.CancelledError, Abort, SystemExit])
@pytest.mark.parametrize("waits", [False, True])
@in_a_loop
async def test_any_exception_of_a_transaction_reaches_only_its_caller(memory, error, waits):
    def fail(tx):
        place(tx, 1)
        raise error

    async def caller():
        with pytest.raises(error):
            await shop.transact(fail)

    async def bystander():
        return shop.state.orders

    async with open_shop(memory) as shop:
        first = shop.verify() if waits else asyncio.sleep(0)
        assert await asyncio.gather(first, caller(), bystander()) == [None, None, 0]


@in_a_loop
async def test_reading_the_history_does_not_put_off_the_next_attempt_to_reload(memory):
    async with open_shop(memory, replay := SlowReplay(), background_snapshots=False) as shop:
        await shop.update(order())
        replay.error = wal.StoreUnavailableError("the connection was lost")
        with pytest.raises(ValueError):
            await shop.transact(place, -1)
        replay.error = None

        async def read():
            return [index async for index, _ in shop.events(1, 2)]

        async def update():
            return await shop.update(order())

        assert await asyncio.gather(read(), update()) == [[1], 2]
