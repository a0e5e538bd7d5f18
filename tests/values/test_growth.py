"""The cost of a call follows its job, not the size of the log; and a save has limits."""

import inspect
import itertools
import sys
import time
import tracemalloc

import pytest

import wal
from wal._values import encoding
from wal.stores import MemoryStore


def count_calls(call):
    """Count function calls, except inside ``MemoryStore``, which stands for a server."""
    counter, server = itertools.count(), inspect.getfile(MemoryStore)
    sys.setprofile(lambda frame, event, _: "call" in event and frame.f_code.co_filename != server and next(counter))
    try:
        call()
    finally:
        sys.setprofile(None)
    return next(counter)


def measure(location, size):
    """
    Return the cost of each operation on a log of ``size`` values that were appended singly.

    No value is empty or ends in zeros. Without a boot id, a reader cannot tell those from unwritten space, and scans
    the last segment. Whether it does depends on the padding, and so on the timestamps.
    """
    with wal.Log(location, None, segment_bytes=100_000) as log:  # a first lookup may scan one segment
        for index in range(size):
            log.append(b"x" * 300)
            if index == size // 3:
                moment = time.time()
    with wal.StateMachine(location, max, b"", snapshot_every=1) as machine:
        machine.update(b"x")
    wal.consumer(location, "current", start="newest").close()

    def cold(open, use=bool):
        def call():
            with open() as opened:
                use(opened)

        return count_calls(call)

    def reading(use):
        return cold(lambda: wal.open(location, "r"), use)

    def consuming(use):
        return cold(lambda: wal.consumer(location, "current"), use)

    return {
        "len": reading(len),
        "first": reading(lambda log: log[1]),
        "middle": reading(lambda log: log[size // 3]),
        "last": reading(lambda log: log[-1]),
        "head": reading(lambda log: log[:10]),
        "tail": reading(lambda log: log[-10:]),
        "index_at": reading(lambda log: log.index_at(moment)),
        "follow": reading(lambda log: list(log.follow(size, timeout_s=0))),
        "append": cold(lambda: wal.open(location), lambda log: log.append(b"x")),
        "trim": cold(lambda: wal.open(location), lambda log: log.trim(1)),
        "poll": consuming(lambda events: (events.lag, events.commit(events.poll()[-1][0]))),
        "seek": consuming(lambda events: (events.seek(size // 2), events.poll(10))),
        "update": cold(lambda: wal.StateMachine(location, max, b""), lambda machine: machine.update(b"x")),
        "remove": count_calls(lambda: wal.remove_consumer(location, "current")),
    }


@pytest.mark.slow
def test_no_call_grows_with_the_log(backend, memory, monkeypatch):
    monkeypatch.setattr("wal._remote.log.OWNER_CHECK_S", 0.0)  # as for a log that was written over some time
    small, large = (measure(memory / str(size) if backend.is_local else MemoryStore(), size) for size in (500, 5500))
    assert {name: (small[name], cost) for name, cost in large.items() if cost > 3 * small[name]} == {}


def test_an_endless_iterable_is_rejected_at_the_byte_limit(backend):
    value, consumed = bytes(8_000_000), itertools.count()
    with wal.open(backend()) as log:
        with pytest.raises(wal.EntryTooLargeError, match="split them") as error:
            log.extend(value for _ in consumed)
        assert next(consumed) == error.value.limit // len(value) + 1
        assert error.value.limit == 2 << 30 or not backend.is_local
        with pytest.raises(wal.EntryTooLargeError):
            log.submit([value] * 300)
        assert log.append(b"") == 1


def test_an_endless_iterable_is_rejected_at_the_count_limit(backend, monkeypatch):
    monkeypatch.setattr(encoding, "MAX_SAVE_VALUES", 1000)
    with wal.open(backend()) as log:
        for values in itertools.repeat(b""), [b""] * 1001:
            with pytest.raises(wal.EntryTooLargeError, match="limited to 1,000 values"):
                log.extend(values)
        assert log.extend(iter([b""] * 1000)) == range(1, 1001)


def test_extend_needs_little_more_memory_than_its_values(path):
    with wal.open(path, sync=False) as log:
        tracemalloc.start()
        try:
            log.extend(bytes(10_000) for _ in range(4000))
            assert tracemalloc.get_traced_memory()[1] < 1.5 * 40_000_000
        finally:
            tracemalloc.stop()
