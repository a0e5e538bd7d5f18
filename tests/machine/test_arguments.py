"""Swapping ``apply`` and the initial state is reported as such, before anything is created."""

import asyncio
import pickle
import subprocess
import sys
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


@pytest.mark.slow
def test_only_a_machine_without_a_state_codec_asks_for_msgspec(path):
    code = """
import sys
sys.modules["msgspec"] = None
import wal
with wal.StateMachine(sys.argv[1], lambda state, event: state + 1, 0, state_codec=wal.Pickle()) as machine:
    machine.update(b"count")
    machine.snapshot()
for cls in wal.StateMachine, wal.StateReader:
    try:
        cls(sys.argv[1], lambda state, event: state + 1, 0, version=0)
    except ModuleNotFoundError as error:
        print(error)
"""
    output = subprocess.check_output([sys.executable, "-c", code, path], text=True)
    assert output == "without state_codec=, a state machine needs msgspec: pip install msgspec\n" * 2
