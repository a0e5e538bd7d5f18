"""A value log's ``follow`` raises if the log was replaced, and never if it is healthy."""

import asyncio
import subprocess
import sys
import threading
from collections import Counter
from contextlib import ExitStack
from random import Random

import pytest

import wal
from support.backups import back_up
from support.either_api import done, entered
from support.failing_store import FailingStore
from support.logs import HANG
from support.tasks import run as run_in_loop
from wal._disk.files import File
from wal._remote.values import StoredCursor

pytestmark = pytest.mark.posix("deleting an open file")

REPLACED = r"replaced, or has lost saves.*start a new follower"
SMALL_SEGMENTS = wal.Keep(bytes=4_000_000)
LARGE = 300_000


def write(backend, letters):
    """Open the log, and append each letter. A "+" fills a segment, and a digit trims the values before that index."""
    with wal.open(backend(), keep=SMALL_SEGMENTS) as log:
        for letter in letters:
            if letter.isdigit():
                log.trim(int(letter))
            else:
                log.append(letter.encode() * (LARGE if letter == "+" else 1))


def text(pairs):
    return "".join(chr(value[0]) for _, value in pairs)


REPLACEMENTS = {
    "new and shorter": ("", "ab", "X"),
    "new and as long": ("", "ab", "XY"),
    "new with the same last value": ("", "ab", "XbZ"),
    "new with fewer segments": ("", "a+b+c", "X"),
    "restored": ("a", "bc", ""),
    "restored and longer": ("a", "bc", "XYZ"),
    "restored and trimmed into what was read": ("a", "bcd", "+XYZ3"),
    "restored and trimmed up to the next value": ("a", "bc", "X+Z4"),
    "restored and trimmed up to the next value, two segments on": ("a", "bc", "++Z4"),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("kept", "lost", "new"), REPLACEMENTS.values(), ids=REPLACEMENTS)
@pytest.mark.parametrize("in_asyncio", [False, True])
def test_a_follow_of_a_replaced_log_raises(any_backend, tmp_path, kept, lost, new, in_asyncio):
    def replace():
        restore()
        if new:
            write(any_backend, new)

    async def follow():
        async with wal.aio.open(any_backend(), "r") as reader, reader.follow(timeout_s=0) as follower:
            assert text([await anext(follower) for _ in kept + lost]) == kept + lost
            replace()
            with pytest.raises(wal.CorruptionError, match=REPLACED):
                await anext(follower)

    if kept:
        write(any_backend, kept)
    restore = back_up(any_backend, tmp_path)
    write(any_backend, lost)
    if in_asyncio:
        run_in_loop(follow)
    with wal.open(any_backend(), "r") as reader:
        if not in_asyncio:
            follower = reader.follow(timeout_s=0)
            assert text(next(follower) for _ in kept + lost) == kept + lost
            replace()
            with pytest.raises(wal.CorruptionError, match=REPLACED):
                next(follower)
        assert [*reader.follow(timeout_s=0)] == [*reader]


def test_a_follow_that_started_at_the_end_notices_a_replacement(any_backend, tmp_path):
    async def follow():
        async with wal.aio.open(any_backend(), "r") as reader, reader.follow(3, timeout_s=0) as follower:
            assert not [pair async for pair in follower]
            restore()
            write(any_backend, "XYZ")
            with pytest.raises(wal.CorruptionError, match=REPLACED):
                await anext(follower)

    restore = back_up(any_backend, tmp_path)
    write(any_backend, "ab")
    run_in_loop(follow)


@pytest.mark.parametrize("any_backend", ["local"], indirect=True)
@pytest.mark.parametrize(("kept", "lost", "new"), REPLACEMENTS.values(), ids=REPLACEMENTS)
def test_a_follow_from_the_end_of_a_directory_notices_each_replacement(any_backend, tmp_path, kept, lost, new):
    async def follow():
        async with wal.aio.open(any_backend(), "r") as reader, reader.follow(end, timeout_s=0) as follower:
            assert not [pair async for pair in follower]
            restore()
            if new:
                write(any_backend, new)
            with pytest.raises(wal.CorruptionError, match=REPLACED):
                await anext(follower)

    if kept:
        write(any_backend, kept)
    restore, end = back_up(any_backend, tmp_path), len(kept + lost) + 1
    write(any_backend, lost)
    run_in_loop(follow)


def test_a_follow_that_starts_at_the_end_does_not_read_the_last_value(memory, monkeypatch):
    def read(file, offset, length):
        sizes.append(len(data := real_read(file, offset, length)))
        return data

    async def follow():
        async with wal.aio.open(memory, "r") as reader, reader.follow(2, timeout_s=0) as follower:
            assert not [pair async for pair in follower]
            log.append(b"next")
            assert await anext(follower) == (2, b"next")

    real_read, sizes = File.read, []
    with wal.open(memory) as log:
        log.append(bytes(LARGE))
        monkeypatch.setattr(File, "read", read)
        assert not [*log.follow(2, timeout_s=0)]
        run_in_loop(follow)
    assert 0 < sum(sizes) < LARGE / 2


