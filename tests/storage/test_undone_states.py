"""No call undoes a term or a vote, whether at the end of ``write_snapshot`` or with the empty hard state."""

import asyncio
import json
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass

import attrs
import pydantic
import pytest

import wal
import wal.aio
import wal.etcd
from wal._core.snapshot_streams import PartWriter

UNDONE, EMPTY = "would undo.*Repeat the call with the current state", "empty hard state.*pass None"


@dataclass
class Ballot(wal.JSONRecord, wal.HardState):
    term: int = 0
    vote: int = 0
    committed: int = 0


@attrs.frozen
class Frozen(wal.JSONRecord, wal.HardState):
    term: int = 0
    vote: int = 0
    committed: int = 0


class Model(wal.JSONRecord, wal.HardState, pydantic.BaseModel):
    term: int = 0
    vote: int = 0
    committed: int = 0


class Ported(wal.HardState):
    """As in Go: no ``==``, and a getter for a field of another name."""

    def __init__(self, term=0, vote=0, committed=0):
        self.term, self.vote, self.commit = term, vote, committed

    @property
    def committed(self):
        return self.commit

    def marshal(self):
        return json.dumps([self.term, self.vote, self.commit]).encode()

    @classmethod
    def unmarshal(cls, data):
        return cls(*json.loads(data))


class Wrapper(wal.HardState):
    """Keeps its values in another object, as around a protobuf message."""

    def __init__(self, term=0, vote=0, committed=0):
        self.message = wal.etcd.HardState(term=term, vote=vote, commit=committed)

    term = property(lambda self: self.message.term)
    vote = property(lambda self: self.message.vote)
    committed = property(lambda self: self.message.commit, lambda self, index: setattr(self.message, "commit", index))

    def marshal(self):
        return self.message.marshal()

    @classmethod
    def unmarshal(cls, data):
        message = wal.etcd.HardState.unmarshal(data)
        return cls(message.term, message.vote, message.commit)


class Salted(Ported):
    """Its bytes differ on every call, as with encryption."""

    def marshal(self):
        return os.urandom(8) + super().marshal()

    @classmethod
    def unmarshal(cls, data):
        return super().unmarshal(data[8:])


@dataclass
class Switch(wal.JSONRecord, wal.HardState):
    """Even its empty state commits two entries."""

    is_on: bool = False
    committed: int = 2


