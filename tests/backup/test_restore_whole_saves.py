"""A restore gives a state that the log has had, or refuses with advice that works."""

import random
import re
from datetime import datetime, timedelta

import pytest

import wal
from support.commands import run
from support.formats import BOTH_FORMATS
from support.replicas import HookedStore, replicator, upload_in_old_format, values
from wal import CommitState, Entry
from wal._cli.exits import Exit
from wal.stores import MemoryStore


def advised(store, target, index):
    """Return the indexes that the refusal of a restore names."""
    with pytest.raises(wal.UnavailableError, match=f"index {index} is inside an atomic save") as caught:
        wal.restore(store, target, to_index=index)
    assert not list(target.parent.glob(f"{target.name}*"))
    return tuple(map(int, re.search(r"Restore to (\d+) or to (\d+)", str(caught.value)).groups()))


def entries(path):
    return wal.WALReader(path).read_all().entries


def test_an_index_inside_an_extend_is_refused_with_both_ends(memory):
    with wal.open(memory / "log") as log, replicator(log.path, store := MemoryStore()):
        for count in 3, 1, 4:
            log.extend([bytes(300_000)] * count)
    assert [advised(store, memory / "new", index) for index in (1, 2, 5, 7)] == [(0, 3), (0, 3), (4, 8), (4, 8)]
    for index, split_save in (0, False), (3, False), (4, False), (8, False), (5, True):
        wal.restore(store, memory / str(index), to_index=index, split_save=split_save)
        assert len(values(memory / str(index))) == index


@pytest.mark.parametrize("kind", ["values", "records"])
def test_a_transaction_is_not_cut_in_two(memory, kind):
    options = {} if kind == "values" else {"registry": wal.RecordRegistry()}

    def event():
        return b"" if kind == "values" else Entry(wal.NEXT)

    def open_machine(name):
        return wal.StateMachine(memory / name, lambda count, _: count + 1, 0, **options)

    with open_machine("log") as machine, replicator(memory / "log", store := MemoryStore()):
        for _ in range(2):
            machine.transact(lambda tx: (tx.update(event()), tx.update(event())))
    assert advised(store, memory / "new", 3) == (2, 4)
    for index in 2, 4:
        wal.restore(store, memory / str(index), to_index=index)
        with open_machine(str(index)) as machine:
            assert machine.state == index


@pytest.mark.one_quick_case
@BOTH_FORMATS
@pytest.mark.parametrize("seed", range(8))
def test_the_advice_works_in_a_log_with_replaced_entries(memory, seed):
    rng, history, states = random.Random(seed), [], [[]]
    with wal.WAL.create(memory / "log", replace=True, segment_bytes=4096) as log:
        with replicator(log.path, store := MemoryStore()) as copier:
            for save in range(7):
                first = max(len(history) + 1 - rng.choice((0, 0, 1, 2, 3)), 1)
                new = [Entry(first + number, bytes([save]) * 500) for number in range(rng.randint(1, 4))]
                log.save(rng.choice((None, CommitState(0))), new)
                states.append(history := history[: first - 1] + new)
                if rng.random() < 0.5:
                    copier.sync()

    def check(index, target):
        wal.restore(store, target, to_index=index)
        assert len(entries(target)) == index and entries(target) in states

    for index in range(1, max(map(len, states)) + 1):
        try:
            check(index, memory / str(index))
        except wal.UnavailableError:
            before, after = advised(store, memory / "refused", index)
            assert before < index < after
            check(before, memory / f"before-{index}")
            check(after, memory / f"after-{index}")


@BOTH_FORMATS
def test_the_end_of_a_save_is_restored_although_the_next_save_replaces_it(memory):
    old, new = [Entry(index, b"old") for index in range(1, 6)], [Entry(index, b"new") for index in range(3, 9)]
    with wal.WAL.create(memory / "log", replace=True) as log, replicator(log.path, store := MemoryStore()):
        log.save(CommitState(2), old)
        log.save(CommitState(3), new)
    assert advised(store, memory / "new", 6) == (5, 8)
    wal.restore(store, memory / "new", to_index=5)
    assert entries(memory / "new") == old


def test_the_old_part_of_a_migrated_replica_gives_the_same_advice(memory):
    store = HookedStore({})
    with wal.open(memory / "log") as log:
        log.extend([b"value"] * 3)
        upload_in_old_format(log.path, store)
        log.trim(4)
        log.append(b"value")
        replicator(log.path, store).close()
    assert advised(store, memory / "new", 2) == (0, 3)


@pytest.fixture
def url(memory):
    with wal.open(memory / "log") as log, replicator(log.path, url := (memory / "replica").as_uri()):
        log.extend([b"value"] * 3)
    return url


def test_the_command_splits_a_save_only_if_asked(url, memory):
    code, output = run("restore", url, memory / "new", "--to-index", 2)
    assert code == Exit.SYSTEM and "--split-save" in output and not (memory / "new").exists()
    assert run("restore", url, memory / "new", "--to-index", 2, "--split-save")[0] == Exit.OK
    assert list(values(memory / "new")) == [1, 2]


def test_a_time_more_than_a_day_ahead_is_refused(url, memory):
    late = datetime.now() + timedelta(hours=27)
    with pytest.raises(wal.UnavailableError, match=r"in the future\. Check the date, or omit it"):
        wal.restore(url, memory / "new", to_time=late)
    assert run("restore", url, memory / "new", "--to-time", late)[0] == Exit.SYSTEM
    assert {path.name for path in memory.iterdir()} == {"log", "replica"}
    for name, time in ("new", None), ("tonight", datetime.now() + timedelta(hours=21)):
        wal.restore(url, memory / name, to_time=time)
        assert len(values(memory / name)) == 3
