"""Swapping ``apply`` and the initial state is reported as such, before anything is created."""

import asyncio
import pickle
from dataclasses import dataclass
from functools import partial

import pytest

import wal


def add(total, amount):
    return total + amount


@dataclass
class Total:
    """A state that happens to be callable."""

    amount: int = 0

    def __call__(self):
        return self.amount


@pytest.mark.parametrize("options", [{}, {"registry": wal.RecordRegistry()}, {"state_codec": pickle}])
@pytest.mark.parametrize("apply", [add, partial(add), Total()], ids=["function", "partial", "object"])
def test_swapped_arguments_name_the_order(path, apply, options):
    with pytest.raises(wal.RecordTypeError, match=r"\(path, apply, initial\).* dict for apply"):
        wal.StateMachine(path, {}, apply, **options)
    assert not path.exists()


@pytest.mark.parametrize("initial", [None, Total(), Total])
def test_a_swapped_state_may_be_none_or_callable(path, initial):
    with pytest.raises(wal.RecordTypeError, match=r"\(path, apply, initial\).* function for initial"):
        wal.StateMachine(path, initial, add)


def test_swapped_arguments_name_the_order_in_asyncio_and_in_a_store():
    async def main():
        await wal.aio.StateMachine(wal.stores.MemoryStore(), 0, add)

    with pytest.raises(wal.RecordTypeError, match=r"\(path, apply, initial\)"):
        asyncio.run(main())


def test_a_callable_state_can_be_read_without_apply(path):
    with wal.StateMachine(path, lambda total, data: Total(total.amount + len(data)), Total()) as machine:
        machine.update(b"five!")
        machine.snapshot()
    with wal.StateMachine(path, None, Total()) as machine:
        assert machine.state == Total(5)
