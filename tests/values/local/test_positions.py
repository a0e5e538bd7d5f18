"""The position files of consumers."""

from __future__ import annotations

import asyncio
import os
import socket
from pathlib import Path
from typing import Any

import pytest

import wal
from support.damage import overwrite
from support.faults import FaultyFileSystem
from support.locks import holder_pattern
from support.logs import files_in
from support.processes import fork
from support.value_logs import fill, indexes
from wal._disk.files import File
from wal._segments.directory import directory
from wal._values.local.position import slowest_consumer


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


def test_what_is_before_damage_is_returned(path: Path) -> None:
    for _ in range(9):
        fill(path, 1)
    (segment,) = path.glob("*.wal")
    one_byte = bytes([1, 0, 0, 0, 1, 0, 0, 0])  # one value, of one byte
    at = segment.read_bytes().index(one_byte + b"7") + len(one_byte)
    overwrite(segment, at, b"?")
    with wal.consumer(path, "shipper") as events:
        for _ in range(2):
            assert indexes(events.poll()) == [1, 2, 3, 4, 5, 6]
        events.commit(6)
        for _ in range(2):
            with pytest.raises(wal.CorruptionError, match="run: wal salvage "):
                events.poll()

    async def read() -> None:
        found = []
        async with await wal.aio.open(path, "r") as log:
            with pytest.raises(wal.CorruptionError):
                async for value in log:
                    found.append(value)
        assert indexes(found) == [1, 2, 3, 4, 5, 6]

    asyncio.run(read())


def test_a_consumer_cannot_start_after_the_end(path: Path) -> None:
    fill(path, 10)
    with pytest.raises(wal.UnavailableError, match="there is no value 12 yet"):
        wal.consumer(path, "shipper", start=12)
    assert not files_in(path / "consumers")


def test_a_wrong_path_is_an_error(path: Path) -> None:
    with pytest.raises(wal.WALNotFoundError, match=r"there is no log .* pass missing_ok=True"):
        wal.consumer(path, "shipper")
    assert not path.exists()
    wal.consumer(path, "shipper", missing_ok=True).close()
    with pytest.raises(wal.WALNotFoundError):
        wal.consumer(path, "shipper")


def test_a_consumer_that_waits_for_a_log_does_not_read_a_queue(path: Path) -> None:
    with wal.consumer(path, "shipper", missing_ok=True) as events:
        assert events.poll(timeout_s=0) == []
        with wal.Queue(path) as queue:
            queue.put(b"job")
        with pytest.raises(wal.WALExistsError, match="this is a queue"):
            events.poll(timeout_s=0)


def test_a_consumer_does_not_touch_a_log_of_wal_create(path: Path) -> None:
    wal.WAL.create(path).close()
    before = sorted(path.iterdir())
    with pytest.raises(wal.WALExistsError, match=r"created by WAL\.create"):
        wal.consumer(path, "shipper")
    assert sorted(path.iterdir()) == before


def test_damage_to_any_byte_of_a_position_changes_nothing(path: Path) -> None:
    fill(path, 30)
    with wal.consumer(path, "shipper") as events:
        for _ in range(2):
            events.commit(events.poll(10)[-1][0])
    file = path / "consumers" / "shipper"
    content = file.read_bytes()
    found = set()
    for place, byte in enumerate(content):
        if byte or place % 4096 < 32:
            file.write_bytes(content[:place] + bytes([byte ^ 0x10]) + content[place + 1 :])
            needed = slowest_consumer(path)
            with wal.consumer(path, "shipper") as events:
                found.add(events.position)
                assert needed is not None and needed <= events.position + 1, "the log may have removed it"
    assert found == {20}
    file.write_bytes(bytes(len(content)))
    assert slowest_consumer(path) == 1, "if nobody knows what a consumer needs, everything is kept"
    with pytest.raises(wal.CorruptionError, match="both copies"):
        wal.consumer(path, "shipper")


