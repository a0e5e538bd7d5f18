"""``wal.open`` on stores: the same log of values, with one appending process."""

from __future__ import annotations

import gc
import itertools
import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pytest

import wal
from storage.test_remote_storage import FailingStore
from support.logs import HANG, refused_in_child
from support.servers import S3
from support.unreliable import UnreliableStore
from wal._log.remote import source
from wal._remote import log as remote_log
from wal._remote import requests, values
from wal._remote.log import LogObjects
from wal._remote.store import MemorySeries
from wal.stores import MemoryStore, Store


def numbers(store: MemoryStore) -> list[int]:
    return list(store.series("log").numbers())


def test_a_log_works_as_in_a_directory(open_store: Callable[[], Store]) -> None:
    with pytest.raises(wal.WALNotFoundError):
        wal.open(open_store(), "r")
    assert not wal.exists(open_store())
    with wal.open(open_store()) as log:
        assert wal.exists(open_store())
        assert (log.first_index, log.last_index, len(log)) == (1, 0, 0)
        assert log.append(b"a book") == 1
        assert log.extend([b"a lamp", b"", b"a chair"]) == range(2, 5)
        assert log.extend([]) == range(5, 5)
    with wal.open(open_store()) as log, wal.open(open_store(), "r") as reader:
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
        assert log.trim(3) == 2
        for same in (log, reader):
            assert list(same) == [(2, b"a lamp"), (3, b""), (4, b"a chair"), (5, b"more")]
            with pytest.raises(wal.CompactedError):
                same[1]
    with pytest.raises(wal.WALClosedError):
        log.append(b"late")
    assert log.last_index == 5


def test_a_forgotten_close_is_a_warning() -> None:
    log = wal.open(MemoryStore("forgotten"))
    with pytest.warns(ResourceWarning, match="the log 'forgotten' was not closed"):
        del log
        gc.collect()


def test_a_busy_log_is_taken_over(open_store: Callable[[], Store]) -> None:
    acknowledged: dict[int, bytes] = {}
    has_started = threading.Event()

    def append(log: wal.Log[bytes], name: bytes) -> None:
        with suppress(wal.FencedError):
            for number in itertools.count():
                value = name + b"%d" % number
                acknowledged[log.append(value)] = value
                has_started.set()

    with wal.open(open_store()) as first, ThreadPoolExecutor(4) as pool:
        appending = [pool.submit(append, first, name) for name in (b"a", b"b", b"c", b"d")]
        assert has_started.wait(60)
        with wal.open(open_store()) as second:
            for thread in appending:
                thread.result()
            acknowledged[second.append(b"second")] = b"second"
            found = dict(second)
            with pytest.raises(wal.FencedError):
                first.append(b"late")
    assert acknowledged.items() <= found.items()
    assert list(found) == list(range(1, len(found) + 1))
    assert len(set(found.values())) == len(found)


def test_the_previous_owner_learns_who_has_taken_over() -> None:
    who = f"process {os.getpid()} on {socket.gethostname()}"
    for checks_claims in False, True:
        store = MemoryStore()
        with wal.open(store) as first, wal.open(store) as second:
            second.append(b"one")
            with pytest.raises(wal.FencedError, match=who):
                first._source.values.log.check_owner() if checks_claims else first.append(b"late")  # type: ignore[attr-defined]
            with pytest.raises(wal.FencedError, match=who):
                first._source.values.look()  # type: ignore[attr-defined]


def test_a_busy_log_that_is_trimmed_is_taken_over(monkeypatch: pytest.MonkeyPatch) -> None:
    """The fence then gets the number of an object that was deleted, so the previous owner does not run into it."""
    monkeypatch.setattr(values.writer, "RECENT_BYTES", 0)  # it must read the value from the store
    store = FailingStore()
    with wal.open(store) as first:
        first.append(b"one")

        def trim(request: str, number: int) -> None:
            if request == "create" and number == 3:  # the fence
                del store.before
                first.append(b"two")
                first.append(b"three")
                first.trim(4)
                first.append(b"four")

        store.before = trim  # type: ignore[method-assign]
        with wal.open(store) as second:
            assert list(second) == [(4, b"four")]
            with pytest.raises(wal.FencedError):
                first.append(b"late")
            second.append(b"five")
            second.trim(5)
            with pytest.raises(wal.FencedError):
                list(first)


def test_the_owner_follows_its_own_values_without_asking_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MemorySeries, "poll_s", 600)
    with wal.open(MemoryStore()) as log, ThreadPoolExecutor(1) as pool:
        log.append(b"a book")
        follower = log.follow()
        assert next(follower) == (1, b"a book")
        following = pool.submit(next, follower)
        time.sleep(0.05)  # until it waits
        log.append(b"a lamp")
        assert following.result(HANG) == (2, b"a lamp")


