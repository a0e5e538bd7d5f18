"""A copy in a store keeps the time of each value, although one object holds many."""

import json
import time
from datetime import UTC, datetime
from unittest import mock

import pytest

import wal
from support import commands
from support.either_api import done, entered
from support.tasks import run
from wal._backup.copy import copy_from_store
from wal._backup.copy_to_store import copy_to_store
from wal._remote.objects import LogObjects
from wal._segments.format.value_batch import Batch, pack, pack_joined, unpack, unpack_joined
from wal.stores import MemoryStore

DAY = 86_400
BOTH_APIS = pytest.mark.parametrize("api", [wal, wal.aio], ids=["blocking", "asyncio"])


def fill(path, ages, per_save=1):
    """Write a log with one save for each age in seconds, and return the time of each."""
    times = [int(time.time()) - age for age in ages]
    with wal.open(path, sync=False) as log:
        for number, moment in enumerate(times):
            with mock.patch("time.time_ns", return_value=moment * 10**9):
                log.extend([b"value %d" % number] * per_save)
    return times


def copied(path):
    copy_to_store(path, store := MemoryStore())
    return store


@pytest.mark.one_quick_case
@BOTH_APIS
@pytest.mark.parametrize("per_save", [1, 3])
def test_index_at_gives_the_same_answers_in_a_store_and_in_a_copy_of_that(memory, api, per_save):
    async def check(place):
        async with entered(api.open(place, "r")) as log:
            for moment in {each + shift for each in times for shift in (-1, 0, 1)}:
                expected = 1 + per_save * sum(each < moment for each in times)
                assert await done(log.index_at(datetime.fromtimestamp(moment, UTC))) == expected

    times = fill(memory / "log", [9 * DAY, *range(DAY + 40, DAY, -2), 60, 58, 0], per_save)
    copy_from_store(store := copied(memory / "log"), memory / "back")
    for place in store, memory / "back":
        run(lambda place=place: check(place))
        with wal.open(place, "r") as log, wal.open(memory / "log", "r") as original:
            assert [*log] == [*original]


@BOTH_APIS
def test_retention_removes_the_values_that_had_expired_and_no_others(path, api):
    async def append():
        async with entered(api.open(store, keep=wal.Keep(seconds=30 * DAY))) as log:
            await done(log.append(b"new"))

    fill(path, [days * DAY - 3600 for days in range(100, 0, -1)])
    store = copied(path)
    run(append)
    with wal.open(store, "r") as log:
        assert 71 - 30 // 8 - 1 <= log.first_index <= 71


def test_dump_shows_the_time_of_each_value_from_the_middle_of_an_object_on(memory):
    def rows(place):
        lines = commands.run("dump", place, "--from", "4", "--json")[1].splitlines()
        return [(row["index"], row["time"]) for row in map(json.loads, lines)]

    fill(memory / "log", range(DAY + 5, DAY, -1), per_save=2)
    assert commands.run("copy", memory / "log", url := (memory / "store").as_uri())[0] == 0
    assert len(found := rows(url)) == 7 and found == rows(memory / "log")


def test_many_saves_share_few_objects(path):
    fill(path, range(DAY + 1000, DAY, -1))
    assert len(LogObjects(copied(path)).numbers(1)) < 10


def test_the_times_count_towards_the_size_of_an_object(path, monkeypatch):
    monkeypatch.setattr("wal._backup.copy_to_store.ENOUGH_BYTES", 1000)
    fill(path, range(DAY + 300, DAY, -1))
    assert max(len(found.records) for found in LogObjects(copied(path)).objects(1)) < 1050


def test_a_date_in_the_future_does_not_keep_later_values(path):
    fill(path, [-1000 * DAY, 0])
    store, tomorrow = copied(path), time.time() + DAY
    with mock.patch("wal._values.expiry.ExpiryClock.cutoff", return_value=tomorrow):
        with wal.open(store, keep=wal.Keep(seconds=60)) as log:
            assert log.first_index == 3


def test_values_from_before_a_jump_of_the_clock_do_not_expire_in_the_copy(path):
    keep, wall, wall_ns = wal.Keep(seconds=3600), time.time, time.time_ns
    with mock.patch.multiple(time, time=lambda: wall() - 365 * DAY, time_ns=lambda: wall_ns() - 365 * DAY * 10**9):
        with wal.open(path, keep=keep) as log:
            log.append(b"before the clock was set")
    with wal.open(path, keep=keep) as log:
        log.append(b"after")
    with wal.open(copied(path), keep=keep) as log:
        log.append(b"in the store")
        assert log.first_index == 1


@pytest.mark.parametrize("last", [b"c", b"longer", bytes(200)])
def test_the_times_follow_an_ordinary_batch_which_earlier_releases_read(last):
    parts = [Batch(7, 1, 1000, [b"a", b"b"]), Batch(7, 3, 2000, [last])]
    plain, joined = pack(7, 1, 2000, [b"a", b"b", last]), pack_joined(7, parts)
    assert joined == plain + bytes.fromhex("02000000 e803000000000000 01000000 d007000000000000")
    assert unpack_joined(joined) == parts
    assert unpack_joined(plain) == [unpack(joined)] == [Batch(7, 1, 2000, [b"a", b"b", last])]
