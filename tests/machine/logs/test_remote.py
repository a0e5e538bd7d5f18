"""``wal.StateMachine`` on stores: the same state, one owner, and two snapshots."""

from __future__ import annotations

import itertools
import os
import random
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import logged
from support.machines import count, tally
from support.processes import fork
from support.unreliable import UnreliableStore
from support.waiting import Period
from wal.stores import DirectoryStore, MemoryStore, Store


def fill(store: Store, events: int, snapshot_every: int = 10) -> None:
    with wal.StateMachine(store, count, 0, snapshot_every=snapshot_every, keep_events=False) as counter:
        for _ in range(events):
            counter.update(b"1")


def snapshots(store: Store) -> list[int]:
    """Return the indexes of the events after which there is a snapshot."""
    return [number >> 16 for number in store.series("snapshots").numbers() if not number & 0xFFFF]


def damage(store: Any, index: int) -> None:
    series = store.series("snapshots")
    data = bytearray(series.read(index << 16))
    data[0] ^= 1
    series.delete([index << 16])
    series.create(index << 16, bytes(data))


def test_a_program_that_cannot_read_the_state_does_not_stop_the_one_that_has_it() -> None:
    def fail(state: int, event: bytes) -> int:
        raise NotImplementedError("the new version has a mistake")

    store = MemoryStore()
    with wal.StateMachine(store, count, 0) as counter:
        counter.update(b"1")
        with pytest.raises(NotImplementedError):
            wal.StateMachine(store, fail, 0)
        counter.update(b"1")
        assert counter.state == 2


def test_a_state_machine_works_as_in_a_directory(open_store: Callable[[], Store]) -> None:
    applied = []

    def apply(state: int, event: bytes) -> int:
        applied.append(event)
        return count(state, event)

    fill(open_store(), 45)
    assert snapshots(open_store()) == [30, 40]
    with wal.StateMachine(open_store(), apply, 0) as first:
        assert (first.state, len(applied)) == (45, 2 * 5)  # before and after taking over the log
        assert first.update(b"2") == 46
        with wal.open(open_store(), "r") as events:
            assert list(events) == [(index, b"1") for index in range(31, 46)] + [(46, b"2")]
        with wal.StateMachine(open_store(), apply, 0) as second:
            assert second.update(b"3") == 47
            with pytest.raises(wal.FencedError):
                first.update(b"4")
            with pytest.raises(wal.FencedError):
                assert first.state
            assert second.state == 50


# --------------------------------------------------------------------------------------------- on a store in memory


def test_a_damaged_snapshot_costs_nothing_but_time() -> None:
    store = MemoryStore()
    fill(store, 45)
    damage(store, 40)
    with logged() as messages:
        fill(store, 1)  # saves a snapshot, since the last one does not count
    assert "checksum mismatch in this snapshot" in messages[0]
    assert snapshots(store) == [30, 40, 46]
    assert wal.open(store, "r").first_index == 31
    fill(store, 10)
    assert snapshots(store) == [46, 56]
    with wal.StateMachine(store, count, 0) as machine:
        assert machine.state == 56


def test_if_all_snapshots_are_damaged_or_missing_the_state_is_not_guessed() -> None:
    store = MemoryStore()
    fill(store, 45)
    for index in snapshots(store):
        damage(store, index)
    with pytest.raises(wal.CorruptionError, match="events before 31 were removed"):
        wal.StateMachine(store, count, 0)
    store.series("snapshots").delete([index << 16 for index in snapshots(store)])
    with pytest.raises(wal.SnapshotNotFoundError, match="there is no intact snapshot"):
        wal.StateMachine(store, count, 0)


def test_a_large_state_is_stored_in_parts() -> None:
    def grow(state: bytes, event: bytes) -> bytes:
        return state + event * 100_000

    store = FailingStore()
    store.max_bytes = 100_000
    for _ in range(4):
        with wal.StateMachine(store, grow, b"", snapshot_every=2) as machine:
            for event in b"a", b"b", b"c", b"d", b"e":
                machine.update(event)
    numbers = list(store.series("snapshots").numbers())
    assert len(numbers) > 30
    assert snapshots(store) == [number >> 16 for number in numbers if number & 0xFFFF == 1]
    with wal.StateMachine(store, grow, b"") as machine:
        assert machine.state == b"".join(event * 100_000 for event in (b"a", b"b", b"c", b"d", b"e") * 4)
    store.series("snapshots").delete([numbers[-1]])
    with wal.StateMachine(store, grow, b"") as machine:
        assert len(machine.state) == 2_000_000


def test_opening_a_long_log_takes_few_requests() -> None:
    store = FailingStore()
    with wal.open(store) as log:
        for _ in range(2000):
            log.append(b"1")
    fill(store, 1)
    fill(store, 10)
    store.requests = 0
    with wal.StateMachine(store, count, 0) as machine:
        assert machine.state == 2011
    assert store.requests < 50


def test_a_refused_writer_takes_nothing_over() -> None:
    store = MemoryStore()
    with wal.StateMachine(store, count, 0) as counter:
        with pytest.raises(wal.WALExistsError, match=r"there is a log of wal\.StateMachine here"):
            wal.open(store)
        assert counter.update(b"1") == 1  # nobody has taken over


