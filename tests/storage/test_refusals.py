"""A storage refuses a call that would lose data, stores nothing of it, and accepts what the error advises."""

import asyncio
import ctypes
import inspect
from contextlib import contextmanager
from dataclasses import dataclass, field

import attrs
import pydantic
import pytest

import wal
import wal.aio
from support.storages import entries, entry, grow, snapshot
from wal import CommitState, SnapshotData, SnapshotMarker
from wal._core.snapshot_streams import PartWriter


@dataclass
class Totals(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


@attrs.define
class AttrsTotals(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


class ModelTotals(wal.JSONRecord, wal.Snapshot, pydantic.BaseModel):
    index: int = 0
    total: int = 0


class OwnTotals(wal.Snapshot):
    def __init__(self, index=0, total=0):
        self.index, self.total = index, total

    def marshal(self):
        return b"%d %d" % (self.index, self.total)

    @classmethod
    def unmarshal(cls, data):
        return cls(*map(int, data.split()))


@dataclass
class Ballot(wal.JSONRecord, wal.HardState):
    term: int = 0
    committed: int = 0
    voters: list[str] = field(default_factory=list)


class Driver:
    """Makes the calls of a blocking or an asyncio storage, and waits for each."""

    def __init__(self, storage, runner, location):
        self.storage, self._runner, self._location = storage, runner, location

    def __getattr__(self, name):
        async def call(*arguments, **options):
            result = getattr(self.storage, name)(*arguments, **options)
            return await result if inspect.isawaitable(result) else result

        return lambda *arguments, **options: self._runner.run(call(*arguments, **options))

    def stream(self, data, state=None, **options):
        """Like ``save_snap``, with ``write_snapshot``."""

        async def write():
            block = self.storage.write_snapshot(data.index, state=state, metadata=data.metadata, **options)
            if isinstance(self.storage, wal.WAL):
                with block as file:
                    file.write(data.data)
            else:
                async with block as file:
                    await file.write(data.data)

        self._runner.run(write())

    @contextmanager
    def refuses(self, match, error=wal.IndexOrderError):
        before = self._location.stored(), self.storage.last_index, self.storage.state
        with pytest.raises(error, match=match):
            yield
        self.sync()
        assert (self._location.stored(), self.storage.last_index, self.storage.state) == before


@pytest.fixture(params=["blocking", "asyncio"])
def opened(request, location):
    @contextmanager
    def opened(**options):
        with asyncio.Runner() as runner:
            if request.param == "blocking":
                storage, _ = location(**options)
            else:
                storage, _ = runner.run(wal.aio.open_storage(location.path, b"node", **location.options | options))
            driver = Driver(storage, runner, location)
            try:
                yield driver
            finally:
                driver.close()

    return opened


snapshot_calls = pytest.mark.parametrize("call", ["save_snap", "stream"])


# -------------------------------------------------------------------------------------------------- taken indexes


@pytest.mark.one_quick_case
@pytest.mark.parametrize("state", [None, CommitState(1)])
def test_a_taken_index_needs_replace(location, opened, state):
    with opened() as log:
        log.save(state, entries(1, 3))
        with log.refuses(r"wal\.NEXT or 4.*replace=True"):
            log.save(CommitState(2), [wal.Entry(2, b"new")])
        log.save(None, [entry(4), entry(5)])
    with opened() as log, log.refuses("index is taken"):
        log.save(None, [entry(5)])
    with opened(replace=True) as log:
        log.save(None, [wal.Entry(2, b"new")])
    assert location.recover().entries == [entry(1), wal.Entry(2, b"new")]


def test_a_committed_entry_is_replaced_only_after_a_truncation(location, opened):
    with opened(replace=True) as log:
        log.save(CommitState(2), entries(1, 3))
    with opened(replace=True) as log:
        for state in None, CommitState(1):
            with log.refuses("committed.*truncate_after"):
                log.save(state, [wal.Entry(2, b"new")])
        log.truncate_after(1)
        log.save(None, [wal.Entry(2, b"new")])
    assert location.recover().entries == [entry(1), wal.Entry(2, b"new")]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("state", [None, CommitState(2)])
def test_a_covered_entry_is_never_replaced(location, opened, replace, state):
    with opened(replace=replace) as log:
        log.save(state, entries(1, 3))
        log.save_snap(snapshot(2))
    with opened(replace=replace) as log:
        with log.refuses("snapshot 2 covers it.*Continue with index 4"):
            log.save(None, [entry(2)])
        log.save(None, [entry(4)])
    assert location.recover().entries == entries(3, 4)


# ------------------------------------------------------------------------------------------------------ snapshots


@snapshot_calls
def test_a_snapshot_past_the_last_entry_is_refused(location, opened, call):
    with opened() as log:
        log.save(None, entries(1, 3))
        with log.refuses("past the last entry, 3.*last entry that you applied"):
            getattr(log, call)(snapshot(30))
        getattr(log, call)(snapshot(3))
    assert location.recover().snapshot == snapshot(3)


@pytest.mark.one_quick_case
@snapshot_calls
@pytest.mark.parametrize("index", [2, 3])
def test_a_snapshot_with_a_hard_state_drops_no_entry(location, opened, call, index):
    with opened() as log:
        log.save(CommitState(1), entries(1, 3))
        with log.refuses("save_state first"):
            getattr(log, call)(snapshot(index), CommitState(index))
        log.save_state(CommitState(index))
        getattr(log, call)(snapshot(index))
    recovered = location.recover()
    assert (recovered.snapshot, recovered.entries) == (snapshot(index), entries(index + 1, 3))


@pytest.mark.one_quick_case
@snapshot_calls
@pytest.mark.parametrize("state", [None, CommitState(30)])
def test_an_empty_storage_starts_at_any_snapshot(location, opened, call, state):
    with opened() as log:
        getattr(log, call)(snapshot(30), state)
        log.save(None, [entry(31)])
    recovered = location.recover()
    assert (recovered.snapshot, recovered.entries) == (snapshot(30), [entry(31)])


@pytest.mark.one_quick_case
@snapshot_calls
@pytest.mark.parametrize("state", [None, CommitState(30)])
def test_an_older_snapshot_does_not_undo_a_skip_or_a_restart(location, opened, replace, call, state):
    with opened(replace=replace) as log:
        log.save_snap(snapshot(30), state)
        for old_state in None, CommitState(20):
            with log.refuses("snapshot 30"):
                getattr(log, call)(snapshot(20), old_state)
    assert location.recover().snapshot == snapshot(30)


@pytest.mark.one_quick_case
@snapshot_calls
@pytest.mark.parametrize("cls", [Totals, AttrsTotals, ModelTotals, OwnTotals])
def test_snapshot_data_needs_a_marker_that_has_other_fields(location, opened, call, cls):
    with opened(registry=(registry := wal.RecordRegistry(snapshot=cls))) as log:
        log.save(None, [entry(1)])
        with log.refuses(rf"Pass marker={cls.__name__}\(index=1", wal.RecordTypeError):
            getattr(log, call)(snapshot(1))
        getattr(log, call)(snapshot(1), marker=cls(index=1, total=5))
    recovered = location.recover(registry=registry)
    assert (recovered.snapshot, recovered.marker.total) == (snapshot(1), 5)


@snapshot_calls
def test_a_marker_that_has_only_an_index_may_be_omitted(location, opened, call):
    @dataclass
    class Position(wal.JSONRecord, wal.Snapshot):
        index: int = 0

    with opened(registry=(registry := wal.RecordRegistry(snapshot=Position))) as log:
        getattr(log, call)(snapshot(1))
    assert location.recover(registry=registry).marker == Position(1)


def test_an_array_of_pointers_is_no_snapshot(opened):
    with opened() as log, log.refuses("pointers", wal.RecordTypeError):
        log.save_snap(SnapshotData(1, memoryview((ctypes.c_char_p * 1)(b"state"))))


@pytest.mark.parametrize(
    "read",
    [wal.read_wal, lambda path: asyncio.run(wal.aio.read_wal(path)), lambda path: wal.WALReader(path).read_all()],
)
def test_a_released_storage_is_not_read_without_its_snapshot(path, packed, read):
    with wal.open_storage(path, segment_bytes=4096, sync=False)[0] as storage:
        grow(storage, 32, 10, 20, 30, release=True)
    with pytest.raises(wal.SnapshotNotFoundError, match="open_storage"):
        read(path)
    storage, recovered = wal.open_storage(path)
    storage.close()
    assert (recovered.snapshot, recovered.entries) == (snapshot(30), entries(31, 32))


# ---------------------------------------------------------------------------------------------------- hard states


def test_the_empty_state_with_entries_erases_no_commit_index(location, opened, replace):
    with opened(replace=replace) as log:
        log.save(CommitState(1), [entry(1)])
    with opened(replace=replace) as log:
        with log.refuses("empty hard state.*pass None"):
            log.save(CommitState(), [entry(2)])
        log.save(None, [entry(2)])
    assert location.recover().state == CommitState(1)


@snapshot_calls
def test_the_empty_state_with_a_snapshot_erases_no_term(opened, call):
    with opened(registry=wal.RecordRegistry(state=Ballot)) as log:
        log.save_state(Ballot(term=4))
        with log.refuses("empty hard state.*pass None"):
            getattr(log, call)(snapshot(0), Ballot())
        getattr(log, call)(snapshot(0), None)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("state", [None, CommitState(3)])
def test_a_hard_state_cannot_void_the_snapshot(location, opened, replace, state):
    with opened(replace=replace) as log:
        log.save(state, entries(1, 3))
        log.save_snap(snapshot(2))
    with opened(replace=replace) as log:
        with log.refuses("committed must be at least 2"):
            log.save_state(CommitState(1))
        log.save_state(CommitState(2))
    assert location.recover().snapshot == snapshot(2)


@snapshot_calls
def test_a_raft_node_without_committed_takes_no_snapshot(opened, call):
    @dataclass
    class Term(wal.JSONRecord, wal.HardState):
        term: int = 0

    with opened(registry=wal.RecordRegistry(state=Term), replace=True) as log:
        log.save(Term(1), [entry(1)])
        with log.refuses("with replace=True, Term needs a field or a property named committed"):
            getattr(log, call)(snapshot(1))


# ----------------------------------------------------------------------------- refusals after the data is stored


@pytest.fixture
def while_storing(monkeypatch):
    """``while_storing(call)`` makes the call once, just before the last part of a snapshot's data is stored."""
    calls, finish = [], PartWriter.finish

    def call_and_finish(*arguments):
        while calls:
            calls.pop()()
        return finish(*arguments)

    monkeypatch.setattr(PartWriter, "finish", call_and_finish)
    return calls.append


@snapshot_calls
def test_an_entry_that_overtakes_a_snapshot_leaves_no_data_of_it(location, opened, while_storing, call):
    with opened() as log:
        log.save_snap(snapshot(1))
        before = location.snapshots()
        while_storing(lambda: getattr(log.storage, "log", log.storage).save(None, [entry(2)]))
        with pytest.raises(wal.IndexOrderError, match="past the last entry, 2"):
            getattr(log, call)(snapshot(30))
        assert location.snapshots() == before
        getattr(log, call)(snapshot(2))
    assert location.recover().snapshot == snapshot(2)


def test_a_state_that_outgrows_a_record_meanwhile_leaves_no_data(location, while_storing):
    with location(registry=wal.RecordRegistry(state=Ballot), max_record_bytes=1000)[0] as storage:
        state = Ballot(1, 1)
        while_storing(lambda: state.voters.append("x" * 1000))
        with pytest.raises(wal.EntryTooLargeError):
            storage.save_snap(snapshot(1), state)
        assert location.snapshots() == []


def test_a_vote_while_a_snapshot_at_index_0_is_written_refuses_the_whole_snapshot(location, monkeypatch):
    write = PartWriter.write
    with location(registry=wal.RecordRegistry(state=Ballot))[0] as storage:
        monkeypatch.setattr(PartWriter, "write", lambda *arguments: storage.save_state(Ballot(2)) or write(*arguments))
        with pytest.raises(wal.IndexOrderError, match="would undo"):
            storage.save_snap(snapshot(0), Ballot(1))
    recovered = location.recover(registry=storage.registry)
    assert (recovered.snapshot, recovered.state) == (None, Ballot(2))


def test_an_error_after_the_marker_is_saved_deletes_no_data(location, monkeypatch):
    """A signal handler can raise any error, at any point."""

    def commit_and_raise(request):
        commit(request)
        raise wal.IndexOrderError(1, 2, "from a signal handler")

    with location()[0] as storage:
        commit = storage._saver.commit
        monkeypatch.setattr(storage._saver, "commit", commit_and_raise)
        with pytest.raises(wal.IndexOrderError, match="signal handler"):
            storage.save_snap(snapshot(30), CommitState(30))
    recovered = location.recover()
    assert (recovered.snapshot, recovered.marker) == (snapshot(30), SnapshotMarker(30))
