"""``NEXT`` cannot be ordered against itself, since a saved entry keeps it."""

import operator
from dataclasses import dataclass

import pytest

import wal
from support.either_api import done, entered
from support.tasks import run
from wal import NEXT

ORDERINGS = pytest.mark.parametrize("compare", [operator.lt, operator.le, operator.gt, operator.ge])


@dataclass
class Add(wal.JSONRecord, wal.LogEntry):
    amount: int
    index: int = NEXT


@ORDERINGS
def test_next_is_not_ordered_against_itself(compare):
    with pytest.raises(TypeError, match="Use the indexes that save returns"):
        compare(NEXT, NEXT)


@ORDERINGS
def test_next_is_ordered_against_other_numbers(compare):
    for other in 0, 7, 2.5, float("inf"), 2**64 - 1, 2**64:
        assert compare(NEXT, other) is compare(2**64 - 1, other)
        assert compare(other, NEXT) is compare(other, 2**64 - 1)


def test_entries_with_next_are_still_equal_and_hashable():
    assert Add(1) == Add(1) and {NEXT} == {2**64 - 1}


@pytest.mark.parametrize("api", [wal, wal.aio], ids=["blocking", "asyncio"])
def test_a_guard_on_the_index_skips_no_saved_entry_silently(backend, api):
    async def main():
        storage, _ = await done(api.open_storage(backend(), registry=wal.RecordRegistry(entry=Add)))
        async with entered(storage):
            entries, applied = [Add(1), Add(2)], 0
            with pytest.raises(TypeError, match=r"pass wal\.NEXT itself"):
                wal.CommitState(max(entry.index for entry in entries))
            indexes = await done(storage.save(wal.CommitState(NEXT), entries))
            with pytest.raises(TypeError, match="Use the indexes that save returns"):
                for entry in entries:
                    if entry.index > applied:
                        applied = entry.index
            assert (list(indexes), storage.state.committed) == ([1, 2], 2)

    run(main)