def test_an_owner_that_follows_its_log_notices_that_it_was_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "IDLE_CHECK_S", 0.01)
    store = MemoryStore()
    with wal.open(store) as first, ThreadPoolExecutor(1) as pool:
        following = pool.submit(next, first.follow(1))
        time.sleep(0.05)  # until it waits
        with wal.open(store), pytest.raises(wal.FencedError):
            following.result(HANG)


@pytest.mark.parametrize("mode", ["a", "r"])
def test_closing_a_log_ends_its_followers(monkeypatch: pytest.MonkeyPatch, mode: Any) -> None:
    monkeypatch.setattr(MemorySeries, "poll_s", 600)
    store = MemoryStore()
    with wal.open(store) as log:
        log.append(b"one")
    with wal.open(store, mode) as log, ThreadPoolExecutor(1) as pool:
        following = pool.submit(list, log.follow())
        time.sleep(0.05)  # until it waits
        log.close()
        assert following.result(HANG) == [(1, b"one")]


def test_a_follower_gets_new_values(open_store: Callable[[], Store]) -> None:
    with wal.open(open_store()) as log, wal.open(open_store(), "r") as reader, ThreadPoolExecutor(1) as pool:
        followed = pool.submit(lambda: list(itertools.islice(reader.follow(), 20)))
        for number in range(20):
            log.append(b"%d" % number)
        assert followed.result() == [(number + 1, b"%d" % number) for number in range(20)]


def test_a_consumer_continues_after_its_last_commit(open_store: Callable[[], Store]) -> None:
    with pytest.raises(wal.WALNotFoundError, match="missing_ok"):
        wal.consumer(open_store(), "shipper")
    with wal.consumer(open_store(), "shipper", missing_ok=True) as early:
        assert early.poll(timeout_s=0) == []
        with wal.open(open_store()) as log:
            log.extend([b"a", b"b", b"c"])
            assert early.poll(2, timeout_s=60) == [(1, b"a"), (2, b"b")]
            assert early.poll(2) == [(1, b"a"), (2, b"b")]
            early.commit()
            assert early.poll() == [(3, b"c")]
            with wal.consumer(open_store(), "shipper") as events:
                assert (events.position, events.lag) == (2, 1)
                assert events.poll() == [(3, b"c")]
                with pytest.raises(wal.FencedError, match="shipper"):
                    early.commit()
                events.commit()
                log.append(b"d")  # nobody has taken over the log
                assert events.poll(timeout_s=60) == [(4, b"d")]
                events.seek("oldest")
            with wal.consumer(open_store(), "other", start="newest") as other:
                assert other.position == 4
    with wal.consumer(open_store(), "shipper") as events:
        assert [value for _, value in events.poll()] == [b"a", b"b", b"c", b"d"]
    wal.remove_consumer(open_store(), "shipper")
    with pytest.raises(FileNotFoundError):
        wal.remove_consumer(open_store(), "shipper")


# --------------------------------------------------------------------------------------------- on a store in memory


def test_a_consumer_whose_values_were_trimmed_says_so() -> None:
    store = MemoryStore()
    with wal.open(store) as log, wal.consumer(store, "slow") as events:
        for number in range(1, 6):
            log.append(b"%d" % number)
        log.trim(4)
        with pytest.raises(wal.CompactedError, match="seek"):
            events.poll()
        events.seek("oldest")
        assert events.poll() == [(4, b"4"), (5, b"5")]


def test_a_consumer_does_not_skip_the_start_of_another_log() -> None:
    store, other = MemoryStore(), MemoryStore()
    for where, value in ((store, b"old"), (other, b"new")):
        with wal.open(where) as log:
            log.append(value)
    with wal.consumer(store, "reader") as events:
        events.poll()
        events.commit()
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
                events.commit()
        log.trim(3)
        assert events.poll() == [(3, b"3"), (4, b"4")]
        events.commit()
        assert events.position == 4


def test_old_positions_are_deleted() -> None:
    store = MemoryStore()
    with wal.open(store) as log, wal.consumer(store, "reader") as events:
        for number in range(1000):
            log.append(b"%d" % number)
            events.poll()
            events.commit()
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
            second.poll(1)
            second.commit()
        with pytest.raises(wal.FencedError):
            first.commit()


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
                events.commit()
                seen += found
    assert seen == [(number + 1, b"%d" % number) for number in range(300)]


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


