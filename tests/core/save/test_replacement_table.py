"""Each row of the table in ``replacement.py``, for each value of ``replace=``. The table itself gives the outcomes."""

import re
import warnings
from contextvars import Context
from dataclasses import dataclass
from functools import partial

import pytest

import wal
from wal._core.save import replacement


@dataclass
class Ballot(wal.JSONRecord, wal.HardState):
    term: int = 0
    committed: int = 0


REGISTRY = wal.RecordRegistry(state=Ballot)
WORD = r" +(refused|warns|allowed|below)"
TABLE = {row: outcomes for row, *outcomes in re.findall(rf"^  (\S.*?){WORD * 3}$", replacement.__doc__, re.MULTILINE)}
COLUMNS = [False, None, True]
ANY, STORAGES, PLAIN = ["wal", "directory", "store"], ["directory", "store"], ["wal"]
SCENARIOS = {}


def row(text, kinds=ANY, *, below=None):
    """Register a function that prepares a log, and returns the call. ``below`` is the row that applies otherwise."""

    def register(prepare):
        SCENARIOS[text] = prepare, kinds, below

    return register


def entries(*indexes):
    return [wal.Entry(index, b"old") for index in indexes]


def replacing(log, index):
    return partial(log.save, None, [wal.Entry(index, b"new")])


def restarting(log, index, committed):
    return partial(log.save_snap, wal.SnapshotData(index, b"leader"), Ballot(1, committed))


@row("a concurrent save, although the caller means to append (``races``)", below="any other entries")
def _(log):
    index = log.last_index + 1
    Context().run(log.save, None, entries(wal.NEXT))  # as if in another thread
    return replacing(log, index)


@row("an index that a snapshot covers, in a storage", STORAGES)
def _(log):
    log.save(None, entries(1, 2))
    log.save_snap(wal.SnapshotMarker(2))
    return replacing(log, 2)


@row("nothing, because only a snapshot past the last entry has the index", PLAIN)
def _(log):
    log.save(None, entries(1))
    log.save_snap(wal.SnapshotMarker(5))
    return replacing(log, 2)


@row(
    "a save in progress that ``last_index`` did not count (``races``)",
    below="entries that a hard state shows to be uncommitted",
)
def _(log):
    log.save(Ballot(1, 1), entries(1))
    log.submit(None, entries(2))
    return replacing(log, Context().run(lambda: log.last_index) + 1)


@row("entries that are committed, or that a snapshot covers")
def _(log):
    log.save(Ballot(1, 2), entries(1, 2))
    return replacing(log, 2)


@row("entries that a hard state shows to be uncommitted")
def _(log):
    log.save(Ballot(1, 1), entries(1, 2))
    return replacing(log, 2)


@row("any other entries")
def _(log):
    log.save(None, entries(1, 2))
    return replacing(log, 2)


@row("entries saved at ``NEXT`` since opening, which no snapshot covers")
def _(log):
    log.save(None, entries(wal.NEXT))
    return partial(log.save_snap, wal.SnapshotMarker(2))


@row("any other earlier entries")
def _(log):
    log.save(None, entries(1))
    return partial(log.save_snap, wal.SnapshotMarker(2))


@row("no entry after the snapshot")
def _(log):
    log.save(None, entries(wal.NEXT, wal.NEXT))
    return restarting(log, 2, committed=2)


@row("later entries, and the hard state is the log's first")
def _(log):
    log.save(None, entries(1, 2, 3))
    return restarting(log, 2, committed=2)


@row("later entries, and the hard state commits one of them")
def _(log):
    log.save(Ballot(1, 1), entries(1, 2, 3))
    return restarting(log, 2, committed=3)


@row("later entries that were meant to append (``races``)")
def _(log):
    log.save(Ballot(1, 1), entries(wal.NEXT) * 3)
    return restarting(log, 2, committed=2)


@row("any other later entries")
def _(log):
    log.save(Ballot(1, 1), entries(1, 2, 3))
    return restarting(log, 2, committed=2)


@row("the snapshot of a storage, by committing less than it covers", STORAGES)
def _(log):
    log.save(Ballot(1, 2), entries(1, 2))
    log.save_snap(wal.SnapshotMarker(2))
    return partial(log.save_state, Ballot(1, 1))


@row("with a snapshot: a hard state that was saved during the call", STORAGES)
def _(log):
    log.save(Ballot(1, 1), entries(1))
    block = log.write_snapshot(9, state=Ballot(1, 9))
    block.__enter__()
    log.save_state(Ballot(2, 1))
    return partial(block.__exit__, None, None, None)


@row("with the empty state: nothing, in an emptied log with no snapshot")
def _(log):
    log.save(Ballot(1, 1), entries(1))
    log.reset(1)
    return partial(log.save_state, Ballot())


@row("with the empty state: a positive ``term``, or the log's snapshot")
def _(log):
    log.save(Ballot(1, 1), entries(1))
    return partial(log.save_state, Ballot())


@row("any other hard state")
def _(log):
    log.save(Ballot(2, 1), entries(1))
    return partial(log.save_state, Ballot(1, 0))


def outcome_of(call):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", RuntimeWarning)
        try:
            call()
        except wal.IndexOrderError:
            assert not caught
            return "refused"
    assert len(caught) <= 1
    return "warns" if caught else "allowed"


def test_every_row_has_a_scenario():
    rows = re.findall(r"^  \S", replacement.__doc__, re.MULTILINE)
    assert [*SCENARIOS] == [*TABLE] and len(TABLE) == len(rows)


@pytest.mark.parametrize("replace", COLUMNS)
@pytest.mark.parametrize(("text", "kind"), [(text, kind) for text in SCENARIOS for kind in SCENARIOS[text][1]])
def test_a_call_ends_as_its_row_says(path, text, kind, replace):
    prepare, _, below = SCENARIOS[text]
    expected = TABLE[text][COLUMNS.index(replace)]
    if expected == "below":
        expected = TABLE[below][COLUMNS.index(replace)]
    if kind == "wal":
        log = wal.WAL.create(path, registry=REGISTRY, replace=replace)
    else:
        log, _ = wal.open_storage(
            wal.stores.MemoryStore() if kind == "store" else path, registry=REGISTRY, replace=replace
        )
    with log:
        call = prepare(log)
        log_before = log._commits.submitted_state
        assert outcome_of(call) == expected
        assert (log._commits.submitted_state == log_before) is (expected == "refused")
