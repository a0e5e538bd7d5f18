"""Races that only a log in a store has. ``values/test_races.py`` has those of all backends."""

from contextlib import suppress
from functools import partial

import pytest

import wal
from support.failing_store import FailingStore
from support.turns import Turns
from wal._remote.stores.memory import MemorySeries
from wal._values.remote import source, versions
from wal._values.remote.backend import RemoteValueBackend
from wal.stores import MemoryStore


@pytest.fixture
def turns(monkeypatch):
    turns = Turns(monkeypatch, "wal._values")
    turns.stop_at(MemorySeries, "create", "delete")
    return turns


def fill(log, count):
    for _ in range(count):
        log.append(b"value")


def test_a_consumer_that_is_being_removed_is_fenced_or_keeps_its_values(turns):
    def trim_and_commit():
        log._trim_consumed(4)
        with suppress(wal.FencedError):
            consumer.commit(1)
            assert log.first_index == 1

    for _ in turns:
        with wal.open(store := MemoryStore()) as log, wal.consumer(store, "shipper") as consumer:
            fill(log, 3)
            consumer.poll(1)
            turns.run(partial(wal.remove_consumer, store, "shipper"), trim_and_commit)


def test_a_check_for_another_owner_does_not_take_an_append_for_one(turns, monkeypatch):
    monkeypatch.setattr(source, "IDLE_CHECK_S", -1.0)
    turns.stop_at(MemorySeries, "read", "numbers")
    for _ in turns:
        with wal.open(MemoryStore()) as log:
            assert turns.run(log._check, partial(log.append, b"value"))[1] == 1


def test_an_owner_that_finds_another_one_stops(monkeypatch):
    monkeypatch.setattr(source, "IDLE_CHECK_S", -1.0)
    with wal.open(store := MemoryStore()) as log, wal.open(store):
        for call in log._check, partial(log.submit, [b"refused"]):
            with pytest.raises(wal.FencedError):
                call()


def test_a_trim_without_an_answer_stops_the_log():
    """Its object may exist, or appear later, where the next save would go."""

    def lose_request(request, number):
        if request == "create" and number > 1:  # the first list of consumers has the number 1
            raise wal.StoreUnavailableError("no answer")

    with wal.open(store := FailingStore()) as log:
        fill(log, 3)
        store.before = lose_request
        with pytest.raises(wal.WALError):
            log.trim(3)
        del store.before
        with pytest.raises(wal.WALFailedError):
            log.append(b"refused")


def test_a_failed_commit_deletes_no_position(monkeypatch):
    def refuse(request, number):
        requests.append(request)
        if request == "create":
            raise wal.StoreUnavailableError("no answer")

    monkeypatch.setattr(versions, "KEPT", 2)
    with wal.open(store := FailingStore()) as log, wal.consumer(store, "shipper") as consumer:
        fill(log, 3)
        for _ in range(2):
            consumer.commit(consumer.poll(1)[-1][0])
        consumer.poll(1)
        requests, store.before = [], refuse
        with pytest.raises(wal.StoreUnavailableError):
            consumer.commit(consumer.position + 1)
        del store.before
        assert consumer.position == 2 and "delete" not in requests


def test_a_consumer_that_is_opened_during_its_removal_is_fenced_or_keeps_its_values(turns):
    turns.stop_at(MemorySeries, "numbers")
    for _ in turns:
        with wal.open(store := MemoryStore()) as log:
            fill(log, 2)
            wal.consumer(store, "shipper").close()
            _, consumer = turns.run(
                partial(wal.remove_consumer, store, "shipper"), partial(wal.consumer, store, "shipper")
            )
            with consumer, suppress(wal.FencedError):
                consumer.commit(consumer.poll(1)[-1][0])
                log._trim_consumed(3)
                assert log.first_index == 2


def test_one_thread_at_a_time_deletes_trimmed_objects(turns, monkeypatch):
    def delete_trimmed(writer, delete=source.WriterSource.delete_trimmed):
        assert not deleting
        deleting.append(writer)
        delete(writer)
        deleting.clear()

    deleting = []
    monkeypatch.setattr(source.WriterSource, "delete_trimmed", delete_trimmed)
    for _ in turns:
        with wal.open(MemoryStore()) as log:
            fill(log, 2)
            turns.run(partial(log.trim, 2), partial(log.trim, 1))


@pytest.mark.parametrize("consumed", [False, True])
def test_threads_that_need_space_at_once_share_one_removal(turns, monkeypatch, consumed):
    def remove(*arguments, remove=RemoteValueBackend._remove):
        turns.point()
        removals.append(remove(*arguments))

    monkeypatch.setattr(RemoteValueBackend, "_remove", remove)
    removals = []
    for _ in turns:
        with wal.open(store := MemoryStore(), keep=wal.Keep(consumed=consumed, bytes=1_000_000)) as log:
            for _ in range(2):
                log.append(bytes(450_000))
            wal.consumer(store, "shipper", start="newest").close()
            removals.clear()
            turns.run(*[partial(log.append, bytes(200_000))] * 2)
            assert len(removals) == 1
