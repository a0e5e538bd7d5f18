"""The positions of consumers in a store."""

from __future__ import annotations

from typing import Any

import pytest

import wal
from support.logs import HANG
from support.unreliable import UnreliableStore
from wal._remote.stores.memory import MemorySeries
from wal.stores import MemoryStore


def test_a_second_process_takes_over_the_name_but_not_the_log(open_store):
    with wal.open(open_store()) as log, wal.consumer(open_store(), "shipper") as first:
        log.append(b"a")
        assert first.poll(timeout_s=HANG) == [(1, b"a")]
        with wal.consumer(open_store(), "shipper") as second:
            with pytest.raises(wal.FencedError, match="shipper"):
                first.commit(1)
            log.append(b"b")
            assert second.poll() == [(1, b"a"), (2, b"b")]


def test_a_consumer_does_not_skip_the_start_of_another_log() -> None:
    store, other = MemoryStore(), MemoryStore()
    for where, value in ((store, b"old"), (other, b"new")):
        with wal.open(where) as log:
            log.append(value)
    with wal.consumer(store, "reader") as events:
        events.commit(events.poll()[-1][0])
    for name in "registry", "consumers/reader":
        for number, data in store.series(name).objects(1):
            other.series(name).create(number, data)
    with pytest.raises(wal.UnavailableError, match="another value"):
        wal.consumer(other, "reader")


def test_a_commit_without_an_answer_may_have_been_carried_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """Then the owner may have removed the values before it."""
    store = MemoryStore()
    store.timeout_s = 0.0
    create = MemorySeries.create

    def answer_nothing(*arguments: Any) -> bool:
        create(*arguments)
        raise wal.StoreUnavailableError("no answer")

    with wal.open(store) as log, wal.consumer(store, "reader") as events:
        for number in range(1, 5):
            log.append(b"%d" % number)
        assert len(events.poll(2)) == 2
        with monkeypatch.context() as outage:
            outage.setattr(MemorySeries, "create", answer_nothing)
            with pytest.raises(wal.StoreUnavailableError):
                events.commit(2)
        log.trim(3)
        assert events.poll() == [(3, b"3"), (4, b"4")]
        events.commit(4)
        assert events.position == 4


def test_old_positions_are_deleted() -> None:
    store = MemoryStore()
    with wal.open(store) as log, wal.consumer(store, "reader") as events:
        for number in range(1000):
            log.append(b"%d" % number)
            events.commit(events.poll()[-1][0])
    assert len(list(store.series("consumers/reader").numbers())) < 250
    with wal.consumer(store, "reader") as events:
        assert events.position == 1000


def test_a_replaced_consumer_notices_it_after_many_commits() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        log.extend([b""] * 1000)
    with wal.consumer(store, "reader") as first, wal.consumer(store, "reader") as second:
        first.poll(1)
        for _ in range(300):
            second.commit(second.poll(1)[-1][0])
        with pytest.raises(wal.FencedError):
            first.commit(1)


def test_a_commit_without_an_answer_is_repeated() -> None:
    memory = MemoryStore()
    store = UnreliableStore(memory, 1)
    with wal.open(memory) as log:
        log.extend([b"%d" % number for number in range(300)])
    seen: list[tuple[int, bytes]] = []
    while len(seen) < 300:
        with wal.consumer(store, "reader") as events:
            for _ in range(10):
                found = events.poll(5)
                events.commit(found[-1][0])
                seen += found
    assert seen == [(number + 1, b"%d" % number) for number in range(300)]
