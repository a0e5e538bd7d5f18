"""``NEXT`` is no key, and cannot be ordered against itself: it stands for many different indexes."""

import operator
from dataclasses import dataclass, field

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
    with pytest.raises(TypeError, match="Save the entry first"):
        compare(NEXT, NEXT)


@ORDERINGS
def test_next_is_ordered_against_other_numbers(compare):
    for other in 0, 7, 2.5, float("inf"), 2**64 - 1, 2**64:
        assert compare(NEXT, other) is compare(2**64 - 1, other)
        assert compare(other, NEXT) is compare(other, 2**64 - 1)


def test_entries_with_next_are_equal_but_next_is_no_key():
    assert Add(1) == Add(1)
    with pytest.raises(TypeError, match="Save the entry first"):
        _ = {entry.index: entry for entry in (Add(1), Add(2))}


def test_a_frozen_entry_stays_in_a_set_once_its_index_is_left_out_as_advised(path):
    @dataclass(frozen=True)
    class Frozen(wal.JSONRecord, wal.LogEntry):
        amount: int
        index: int = NEXT

    @dataclass(frozen=True)
    class Advised(wal.JSONRecord, wal.LogEntry):
        amount: int
        index: int = field(default=wal.NEXT, compare=False)

    with pytest.raises(TypeError, match=r"field\(default=wal\.NEXT, compare=False\)"):
        _ = {Frozen(1)}
    seen = {entry := Advised(1)}
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Advised)) as log:
        log.save(None, [entry])
    assert entry.index == 1 and entry in seen and Advised(1) in seen


@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.parametrize("api", [wal, wal.aio], ids=["blocking", "asyncio"])
def test_a_guard_on_the_index_skips_no_saved_entry_silently(backend, api, replace):
    def guarded(entries):
        applied = 0
        for entry in entries:
            if entry.index > applied:
                applied = entry.index
                yield entry

    async def main():
        storage, _ = await done(api.open_storage(backend(), registry=wal.RecordRegistry(entry=Add), replace=replace))
        async with entered(storage):
            entries = [Add(1), Add(2)]
            with pytest.raises(TypeError, match=r"pass wal\.NEXT itself"):
                wal.CommitState(max(entry.index for entry in entries))
            indexes = await done(storage.save(wal.CommitState(NEXT), entries))
            if replace:
                with pytest.raises(TypeError, match=r"replace=True.*what save returns"):
                    list(guarded(entries))
            else:
                assert list(guarded(entries)) == entries
            assert (list(indexes), storage.state.committed) == ([1, 2], 2)

    run(main)
