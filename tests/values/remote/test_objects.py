"""How a log is laid out in a store, and what happens if objects are lost."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

import wal
from wal._remote import log as remote_log
from wal._remote.objects import LogObjects
from wal.stores import MemoryStore


def numbers(store: MemoryStore) -> list[int]:
    return list(store.series("log").numbers())


def test_looking_never_takes_over() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        log.extend([b"a", b"b"])
        before = numbers(store)
        reader = wal.open(store, "r")
        assert reader[-1] == b"b"
        assert [value for _, value in reader.follow(timeout_s=0)] == [b"a", b"b"]
        assert numbers(store) == before
        log.append(b"c")


def test_a_save_must_fit_in_one_object() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        with pytest.raises(wal.EntryTooLargeError, match="split"):
            log.extend([bytes(8_000_000)] * 3)
        assert log.append(b"fine") == 1
    assert numbers(store) == [1, 2]


def test_values_that_wait_together_share_an_object() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        pending = [log.submit([b"%d" % number, b""]) for number in range(100)]
        assert pending[-1].wait() == range(199, 201)
        assert pending[0].wait() == range(1, 3)
    assert numbers(store) == [1, 2]


def test_opening_reads_only_the_last_object(monkeypatch: pytest.MonkeyPatch) -> None:
    store, read = MemoryStore(), []
    with wal.open(store) as log:
        for number in range(1, 1001):
            log.append(b"%d" % number)
    original = type(store.series("log")).read

    def counting(series: object, number: int) -> bytes | None:
        read.append(number)
        return original(series, number)

    monkeypatch.setattr(type(store.series("log")), "read", counting)
    with wal.open(store) as log:
        assert len(read) < 10
        read.clear()
        assert log[500] == b"500"
        assert len(read) < 20


@pytest.mark.slow
def test_a_long_life_of_one_owner_does_not_slow_down_opening(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever opens the log lists the objects after the last claim."""
    monkeypatch.setattr(remote_log, "OWNER_CHECK_S", 0.0)
    store, listed = MemoryStore(), []
    with wal.open(store) as log:
        for number in range(5000):
            log.append(b"%d" % number)
        original = type(store.series("log")).numbers

        def counting(series: Any, start: int = 1) -> Iterator[int]:
            found = list(original(series, start))
            listed.append(len(found))
            return iter(found)

        monkeypatch.setattr(type(store.series("log")), "numbers", counting)
        assert wal.open(store, "r").last_index == 5000
        assert max(listed) < 1100
        log.append(b"still the owner")
        with wal.open(store) as second:
            assert second.last_index == 5001
            with pytest.raises(wal.FencedError):
                log.append(b"late")


@pytest.mark.slow
def test_every_value_is_found_among_fences_and_after_a_trim() -> None:
    store = MemoryStore()
    written: dict[int, bytes] = {}
    for number in range(40):
        for _ in range(number % 4):
            wal.open(store).close()
        with wal.open(store) as log:
            for count in range(number % 3):
                values = [b"%d/%d" % (number, value) for value in range(count + 1)]
                written.update(zip(log.extend(values), values, strict=True))
            if number % 10 == 9:
                first = log.trim(log.first_index + 5)
                written = {index: value for index, value in written.items() if index >= first}
            for reader in (log, wal.open(store, "r")):
                assert dict(reader) == written
                assert {index: reader[index] for index in written} == written


def test_trim_deletes_objects_but_no_fence() -> None:
    """Otherwise an owner that has slept could append, and would not notice that it was replaced."""
    store = MemoryStore()
    asleep = wal.open(store)
    asleep.append(b"one")
    fences = [1]
    for _ in range(10):
        fences.append(numbers(store)[-1] + 1)
        with wal.open(store) as log:
            log.extend([b"more"])
            log.append(b"and more")
    fences.append(numbers(store)[-1] + 1)
    with wal.open(store) as log:
        log.append(b"last")
        assert log.trim(23) == 23
        assert numbers(store) == [*fences, fences[-1] + 2]  # the last object says where the log starts
        with pytest.raises(wal.FencedError):
            asleep.append(b"late")
        asleep.close()
        assert log.append(b"next") == 23
    with wal.open(store) as log:
        assert list(log) == [(23, b"next")]


