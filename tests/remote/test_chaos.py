"""Several owners take a storage from each other, on a store whose requests fail."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest

import wal
from support.unreliable import UnreliableStore
from support.waiting import Period
from wal import stores
from wal._remote import log, requests

RUN_S = 1.0


class Chaos:
    """One run. Everything that was acknowledged must be found at its index afterwards, once, and nothing twice."""

    def __init__(self, seed: int) -> None:
        self.memory = stores.MemoryStore()
        self.store = UnreliableStore(self.memory, seed)
        self.random = self.store.random
        self.running = Period(RUN_S, lambda: self.acknowledged and self.followed)
        self.acknowledged: dict[int, bytes] = {}
        self.followed: list[tuple[int, bytes]] = []
        self.opened = 0
        self.problems: list[BaseException] = []

    def run(self) -> None:
        threads = [threading.Thread(target=self.own, args=(name,)) for name in "abc"]
        threads += [
            threading.Thread(target=self.follow),
            threading.Thread(target=self.store.disturb, args=(self.running,)),
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        if self.problems:
            raise self.problems[0]
        self.check()

    def own(self, name: str) -> None:
        try:
            names = (f"{name}{number}".encode() for number in itertools.count(1))
            while self.running:
                with suppress(wal.FencedError):
                    self.save_some(names)
                time.sleep(self.random.random() * 0.02)
        except BaseException as problem:
            self.problems.append(problem)

    def save_some(self, names: Iterator[bytes]) -> None:
        storage, recovered = wal.open_storage(self.store)
        self.opened += 1
        values = recovered.snapshot.data.split() if recovered.snapshot else []
        values += [entry.data for entry in recovered.entries]
        with storage:
            for _ in range(self.random.randrange(1, 60)):
                index, value = len(values) + 1, next(names)
                storage.save(wal.CommitState(index), [wal.Entry(index, value)])
                self.acknowledged[index] = value
                values.append(value)
                if self.random.random() < 0.02:
                    snapshot = wal.SnapshotData(index, b" ".join(values))
                    storage.save_snap(snapshot)
                    storage.release(snapshot)

    def follow(self) -> None:
        index = 1
        reader = wal.open_reader(self.memory)
        while self.running:
            try:
                for record in reader.follow(index, timeout_s=0.05):
                    if record.type is wal.RecordType.ENTRY:
                        self.followed.append((record.value.index, record.value.data))
                        index = record.value.index + 1
            except wal.WALNotFoundError:
                time.sleep(0.01)
            except wal.CompactedError:
                snapshot = reader.read_all().snapshot
                index = snapshot.index + 1 if snapshot else 1
            except BaseException as problem:
                self.problems.append(problem)
                return

    def check(self) -> None:
        recovered = wal.open_reader(self.memory).read_all()
        values = recovered.snapshot.data.split() if recovered.snapshot else []
        values += [entry.data for entry in recovered.entries]
        found = dict(enumerate(values, 1))
        assert len(set(values)) == len(values)
        assert self.acknowledged.items() <= found.items()
        assert set(self.followed) <= found.items()


@pytest.mark.proof
def test_nothing_acknowledged_is_lost(
    effort: Callable[..., int], count: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requests, "FIRST_PAUSE_S", 0.0005)
    monkeypatch.setattr(log, "OWNER_CHECK_S", 0.05)
    monkeypatch.setattr(log, "GIVE_WAY_S", 0.1)
    monkeypatch.setattr(log, "CLAIM_AGAIN_S", 0.5)
    for seed in range(effort(quick=3, full=120, deep=10_000)):
        chaos = Chaos(seed)
        chaos.run()
        assert chaos.acknowledged and chaos.followed
        count(saves_acknowledged_in_chaos=len(chaos.acknowledged), owners_in_chaos=chaos.opened)
