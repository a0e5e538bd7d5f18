"""``wal.open``: behavior that every backend shares."""

from __future__ import annotations

import gc
import itertools
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import wal
from support.logs import HANG
from support.value_logs import values
from wal._remote.stores.memory import MemorySeries


def test_values_are_read_back_after_reopening(any_backend) -> None:
    with pytest.raises(wal.WALNotFoundError):
        wal.open(any_backend(), "r")
    assert not wal.exists(any_backend())
    with wal.open(any_backend()) as log:
        assert wal.exists(any_backend())
        assert (log.first_index, log.last_index, len(log)) == (1, 0, 0)
        assert log.append(b"a book") == 1
        assert log.extend([b"a lamp", b"", b"a chair"]) == range(2, 5)
        assert log.extend([]) == range(5, 5)
    with wal.open(any_backend()) as log, wal.open(any_backend(), "r") as reader:
        assert log.append(b"more") == 5
        for same in (log, reader):
            assert list(same) == [(1, b"a book"), (2, b"a lamp"), (3, b""), (4, b"a chair"), (5, b"more")]
            assert (same.first_index, same.last_index, len(same)) == (1, 5, 5)
            assert (same[1], same[-1], same[-5]) == (b"a book", b"more", b"a book")
            assert list(same.read(2, 4)) == [(2, b"a lamp"), (3, b"")]
            assert list(same.follow(4, timeout_s=0)) == [(4, b"a chair"), (5, b"more")]
            for missing in (0, 6, -6):
                with pytest.raises(LookupError):
                    same[missing]
            assert list(same.read(6)) == []
        first = log.trim(3)
        assert first == (1 if any_backend.is_local else 2), "only whole segments or objects are removed"
        assert [index for index, _ in reader] == list(range(first, 6))
        assert log.trim(6) == 6
        for same in (log, reader):
            assert list(same) == []
            with pytest.raises(wal.CompactedError):
                same[1]
    with pytest.raises(wal.WALClosedError):
        log.append(b"late")
    assert log.last_index == 5


def test_an_index_that_is_not_there_is_an_error_that_says_why(backend) -> None:
    def error(call: Callable[[], object]) -> str:
        with pytest.raises(IndexError) as error:
            call()
        return str(error.value).removeprefix(f"{log.path}: ")

    with wal.open(backend()) as log:
        assert error(lambda: log[-1]) == "there is no value -1. The last index is 0"
        assert error(lambda: log[1]) == "there is no value 1 yet. The last index is 0"
        log.extend([b"a", b"b", b"c"])
        for call in log.__getitem__, lambda start: next(log.read(start)), lambda start: next(log.follow(start)):
            assert error(partial(call, 0)) == "there is no value 0. Indexes start at 1"
        assert error(lambda: log[-4]) == "there is no value -4. The last index is 3"
        assert error(lambda: log[4]) == "there is no value 4 yet. The last index is 3"
        log.trim(4)
        for index in 3, -1:
            assert error(partial(log.__getitem__, index)) == "value 3 was trimmed. The log starts at 4"
        for wrong in "1", 1.0, None:
            with pytest.raises(TypeError):
                log[wrong]
        with pytest.raises(ValueError, match="an index of at least 1, not 0"):
            wal.consumer(backend(), "shipper", start=0)


