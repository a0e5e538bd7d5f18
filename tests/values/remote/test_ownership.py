"""A log in a store has one writer: takeovers, forks and signals."""

from __future__ import annotations

import itertools
import os
import signal
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import HANG
from support.processes import fork, refused_in_child
from support.servers import S3
from wal._remote import log as remote_log
from wal._remote import values
from wal._remote.stores.memory import MemorySeries
from wal._values.remote import source
from wal.stores import MemoryStore, Store


def test_a_busy_log_is_taken_over(open_store: Callable[[], Store]) -> None:
    acknowledged: set[tuple[int, bytes]] = set()  # not keyed by index, which a lost value would share with the next
    has_started = threading.Event()

    def append(log: wal.Log[bytes], name: bytes) -> None:
        with suppress(wal.FencedError):
            for number in itertools.count():
                value = name + b"%d" % number
                acknowledged.add((log.append(value), value))
                has_started.set()

    with wal.open(open_store()) as first, ThreadPoolExecutor(4) as pool:
        appending = [pool.submit(append, first, name) for name in (b"a", b"b", b"c", b"d")]
        assert has_started.wait(60)
        with wal.open(open_store()) as second:
            for thread in appending:
                thread.result()
            acknowledged.add((second.append(b"second"), b"second"))
            found = dict(second)
            with pytest.raises(wal.FencedError):
                first.append(b"late")
    assert acknowledged <= found.items()
    assert list(found) == list(range(1, len(found) + 1))
    assert len(set(found.values())) == len(found)


def test_the_previous_owner_learns_who_has_taken_over() -> None:
    who = f"process {os.getpid()} on {socket.gethostname()}"
    for checks_claims in False, True:
        store = MemoryStore()
        with wal.open(store) as first, wal.open(store) as second:
            second.append(b"one")
            with pytest.raises(wal.FencedError, match=who):
                first._source.log.check_owner() if checks_claims else first.append(b"late")
            with pytest.raises(wal.FencedError, match=who):
                first._source.look()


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

        store.before = trim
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


def test_a_forked_child_cannot_use_the_log() -> None:
    with wal.open(MemoryStore()) as log:
        log.append(b"one")
        calls: list[Callable[[], object]] = [lambda: log.append(b"two"), lambda: log.trim(1), lambda: log[1]]
        assert refused_in_child(calls, log.close)
        assert log.append(b"two") == 2


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("setitimer")
@pytest.mark.timeout(method="thread")  # the default method needs the timer that this test replaces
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
    store.before = overtake
    with wal.open(store) as log:
        for _ in range(3):
            log.append(b"")
        with others[0], pytest.raises(wal.FencedError):
            others[0].append(b"")


@pytest.mark.posix("fork")
def test_a_forked_child_does_not_disturb_its_parent(open_store: Callable[[], Store]) -> None:
    """Some libraries do not work there, and then it is refused. Otherwise, both might get each other's answers."""
    with wal.open(open_store()) as log:
        log.extend([b"%d" % number for number in range(1, 21)])
    reader = wal.open(open_store(), "r")

    def read() -> None:
        for index in [*range(1, 21)] * 10:
            assert reader[index] == b"%d" % index

    read()
    child = fork()
    if not child:
        signal.alarm(HANG)
        with suppress(wal.StoreRefusedError):
            read()
            os._exit(0)
        os._exit(0)
    read()
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.posix("fork")
def test_a_forked_child_cannot_use_object_storage_after_its_parent(s3: S3) -> None:
    """Otherwise both would hang."""
    with wal.open(s3.store("parent")) as log:
        log.append(b"one")
        child = fork()
        if not child:
            signal.alarm(20)
            with suppress(wal.StoreRefusedError):
                wal.open(s3.store("child"))
                os._exit(1)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        assert log.append(b"two") == 2
