"""Slices and ``index_at``."""

import itertools
import random
import time
from datetime import UTC, datetime, timedelta

import pytest

import wal.aio
from support.tasks import run


@pytest.mark.parametrize("trimmed", [0, 4])
@pytest.mark.slow(everywhere=True)
def test_slices_agree_with_a_list(backend, trimmed):
    with wal.open(backend(), codec=wal.JSON(int)) as log:
        assert log[:] == log[-10:] == log[1:] == log[::-1] == []
        log.extend(range(1, trimmed + 1))
        first = log.trim(trimmed + 1)
        values = list(range(first, first + 7))
        for start in 0, 3, 6:
            log.extend(values[start : start + 3])
        bounds = [None, -100, -8, -7, -3, -1, 0, 2, 6, 7, 100]
        for start, stop, step in itertools.product(bounds, bounds, [None, 2, -1, -3, 5000]):
            low, high = (bound if bound is None or bound < 0 else first + bound for bound in (start, stop))
            assert log[low:high:step] == values[start:stop:step], (low, high, step)


def test_a_slice_does_not_hide_that_its_start_is_missing(backend):
    with wal.open(backend()) as log:
        log.extend([b"a", b"b"])
        with pytest.raises(wal.UnavailableError, match="Indexes start at 1"):
            log[0:2]
        log.trim(3)
        log.append(b"c")
        with pytest.raises(wal.CompactedError):
            log[2:]
        with pytest.raises(TypeError):
            log["a":]


@pytest.mark.slow
def test_index_at_agrees_with_a_scan_across_trims_and_reopens(backend, monkeypatch):
    rng, start, now_us, times = random.Random(1), datetime(2020, 1, 1, tzinfo=UTC), 0, {}
    monkeypatch.setattr(time, "time_ns", lambda: int(start.timestamp()) * 10**9 + now_us * 1000)
    for _ in range(20):
        with wal.Log(backend(), None, segment_bytes=4096) as log, wal.open(backend(), "r") as reader:
            for _ in range(rng.randrange(4)):
                now_us += rng.randrange(3)
                times |= dict.fromkeys(log.extend([bytes(900)] * rng.randrange(1, 4)), now_us)
            first = log.trim(min(log.first_index + rng.randrange(5), log.last_index + 1))
            for us in range(-1, now_us + 2):
                wanted = min((i for i in times if i >= first and times[i] >= us), default=len(times) + 1)
                moment = start + timedelta(microseconds=us)
                assert log.index_at(moment) == reader.index_at(moment) == wanted


def test_lookups_in_asyncio(any_backend):
    async def main():
        async with wal.aio.open(any_backend()) as log, wal.aio.open(any_backend(), "r") as reader:
            assert await reader.index_at(datetime.now()) == 1
            await log.extend([b"a", b"b", b"c"])
            assert [await reader.index_at(moment) for moment in (datetime.min, "2001-01-01", datetime.max)] == [1, 1, 4]
            assert await reader[-2:] == await log[2:4] == [b"b", b"c"]

    run(main)
