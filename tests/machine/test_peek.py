"""``peek`` is isolated like a transaction, but does not wait for the disk."""

import errno
from concurrent.futures import ThreadPoolExecutor

import pytest

import wal
from support.logs import HANG
from support.shops import Gate, Shops, order, place
from support.waiting import wait_until


@pytest.fixture(params=[("records", "directory"), ("values", "directory"), ("records", "store")], ids="-".join)
def shops(request, memory):
    return Shops("blocking", *request.param, memory / "log")


def orders(shop):
    return shop.orders


def test_peek_passes_its_arguments_and_writes_nothing(shops):
    with shops() as shop:
        shop.update(order(5))
        writes = shops.gate.passed
        assert shop.peek(lambda state, name, function: function(state.balances[name]), "ada", function=str) == "5"
        with pytest.raises(KeyError):
            shop.peek(lambda state: state.balances["bob"])
        assert (shop.peek(orders), shops.gate.passed, shops.applied) == (1, writes, 1)


def test_peek_returns_while_a_sync_is_blocked(shops):
    with shops() as shop, ThreadPoolExecutor() as pool:
        shops.gate.shut()
        placing = pool.submit(shop.transact, place, 1, 1)
        assert shops.gate.is_reached.wait(HANG)
        assert shop.peek(orders) == 2
        assert not placing.done()
        shops.gate.is_open.set()
        assert placing.result() == [1, 2]


@pytest.mark.parametrize(("second", "expected"), [(1, 2), (-1, 0)])
def test_peek_sees_neither_half_a_transaction_nor_one_that_is_rolled_back(shops, second, expected):
    def pause_halfway(tx):
        tx.update(order())
        halfway.enter()
        tx.update(order(second))

    halfway = Gate()
    halfway.shut()
    with shops() as shop, ThreadPoolExecutor() as pool:
        pool.submit(shop.transact, pause_halfway)
        assert halfway.is_reached.wait(HANG)
        peeking = pool.submit(shop.peek, orders)
        wait_until(lambda: peeking.done() or len(shop._calls.threads_in_call) == 2)
        halfway.is_open.set()
        assert peeking.result() == expected


def test_peek_first_rolls_back_an_interrupted_transaction(shops):
    def interrupted(tx):
        tx.update(order())
        raise KeyboardInterrupt

    with shops() as shop:
        with pytest.raises(KeyboardInterrupt):
            shop.transact(interrupted)
        assert shop.peek(orders) == 0


def test_peek_raises_after_a_failed_sync_and_after_closing(shops):
    with shops() as shop:
        shops.gate.error = OSError(errno.EIO, "the disk has failed")
        with pytest.raises(wal.WALFailedError):
            shop.update(order())
        with pytest.raises(wal.WALFailedError):
            shop.peek(orders)
    with pytest.raises(wal.WALClosedError):
        shop.peek(orders)


def test_an_error_about_the_function_gives_no_advice_for_transactions(shops):
    async def later(state):
        pass

    with shops() as shop:
        for mistake in "ada", later, lambda state: later(state):
            with pytest.raises(TypeError, match="peek") as raised:
                shop.peek(mistake)
            assert "the transaction" not in str(raised.value) and "update()" not in str(raised.value)


def test_the_function_follows_the_rules_of_a_transaction(shops):
    async def later(state):
        pass

    def lazy(state):
        yield state

    with shops() as shop:
        for function in later, lazy, lambda state: later(state):
            with pytest.raises(TypeError, match="ordinary function"):
                shop.peek(function)
        with pytest.raises(TypeError, match=r"peek\(\) takes a function"):
            shop.peek("ada")
        with pytest.raises(RuntimeError, match="peek"):
            shop.peek(lambda state: shop.update(order()))
        with pytest.raises(RuntimeError, match="the transaction"):
            shop.transact(lambda tx: shop.peek(orders))
        assert shop.update(order()) == 1
