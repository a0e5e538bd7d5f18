"""Competing writers on an unreliable store."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import wal
from support.unreliable import UnreliableStore
from support.waiting import Period
from wal._remote import log as remote_log
from wal._remote import requests
from wal.stores import MemoryStore


class Chaos:
    """Several owners take a log from each other. What was acknowledged must be found at its index, and once."""

    def __init__(self, seed: int) -> None:
        self.memory = MemoryStore()
        self.store = UnreliableStore(self.memory, seed)
        self.random = self.store.random
        self.running = Period(1.0, lambda: self.acknowledged and self.seen)
        self.acknowledged: dict[int, bytes] = {}
        self.seen: dict[int, bytes] = {}
        self.problems: list[BaseException] = []

    def run(self) -> None:
        threads = [threading.Thread(target=self.guard, args=(self.own, name)) for name in (b"a", b"b", b"c")]
        threads += [threading.Thread(target=self.guard, args=(self.follow,))]
        threads += [threading.Thread(target=self.guard, args=(self.store.disturb, self.running))]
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
        while self.running:
            with suppress(wal.FencedError), wal.open(self.store) as log, ThreadPoolExecutor(2) as pool:
                for appending in [pool.submit(self.append, log, name, numbers) for _ in range(2)]:
                    appending.result()
            time.sleep(self.random.random() * 0.02)

    def append(self, log: wal.Log[bytes], name: bytes, numbers: Iterator[int]) -> None:
        for _ in range(self.random.randrange(1, 40)):
            new = [name + b"%d" % next(numbers) for _ in range(self.random.randrange(1, 4))]
            for index, value in zip(log.extend(new), new, strict=True):
                assert self.acknowledged.setdefault(index, value) == value, f"index {index} was given out twice"
            if self.random.random() < 0.02:
                log.trim(log.last_index - 20)

    def follow(self) -> None:
        index: int | None = None
        while self.running:
            try:
                for found, value in wal.open(self.store, "r").follow(index, timeout_s=0.05):
                    assert self.seen.setdefault(found, value) == value
                    index = found + 1
            except wal.WALNotFoundError:
                time.sleep(0.01)
            except wal.CompactedError:
                index = None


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
