"""The option ``replace=``, and the advice of each refusal in ``replacement.py``, followed literally."""

import asyncio
import copy
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from dataclasses import dataclass

import pytest

import wal
import wal.aio
from support.races import just_before
from support.unsynced import UNSYNCED
from wal import NEXT, CommitState, Entry, SnapshotData, SnapshotMarker

OLD = [Entry(index, b"old") for index in (1, 2, 3)]
NEW = Entry(2, b"new")


@dataclass
class Ballot(wal.JSONRecord, wal.HardState):
    term: int = 0
    vote: str | None = None
    committed: int = 0


class SealedBallot(Ballot):
    """Its bytes differ on every call, as with encryption."""

    def marshal(self):
        return os.urandom(8) + super().marshal()

    @classmethod
    def unmarshal(cls, data):
        return super().unmarshal(data[8:])


BALLOTS = wal.RecordRegistry(state=Ballot)
only_plain = pytest.mark.parametrize("kind", ["wal"])
only_storages = pytest.mark.parametrize("kind", ["directory", "store"])


# ------------------------------------------------------------------------------------------------- taken indexes


@pytest.fixture(params=["WAL.create", "WAL.open", "read_wal", "directory", "store"])
def open_log(request, path):
    def open_log(**options):
        match request.param:
            case "WAL.create":
                return wal.WAL.create(path, fs=UNSYNCED, **options)
            case "WAL.open":
                wal.WAL.create(path, fs=UNSYNCED).close()
                return wal.WAL.open(path, fs=UNSYNCED, **options)
            case "read_wal":
                return wal.read_wal(path, create=True, fs=UNSYNCED, **options).wal
            case "directory":
                return wal.open_storage(path, fs=UNSYNCED, **options)[0]
        return wal.open_storage(wal.stores.MemoryStore(), **options)[0]

    return open_log


@pytest.mark.parametrize("options", [{}, {"replace": None}, {"replace": False}])
def test_a_taken_index_is_refused_even_of_a_save_in_progress(open_log, options):
    with open_log(**options) as log:
        log.submit(CommitState(1), OLD)
        for save in log.save, log.submit:
            with pytest.raises(wal.IndexOrderError, match="is taken") as caught:
                save(CommitState(2), [Entry(3), Entry(4)])
            assert (caught.value.found, caught.value.expected) == (3, 4)
        log.sync()
        assert (log.state, log.entries()) == (CommitState(1), OLD)
        log.truncate_after(1)
        log.save(None, [NEW])
        assert log.entries() == [OLD[0], NEW]


def test_a_save_after_last_index_is_a_conditional_append(path):
    def increment(_):
        while True:
            index = log.last_index
            value = int(log.entry(index).data)
            with suppress(wal.IndexOrderError):
                return log.save(None, [Entry(index + 1, b"%d" % (value + 1))])

    with wal.WAL.create(path, fs=UNSYNCED) as log, ThreadPoolExecutor(8) as pool:
        log.save(None, [Entry(1, b"0")])
        list(pool.map(increment, range(200)))
        assert [int(entry.data) for entry in log.entries()] == [*range(201)]


def test_true_replaces_a_save_in_progress(open_log):
    with open_log(replace=True) as log:
        log.save(None, OLD[:1])
        log.submit(None, OLD[1:])
        assert log.last_index == 1
        log.save(None, [NEW])
        assert log.entries() == [OLD[0], NEW]


def test_a_save_that_slips_in_at_the_last_moment_is_not_replaced(path, monkeypatch):
    with wal.WAL.create(path) as log:
        just_before(monkeypatch, log._commits, "commit", lambda: log.save(None, [Entry(1, b"theirs")]))
        with pytest.raises(wal.IndexOrderError, match="is taken"):
            log.save(None, [Entry(1, b"mine")])
        assert log.entries() == [Entry(1, b"theirs")]


def test_the_option_is_checked_and_not_stored(path):
    with pytest.raises(TypeError, match="replace must be True or False"):
        wal.WAL.create(path, replace="false")
    with wal.WAL.create(path, replace=True) as log:
        log.save(CommitState(1), OLD)
    with wal.WAL.open(path) as log, pytest.raises(wal.IndexOrderError):
        log.save(None, [NEW])


