"""``wal.consumer``: behavior that every backend shares."""

from __future__ import annotations

import signal
import sys
import threading
from linecache import getline
from types import FrameType
from typing import Any

import pytest

import wal
from support.value_logs import fill, indexes
from wal._values import consumer as consumer_module


def test_a_consumer_continues_after_its_last_commit(any_backend) -> None:
    fill(any_backend(), 10)
    with wal.consumer(any_backend(), "shipper") as events:
        assert indexes(events.poll(4)) == [1, 2, 3, 4]
        events.commit(4)
        assert indexes(events.poll(4)) == [5, 6, 7, 8]
        assert (events.position, events.lag) == (4, 6)
    with wal.consumer(any_backend(), "shipper", start="newest") as events:  # `start` is for new names
        assert indexes(events.poll()) == [5, 6, 7, 8, 9, 10]
        events.commit(10)
        assert events.poll(timeout_s=0) == []


def test_a_consumer_may_be_started_before_the_writer(any_backend) -> None:
    with wal.consumer(any_backend(), "shipper", missing_ok=True) as events:
        assert events.poll(timeout_s=0) == []
        assert (events.position, events.lag) == (0, 0)
        writer = threading.Timer(0.01, fill, (any_backend(), 3))
        writer.start()
        found = indexes(events.poll(timeout_s=None))
        while len(found) < 3:
            found = indexes(events.poll(timeout_s=30))
        writer.join()
        assert found == [1, 2, 3]


def test_seek_is_durable(any_backend) -> None:
    fill(any_backend(), 10)
    with wal.consumer(any_backend(), "shipper") as events:
        events.commit(events.poll()[-1][0])
        events.seek(3)
    with wal.consumer(any_backend(), "shipper") as events:
        assert indexes(events.poll()) == list(range(3, 11))
        events.seek("newest")
        assert (events.lag, events.position) == (0, 10)


def test_a_removed_consumer_starts_over(any_backend):
    with pytest.raises(wal.WALNotFoundError, match="missing_ok"):
        wal.consumer(any_backend(), "shipper")
    fill(any_backend(), 3)
    wal.consumer(any_backend(), "shipper", start="newest").close()
    wal.remove_consumer(any_backend(), "shipper")
    with pytest.raises(FileNotFoundError, match="has no consumer 'shipper'"):
        wal.remove_consumer(any_backend(), "shipper")
    with wal.consumer(any_backend(), "shipper") as events:
        assert events.position == 0


def test_values_that_were_not_committed_are_not_skipped(backend) -> None:
    fill(backend(), 10)
    with wal.consumer(backend(), "shipper") as events:
        for _ in range(2):  # the first attempt to process them has failed
            assert indexes(events.poll(4)) == [1, 2, 3, 4]
        assert indexes(events.poll(2)) == [1, 2]
        events.commit(2)
        assert (events.position, indexes(events.poll(2))) == (2, [3, 4])


@pytest.mark.parametrize("start, first", [("oldest", 1), ("newest", 11), (4, 4), (11, 11)])
def test_where_a_new_consumer_starts(backend, start: Any, first: int) -> None:
    fill(backend(), 10)
    with wal.consumer(backend(), "shipper", start=start) as events:
        fill(backend(), 1)
        assert indexes(events.poll()) == list(range(first, 12))


def test_a_consumer_that_was_overtaken_says_so_until_it_seeks(backend) -> None:
    fill(backend(), 10)
    with wal.consumer(backend(), "shipper") as events:
        events.commit(events.poll(3)[-1][0])
    with wal.open(backend()) as log:
        log.trim(11)
    with wal.consumer(backend(), "shipper") as events:
        for _ in range(2):
            with pytest.raises(wal.CompactedError, match=r'value 4 was removed .* call seek\("oldest"\)'):
                events.poll()
        with pytest.raises(wal.CompactedError, match="The log starts at 11"):
            events.seek(10)
        events.seek("oldest")
        assert events.position == 10
        fill(backend(), 1)
        assert indexes(events.poll()) == [11]


class Numbers:
    """Stores integers as text."""

    def encode(self, value: int) -> bytes:
        return str(value).encode()

    def decode(self, data: bytes) -> int:
        return int(data)


def test_a_value_that_cannot_be_decoded_is_not_skipped(backend) -> None:
    with wal.open(backend()) as log:
        log.extend([b"1", b"2", b"three", b"4"])
    with wal.consumer(backend(), "shipper", codec=Numbers()) as numbers:
        assert numbers.poll() == [(1, 1), (2, 2)]
        numbers.commit(2)
        for _ in range(2):
            with pytest.raises(ValueError, match="three") as error:
                numbers.poll()
            assert error.value.__notes__ == [f"This is value 3 of {log.path}. To skip it, call seek(4)"]
        numbers.commit(2)
        assert numbers.position == 2
        numbers.seek(4)
        assert numbers.poll() == [(4, 4)]


def test_a_time_limit_ends_a_poll_that_decodes_values(backend) -> None:
    class SlowNumbers(Numbers):
        def decode(self, data: bytes) -> int:
            if data == b"2":
                signal.raise_signal(signal.SIGTERM)
            return super().decode(data)

    def limit(*_: object) -> None:
        raise TimeoutError

    fill(backend(), 3)
    before = signal.signal(signal.SIGTERM, limit)
    try:
        with wal.consumer(backend(), "shipper", codec=SlowNumbers()) as numbers:
            with pytest.raises(TimeoutError):
                numbers.poll()
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            assert numbers.poll() == [(1, 1), (2, 2), (3, 3)]
    finally:
        signal.signal(signal.SIGTERM, before)


def test_close_ends_a_poll_in_another_thread(backend) -> None:
    wal.open(backend()).close()
    events = wal.consumer(backend(), "shipper")
    closer = threading.Timer(0.05, events.close)
    closer.start()
    with pytest.raises(wal.WALClosedError):
        events.poll(timeout_s=30)
    closer.join()
    wal.consumer(backend(), "shipper").close()


def test_an_interrupted_poll_does_not_block_the_consumer(backend) -> None:
    """A signal handler can raise an exception between any two lines. If the program catches it, it can continue."""
    fill(backend(), 3)
    left = 0

    def interrupt(frame: FrameType, event: str, _: object) -> Any:
        nonlocal left
        if frame.f_code.co_filename != consumer_module.__file__ or frame.f_code.co_name == "__del__":
            return None
        # Python runs no signal handler between the end of a with block and the release of the lock.
        if event == "line" and not getline(frame.f_code.co_filename, frame.f_lineno).lstrip().startswith("with "):
            left -= 1
            if left == 0:
                raise KeyboardInterrupt
        return interrupt

    with wal.consumer(backend(), "shipper") as events:
        for place in range(1, 1000):
            left, trace = place, sys.gettrace()
            sys.settrace(interrupt)
            try:
                events.poll(1)
                break
            except KeyboardInterrupt:
                pass
            finally:
                sys.settrace(trace)
            assert indexes(events.poll()) == [1, 2, 3]
        assert place > 10
    wal.consumer(backend(), "shipper").close()


@pytest.mark.parametrize("name", ["", "a/b", "..", ".hidden", "x" * 101])
def test_a_name_that_cannot_be_a_file_is_refused(backend, name: str) -> None:
    with pytest.raises(ValueError, match="is not a valid consumer name"):
        wal.consumer(backend(), name)
