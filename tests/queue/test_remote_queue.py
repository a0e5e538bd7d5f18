"""What is specific to a queue in a store: takeover, requests and unreliable networks."""

from __future__ import annotations

import asyncio
import itertools
import os
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest

import wal
import wal.aio
from support.failing_store import FailingStore
from support.logs import HANG
from support.processes import refused_in_child
from support.queues import fail, is_empty, take
from support.tasks import run
from support.unreliable import UnreliableStore
from support.waiting import Period
from wal._remote import log as remote_log
from wal._remote import requests, values
from wal._values.remote import source as remote_log_module
from wal.stores import MemoryStore, Store


@pytest.mark.parametrize("any_backend", ["directory", "etcd", "postgres", "s3"], indirect=True)
def test_whoever_opens_a_queue_takes_it_over(any_backend) -> None:
    with wal.Queue(any_backend(), attempts=2, retry_delay_s=0) as first, ThreadPoolExecutor(1) as pool:
        first.put(b"done", b"in progress", b"waits")
        assert take(first) == b"done"
        with pytest.raises(wal.FencedError), first.take() as job:
            assert job == b"in progress"
            with wal.Queue(any_backend(), attempts=2, retry_delay_s=0) as second:
                with pytest.raises(wal.FencedError):
                    first.put(b"late")
                assert fail(second, ValueError("no")) == b"in progress", "its last attempt, alone"
                taken = pool.submit(take, second)
                assert taken.result() == b"waits"
                assert is_empty(second)
                assert [failed.error for failed in second.failed()] == ["ValueError: no"]


class CountingSeries:
    def __init__(self, series: Any, requests: Counter[str]) -> None:
        self._series = series
        self._requests = requests

    def __getattr__(self, name: str) -> Any:
        self._requests[name] += name != "max_bytes"
        return getattr(self._series, name)


class CountingStore(MemoryStore):
    """Counts what a provider would charge for."""

    def __init__(self) -> None:
        super().__init__()
        self.requests: Counter[str] = Counter()

    def series(self, name: str) -> Any:
        return CountingSeries(super().series(name), self.requests)


def test_a_job_takes_three_saves_and_waiting_takes_no_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_log, "monotonic", lambda: 0.0)  # or a slow test would check for other owners
    store = CountingStore()
    with wal.Queue(store) as queue:
        assert is_empty(queue)
        store.requests.clear()
        for _ in range(20):
            queue.put(b"job")
            assert take(queue) == b"job"
            with pytest.raises(TimeoutError):
                take(queue, 0.001)
        assert +store.requests == Counter(create=60)


def last_object(store: Store) -> int:
    return max(store.series("log").numbers())


@pytest.mark.slow
def test_threads_share_saves(monkeypatch: pytest.MonkeyPatch) -> None:
    store = MemoryStore()
    create = type(store.series("log")).create

    def slow(series: Any, number: int, data: bytes, after: bytes = b"") -> bool:
        time.sleep(0.03)  # much longer than the rest takes, also on a busy machine
        return create(series, number, data, after)

    monkeypatch.setattr(type(store.series("log")), "create", slow)
    with wal.Queue(store) as queue, ThreadPoolExecutor(20) as pool:
        queue.put(*(b"%d" % number for number in range(200)))
        before = last_object(store)
        assert len(set(pool.map(lambda _: take(queue), range(200)))) == 200
        assert last_object(store) - before < 100, "others have not shared a save"


@pytest.mark.posix("sending signals")
def test_an_interrupt_before_the_delivery_is_not_an_attempt() -> None:
    store = FailingStore()
    with wal.Queue(store, attempts=1) as queue:
        queue.put(b"job")

        def interrupt(request: str, number: int) -> None:
            if request == "create" and threading.current_thread().name.startswith("wal-take"):
                os.kill(os.getpid(), signal.SIGINT)
                time.sleep(0.1)

        store.before = interrupt  # type: ignore[method-assign]
        with pytest.raises(KeyboardInterrupt):
            take(queue)
        del store.before
    with wal.Queue(store, attempts=1) as queue:
        assert take(queue) == b"job"


def test_a_replaced_owner_that_waits_for_jobs_notices_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_log_module, "IDLE_CHECK_S", 0.1)
    store = MemoryStore()

    async def main() -> None:
        async with wal.aio.Queue(store) as queue:
            wal.Queue(store).close()
            with pytest.raises(wal.FencedError):
                async with queue.take(HANG):
                    pass

    run(main)
    with wal.Queue(store) as queue:
        wal.Queue(store).close()
        with pytest.raises(wal.FencedError):
            queue.run(print)


def test_a_queue_longer_than_memory_is_read_from_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(values.writer, "RECENT_BYTES", 100_000)
    store = MemoryStore()
    with wal.Queue(store) as queue:
        for number in range(100):
            queue.put(b"%d" % number)
        for number in range(100):
            queue.put(b"%d" % (100 + number))
            assert take(queue, 0) == b"%d" % number
        assert [take(queue, 0) for _ in range(100)] == [b"%d" % number for number in range(100, 200)]


def test_a_job_that_is_too_long_for_the_store_is_refused() -> None:
    """It must also fit with the error that it may fail with."""
    with wal.Queue(UnreliableStore(MemoryStore(), 0), attempts=1) as queue:
        with pytest.raises(wal.EntryTooLargeError) as refused:
            queue.put(bytes(100_000))
        queue.put(bytes(refused.value.limit))
        fail(queue, ValueError("x" * 10_000))
        assert is_empty(queue)
        [failed] = queue.failed()
        assert len(failed.data) == refused.value.limit