def test_a_value_that_is_appended_just_now_is_not_reported_as_lost(backend, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(backend()) as log:
        last_index = wal.LogReader.last_index.fget

        def then_append(self):
            monkeypatch.undo()
            index = last_index(self)
            log.append(b"new")
            return index

        monkeypatch.setattr(wal.LogReader, "last_index", property(then_append))
        with pytest.raises(wal.UnavailableError, match="there is no value 1 yet"):
            log[1]
        assert log[1] == b"new"


def test_a_rejected_value_changes_nothing(backend) -> None:
    with wal.open(backend()) as log:
        for wrong in ("text", None, bytearray(b"x")):
            with pytest.raises(TypeError, match="must be bytes"):
                log.append(wrong)
            with pytest.raises(TypeError, match="must be bytes"):
                log.extend([b"good", wrong])
        with pytest.raises(TypeError, match="Path is a class"):
            log.append(Path)
        with pytest.raises(wal.EntryTooLargeError, match="split it"):
            log.append(bytes(8_000_001))
        assert log.append(b"next") == 1


def test_a_codec_cannot_end_an_extend(backend) -> None:
    class Codec:
        def encode(self, value: int) -> bytes:
            return next(b"%d" % each for each in (1, 2) if each == value)

        def decode(self, data: bytes) -> int:
            return int(data)

    with wal.open(backend(), codec=Codec()) as log:
        with pytest.raises(StopIteration):
            log.extend([1, 3, 2])
        assert log.last_index == 0


def test_values_are_appended_in_the_order_of_submission(backend) -> None:
    with wal.open(backend()) as log:
        first, second = log.submit([b"a", b"b"]), log.submit([b"c"])
        assert not list(log), "nothing is written in the background"
        assert second.wait() == range(3, 4)
        assert len(log) == 3, "waiting for the second one saves the first, too"
        assert first.wait() == range(1, 3)
        log.submit([b"d"])
    assert values(wal.open(backend(), "r")) == [b"a", b"b", b"c", b"d"], "close() completes what was submitted"


def test_an_empty_log_is_true(backend) -> None:
    with wal.open(backend()) as log:
        assert log and len(log) == 0


def test_a_trim_does_not_disturb_those_who_start_to_read(backend, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(backend()) as log, wal.open(backend(), "r") as reader:
        log.append(b"old")
        first_index: Any = vars(wal.LogReader)["first_index"].fget

        def renew(before: bool) -> None:
            """Trim all values and append another one, just before or after the reader asks for the first index."""

            def interrupted(self: wal.LogReader[bytes]) -> int:
                monkeypatch.undo()
                index = 0 if before else first_index(self)
                log.trim(log.last_index + 1)
                log.append(b"new")
                return int(first_index(self) if before else index)

            monkeypatch.setattr(wal.LogReader, "first_index", property(interrupted))

        renew(before=True)
        assert len(reader) == 1
        renew(before=False)
        assert list(reader.read()) == [(3, b"new")]  # as if it had started after the trim
        renew(before=False)
        assert next(reader.follow()) == (4, b"new")


def test_values_have_a_codec(backend) -> None:
    class Text:
        def encode(self, value: str) -> bytes:
            return value.encode()

        def decode(self, data: bytes) -> str:
            return data.decode()

    location = backend()
    with wal.open(location, codec=Text()) as log:
        log.append("a book")
        assert list(log) == list(wal.open(location, "r", codec=Text())) == [(1, "a book")]


def test_a_follower_gets_new_values(any_backend) -> None:
    with wal.open(any_backend()) as log, wal.open(any_backend(), "r") as reader, ThreadPoolExecutor(1) as pool:
        followed = pool.submit(lambda: list(itertools.islice(reader.follow(), 20)))
        for number in range(20):
            log.append(b"%d" % number)
        assert followed.result() == [(number + 1, b"%d" % number) for number in range(20)]


@pytest.mark.parametrize("mode", ["a", "r"])
def test_closing_a_log_ends_its_followers(backend, monkeypatch: pytest.MonkeyPatch, mode: Any) -> None:
    monkeypatch.setattr(MemorySeries, "poll_s", 600)
    location = backend()
    with wal.open(location) as log:
        log.append(b"one")
    with wal.open(location, mode) as log, ThreadPoolExecutor(1) as pool:
        follower = log.follow()
        assert next(follower) == (1, b"one")
        following = pool.submit(list, follower)
        time.sleep(0.05)  # until it waits
        log.close()
        assert following.result(HANG) == []


def test_a_forgotten_close_is_a_warning(backend) -> None:
    log = wal.open(backend())
    with pytest.warns(ResourceWarning, match=r"the log '.+' was not closed"):
        del log
        gc.collect()


@pytest.mark.parametrize("buffer", [bytearray, memoryview])
def test_the_error_for_a_buffer_suggests_bytes_rather_than_json(path, buffer) -> None:
    with wal.open(path) as log, pytest.raises(TypeError, match=r"Pass bytes\(value\)$"):
        log.append(buffer(b"x"))
