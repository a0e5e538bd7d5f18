"""The user's code runs in a thread only on request, and a transaction can be used from the user's threads."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.logs import HANG
from support.shops import Gate, careless, order, place, shop_after

# ------------------------------------------------------------------------------------ threads in a transaction


def test_updates_from_a_thread_pool_get_their_own_indexes_and_are_all_logged(shops):
    def apply(shop, event):
        time.sleep(0)  # lets another thread run
        careless(shop, event)

    def spread(tx):
        with ThreadPoolExecutor(4) as pool:
            return sorted(pool.map(lambda _: tx.update(order()), range(200)))

    with shops(apply) as shop:
        assert shop.transact(spread) == [*range(1, 201)]
    assert shops.stored() == shop_after(200)


@pytest.mark.parametrize("cents", [1, -1])
@pytest.mark.parametrize("raises", [False, True])
def test_a_transaction_ends_only_after_the_update_that_a_thread_is_making(shops, cents, raises):
    def apply(shop, event):
        gate.enter()
        careless(shop, event)

    def leave_early(tx):
        updates.append(pool.submit(tx.update, order(cents)))
        assert gate.is_reached.wait(HANG)
        pool.submit(gate.is_open.set)
        if raises:
            raise ValueError("the function fails")

    gate, updates = Gate(), []
    gate.shut()
    with shops(apply) as shop, ThreadPoolExecutor(2) as pool:
        if raises or cents < 0:
            with pytest.raises(ValueError):
                shop.transact(leave_early)
        else:
            shop.transact(leave_early)
            assert updates[0].result() == 1
        expected = shop_after(0 if raises or cents < 0 else 1)
        assert shop.transact(lambda tx: tx.state == expected)
    assert shops.stored() == expected


def test_a_thread_that_comes_too_late_is_refused(shops):
    with shops() as shop, ThreadPoolExecutor(1) as pool:
        tx = shop.transact(lambda tx: (place(tx, 1), tx)[1])
        for call in lambda: tx.update(order()), lambda: tx.state:
            with pytest.raises(RuntimeError, match="has ended"):
                pool.submit(call).result()
    assert shops.stored() == shop_after(1)
