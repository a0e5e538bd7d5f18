"""Snapshots leave nothing behind in memory."""

import gc
import sys

import pydantic
import pytest

import wal


class Order(pydantic.BaseModel):
    item: str
    paid: bool = False


class Shop(pydantic.BaseModel, cache_strings=False):
    """Otherwise pydantic would slowly fill its own table of 16,384 strings, which is no leak."""

    orders: dict[str, Order] = {}


def replace_orders(shop, day):
    shop.orders = {f"{day}-{number}": Order(item="tea") for number in range(50)}


@pytest.mark.slow(everywhere=True)
def test_memory_is_flat_over_100_snapshots_of_a_model_whose_keys_change(memory):
    def blocks_after(days):
        for day in days:
            shop.update(day)
        gc.collect()
        # The interpreter caches thousands of attribute names, and ``io`` makes a new string for some at each ``open``.
        (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
        return sys.getallocatedblocks()

    with wal.StateMachine(memory, replace_orders, Shop(), codec=wal.JSON(int), snapshot_every=1) as shop:
        before, after = blocks_after(range(10)), blocks_after(range(10, 110))
    assert wal.Snapshotter(memory).indexes() == [110, 109]
    assert after - before < 1000  # 5,000 keys have come and gone