@pytest.mark.parametrize("is_deferred", [False, True], ids=["idle", "behind a truncation"])
@pytest.mark.parametrize("call", ["save", "submit"])
@pytest.mark.parametrize("replace", [False, True])
def test_asyncio_judges_a_save_by_the_calls_before_it(backend, replace, call, is_deferred):
    async def main():
        log, _ = await wal.aio.open_storage(backend(), replace=replace)
        async with log:
            earlier = [log.save(None, OLD), *([log.truncate_after(3)] if is_deferred else [])]
            with nullcontext() if replace else pytest.raises(wal.IndexOrderError, match="is taken"):
                await getattr(log, call)(None, [NEW])
            await asyncio.gather(*earlier)
            assert await log.entries() == ([OLD[0], NEW] if replace else OLD)

    asyncio.run(main())


def test_the_advice_for_a_taken_index_works(place):
    (log := place.open()).save(None, OLD)
    with place.refuses(r"To append, use wal.NEXT or 4\..*open the log with replace=True"):
        log.save(None, [NEW])
    assert [*log.save(None, [Entry(4)]), *log.save(None, [Entry(NEXT)])] == [4, 5]
    place.open(replace=True).save(None, [NEW])
    assert place.open().entries() == [OLD[0], NEW]


def test_the_advice_for_committed_entries_works(place):
    (log := place.open(replace=True)).save(CommitState(2), OLD)
    with place.refuses("Skip the entries that the log has already.*call truncate_after first"):
        log.save(None, [*OLD, Entry(4)])
    assert log.save(None, [Entry(4)]) == range(4, 5)
    log.truncate_after(1)
    log.save(None, [NEW])
    assert place.open().entries() == [OLD[0], NEW]


@pytest.mark.parametrize("replace", [False, True])
def test_the_advice_for_covered_entries_works_after_reopening(place, replace):
    (log := place.open()).save(None, OLD)
    log.save_snap(SnapshotMarker(2))
    log = place.open(replace=replace)
    with place.refuses("Continue with index 4"):
        log.save(None, [NEW])
    assert log.save(None, [Entry(4)]) == range(4, 5)


class Commit:
    committed = 1


@dataclass
class Runs(wal.JSONRecord, wal.HardState):
    runs: int = 0


@dataclass
class Inherits(Runs, Commit):
    pass


@dataclass
class Delegates(Runs):
    def __getattr__(self, name):
        return getattr(Commit, name)


@pytest.mark.parametrize("cls", [Inherits, Delegates])
def test_committed_need_not_be_a_field(path, cls):
    with wal.WAL.create(path, registry=wal.RecordRegistry(state=cls), replace=True) as log:
        log.save(cls(1), OLD)
        log.save_snap(SnapshotMarker(1))
        assert log.save(None, [NEW]) == range(2, 3)
    assert wal.valid_snapshots(path, registry=log.registry)[-1] == SnapshotMarker(1)


# ----------------------------------------------------------------------------------------------------- snapshots


def test_the_advice_for_a_snapshot_past_the_end_works(place):
    (log := place.open()).save(None, OLD)
    with place.refuses("Pass the index of the last entry that you applied.*replace=True"):
        log.save_snap(SnapshotData(4, b"own"))
    log.save_snap(SnapshotData(3, b"own"))
    log.save(None, [Entry(4)])
    place.open(replace=True).save_snap(SnapshotData(9, b"leader"))
    assert place.open().last_index == 9


def test_the_advice_for_a_snapshot_with_a_hard_state_works(place):
    (log := place.open()).save(None, OLD)
    with place.refuses("Call save_state first, and pass no state.*replace=True"):
        log.save_snap(SnapshotData(1, b"own"), CommitState(1))
    log.save_state(CommitState(1))
    log.save_snap(SnapshotData(1, b"own"))
    log = place.open(replace=True)
    assert place.entries[-2:] == OLD[1:]
    log.save_snap(SnapshotData(2, b"leader"), CommitState(2))
    assert (place.open().last_index, place.entries) == (2, [])