def test_a_state_that_cannot_be_stored_takes_nothing_over() -> None:
    store = MemoryStore()
    with wal.StateMachine(store, count, 0) as counter:
        with pytest.raises(wal.RecordTypeError):
            wal.StateMachine(store, lambda state, event: None, object())
        assert counter.update(b"1") == 1


@pytest.mark.slow
@pytest.mark.parametrize("hook", ["before", "after"])
def test_nothing_is_lost_whichever_request_is_the_last(hook: str) -> None:
    """The connection breaks before a request, or before its answer."""
    for last in itertools.count(1):
        store, requests, acknowledged = FailingStore(), iter(range(last)), 0

        def fail(_: str, number_or_answer: Any, requests: Any = requests) -> Any:
            if next(requests, None) is None:
                raise wal.StoreUnavailableError("no answer")
            return number_or_answer

        setattr(store, hook, fail)
        try:
            with wal.StateMachine(store, count, 0, snapshot_every=2, keep_events=False) as counter, logged():
                for _ in range(9):
                    counter.update(b"1")
                    acknowledged += 1
        except wal.StoreUnavailableError, wal.WALFailedError:
            pass
        delattr(store, hook)
        with wal.StateMachine(store, count, 0, snapshot_every=2) as counter:
            assert counter.state in (acknowledged, acknowledged + 1)
        if next(requests, None) is not None:
            break
    assert last > 40


# ------------------------------------------------------------------------------------------- on an unreliable store


def compete(seed: int) -> None:
    """Several owners take a state machine from each other."""
    memory, empty = MemoryStore(), dict[str, int]()
    durable, problems = set[str](), list[BaseException]()
    store, running = UnreliableStore(memory, seed), Period(0.5, lambda: len(durable) > 30)

    def own(first: int) -> None:
        names = itertools.count(first)
        while running:
            try:
                with wal.StateMachine(store, tally, empty, snapshot_every=7, keep_events=False) as machine:
                    for name in itertools.islice(names, 30):
                        machine.update(b"%d" % name)
                        durable.add(str(name))
            except wal.FencedError, wal.WALFailedError, wal.StoreUnavailableError:
                pass
            except BaseException as problem:
                problems.append(problem)
                return
            store.carry_out_a_late_request()

    threads = [threading.Thread(target=own, args=(number * 10**9,)) for number in (1, 2, 3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not problems
    with wal.StateMachine(memory, tally, empty) as machine:
        assert durable <= machine.state.keys()
        assert set(machine.state.values()) == {1}
        assert len(machine.state) == wal.open(memory, "r").last_index


@pytest.mark.slow
def test_several_owners_lose_no_event_and_apply_none_twice(effort: Callable[..., int]) -> None:
    for seed in range(effort(quick=2, full=100, deep=2000)):
        compete(seed)


# --------------------------------------------------------------------------------------------------- killed owners


def serve(path: Path, pipe: int, first: int) -> None:
    """Update a state machine, and report each event that is durable."""
    initial: dict[str, int] = {}
    with wal.StateMachine(DirectoryStore(path), tally, initial, snapshot_every=10, keep_events=False) as machine:
        for name in itertools.count(first):
            machine.update(b"%d" % name)
            os.write(pipe, b"%d\n" % name)


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("fork")
def test_no_kill_loses_an_event(memory: Path, effort: Callable[..., int]) -> None:
    """The next owner does not wait for the death of the one before."""
    store, durable, rng, initial = DirectoryStore(memory / "log"), set[str](), random.Random(1), dict[str, int]()
    for kill in range(effort(quick=10, full=200, deep=5000)):
        reading, writing = os.pipe()
        process = fork()
        if process == 0:
            os.close(reading)
            try:
                serve(memory / "log", writing, kill * 10**9)
            except wal.FencedError:
                os._exit(0)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        os.close(writing)
        with os.fdopen(reading) as pipe:
            durable |= {line.strip() for line in itertools.islice(pipe, 5)}
            time.sleep(rng.uniform(0, 0.1))
            if kill % 2:
                os.kill(process, 9)
            with wal.StateMachine(store, tally, initial) as machine:
                durable |= {line.strip() for line in pipe if line.endswith("\n")}
                assert os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]) == (-9 if kill % 2 else 0)
                assert durable <= machine.state.keys()
                assert set(machine.state.values()) <= {1}
    assert wal.open(store, "r").first_index > 1


def open_total(store, **options):
    return wal.StateMachine(store, lambda total, _: total + 1, 0, registry=wal.RecordRegistry(), **options)


def update_and_fail(tx):
    tx.update(wal.Entry(wal.NEXT, b""))
    raise ValueError("refused")


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_replaced_owner_does_not_rebuild_its_state_without_its_upgrade(is_closed):
    store, options = MemoryStore(), {"version": 1, "upgrades": {0: lambda euros: euros * 100}}
    with open_total(store) as machine:
        machine.update(wal.Entry(wal.NEXT, b""))
        machine.snapshot()
    with open_total(store, **options) as old:
        assert old.state == 100
        with open_total(store, **options) as new:
            for _ in range(2):
                new.update(wal.Entry(wal.NEXT, b""))
                new.snapshot()
        with pytest.raises(wal.FencedError):
            old.transact(update_and_fail)
        if is_closed:
            old.close()
        with pytest.raises(wal.FencedError):
            _ = old.state
