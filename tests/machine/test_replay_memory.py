"""A machine restarts in about the memory in which it ran, however large its events are."""

import tracemalloc

import pytest

from support.shops import Shops, order


def count(events, event):
    return events + 1


@pytest.mark.slow
@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("place", ["directory", "store"])
@pytest.mark.parametrize("kind", ["records", "values"])
def test_a_replay_holds_only_a_few_large_events_at_a_time(memory, monkeypatch, kind, place, has_snapshot):
    monkeypatch.setattr("wal._machine.logs.remote_records.REPLAYED_BYTES", 4_000_000)
    shops = Shops("blocking", kind, place, memory / "log")
    with shops(count, 0) as machine:
        machine.update(order())
        if has_snapshot:
            machine.snapshot()
        for _ in range(120):
            machine.update(order(1, "a" * 250_000))
    for open_again in shops, shops.reader:
        tracemalloc.start()
        try:
            with open_again(count, 0) as opened:
                assert opened.peek(int) == 121
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
        assert peak < 15_000_000  # half of the events