def test_a_rejected_value_changes_nothing() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        with pytest.raises(TypeError, match="codec"):
            log.append("text")  # type: ignore[arg-type]
        with pytest.raises(wal.EntryTooLargeError, match="split"):
            log.extend([bytes(8_000_000)] * 3)
        with pytest.raises(wal.EntryTooLargeError):
            log.append(bytes(8_000_001))
        assert log.append(b"fine") == 1
    assert numbers(store) == [1, 2]


def test_values_that_wait_together_share_an_object() -> None:
    store = MemoryStore()
    with wal.open(store) as log:
        pending = [log.submit([b"%d" % number, b""]) for number in range(100)]
        assert pending[-1].wait() == range(199, 201)
        assert pending[0].wait() == range(1, 3)
    assert numbers(store) == [1, 2]


def test_values_have_a_codec() -> None:
    class Text:
        def encode(self, value: str) -> bytes:
            return value.encode()

        def decode(self, data: bytes) -> str:
            return data.decode()

    store = MemoryStore()
    with wal.open(store, codec=Text()) as log:
        log.append("a book")
        assert list(log) == list(wal.open(store, "r", codec=Text())) == [(1, "a book")]


def test_opening_reads_only_the_last_object(monkeypatch: pytest.MonkeyPatch) -> None:
    store, read = MemoryStore(), []
    with wal.open(store) as log:
        for number in range(1, 1001):
            log.append(b"%d" % number)
    original = type(store.series("log")).read

    def counting(series: object, number: int) -> bytes | None:
        read.append(number)
        return original(series, number)  # type: ignore[arg-type]

    monkeypatch.setattr(type(store.series("log")), "read", counting)
    with wal.open(store) as log:
        assert len(read) < 10
        read.clear()
        assert log[500] == b"500"
        assert len(read) < 20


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
        assert log.trim(100) == 23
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
        log.trim(100)
    fences = numbers(store)[:4]
    for lost in set(before) - set(fences):  # as if the process had died after it had deleted only this one
        copy = MemoryStore()
        for _ in range(3):
            with wal.open(copy) as log:
                log.append(b"old")
                log.append(b"old")
        with wal.open(copy) as log:
            log._source.values.trim(log._source.values.extent())  # type: ignore[attr-defined]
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
            events.commit()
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
    with pytest.raises(wal.CorruptionError, match=r"log/3 .*this object is missing"):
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


def test_a_forked_child_cannot_use_the_log() -> None:
    with wal.open(MemoryStore()) as log:
        log.append(b"one")
        calls: list[Callable[[], object]] = [lambda: log.append(b"two"), lambda: log.trim(1), lambda: log[1]]
        assert refused_in_child(calls, log.close)
        assert log.append(b"two") == 2


def test_a_signal_handler_can_close_a_log_that_is_being_read(open_store: Callable[[], Store]) -> None:
    """Although other threads are appending, and ``close`` waits for them."""

    def append() -> None:
        with suppress(wal.WALClosedError):
            while True:
                log.append(b"more")

    def close(*_: object) -> None:
        log.close()
        closed.append(True)

    before = signal.signal(signal.SIGALRM, close)
    try:
        for round in range(5):
            closed: list[bool] = []
            with wal.open(open_store()) as log, ThreadPoolExecutor(2) as pool:
                log.append(b"one")
                appending = [pool.submit(append) for _ in range(2)]
                signal.setitimer(signal.ITIMER_REAL, 0.05 + round / 300)
                while not closed:
                    log.read(1, 2)
                    with suppress(wal.WALClosedError):
                        next(iter(log))
                for thread in appending:
                    thread.result(HANG)
    finally:
        signal.signal(signal.SIGALRM, before)


def test_of_two_processes_that_open_the_log_at_the_same_time_one_keeps_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """The one that was faster has announced itself later. The other one must not give way to it any more."""
    monkeypatch.setattr(remote_log, "OWNER_CHECK_S", 0.0)
    monkeypatch.setattr(remote_log, "GIVE_WAY_S", 0.05)
    store = FailingStore()
    with wal.open(store) as log:
        for _ in range(8):
            log.append(b"")

    def overtake(request: str, number: int) -> None:
        if request == "create" and number == 10:  # the fence
            del store.before
            others.append(wal.open(store))

    others: list[wal.Log[bytes]] = []
    store.before = overtake  # type: ignore[method-assign]
    with wal.open(store) as log:
        for _ in range(3):
            log.append(b"")
        with others[0], pytest.raises(wal.FencedError):
            others[0].append(b"")