@dataclass
class Mark(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    parts: int = 0


REGISTRY = wal.RecordRegistry(state=Ballot)
classes = pytest.mark.parametrize("cls", [Ballot, Frozen, Model, Ported, Wrapper, Salted])


@pytest.fixture(params=["directory", "store"])
def location(request, path):
    return path if request.param == "directory" else wal.stores.MemoryStore()


def make(cls, term, vote, committed):
    return cls(term=term, vote=vote, committed=committed)


def values(state):
    return state.term, state.vote, state.committed


@contextmanager
def voted(location, cls=Ballot, marker=wal.SnapshotMarker):
    """Yield a storage that has voted for node 1 in term 4."""
    storage, _ = wal.open_storage(location, registry=wal.RecordRegistry(state=cls, snapshot=marker), replace=True)
    with storage:
        storage.save(make(cls, 4, 1, 1), [wal.Entry(1), wal.Entry(2)])
        yield storage


def stored_snapshots(storage):
    return (storage.snapshotter if isinstance(storage, wal.FileStorage) else storage._snapshots).indexes()


def recover(location, marker=wal.SnapshotMarker):
    storage, recovered = wal.open_storage(location, registry=wal.RecordRegistry(state=Ballot, snapshot=marker))
    storage.close()
    return recovered


# ------------------------------------------------------------------------------------------------ write_snapshot


@pytest.mark.one_quick_case
@classes
@pytest.mark.parametrize("meanwhile", [(5, 2, 1), (4, 2, 1), (900, 1, 900)])
def test_a_vote_during_the_block_is_not_undone(location, cls, meanwhile):
    with voted(location, cls) as storage:
        with pytest.raises(wal.IndexOrderError, match=UNDONE):
            with storage.write_snapshot(900, state=make(cls, 4, 1, 900)):
                storage.save_state(make(cls, *meanwhile))
        assert values(storage.state) == meanwhile
        with storage.write_snapshot(900, state=make(cls, *meanwhile[:2], 900)):
            pass
        assert (values(storage.state), storage.last_index) == ((*meanwhile[:2], 900), 900)


@pytest.mark.one_quick_case
@classes
@pytest.mark.parametrize(
    ("meanwhile", "final"),
    [((4, 1, 2), (4, 1, 900)), ((5, 0, 1), (5, 0, 900)), ((4, 1, 2), (5, 0, 900)), ((4, 1, 1), (5, 0, 900))],
)
def test_a_heartbeat_during_the_block_is_no_conflict(location, cls, meanwhile, final):
    with voted(location, cls) as storage:
        with storage.write_snapshot(900, state=make(cls, *final)):
            storage.save(make(cls, *meanwhile), [wal.Entry(3)])
        assert values(storage.state) == final


def test_a_state_that_loses_an_attribute_during_the_block_does_not_pass_for_a_heartbeat(location):
    class Sparse(Ported):
        vote = 0

        def __init__(self, term=0, vote=0, committed=0):
            self.term, self.commit = term, committed
            if vote:
                self.vote = vote

    with voted(location, Sparse) as storage, pytest.raises(wal.IndexOrderError, match=UNDONE):
        with storage.write_snapshot(900, state=Sparse(4, 1, 900)):
            storage.save_state(Sparse(4, 0, 1))


def test_the_refusal_keeps_the_vote_and_leaves_no_snapshot(location):
    with voted(location) as storage:
        with (
            pytest.raises(wal.IndexOrderError, match=UNDONE),
            storage.write_snapshot(900, state=Ballot(4, 1, 900)) as file,
        ):
            file.write(b"data")
            storage.submit(Ballot(5, 2, 1), None)
        assert stored_snapshots(storage) == []
    recovered = recover(location)
    assert (recovered.state, recovered.snapshot, len(recovered.entries)) == (Ballot(5, 2, 1), None, 2)


def test_a_block_without_a_state_keeps_the_vote(location):
    with voted(location) as storage, storage.write_snapshot(1):
        storage.save_state(Ballot(5, 2, 1))
    assert recover(location).state == Ballot(5, 2, 1)


@pytest.mark.parametrize("when", ["while the block is entered", "in the block"])
def test_asyncio_keeps_a_vote_by_another_task(location, when):
    async def main():
        storage, _ = await wal.aio.open_storage(location, registry=REGISTRY, replace=True)

        async def vote():
            await storage.save_state(Ballot(5, 2, 1))

        async with storage:
            await storage.save(Ballot(4, 1, 1), [wal.Entry(1)])
            voting = asyncio.create_task(vote()) if when != "in the block" else vote()
            with pytest.raises(wal.IndexOrderError, match=UNDONE):
                async with storage.write_snapshot(900, state=Ballot(4, 1, 900)):
                    await voting
            if asyncio.isfuture(voting):
                await voting

    asyncio.run(main())
    recovered = recover(location)
    assert (recovered.state, recovered.snapshot) == (Ballot(5, 2, 1), None)


@pytest.mark.parametrize("has_later_vote", [False, True])
def test_asyncio_tells_a_waiting_save_from_before_the_block_from_a_later_one(location, has_later_vote):
    async def main():
        storage, _ = await wal.aio.open_storage(location, registry=REGISTRY, replace=True)
        loop, may_continue = asyncio.get_running_loop(), threading.Event()
        async with storage:
            await storage.save(Ballot(4, 1, 1), [wal.Entry(1)])
            storage._worker.post(may_continue.wait)
            calls = [storage.save_snap(wal.SnapshotMarker(1)), storage.submit(Ballot(5, 2, 1), None)]
            if has_later_vote:
                loop.call_soon(lambda: calls.append(storage.submit(Ballot(7, 3, 1), None)))
            loop.call_soon(may_continue.set)
            with pytest.raises(wal.IndexOrderError, match=UNDONE) if has_later_vote else nullcontext():
                async with storage.write_snapshot(900, state=Ballot(6, 0, 900)):
                    pass
            await asyncio.gather(*calls)

    asyncio.run(main())
    assert recover(location).state == (Ballot(7, 3, 1) if has_later_vote else Ballot(6, 0, 900))


def test_the_error_names_no_vote_for_a_state_that_has_none(location):
    with wal.open_storage(location, registry=wal.RecordRegistry(state=Switch))[0] as storage:
        with pytest.raises(wal.IndexOrderError, match=UNDONE) as caught, storage.write_snapshot(2, state=Switch()):
            storage.save_state(Switch(is_on=True))
    assert not [word for word in ("term", "vote", "election") if word in str(caught.value)]


def test_the_state_and_the_marker_are_saved_as_the_block_leaves_them(location):
    state, marker = Ballot(4, 1, 900), Mark(900)
    with voted(location, marker=Mark) as storage, storage.write_snapshot(900, state=state, marker=marker):
        storage.save_state(Ballot(5, 2, 1))
        state.term, state.vote, marker.parts = 5, 2, 7
    recovered = recover(location, Mark)
    assert (recovered.state, recovered.marker) == (Ballot(5, 2, 900), Mark(900, 7))


def test_a_block_that_changes_the_index_of_its_marker_saves_nothing(location):
    marker = Mark(1)
    with voted(location, marker=Mark) as storage:
        with pytest.raises(wal.RecordTypeError, match="snapshot's index"), storage.write_snapshot(1, marker=marker):
            marker.index = 2
    assert recover(location, Mark).marker is None


# ------------------------------------------------------------------------------- a hard state that threads share


def vote(log, state):
    state.term, state.vote, state.committed = 5, 2, 2
    with ThreadPoolExecutor() as other_thread:
        other_thread.submit(log.save_state, state).result()


@pytest.fixture
def while_storing(monkeypatch):
    """``while_storing(call)`` makes the call just before the last part of a snapshot's data is stored."""
    finish = PartWriter.finish
    return lambda call: monkeypatch.setattr(PartWriter, "finish", lambda *arguments: call() or finish(*arguments))


def stream_snapshot(log, state):
    with log.write_snapshot(1, state=state) as file:
        file.write(b"data")


SNAPSHOTS = {
    "marker": lambda log, state: log.save_snap(wal.SnapshotMarker(1), state),
    "data": lambda log, state: log.save_snap(wal.SnapshotData(1, b"data"), state),
    "stream": stream_snapshot,
}


@pytest.mark.parametrize("save", SNAPSHOTS.values(), ids=SNAPSHOTS)
def test_a_shared_state_keeps_a_vote_from_while_the_data_is_stored(location, while_storing, save):
    state = Ballot(4, 1, 1)
    with voted(location) as storage:
        while_storing(lambda: vote(storage, state))
        save(storage, state)
    recovered = recover(location)
    assert (recovered.state, recovered.marker.index, recovered.entries) == (Ballot(5, 2, 2), 1, [wal.Entry(2)])


@pytest.mark.parametrize("save", SNAPSHOTS.values(), ids=SNAPSHOTS)
def test_a_vote_while_the_data_is_stored_is_kept_and_the_data_is_deleted(location, while_storing, save):
    with voted(location) as storage:
        while_storing(lambda: vote(storage, Ballot()))
        with pytest.raises(wal.IndexOrderError, match=UNDONE):
            save(storage, Ballot(4, 1, 1))
        assert stored_snapshots(storage) == []
    recovered = recover(location)
    assert (recovered.state, recovered.snapshot) == (Ballot(5, 2, 2), None)


def test_a_shared_state_keeps_the_vote_in_a_plain_wal(path, packed, while_storing):
    state = Ballot(4, 1, 1)
    with wal.WAL.create(path, registry=REGISTRY) as log:
        log.save(state, [wal.Entry(1), wal.Entry(2)])
        while_storing(lambda: vote(log, state))
        log.save_snap(wal.SnapshotData(1, b"data"), state)
    assert recover(path).state == Ballot(5, 2, 2)


def test_a_shared_state_keeps_a_vote_from_while_the_snapshot_waits_its_turn(location):
    state = Ballot(4, 1, 1)

    @contextmanager
    def contended_lock():
        vote(storage, state)
        yield

    with voted(location) as storage:
        storage._snapshot_lock = contended_lock()
        storage.save_snap(wal.SnapshotMarker(1), state)
    assert recover(location).state == Ballot(5, 2, 2)


def test_asyncio_saves_the_state_of_save_snap_as_it_is_at_the_call(location):
    async def main():
        storage, _ = await wal.aio.open_storage(location, registry=REGISTRY)
        async with storage:
            saving = storage.save_snap(wal.SnapshotData(9, b"data"), state := Ballot(4, 1, 9))
            state.term = 5
            await saving

    asyncio.run(main())
    assert recover(location).state == Ballot(4, 1, 9)


# ------------------------------------------------------------------------------------------ the empty hard state

SAVES = {
    "alone": lambda log, state: log.save_state(state),
    "explicit": lambda log, state: log.save(state, [wal.Entry(3)]),
    "next": lambda log, state: log.save(state, [wal.Entry(wal.NEXT)]),
    "iterator": lambda log, state: log.save(state, iter([wal.Entry(wal.NEXT)])),
    "submit": lambda log, state: log.submit(state, [wal.Entry(wal.NEXT)]),
}
saves = pytest.mark.parametrize("save", SAVES.values(), ids=SAVES)


@pytest.mark.one_quick_case
@saves
@pytest.mark.parametrize("cls", [Ballot, Model, Ported, Wrapper])
def test_the_empty_state_erases_no_vote(location, cls, save):
    with voted(location, cls) as storage:
        with pytest.raises(wal.IndexOrderError, match=EMPTY):
            save(storage, cls())
        storage.sync()
        assert (values(storage.state), storage.last_index) == ((4, 1, 1), 2)

        storage.save(None, [wal.Entry(3)])
        storage.save_state(make(cls, 4, 0, 0))  # keeps the term, and resets the other fields
        assert (values(storage.state), storage.last_index) == ((4, 0, 0), 3)


@saves
@pytest.mark.parametrize("is_deferred", [False, True])
def test_asyncio_refuses_the_empty_state(location, save, is_deferred):
    async def main():
        storage, _ = await wal.aio.open_storage(location, registry=REGISTRY)
        async with storage:
            await storage.save(Ballot(4, 1, 1), [wal.Entry(1), wal.Entry(2)])
            before = storage.truncate_before(1) if is_deferred else asyncio.sleep(0)
            with pytest.raises(wal.IndexOrderError, match=EMPTY):
                await save(storage, Ballot())
            await before
            assert (storage.state, storage.last_index) == (Ballot(4, 1, 1), 2)

    asyncio.run(main())


def test_the_empty_state_is_refused_after_a_reopening_and_with_a_snapshot(path):
    with wal.WAL.create(path, registry=REGISTRY) as log:
        log.save(Ballot(4, 1, 1), [wal.Entry(1)])
    with wal.WAL.open(path, registry=REGISTRY) as log, pytest.raises(wal.IndexOrderError, match=EMPTY):
        log.save_snap(wal.SnapshotMarker(1), Ballot())


@pytest.mark.parametrize("is_emptied", [False, True])
def test_the_empty_state_without_a_term_is_refused_if_it_invalidates_the_snapshot(path, is_emptied):
    with wal.WAL.create(path) as log:
        log.save(wal.CommitState(2), [wal.Entry(1), wal.Entry(2)])
        log.save_snap(wal.SnapshotMarker(2))
        if is_emptied:
            log.truncate_before(3)
        with pytest.raises(wal.IndexOrderError, match=EMPTY):
            log.save(wal.CommitState(), [wal.Entry(3)])


def test_an_empty_state_that_commits_the_snapshot_is_accepted(location):
    with wal.open_storage(location, registry=wal.RecordRegistry(state=Switch))[0] as storage:
        storage.save(Switch(is_on=True), [wal.Entry(1), wal.Entry(2)])
        storage.save_snap(wal.SnapshotMarker(2))
        storage.save_state(Switch())
        assert storage.state == Switch()


def test_a_log_that_starts_over_takes_the_empty_state_after_a_reopening(location):
    with voted(location) as storage:
        storage.reset(1)
    with wal.open_storage(location, registry=REGISTRY)[0] as storage:
        storage.save(Ballot(), [wal.Entry(wal.NEXT)])
        assert storage.state == Ballot()


def test_repeating_an_empty_state_that_has_a_term_is_accepted(path):
    @dataclass
    class FromOne(wal.JSONRecord, wal.HardState):
        term: int = 1
        committed: int = 0

    with wal.WAL.create(path, registry=wal.RecordRegistry(state=FromOne)) as log:
        for _ in range(3):
            log.save(FromOne(), [wal.Entry(wal.NEXT)])
        assert log.last_index == 3
