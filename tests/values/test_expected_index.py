"""Conditional appends."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import wal.aio
from support.tasks import run
from wal.stores import MemoryStore


def test_a_mismatch_changes_nothing(any_backend):
    with wal.open(any_backend()) as log:
        assert log.append(b"a", expected_index=1) == 1
        for wrong in 0, 1, 3, -1:
            for values in [b"x"], []:
                with pytest.raises(wal.IndexOrderError) as error:
                    log.extend(values, expected_index=wrong)
                assert (error.value.found, error.value.expected) == (wrong, 2)
        assert log.extend([], expected_index=2) == range(2, 2)
        log.submit([b"b"])
        assert log.extend([b"c", b"d"], expected_index=3) == range(3, 5)
        assert log.append(b"e") == 5
        assert b"".join(log[:]) == b"abcde"


def test_competing_writers_lose_no_update(memory):
    def increment(log):
        for _ in range(50):
            log.append(b"unconditional")
            with suppress(wal.IndexOrderError):
                index = log.last_index + 1
                won.append(log.append(b"%d" % index, expected_index=index))

    won = []
    with wal.open(memory) as first, wal.open(memory) as second, ThreadPoolExecutor(4) as pool:
        second.append(b"unconditional")
        with pytest.raises(wal.IndexOrderError):
            first.append(b"stale", expected_index=1)
        won.append(first.append(b"2", expected_index=2))
        list(pool.map(increment, [first, second] * 2))
        assert {index: int(value) for index, value in first if value.isdigit()} == {index: index for index in won}
        assert len(first) == 201 + len(won)


@pytest.mark.parametrize("values, index", [([b"x"], 1), ([b"x"], 2), ([], 1)])
def test_a_fenced_writer_does_not_answer_from_its_stale_index(values, index):
    store = MemoryStore()
    with wal.open(store) as old, wal.open(store) as new:
        new.append(b"a")
        with pytest.raises(wal.FencedError):
            old.extend(values, expected_index=index)


def test_a_mismatch_fails_only_its_own_task(backend):
    async def main():
        async with wal.aio.open(backend()) as log:
            results = await asyncio.gather(
                log.append(b"a"),
                log.append(b"b", expected_index=2),
                log.append(b"x", expected_index=2),
                log.extend([b"c", b"d"], expected_index=3),
                log.append(b"e"),
                return_exceptions=True,
            )
            assert isinstance(results.pop(2), wal.IndexOrderError)
            assert results == [1, 2, range(3, 5), 5]
            assert b"".join(await log[:]) == b"abcde"

    run(main)