@pytest.mark.parametrize("is_own", [False, True])
def test_the_advice_for_a_state_that_commits_dropped_entries_works(place, is_own):
    (log := place.open(replace=True)).save(None, OLD)
    with place.refuses(r"copy.replace\(log.state, committed=3\).*commits exactly 2"):
        log.save_snap(SnapshotData(2, b"state"), CommitState(3))
    if is_own:
        log.save_state(copy.replace(log.state, committed=3))
    log.save_snap(SnapshotData(2, b"state"), None if is_own else CommitState(2))
    assert place.open().last_index == (3 if is_own else 2)


@only_storages
@pytest.mark.parametrize("index", [2, 4])
def test_a_streamed_snapshot_that_would_drop_entries_is_refused_before_its_block(place, index):
    (log := place.open()).save(CommitState(1), OLD)
    with place.refuses("replace=True"), log.write_snapshot(index, state=CommitState(index)):
        pytest.fail("the block has run")


@only_storages
def test_a_streamed_snapshot_does_not_drop_the_entries_that_were_saved_meanwhile(place):
    log = place.open()
    with pytest.raises(wal.IndexOrderError, match="past the last entry"), log.write_snapshot(9):
        log.save(None, OLD)
    assert place.open().entries() == OLD


@only_storages
def test_the_advice_for_an_uncommitted_snapshot_works(place):
    (log := place.open(replace=True)).save(CommitState(1), OLD)
    with place.refuses("must be at least 2. If the snapshot is of this log's own entries, first call"):
        log.save_snap(SnapshotData(2, b"own"))
    log.save_state(copy.replace(log.state, committed=2))
    log.save_snap(SnapshotData(2, b"own"))
    with place.refuses(r"must be at least 9. For a snapshot from another node, call save_snap\(snapshot, state\)"):
        log.save_snap(SnapshotData(9, b"leader"))
    log.save_snap(SnapshotData(9, b"leader"), CommitState(9))
    assert place.open().last_index == 9


@only_plain
@pytest.mark.parametrize("step", ["own snapshot", "marker first", "restart"])
def test_an_uncommitted_marker_does_not_block_an_older_snapshot(place, step):
    (log := place.open(replace=True)).save(CommitState(3), OLD)
    log.save_snap(SnapshotMarker(10))  # the node crashes before it saves the leader's hard state
    log = place.open(replace=True)
    index = 3 if step == "own snapshot" else 8
    log.save_snap(SnapshotMarker(index), CommitState(8) if step == "restart" else None)
    log.save(CommitState(index), [Entry(index + 1)])
    place.close()
    assert wal.valid_snapshots(place.location)[-1] == SnapshotMarker(index)
    place.open(snapshot=SnapshotMarker(index))
    assert place.entries == [Entry(index + 1)]


@only_plain
@pytest.mark.parametrize("committed", [1, 2])
def test_the_marker_of_a_restart_is_refused_behind_a_newer_one_after_reopening(place, committed):
    (log := place.open()).save_snap(SnapshotMarker(1), CommitState(committed))
    log.save_snap(SnapshotMarker(2))
    log = place.open()
    with place.refuses("would undo snapshot 2. Do not save it"):
        log.save_snap(SnapshotMarker(1))
    log.save(None, [Entry(NEXT)])
    assert place.open().last_index == 3


# --------------------------------------------------------------------------------------------------- hard states


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Ballot, SealedBallot])
def test_the_advice_for_an_empty_hard_state_works(place, cls):
    registry = wal.RecordRegistry(state=cls)
    place.open(registry=registry).save(cls(4, "a"), OLD)
    log = place.open(registry=registry)
    with place.refuses("term=4.*pass None.*keep term. To start over, drop all entries with reset first"):
        log.save(cls(), [Entry(4)])
    log.save(None, [Entry(4)])
    assert log.state == cls(4, "a")
    log.save_state(cls(4))
    log.reset(1)
    log.save_state(cls())
    assert place.open(registry=registry).state == cls()


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_starting_over_is_not_advised_where_it_would_be_refused_too(place, has_snapshot):
    log = place.open(registry=BALLOTS)
    log.save(Ballot(4, "a", NEXT), OLD if has_snapshot else None)
    if has_snapshot:
        log.save_snap(SnapshotMarker(3))
    with place.refuses("(?s)^(?!.*start over)"):
        log.save_state(Ballot())