def test_a_forked_child_cannot_use_the_queue() -> None:
    with wal.Queue(MemoryStore()) as queue:
        queue.put(b"one", b"two")
        assert take(queue) == b"one"
        calls: list[Callable[[], object]] = [lambda: queue.put(b""), lambda: take(queue), lambda: len(queue)]
        assert refused_in_child(calls, queue.close)
        assert take(queue) == b"two"


@pytest.mark.posix("sending signals")
def test_a_signal_handler_can_close_the_queue_in_the_middle_of_a_request() -> None:
    def close(request: str, number: int) -> None:
        if request == "create":
            del store.before
            os.kill(os.getpid(), signal.SIGUSR1)
            time.sleep(0.1)  # the main thread may be another one

    store = FailingStore()
    previous = signal.signal(signal.SIGUSR1, lambda *_: queue.close())
    calls: list[Callable[[], object]] = [
        lambda: queue.put(b"second"),
        lambda: take(queue),  # the job is not delivered, and this is no attempt
    ]
    for call in calls:
        queue = wal.Queue(store, attempts=1)
        queue._session.open_dispatcher()
        if call is calls[0]:
            queue.put(b"first")
        store.before = close  # type: ignore[method-assign]
        with suppress(wal.WALClosedError):
            call()
        with pytest.raises(wal.WALClosedError):
            queue.put(b"late")
    signal.signal(signal.SIGUSR1, previous)
    with wal.Queue(store, attempts=1) as queue:
        assert [take(queue), take(queue)] == [b"first", b"second"]


def test_tasks_share_a_queue() -> None:
    store = MemoryStore()

    async def main() -> None:
        done: Counter[bytes] = Counter()
        jobs = [b"%d" % number for number in range(100)]

        async def work(job: bytes) -> None:
            done[job] += 1
            if job == b"7":
                raise ValueError("no")
            if len(done) == len(jobs) and done[b"7"] == 2:
                closing.append(asyncio.create_task(queue.close()))

        closing: list[asyncio.Task[None]] = []
        queue = await wal.aio.Queue(store, attempts=2, retry_delay_s=0)
        running = asyncio.create_task(queue.run(work, workers=10))
        await asyncio.gather(*(queue.put(job) for job in jobs))
        await running
        await closing[0]
        assert done == Counter(jobs) + Counter([b"7"])

    run(main)
    with wal.Queue(store) as queue:
        assert [failed.job for failed in queue.failed()] == [b"7"]


class Chaos:
    """Several owners take a queue from each other. Each job must be done, and not be delivered again after that."""

    def __init__(self, seed: int) -> None:
        self.memory = MemoryStore()
        self.store = UnreliableStore(self.memory, seed)
        self.random = self.store.random
        self.running = Period(1.0, lambda: self.done)
        self.numbers = itertools.count()
        self.put: set[bytes] = set()
        self.delivered: set[bytes] = set()
        self.done: set[bytes] = set()

    def run(self) -> None:
        with ThreadPoolExecutor(4) as pool:
            for thread in [*(pool.submit(self.own) for _ in range(3)), pool.submit(self.store.disturb, self.running)]:
                thread.result()
        with wal.Queue(self.memory, attempts=1000, retry_delay_s=0) as queue:
            with suppress(TimeoutError):
                while True:
                    self.work(queue)
            assert len(queue) == 0 and queue.failed() == []
        assert self.put <= self.delivered

    def own(self) -> None:
        while self.running:
            with (
                suppress(wal.FencedError),
                wal.Queue(self.store, attempts=1000, retry_delay_s=0) as queue,
                ThreadPoolExecutor(3) as pool,
            ):
                for thread in [pool.submit(self.use, queue) for _ in range(3)]:
                    thread.result()
            time.sleep(self.random.random() * 0.02)

    def use(self, queue: wal.Queue[bytes]) -> None:
        for _ in range(self.random.randrange(1, 40)):
            jobs = {b"%d" % next(self.numbers) for _ in range(self.random.randrange(1, 4))}
            queue.put(*jobs)
            self.put |= jobs
            for _ in range(2):
                with suppress(TimeoutError):
                    self.work(queue)

    def work(self, queue: wal.Queue[bytes]) -> None:
        done = self.done.copy()  # meanwhile, another owner may take over, and repeat the job
        with suppress(ArithmeticError):
            with queue.take(timeout_s=0) as job:
                assert job not in done, "it was done, and delivered again"
                self.delivered.add(job)
                if self.random.random() < 0.1:
                    raise ArithmeticError
            self.done.add(job)


@pytest.mark.proof
def test_nothing_is_lost_or_done_again_on_an_unreliable_store(
    effort: Callable[..., int], count: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1_000_000)  # so that finished jobs are deleted meanwhile
    monkeypatch.setattr(requests, "FIRST_PAUSE_S", 0.0005)
    monkeypatch.setattr(remote_log, "OWNER_CHECK_S", 0.05)
    monkeypatch.setattr(remote_log, "GIVE_WAY_S", 0.1)
    monkeypatch.setattr(remote_log, "CLAIM_AGAIN_S", 0.5)
    for seed in range(effort(quick=2, full=60, deep=2_000)):
        chaos = Chaos(seed)
        chaos.run()
        count(jobs_done_in_chaos=len(chaos.done))