def test_an_interrupted_trim_is_completed() -> None:
    store = MemoryStore()
    for _ in range(3):
        with wal.open(store) as log:
            log.append(b"old")
            log.append(b"old")
    before = numbers(store)
    with wal.open(store) as log:
        log.trim(7)
    fences = numbers(store)[:4]
    for lost in set(before) - set(fences):  # as if the process had died after it had deleted only this one
        copy = MemoryStore()
        for _ in range(3):
            with wal.open(copy) as log:
                log.append(b"old")
                log.append(b"old")
        with wal.open(copy) as log:
            log._source.trim(log._source.extent().next())
            copy.series("log").delete([lost])
        with wal.open(copy) as log:
            assert log.trim(7) == 7
            assert set(fences) <= set(numbers(copy)), lost
            assert not set(numbers(copy)) & (set(before) - set(fences)), lost


def test_a_reader_whose_values_were_trimmed_says_so() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        for number in range(1, 11):
            log.append(b"%d" % number)
        slow, fast = wal.open(store, "r").follow(timeout_s=0), wal.open(store, "r").follow(10, timeout_s=0)
        assert next(slow) == (1, b"1")
        assert next(fast) == (10, b"10")
        log.trim(11)
        log.append(b"11")
        assert list(fast) == [(11, b"11")]
        with pytest.raises(wal.CompactedError):
            list(slow)


def test_a_damaged_or_missing_object_is_an_error() -> None:
    for damage in (lambda log: log.delete([4]), lambda log: (log.delete([4]), log.create(4, b"other"))):
        store = MemoryStore()
        with wal.open(store) as log:
            for number in range(1, 6):
                log.append(b"%d" % number)
        damage(store.series("log"))
        reader = wal.open(store, "r")
        assert reader[5] == b"5"
        with pytest.raises(wal.CorruptionError):
            list(reader)
        with pytest.raises(wal.CorruptionError):
            reader[3]
        with wal.consumer(store, "shipper") as events:
            assert events.poll() == [(1, b"1"), (2, b"2")]
            events.commit(2)
            with pytest.raises(wal.CorruptionError):
                events.poll()


def test_a_damaged_claim_does_not_matter() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        log.append(b"1")
    claims = store.series("claims")
    for number in list(claims.numbers()):
        claims.delete([number])
        claims.create(number, b"\xff damaged")
    with wal.open(store) as log:
        assert list(log) == [(1, b"1")]


def test_a_late_fence_in_place_of_a_value_is_noticed() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        log.extend([b"1"])
        log.append(b"2")
    wal.open(store).close()
    series, objects = store.series("log"), LogObjects(store)
    fence = replace(objects.read(2), number=3, owner="late", fence="a process that has slept", records=b"")
    series.delete([3])
    series.create(3, fence.encode())
    with pytest.raises(wal.CorruptionError, match=r"log[/\\]3 .*this object is missing"):
        list(wal.open(store, "r"))


def test_saves_that_the_store_has_lost_leave_no_gap() -> None:
    """A standby without the last saves has replaced the server."""
    store = MemoryStore()
    with wal.open(store) as log:
        for number in range(1, 6):
            log.append(b"%d" % number)
        store.series("log").delete([5, 6])
        with pytest.raises(wal.WALFailedError, match="went back to an earlier state"):
            log.append(b"6")
    with wal.open(store) as log:
        log.append(b"again")
        assert list(log) == [(1, b"1"), (2, b"2"), (3, b"3"), (4, b"again")]


def test_an_owner_does_not_continue_what_another_one_has_written_instead_of_a_lost_save() -> None:
    store = MemoryStore()
    with wal.open(store) as old:
        old.append(b"1")
        old.append(b"lost")
        store.series("log").delete([3])
        with wal.open(store) as new:  # its fence gets the number of that save
            with pytest.raises(wal.WALFailedError, match="went back"):
                old.append(b"late")
            new.append(b"2")
            assert list(new) == [(1, b"1"), (2, b"2")]


def test_logs_of_other_kinds_are_refused() -> None:
    storage, values = MemoryStore(), MemoryStore()
    owners = wal.open_storage(storage)[0], wal.open(values)
    for call in (
        lambda: wal.open(storage),
        lambda: wal.open(storage, "r"),
        lambda: wal.open_storage(values),
        lambda: wal.open_reader(values).read_all(),
        lambda: next(wal.open_reader(values).follow()),
    ):
        with pytest.raises(wal.WALExistsError, match="and not a"):
            call()
    owners[0].save_entry([wal.Entry(1)])  # nobody has taken over anything
    owners[1].append(b"one")
    owners[0].close()
    owners[1].close()


def test_a_log_in_a_store_always_syncs() -> None:
    with pytest.raises(TypeError, match="director"):
        wal.open(MemoryStore(), sync=False)