def test_a_step_that_is_cancelled_during_the_last_check_does_not_start_it_again(monkeypatch):
    def check_history(cursor):
        checks.append(cursor)
        started.set()
        assert resume.wait(HANG)
        raise wal.CorruptionError(cursor.path, 0, "replaced")

    async def follow():
        async with wal.aio.open(store, "r") as reader, reader.follow(timeout_s=0) as follower:
            await anext(follower)
            monkeypatch.setattr(StoredCursor, "check_history", check_history)
            step = asyncio.ensure_future(anext(follower))
            assert await asyncio.to_thread(started.wait, HANG)
            step.cancel()
            await asyncio.wait([step])
            resume.set()
            with pytest.raises(wal.CorruptionError, match="replaced"):
                await anext(follower)

    started, resume, checks = threading.Event(), threading.Event(), []
    with wal.open(store := FailingStore()) as log:
        log.append(b"value")
    run_in_loop(follow)
    assert len(checks) == 1


def test_a_waiting_follow_notices_a_shorter_log(backend, tmp_path, monkeypatch):
    monkeypatch.setattr("wal._remote.values.cursor.LIST_S", 0.01)
    write(backend, "a")
    restore = back_up(backend, tmp_path)
    write(backend, "b")
    with wal.open(backend(), "r") as reader:
        follower = reader.follow(timeout_s=HANG)
        assert text([next(follower), next(follower)]) == "ab"
        restore()
        with pytest.raises(wal.CorruptionError, match=REPLACED):
            next(follower)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("seed", range(2))
def test_trims_retention_and_other_writers_raise_no_alarm(any_backend, monkeypatch, seed):
    def open_log():
        options = {"sync": random.random() < 0.5} if any_backend.is_local else {}
        return stack.enter_context(wal.open(any_backend(), keep=SMALL_SEGMENTS, **options))

    monkeypatch.setattr("wal._remote.values.cursor.LIST_S", 0.01)  # an overtaken follower would wait for a listing
    random = Random(seed)
    with ExitStack() as stack:
        log, reader = open_log(), stack.enter_context(wal.open(any_backend(), "r"))
        followers = {share: (reader.follow(1, timeout_s=HANG), 1) for share in (1, 0.4)}  # of the steps that it sees
        for _ in range(30):
            last = log.append(bytes(random.choice([1, LARGE])))
            for share, (follower, start) in followers.items():
                if random.random() < share:
                    if start < log.first_index:
                        with pytest.raises(wal.CompactedError):
                            next(follower)
                        follower = reader.follow(start := log.first_index, timeout_s=HANG)
                    assert [next(follower)[0] for _ in range(start, last + 1)] == [*range(start, last + 1)]
                    followers[share] = follower, last + 1
            match random.randrange(5):
                case 0 | 1:
                    log.trim(last + random.choice([0, 1]))
                case 2:
                    log.close()
                    log = open_log()
                case 3:
                    log = open_log()  # a takeover, or a second writer in a directory


ENDLESS_WRITER = """
import sys, wal
log = wal.open(sys.argv[1], keep=wal.Keep(bytes=4_000_000), sync=sys.argv[2] != "unsynced")
while True:
    log.append(bytes(30_000))
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["synced", "unsynced", "store"])
def test_killed_writers_raise_no_alarm(memory, monkeypatch, kind):
    monkeypatch.setattr("wal._remote.values.cursor.LIST_S", 0)  # only a listing shows that a trim has overtaken it
    location = (memory / "log").as_uri() if kind == "store" else str(memory / "log")
    wal.open(location).close()
    with wal.open(location, "r") as reader:
        follower = reader.follow(timeout_s=HANG)
        for _ in range(4):
            with subprocess.Popen([sys.executable, "-c", ENDLESS_WRITER, location, kind]) as writer:
                try:
                    end = reader.last_index + 100
                    while True:
                        try:
                            if next(follower)[0] >= end:
                                break
                        except wal.CompactedError:
                            follower = reader.follow(timeout_s=HANG)
                finally:
                    writer.kill()


@pytest.mark.parametrize("in_asyncio", [False, True])
def test_an_empty_follow_asks_the_store_for_the_last_object_only_once(in_asyncio):
    async def follow():
        async with wal.aio.open(store, "r") as reader:
            requests.clear()
            assert not [pair async for pair in reader.follow(2, timeout_s=0)]

    with wal.open(store := FailingStore()) as log, wal.open(store, "r") as reader:
        log.append(b"value")
        requests = Counter()
        store.before = lambda request, number: requests.update([(request, number)])
        if in_asyncio:
            run_in_loop(follow)
        else:
            assert not [*reader.follow(2, timeout_s=0)]
        assert requests["read", 2] == 1


@pytest.mark.parametrize("empty_segments", [1, 3])
@pytest.mark.parametrize("in_asyncio", [False, True])
def test_a_follow_goes_on_past_empty_segments_that_were_trimmed(path, empty_segments, in_asyncio):
    async def follow():
        async with entered((wal.aio if in_asyncio else wal).open(path, "r")) as reader:
            follower, step = reader.follow(200, timeout_s=0), anext if in_asyncio else next
            await done(step(follower))
            for _ in range(empty_segments):
                (path / "tail").unlink()  # the next writer then starts a segment
                wal.open(path).close()
            with wal.open(path) as log:
                log.append(b"second")
                assert log.trim(before=201) == 201
            assert await done(step(follower)) == (201, b"second")

    with wal.open(path) as log:
        log.extend([b"first"] * 200)
    run_in_loop(follow)
