"""Every crash of a simulated disk, at every moment of the life of a state machine on records."""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from random import Random

import pytest

import wal
from crash.crashes import PATH, Watch
from support.machines import REGISTRY, Books, Payment, Progress, pay
from wal._machine import snapshots
from wal.testing import SimulatedDisk

pytestmark = pytest.mark.proof


def pay_carelessly(books: Books, entry: Payment) -> None:
    """Change the state before some refusals."""
    if entry.cents < -4:
        books.indexes.append(0)
    pay(books, entry)


def check(entries: list[Payment], options: dict, disk: SimulatedDisk, first: int, last: int) -> None:
    """The log has every acknowledged entry, and the state is a replay of exactly those that it has."""
    open_books = partial(wal.StateMachine, PATH, pay, Books(), registry=REGISTRY, fs=disk, **options)
    storage, recovered = wal.open_storage(PATH, registry=REGISTRY, fs=disk)
    with storage:
        count, start = storage.last_index, storage.first_index
        assert first <= count <= max(last, 0)
        assert storage.entries(start, count + 1) == entries[start - 1 : count]
        assert start == 1 or not options["keep_events"]
        assert recovered.state in (Progress(), Progress(count, "eve"))
    expected = Books()
    for entry in entries[:count]:
        pay(expected, entry)
    with open_books() as books:
        assert books.state == expected
        pay(expected, Payment(books.update(Payment(wal.NEXT, "cy", 1)), "cy", 1))
        books.snapshot()
    with open_books() as books:
        assert books.state == expected


@pytest.mark.parametrize(
    ("keep_events", "has_hard_state", "audits"), [(True, False, True), (False, True, True), (False, True, False)]
)
def test_after_any_crash_the_state_is_a_replay_of_the_entries(
    keep_events, has_hard_state, audits, effort, count, caplog, monkeypatch
):
    if not audits:
        monkeypatch.setattr(snapshots, "LARGE_BYTES", 1)
    caplog.set_level(logging.CRITICAL, logger="wal")  # hundreds of repairs
    for seed in range(effort(quick=1, full=15, deep=150)):
        random, entries, options = Random(seed), [], {"keep_events": keep_events, "snapshot_every": 2 + seed % 3}
        options["audit_snapshots"] = audits
        subsets = effort(quick=1, full=10, deep=50)
        with Watch(SimulatedDisk(), partial(check, entries, options), subsets=subsets, seed=seed) as watch:
            if has_hard_state:
                with wal.open_storage(PATH, registry=REGISTRY, fs=watch.disk)[0] as storage:
                    storage.save_state(Progress(0, "eve"))
            for life in range(2):
                options["version"] = life if keep_events else 0
                with wal.StateMachine(
                    PATH, pay_carelessly, Books(), registry=REGISTRY, fs=watch.disk, **options
                ) as books:
                    for _ in range(effort(quick=4, full=8, deep=12)):
                        with pytest.raises(ValueError):
                            books.update(Payment(wal.NEXT, "nobody", -random.randrange(1, 9)))
                        assert books.state.indexes == [*range(1, len(entries) + 1)]
                        account, index = random.choice(["ada", "bob" * 300]), len(entries) + 1
                        entries.append(Payment(index, account, index))
                        watch.report("begun", index)
                        books.update(Payment(wal.NEXT, account, index))
                        watch.report("done", index)
                        watch.report("synced", index)
            watch.look()
        assert not watch.failure, f"seed {seed}"
        assert any(name.endswith(".snap") for name in watch.disk.files())
        count(crashes_of_a_simulated_disk=watch.crashes)


def add(tx, count, *, fails=False):
    for _ in range(count):
        tx.update(Payment(wal.NEXT, "bob" * 100, 1) if isinstance(tx.state, Books) else b"bob" * 200)
    if fails:
        raise LookupError


def open_counter(kind, disk, background=False, audits=True):
    options = {"fs": disk, "snapshot_every": 4, "keep_events": False, "background_snapshots": background}
    options["audit_snapshots"] = audits
    if kind == "records":
        return wal.StateMachine(PATH, pay, Books(), registry=REGISTRY, **options)
    return wal.StateMachine(PATH, lambda indexes, _: indexes.append(len(indexes) + 1), [], **options)


def check_whole(kind, ends, disk, first, last):
    """The state has every acknowledged transaction, and no part of another one."""
    with open_counter(kind, disk) as machine:
        indexes = getattr(machine.state, "indexes", machine.state)
        assert len(indexes) in ends and first <= len(indexes) <= max(last, 0)
        assert indexes == [*range(1, len(indexes) + 1)]


@pytest.mark.parametrize("kind", ["records", "values"])
@pytest.mark.parametrize(
    ("is_large", "background", "audits"),
    [(False, False, True), (True, False, True), (True, True, True), (True, False, False), (True, True, False)],
)
def test_after_any_crash_each_transaction_is_whole_or_absent(
    kind, is_large, background, audits, effort, count, caplog, monkeypatch
):
    caplog.set_level(logging.CRITICAL, logger="wal")
    if is_large:
        monkeypatch.setattr(snapshots, "LARGE_BYTES", 1)
    for seed in range(effort(quick=1, full=10, deep=100)):
        random, ends, subsets = Random(seed), [0], effort(quick=2, full=10, deep=50)
        with Watch(SimulatedDisk(), partial(check_whole, kind, ends), subsets=subsets, seed=seed) as watch:
            with open_counter(kind, watch.disk, background, audits) as machine:
                for _ in range(effort(quick=5, full=8, deep=12)):
                    with suppress(LookupError):
                        machine.transact(add, 1, fails=True)
                    ends.append(ends[-1] + random.randrange(2, 5))
                    watch.report("begun", ends[-1])
                    machine.transact(add, ends[-1] - ends[-2])
                    if machine._snapshot_thread is not None:
                        machine._snapshot_thread.join()  # only one thread at a time can use a simulated disk
                    watch.report("done", ends[-1])
                    watch.report("synced", ends[-1])
                assert (machine._snapshot_thread is not None) == background
            watch.look()
        assert not watch.failure, f"seed {seed}"
        count(crashes_of_a_simulated_disk=watch.crashes)