def test_asyncio_accepts_the_empty_hard_state_behind_a_pending_reset(path):
    async def main():
        async with wal.aio.AsyncWAL.create(path, registry=BALLOTS) as log:
            await log.save(Ballot(4, "a"), OLD)
            await asyncio.gather(log.reset(1), log.submit(Ballot(), [Entry(NEXT)]))
            assert (log.state, log.last_index) == (Ballot(), 1)

    asyncio.run(main())


def test_the_advice_for_a_hard_state_that_voids_the_snapshot_works(place):
    (log := place.open(registry=BALLOTS)).save(Ballot(1, None, 3), OLD)
    log.save_snap(SnapshotMarker(2))
    log = place.open(registry=BALLOTS)
    with place.refuses("Ballot.committed must be at least 2. To keep the previous hard state, pass None"):
        log.save(Ballot(2), [Entry(4)])
    log.save(None, [Entry(4)])
    log.save_state(Ballot(2, None, 2))
    assert place.open(registry=BALLOTS).state == Ballot(2, None, 2)


@only_plain
def test_an_uncommitted_marker_does_not_hide_the_valid_snapshot_after_reopening(place):
    (log := place.open()).save(CommitState(1), [*OLD, Entry(4)])
    for index in 1, 2, 4:
        log.save_snap(SnapshotMarker(index))
    log = place.open()
    log.save_state(CommitState(3))
    with place.refuses("must be at least 2"):
        log.save_state(CommitState(1))
    log.save_state(CommitState(2))
    assert wal.valid_snapshots(place.location)[-1] == SnapshotMarker(2)


def test_a_class_takes_snapshots_once_it_has_the_field_that_the_error_names(place):
    @dataclass
    class Visits(wal.JSONRecord, wal.HardState):
        count: int = 0

    (log := place.open(registry=wal.RecordRegistry(state=Visits), replace=True)).save(Visits(1), OLD)
    with place.refuses("Visits needs a field or a property named committed"):
        log.save_snap(SnapshotMarker(3))

    @dataclass
    class Visits(wal.JSONRecord, wal.HardState):
        count: int = 0
        committed: int = 0

    (log := place.open(registry=wal.RecordRegistry(state=Visits), replace=True)).save_state(Visits(1, NEXT))
    log.save_snap(SnapshotMarker(3))
    with place.refuses("snapshot 3 covers it"):
        log.save(None, OLD)


@only_storages
@pytest.mark.parametrize("cls", [Ballot, SealedBallot])
def test_a_snapshot_that_would_undo_a_vote_can_be_repeated_with_the_current_state(place, cls):
    registry = wal.RecordRegistry(state=cls)
    (log := place.open(registry=registry, replace=True)).save(cls(4, "a"), OLD)
    refused = pytest.raises(wal.IndexOrderError, match="Repeat the call with the current state")
    with refused, log.write_snapshot(9, state=cls(4, "a", 9)):
        log.save_state(cls(5, "b"))
    assert (log.state, log.entries()) == (cls(5, "b"), OLD)
    with log.write_snapshot(9, state=cls(5, "b", 9)):
        log.save_state(cls(5, "b", 2))  # a heartbeat
    log = place.open(registry=registry)
    assert (log.state, log.last_index) == (cls(5, "b", 9), 9)


@only_plain
def test_the_snapshot_of_a_plain_log_does_not_undo_a_vote_that_is_saved_while_its_data_is_written(place, monkeypatch):
    log = place.open(registry=BALLOTS)
    blocking = getattr(log, "log", log)
    just_before(monkeypatch, blocking._saver, "commit", lambda: blocking.save_state(Ballot(5, "b")))
    with pytest.raises(wal.IndexOrderError, match="would undo one"):
        log.save_snap(SnapshotData(9, b"leader"), Ballot(4, "a", 9))
    assert (log.state, log.last_index) == (Ballot(5, "b"), 0)


def test_a_restart_before_an_uncommitted_marker_drops_no_entries(path):
    with wal.WAL.create(path) as log:
        log.save(wal.CommitState(1), [wal.Entry(index) for index in range(1, 9)])
        log.save_snap(wal.SnapshotMarker(8))
        with pytest.raises(wal.IndexOrderError):
            log.save_snap(wal.SnapshotMarker(5), wal.CommitState(5))
        assert log.last_index == 8