def test_a_consumer_can_start_while_a_segment_is_purged(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(path) as log:
        log.append(b"one")
    list_segments = directory.list_segments

    def list_purged(*arguments: Any) -> Any:
        return [directory.SegmentName(0, 1 << 60), *list_segments(*arguments)]

    monkeypatch.setattr("wal._segments.directory.kinds.list_segments", list_purged)
    with wal.consumer(path, "shipper") as events:
        assert events.poll() == [(1, b"one")]


@pytest.mark.posix("fork")
def test_one_process_per_name(path: Path) -> None:
    fill(path, 3)
    with wal.consumer(path, "shipper") as events, wal.consumer(path, "other"):
        with pytest.raises(wal.WALLockedError, match=f"consumer 'shipper' is in use by {holder_pattern(os.getpid())}"):
            wal.consumer(path, "shipper")
        child = fork()
        if child == 0:
            status = 1
            try:
                with pytest.raises(wal.WALClosedError, match="opened by the parent"):
                    events.poll()
                with pytest.raises(wal.WALLockedError, match=f"in use by {holder_pattern(os.getppid())}"):
                    wal.consumer(path, "shipper")
                status = 0
            finally:
                os._exit(status)
        assert os.waitpid(child, 0)[1] == 0
        assert indexes(events.poll()) == [1, 2, 3]


@pytest.mark.posix("fork")
def test_a_forked_child_does_not_keep_the_lock_of_its_parent(path: Path) -> None:
    fill(path, 3)
    events = wal.consumer(path, "shipper")
    here, there = socket.socketpair()
    child = fork()
    if child == 0:
        here.close()
        there.send(b"started")
        there.recv(1)
        os._exit(0)
    here.recv(7)
    File.close(events._position._file)  # as if the parent had been killed: nothing is unlocked
    wal.consumer(path, "shipper").close()
    events.close()
    here.send(b"!")
    os.waitpid(child, 0)
    here.close()
    there.close()


def test_a_consumer_does_not_skip_the_start_of_another_log(path: Path) -> None:
    fill(path, 10)
    with wal.consumer(path, "shipper") as events:
        events.commit(events.poll()[-1][0])
    for file in path.iterdir():
        if file.is_file():
            file.unlink()
    with pytest.raises(wal.UnavailableError, match="read up to value 10, but the log ends before"):
        wal.consumer(path, "shipper")
    fill(path, 5)
    with pytest.raises(wal.UnavailableError, match="read up to value 10, but the log ends before"):
        wal.consumer(path, "shipper")
    with wal.open(path) as log:
        log.extend([b"new %d" % number for number in range(10)])
    with pytest.raises(wal.UnavailableError, match="has another value there"):
        wal.consumer(path, "shipper")
    wal.remove_consumer(path, "shipper")
    with wal.consumer(path, "shipper") as events:
        assert indexes(events.poll(5)) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("new", [0, 5, 10, 20])
def test_a_consumer_notices_that_its_log_was_replaced_while_it_is_open(path: Path, new: int) -> None:
    """There may be no log now, or one with fewer values, as many, or more."""
    fill(path, 10)
    with wal.consumer(path, "shipper") as events:
        events.commit(events.poll()[-1][0])
        path.rename(path.with_name("old"))
        if new:
            fill(path, new)
        for _ in range(2):
            with pytest.raises(wal.WALFailedError, match=r"was moved, replaced, or deleted .* reopen it"):
                events.poll(timeout_s=0)


def test_a_consumer_notices_that_its_log_was_deleted_while_it_has_more_to_read(path: Path) -> None:
    fill(path, 10)
    with wal.consumer(path, "shipper") as events:
        for _ in range(2):
            events.commit(events.poll(1)[-1][0])
        path.rename(path.with_name("old"))
        with pytest.raises(wal.WALFailedError, match="was moved, replaced, or deleted"):
            events.poll(1)


def test_the_log_keeps_what_the_slowest_consumer_needs(path: Path) -> None:
    fill(path, 10)
    assert slowest_consumer(path) is None
    with wal.consumer(path, "a", start=4), wal.consumer(path, "b", start=8):
        assert slowest_consumer(path) == 4
        with pytest.raises(wal.WALLockedError, match="Close it there first"):
            wal.remove_consumer(path, "a")
    wal.remove_consumer(path, "a")
    assert slowest_consumer(path) == 8
    with wal.consumer(path, "b") as events:
        for start, needed in (3, 3), ("newest", 11):
            events.seek(start)
            assert slowest_consumer(path) == needed
    wal.remove_consumer(path, "b")
    assert slowest_consumer(path) is None
    with pytest.raises(FileNotFoundError, match="has no consumer 'b'"):
        wal.remove_consumer(path, "b")


def test_a_full_log_has_room_as_soon_as_everything_is_committed(path: Path) -> None:
    with wal.open(path, keep=wal.Keep(consumed=True, bytes=1_000_000)) as log, wal.consumer(path, "hourly") as events:
        with pytest.raises(wal.LogFullError):
            for _ in range(100):
                log.append(bytes(50_000))
        events.commit(events.poll()[-1][0])
        log.append(bytes(50_000))


def test_a_directory_among_the_consumers_is_ignored(path: Path) -> None:
    fill(path, 3)
    (path / "consumers" / "backup").mkdir(parents=True)
    with wal.consumer(path, "shipper"):
        assert slowest_consumer(path) == 1


def test_a_poll_fails_with_the_right_error_while_another_thread_closes_the_consumer(path: Path) -> None:
    wal.open(path).close()
    events = wal.consumer(path, "shipper")

    class Closing:
        """The file, which another thread closes at this moment."""

        def close(self) -> None:
            file.close()
            with pytest.raises(wal.WALClosedError):
                events.poll()

    file, events._position._file = events._position._file, Closing()
    events.close()
    events._position._file = file


def test_no_file_is_open_after_a_close(path: Path) -> None:
    fs = FaultyFileSystem()
    fill(path, 1)
    fill(path, 1)
    with wal.Consumer[bytes](path, "shipper", None, "oldest", fs=fs) as events:
        assert indexes(events.poll(1)) == [1]
    assert not fs.open_descriptors


def test_a_consumer_leaves_no_position_in_a_queue(path: Path) -> None:
    wal.Queue(path).close()
    with pytest.raises(wal.WALExistsError, match="this is a queue"):
        wal.consumer(path, "shipper")
    assert slowest_consumer(path) is None