def test_a_forked_child_does_not_disturb_its_parent(open_store: Callable[[], Store]) -> None:
    """Some libraries do not work there, and then it is refused. Otherwise, both might get each other's answers."""
    with wal.open(open_store()) as log:
        log.extend([b"%d" % number for number in range(1, 21)])
    reader = wal.open(open_store(), "r")

    def read() -> None:
        for index in [*range(1, 21)] * 10:
            assert reader[index] == b"%d" % index

    read()
    child = os.fork()
    if not child:
        signal.alarm(HANG)
        with suppress(wal.StoreRefusedError):
            read()
            os._exit(0)
        os._exit(0)
    read()
    assert os.waitpid(child, 0)[1] == 0


def test_a_forked_child_cannot_use_object_storage_after_its_parent(s3: S3) -> None:
    """Otherwise both would hang."""
    with wal.open(s3.store("parent")) as log:
        log.append(b"one")
        child = os.fork()
        if not child:
            signal.alarm(20)
            with suppress(wal.StoreRefusedError):
                wal.open(s3.store("child"))
                os._exit(1)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        assert log.append(b"two") == 2


def test_a_log_in_a_store_always_syncs() -> None:
    with pytest.raises(TypeError, match="director"):
        wal.open(MemoryStore(), sync=False)


# ------------------------------------------------------------------------------------------- on an unreliable store


class Chaos:
    """Several owners take a log from each other. What was acknowledged must be found at its index, and once."""

    def __init__(self, seed: int) -> None:
        self.memory = MemoryStore()
        self.store = UnreliableStore(self.memory, seed)
        self.random = self.store.random
        self.end = time.monotonic() + 1.0
        self.acknowledged: dict[int, bytes] = {}
        self.seen: dict[int, bytes] = {}
        self.problems: list[BaseException] = []

    def run(self) -> None:
        threads = [threading.Thread(target=self.guard, args=(self.own, name)) for name in (b"a", b"b", b"c")]
        threads += [threading.Thread(target=self.guard, args=(call,)) for call in (self.follow, self.disturb)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        if self.problems:
            raise self.problems[0]
        log = wal.open(self.memory, "r")
        left = dict(log)
        assert list(left) == list(range(log.first_index, log.last_index + 1))
        assert {i: value for i, value in self.acknowledged.items() if i >= log.first_index}.items() <= left.items()
        assert max(self.acknowledged) <= log.last_index
        for index, value in self.seen.items():
            assert self.acknowledged.get(index, value) == value
            assert left.get(index, value) == value
        values = list((self.seen | left).values())
        assert len(set(values)) == len(values)

    def guard(self, call: Callable[..., None], *arguments: object) -> None:
        try:
            call(*arguments)
        except BaseException as problem:
            self.problems.append(problem)

    def own(self, name: bytes) -> None:
        numbers = itertools.count()
        while time.monotonic() < self.end:
            with suppress(wal.FencedError), wal.open(self.store) as log, ThreadPoolExecutor(2) as pool:
                for appending in [pool.submit(self.append, log, name, numbers) for _ in range(2)]:
                    appending.result()
            time.sleep(self.random.random() * 0.02)

    def append(self, log: wal.Log[bytes], name: bytes, numbers: Iterator[int]) -> None:
        for _ in range(self.random.randrange(1, 40)):
            new = [name + b"%d" % next(numbers) for _ in range(self.random.randrange(1, 4))]
            self.acknowledged.update(zip(log.extend(new), new, strict=True))
            if self.random.random() < 0.02:
                log.trim(log.last_index - 20)

    def follow(self) -> None:
        index: int | None = None
        while time.monotonic() < self.end:
            try:
                for found, value in wal.open(self.store, "r").follow(index, timeout_s=0.05):
                    assert self.seen.setdefault(found, value) == value
                    index = found + 1
            except wal.WALNotFoundError:
                time.sleep(0.01)
            except wal.CompactedError:
                index = None

    def disturb(self) -> None:
        while time.monotonic() < self.end + 0.1:
            self.store.carry_out_a_late_request()
            time.sleep(0.001)


@pytest.mark.proof
def test_nothing_acknowledged_is_lost_on_an_unreliable_store(
    effort: Callable[..., int], count: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requests, "FIRST_PAUSE_S", 0.0005)
    monkeypatch.setattr(remote_log, "OWNER_CHECK_S", 0.05)
    monkeypatch.setattr(remote_log, "GIVE_WAY_S", 0.1)
    monkeypatch.setattr(remote_log, "CLAIM_AGAIN_S", 0.5)
    for seed in range(effort(quick=3, full=60, deep=5_000)):
        chaos = Chaos(seed)
        chaos.run()
        assert chaos.acknowledged and chaos.seen
        count(values_acknowledged_in_chaos=len(chaos.acknowledged))
